//! Capabilities and limits of large components (over 2 MiB), compared with small ones.

use crate::guest::{Shard, padded, plain, returned, typed, wasm};
use aspen_core::function::{CallEnd, GuestFault};
use aspen_core::limits::{
    CALL_FUEL_MAX, GUEST_MEMORY_BYTES_MAX, LARGE_COMPONENT_BYTES_MAX, LARGE_GUEST_MEMORY_BYTES_MAX,
};
use aspen_core::val::Val;
use aspen_functions::{Level, Options, check};
use bytes::Bytes;

fn refused(component: &Bytes, reason: &str) {
    let error = check(&padded(component)).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

/// Builds a guest that grows its memory by `pages` pages and returns the result of `memory.grow`.
fn grows(pages: usize) -> Bytes {
    let body = format!(
        r#"(memory (export "memory") 1)
           (func (export "run") (result i32) (memory.grow (i32.const {pages})))"#
    );
    typed(&body, r#"(result s32)"#, "")
}

#[test]
fn class_determines_memory() {
    let mut shard = Shard::new();
    let small = (GUEST_MEMORY_BYTES_MAX >> 16) - 1;
    let large = (LARGE_GUEST_MEMORY_BYTES_MAX >> 16) - 1;
    let grown = |shard: &mut Shard, component: &Bytes| shard.run(component).end;
    let (before, refused) = (returned(&[Val::S32(1)]), returned(&[Val::S32(-1)]));
    assert_eq!(grown(&mut shard, &grows(small)), before);
    assert_eq!(grown(&mut shard, &grows(small + 1)), refused);
    assert_eq!(grown(&mut shard, &padded(&grows(large))), before);
    assert_eq!(grown(&mut shard, &padded(&grows(large + 1))), refused);
}

#[test]
fn both_classes_have_the_same_default_fuel() {
    let mut shard = Shard { fuel_limit: None, ..Shard::new() };
    let endless = plain(r#"(func (export "run") (loop (br 0)))"#);
    for component in [padded(&endless), endless] {
        let result = shard.run(&component);
        assert_eq!(result.end, CallEnd::Faulted(GuestFault::OutOfFuel));
        assert_eq!(result.fuel.get(), CALL_FUEL_MAX);
    }
}

#[test]
fn outcome_and_fuel_are_the_same_on_every_engine() {
    let data = r#"(module $m (memory (export "memory") 40)
        (data (i32.const 65530) "0123456789") (data (i32.const 2000000) "x")
        (func (export "run") (result i32)
            (i32.store (i32.const 2000000) (i32.load (i32.const 65532)))
            (i32.load (i32.const 2000000))))"#;
    let body = data.strip_prefix("(module $m").unwrap().strip_suffix(')').unwrap();
    let component = padded(&typed(body, "(result u32)", ""));
    let results = [
        Level::Speed,
        Level::None,
        #[cfg(feature = "interpreter")]
        Level::Portable,
    ]
    .map(|level| {
        let mut shard = Shard::with(Options { level, ..Options::default() });
        // Run twice to check that the first call's writes do not persist.
        let first = shard.run(&component);
        assert_eq!(shard.run(&component), first);
        first
    });
    assert_eq!(results[0].end, returned(&[Val::U32(u32::from_le_bytes(*b"2345"))]));
    assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
}

#[test]
fn recursion_ends_at_the_same_depth_on_every_engine() {
    // Finds the maximum call depth by trying increasing depths until the guest traps.
    let deep = |depth: u32| {
        let body = format!(
            r#"(func $down (param i32) (if (local.get 0)
                    (then (call $down (i32.sub (local.get 0) (i32.const 1))))))
               (func (export "run") (call $down (i32.const {depth})))"#
        );
        padded(&plain(&body))
    };
    // The guest can use every stack slot except those reserved for 63 other modules. Each frame
    // uses at least 11 slots.
    let ends = [
        Level::Speed,
        Level::None,
        #[cfg(feature = "interpreter")]
        Level::Portable,
    ]
    .map(|level| {
        let mut shard = Shard::with(Options { level, ..Options::default() });
        [40_000, 80_000, 84_000, 100_000].map(|depth| shard.run(&deep(depth)).end)
    });
    assert!(ends.iter().all(|of_engine| *of_engine == ends[0]), "{ends:?}");
    assert_eq!(ends[0][0], returned(&[]));
    assert_eq!(ends[0][3], CallEnd::Faulted(GuestFault::Unreachable));
}

#[test]
fn large_component_runs_no_code_at_instantiation() {
    let start = r#"(func $s) (start $s) (func (export "run"))"#;
    assert!(check(&plain(start)).is_ok());
    refused(&plain(start), "start function");
}

/// Two instances each have a memory, but the pool provides only one per component. Found by
/// mutating a valid component: the mutant compiled but failed to load.
#[test]
fn core_module_has_one_instance() {
    for memory in ["", "(memory 1)"] {
        let twice = wasm(&format!(
            r#"(component
                (core module $m {memory} (func (export "run")))
                (core instance $i (instantiate $m)) (core instance $j (instantiate $m))
                (func (export "run") (canon lift (core func $i "run"))))"#
        ));
        let reason = "2 instances of one core module; the limit is 1";
        assert!(check(&twice).unwrap_err().to_string().contains(reason));
        refused(&twice, reason);
    }
}

/// A nested component assigns a type to an export, as in the output of Python toolchains.
fn nested(inside: &str, export: &str) -> Bytes {
    wasm(&format!(
        r#"(component
            (core module $m (func (export "run") (result i32) (i32.const 7)))
            (core instance $i (instantiate $m))
            (func $f (result u32) (canon lift (core func $i "run")))
            (component $c {inside}
                (import "f" (func $f (result u32))) (export "run" (func $f)))
            (instance $n (instantiate $c (with "f" (func $f))))
            (export "run" (func {export})))"#
    ))
}

#[test]
fn nested_component_may_only_declare_types() {
    let mut shard = Shard::new();
    assert_eq!(shard.run(&padded(&nested("", "$f"))).end, returned(&[Val::U32(7)]));
    assert!(
        check(&nested("", "$f")).unwrap_err().to_string().contains("contains a nested component")
    );
    refused(&nested("(core module)", "$f"), "contains a nested component");
    refused(&nested("(component)", "$f"), "contains a nested component");
    refused(&nested("", r#"$n "run""#), "it must be exported as it was lifted");
    let imported = wasm(
        r#"(component
            (import "aspen:function/context@0.1.0" (instance $x
                (export "seed" (func (result u64)))))
            (alias export $x "seed" (func $seed))
            (component $c (import "f" (func $f (result u64))) (export "run" (func $f)))
            (instance $n (instantiate $c (with "f" (func $seed))))
            (export "run" (func $n "run")))"#,
    );
    refused(&imported, "it is a re-exported import");
}

#[test]
fn large_class_limits_are_enforced() {
    let large = vec![0; LARGE_COMPONENT_BYTES_MAX + 1];
    let error = check(&large).unwrap_err().to_string();
    assert_eq!(error, "component has 41943041 bytes; the limit is 41943040");
    let body = |bytes: usize| {
        let nops = "nop ".repeat(bytes);
        plain(&format!(r#"(func (export "run") {nops})"#))
    };
    assert!(check(&body(70 << 10)).is_err(), "too long for a small one");
    assert!(check(&padded(&body(70 << 10))).is_ok());
    refused(&body(513 << 10), "bytes in one function; the limit is 524288");
    let memory = plain(r#"(memory 1025) (func (export "run"))"#);
    refused(&memory, "bytes of initial memory; the limit is 67108864");
}
