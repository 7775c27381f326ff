//! Guests for `attacks.rs`, in WebAssembly text format.

mod bodies;

use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::val::Val;
use bytes::Bytes;

use self::bodies::{HOST, LOOPS, ONCE};

/// A hostile guest and the arguments to call it with.
pub struct Attack {
    /// A short description of what the attack does.
    pub name: String,
    /// The component in WebAssembly text format. It exports `run`.
    pub text: String,
    pub args: Option<Val>,
}

fn plain(core: &str) -> String {
    format!(
        r#"(component (core module $m {core}) (core instance $i (instantiate $m))
            (func (export "run") (canon lift (core func $i "run"))))"#
    )
}

/// Unrolls the instructions eight times to minimize loop overhead. Attacks that depend on memory
/// access times first write to every page (which takes 6 ms), because unwritten memory maps to a
/// single cached zero page.
fn looped(name: &str, body: &str) -> String {
    let touch = "(loop (i32.store8 (local.get $i) (i32.const 0))
        (local.set $i (i32.add (local.get $i) (i32.const 4096)))
        (br_if 0 (i32.lt_u (local.get $i) (i32.const 0x1000000))))";
    let needs_all = ["16 MiB", "pages", "lines"].iter().any(|word| name.contains(word));
    let touch = if needs_all { touch } else { "" };
    let random = "(local.set $r (i32.add (i32.mul (local.get $r) (i32.const 1664525))
        (i32.const 1013904223)))";
    let random = if body.contains("$r") && !body.contains("local.set $r") { random } else { "" };
    let body = format!("{random} {body}").repeat(8);
    plain(&format!(
        r#"(memory 256) (data $d "0123456789abcdef")
        (table $t 20000 20000 funcref) (table $u 20000 funcref)
        (elem (table $t) (i32.const 0) func $leaf $leaf2 $leaf3 $leaf4) (elem $e func {})
        (func $leaf) (func $leaf2 nop) (func $leaf3 nop nop) (func $leaf4)
        (func $many (param i64 i64 i64 i64 i64 i64 i64 i64 i64 i64))
        (global (mut i64) (i64.const 0))
        (func (export "run") (local $i i32) (local $r i32) (local $x i64) (local $f f64)
            (local $g f32)
            {touch} (local.set $i (i32.const 0)) (local.set $r (i32.const 12345))
            (local.set $x (i64.const 0x123456789abcdef)) (local.set $f (f64.const 0.5))
            (loop {body} (br 0))
            (global.set 0 (i64.add (local.get $x) (i64.reinterpret_f64
                (f64.add (local.get $f) (f64.promote_f32 (local.get $g)))))))"#,
        "$leaf ".repeat(40)
    ))
}

/// Builds a component that imports the store's functions and has 16 MiB of memory, minus the space
/// reserved for lists. Returned lists all reuse one address, so memory never runs out.
fn host(body: &str, times: u32) -> String {
    let text = include_str!("../../../host/functions/tests/guest/store.wat");
    let run = format!(
        r#"(data (i32.const 0) "n/000007") (data (i32.const 16) "v/1")
        (data (i32.const 24) "\ff\ff")
        (func (export "run") (result i64) (local $n i32)
            (loop (i32.store (i32.add (i32.const 0x100000) (i32.shl (local.get $n) (i32.const 3)))
                    (i32.const 0))
                (i32.store (i32.add (i32.const 0x100004) (i32.shl (local.get $n) (i32.const 3)))
                    (i32.const 8))
                (br_if 0 (i32.lt_u (local.tee $n (i32.add (local.get $n) (i32.const 1)))
                    (i32.const 1100))))
            (loop {} (br 0)) (i64.const 1))"#,
        body.repeat(times as usize)
    );
    let text = text.replace("{params}", "").replace("{body}", &run);
    // The allocator resets on every call, and 16 KiB is enough for small blocks.
    let bump = "(global.set $next (i32.add (local.get $at) (local.get 3)))";
    text.replace(bump, "")
        .replace("(memory (export \"m\") 40)", "(memory (export \"m\") 256)")
        .replace("(import \"s\" \"m\" (memory 40))", "(import \"s\" \"m\" (memory 256))")
}

/// A component that calls `context` to log lines or get the caller.
fn context(body: &str) -> String {
    format!(
        r#"(component
            (import "aspen:function/context@0.1.0" (instance $context
                (export "revision" (func (result u64))) (export "caller" (func (result (list u8))))
                (export "log" (func (param "line" string)))))
            (core module $memory (memory (export "m") 256)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 4096)))
            (core instance $mem (instantiate $memory))
            (core func $revision (canon lower (func $context "revision")))
            (core func $caller (canon lower (func $context "caller")
                (memory (core memory $mem "m")) (realloc (core func $mem "realloc"))))
            (core func $log (canon lower (func $context "log") (memory (core memory $mem "m"))))
            (core module $m
                (import "c" "revision" (func $revision (result i64)))
                (import "c" "caller" (func $caller (param i32)))
                (import "c" "log" (func $log (param i32 i32)))
                (func (export "run") (loop {body} (br 0))))
            (core instance $i (instantiate $m
                (with "c" (instance (export "revision" (func $revision))
                (export "caller" (func $caller)) (export "log" (func $log))))))
            (func (export "run") (canon lift (core func $i "run"))))"#
    )
}

/// Builds a function that takes a value of the given type and returns it unchanged, without
/// looping.
fn echo(ty: &str) -> String {
    format!(
        r#"(component
            (core module $m (memory (export "m") 256)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))
                (func (export "run") (param i32 i32) (result i32)
                    (i32.store (i32.const 0) (local.get 0))
                    (i32.store (i32.const 4) (local.get 1)) (i32.const 0)))
            (core instance $i (instantiate $m))
            (func (export "run") (param "a" {ty}) (result {ty}) (canon lift (core func $i "run")
                (memory (core memory $i "m")) (realloc (core func $i "realloc")))))"#
    )
}

/// Returns all attacks.
pub fn attacks() -> Vec<Attack> {
    let mut all = vec![];
    let mut add = |name: String, text| all.push(Attack { name, text, args: None });
    for (name, body) in LOOPS {
        add(name.to_string(), looped(name, body));
    }
    for (name, body) in HOST {
        add(format!("host: {name}"), host(body, 8));
    }
    add("host: revision".into(), context(&"(drop (call $revision))".repeat(8)));
    add("host: caller".into(), context("(call $caller (i32.const 64))"));
    for bytes in [1, 256, 1 << 20, 15 << 20] {
        let body = format!("(call $log (i32.const 0) (i32.const {bytes}))");
        add(format!("host: log of {bytes} bytes"), context(&body));
    }
    for (name, core) in ONCE {
        add(format!("once: {name}"), plain(core));
    }
    let functions = "(func) ".repeat(9_000) + &"(global (mut i64) (i64.const 1)) ".repeat(900);
    let segments = format!("(memory 16) (data (i32.const 0) \"{}\")", "x".repeat(1 << 20));
    let elements =
        format!("(table 20000 funcref) (elem (i32.const 0) func {})", "0 ".repeat(20_000));
    for (name, core) in [
        ("9,000 functions, 900 globals", functions),
        ("1 MiB of data", segments),
        ("20,000 elements", elements),
    ] {
        add(format!("once: {name}"), plain(&format!("(func) {core} (func (export \"run\"))")));
    }
    let mut add = |name: &str, ty: &str, arg| {
        let name = format!("once: {name}");
        let text = echo(ty);
        all.push(Attack { name, text, args: Some(arg) });
    };
    let numbers = (0..60_000u64).map(|at| Val::U64(at << 56)).collect();
    add("60,000 numbers in and out", "(list u64)", Val::List(numbers));
    let texts = (0..60_000).map(|_| Val::from("")).collect();
    add("60,000 empty strings in and out", "(list string)", Val::List(texts));
    let bytes = Val::Bytes(Bytes::from(vec![1; 60_000]));
    add("60,000 bytes in and out", "(list u8)", bytes);
    all.extend(large());
    all
}

/// Attacks that exploit the cost of instantiating a large component. No guest code runs during
/// instantiation.
fn large() -> impl Iterator<Item = Attack> {
    // Dense data is memory-mapped; sparse data is copied, which touches every page.
    let spread = |segments: u32, bytes: usize, step: u32| {
        let data = "x".repeat(bytes);
        let segment = |at: u32| format!(r#"(data (i32.const {}) "{data}")"#, at % 1024 * step);
        (0..segments).map(segment).collect::<String>()
    };
    let touch = "(memory 1024) (func (export \"run\") (local $i i32) (loop (i32.store8 (local.get \
        $i) (i32.const 1)) (local.set $i (i32.add (local.get $i) (i32.const 4096))) (br_if 0 \
        (i32.lt_u (local.get $i) (i32.const 0x4000000)))))";
    let run = "(func (export \"run\"))";
    let functions = "(func) ".repeat(29_000);
    let elements = format!("(elem (i32.const 0) func {})", "0 ".repeat(20_000)).repeat(200);
    let nulls =
        format!("(elem (i32.const 0) funcref {})", "(ref.null func) ".repeat(20_000)).repeat(50);
    let modules = "(core module $m (memory 32) (func (export \"run\"))) (core instance $i \
        (instantiate $m))"
        .to_string()
        + &(1..64)
            .map(|at| {
                format!(
                    "(core module $m{at} (global (mut i64) (i64.const 1)) (func)) \
            (core instance (instantiate $m{at}))"
                )
            })
            .collect::<String>();
    let all = [
        ("nothing", plain(run)),
        ("first touch of 64 MiB", plain(touch)),
        (
            "64 KiB of data at 64 KiB each of 64 MiB",
            plain(&format!("{run} (memory 1024) {}", spread(256, 65_536, 65_536))),
        ),
        (
            "a byte of data in every 64 KiB, 90,000 times",
            plain(&format!("{run} (memory 1024) {}", spread(90_000, 1, 65_536))),
        ),
        (
            "a byte of data in every page of 4 MiB, 90,000 times",
            plain(&format!("{run} (memory 1024) {}", spread(90_000, 1, 4096))),
        ),
        ("29,000 functions", plain(&format!("{run} {functions}"))),
        ("4 million elements", plain(&format!("{run} (table 20000 funcref) {elements}"))),
        ("a million null elements", plain(&format!("{run} (table 20000 funcref) {nulls}"))),
        ("8 tables of 20,000", plain(&format!("{run} {}", "(table 20000 funcref)".repeat(8)))),
        (
            "64 modules",
            format!(
                "(component {modules} (func (export \"run\") (canon lift (core func $i \"run\"))))"
            ),
        ),
    ];
    let long = format!(r#"(component (@custom "p" "{}")"#, "x".repeat(COMPONENT_BYTES_MAX));
    all.into_iter().map(move |(name, text)| {
        let name = format!("once: large, {name}");
        let text = text.replacen("(component", &long, 1);
        Attack { name, text, args: None }
    })
}
