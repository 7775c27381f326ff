//! Differential tests of instance reuse: every call must have the same result on a reused instance
//! as on a new one, and each injected bug must cause a difference.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use aspen_core::function::{CallEnd, CallInput, CallResult, Functions};
use aspen_core::ids::{Caller, ComponentHash, ProfileId, Revision, ShardId, Timestamp};
use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, encode_vals};
use wasm_encoder::{ComponentSection, CustomSection};
use wasmtime::PoolingAllocationConfig;

use crate::limits::REUSE_CALLS_MAX;
use crate::reset_bug::{INJECTED, ResetBug};
use crate::{CONCURRENT_CALLS_MAX, Options, STACK_BYTES, WasmFunctions, check};

/// A stored component whose `run` function takes a number and a string.
struct Guest {
    model: Model,
    component: ComponentHash,
}

impl Guest {
    fn new(text: &str, padding: usize) -> Self {
        let mut bytes = wat::parse_str(text).unwrap();
        let padding = CustomSection { name: "padding".into(), data: vec![0; padding].into() };
        padding.append_to_component(&mut bytes);
        let mut model = Model::new();
        let component = check(&bytes).unwrap().component;
        model.set_component(&component, &bytes.into());
        Self { model, component }
    }

    fn scribbler(padding: usize) -> Self {
        Self::new(include_str!("tests/scribbler.wat"), padding)
    }

    /// Builds a guest from a function body and additional module items.
    fn with_items(items: &str, body: &str) -> Self {
        Self::new(&template("(core instance $host)", items, body), 0)
    }

    fn call(&self, functions: &WasmFunctions, function: &str, number: u64) -> CallResult {
        let text = Val::String(number.to_string().repeat(number as usize % 50));
        let input = CallInput {
            cross_shard: false,
            component: self.component,
            function,
            args: &encode_vals(&[Val::U64(number), text]).unwrap(),
            key: b"",
            shard: Some(ShardId::new(0)),
            router: ShardRouter::new(1).unwrap(),
            revision: Some(Revision::new(number + 1)),
            time: Timestamp::new(number),
            seed: number,
            caller: Caller::LOCAL,
            principal: None,
            profile: ProfileId::FIRST,
            fuel_limit: None,
            quantum: None,
        };
        functions.call(&self.model, &input).unwrap()
    }

    /// Returns how many calls reused an instance, or the first call whose results differ.
    fn compare(&self, calls: u64, bug: Option<ResetBug>) -> Result<u64, u64> {
        let compare = || {
            INJECTED.set(bug);
            let fresh = functions(true);
            let reusing = functions(false);
            let mut reused = 0;
            for number in 0..calls {
                let expected = self.call(&fresh, "run", number);
                assert!(expected.is_new_instance, "{expected:?}");
                let result = self.call(&reusing, "run", number);
                reused += u64::from(!result.is_new_instance);
                if (CallResult { is_new_instance: true, ..result }) != expected {
                    return Err(number);
                }
            }
            Ok(reused)
        };
        thread::scope(|scope| guest_thread().spawn_scoped(scope, compare).unwrap().join().unwrap())
    }
}

/// `host` defines `$host`, the core instance that provides the module's imports.
fn template(host: &str, items: &str, body: &str) -> String {
    format!(
        r#"(component {host}
            (core module $m {items}
                (memory (export "memory") 1)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 64))
                (func $run (export "run") (param $number i64) (param i32 i32) (result i32) {body}))
            (core instance $i (instantiate $m (with "host" (instance $host))))
            (func (export "run") (param "number" u64) (param "text" string) (result u32)
                (canon lift (core func $i "run")
                    (memory (core memory $i "memory")) (realloc (core func $i "realloc")))))"#
    )
}

fn functions(fresh_instances: bool) -> WasmFunctions {
    WasmFunctions::new(Options { fresh_instances, ..Options::default() }).unwrap()
}

fn guest_thread() -> thread::Builder {
    thread::Builder::new().stack_size(STACK_BYTES)
}

/// Returns the word at address 0, and then overwrites it.
const LEAK: &str = "(i32.load (i32.const 0)) (i32.store (i32.const 0) (i32.const -1))";

#[test]
fn reused_instances_match_new_ones() {
    for padding in [0, COMPONENT_BYTES_MAX] {
        let reused = Guest::scribbler(padding).compare(2_000, None).unwrap();
        assert!(reused > 1_200, "only {reused} calls reused an instance");
    }
}

#[test]
fn incomplete_resets_are_detected() {
    for bug in [
        ResetBug::KeepMemory,
        ResetBug::KeepGlobals,
        ResetBug::KeepGrownInstance,
        ResetBug::KeepFaultedInstance,
        ResetBug::KeepDeniedGrowth,
        ResetBug::SkipInstanceFuel,
    ] {
        assert!(Guest::scribbler(0).compare(5_000, Some(bug)).is_err(), "{bug:?}");
    }
}

#[test]
fn scattered_pages_are_all_restored() {
    let write = |page| format!("(i32.store (i32.const {}) (i32.const 1))", page << 16);
    let body =
        format!("(i32.load (i32.const {})) {}", 49 << 16, String::from_iter((0..50).map(write)));
    let text = template("(core instance $host)", "", &body).replace("\") 1)", "\") 50)");
    let guest = Guest::new(&text, 0);
    // With pages larger than 4 KiB, this guest exceeds the limit for one reset.
    if PoolingAllocationConfig::is_pagemap_scan_available() && cfg!(target_arch = "x86_64") {
        assert_eq!(guest.compare(10, None), Ok(9));
        assert_eq!(guest.compare(10, Some(ResetBug::StopScanEarly)), Err(1));
    } else {
        assert!(guest.compare(10, None).is_ok());
    }
}

#[test]
fn state_that_cannot_be_reset_prevents_reuse() {
    let items = r#"(table 2 funcref) (elem (i32.const 1) $run) (elem $e func $run) (data $d "x")"#;
    let zero = "(i32.const 0)";
    let one = "(i32.const 1)";
    let observe = format!("(ref.is_null (table.get {zero}))");
    let bodies = [
        format!("{observe} (table.set {zero} (ref.func $run))"),
        format!("{observe} (table.fill {zero} (ref.func $run) {one})"),
        format!("{observe} (table.copy {zero} {one} {one})"),
        format!("{observe} (table.init $e {zero} {zero} {one})"),
        format!("(table.grow (ref.null func) {one})"),
        format!("{zero} (table.init $e {zero} {zero} {one}) (elem.drop $e)"),
        format!("{zero} (memory.init $d {zero} {zero} {one}) (data.drop $d)"),
    ];
    let handles = template(
        r#"(type $r (resource (rep i32))) (core func $new (canon resource.new $r))
           (core instance $host (export "new" (func $new)))"#,
        r#"(import "host" "new" (func $new (param i32) (result i32)))"#,
        "(call $new (i32.const 0))",
    );
    let start = template(
        r#"(import "aspen:function/context@0.1.0" (instance $c (export "seed" (func (result u64)))))
           (core func $seed (canon lower (func $c "seed")))
           (core instance $host (export "seed" (func $seed)))"#,
        r#"(import "host" "seed" (func $seed (result i64)))
           (func $start (i64.store (i32.const 0) (call $seed))) (start $start)"#,
        "(i32.load (i32.const 0))",
    );
    let guests = bodies.iter().map(|body| Guest::with_items(items, body));
    for (at, guest) in guests.chain([handles, start].map(|it| Guest::new(&it, 0))).enumerate() {
        assert_eq!(guest.compare(3, None), Ok(0), "guest {at}");
        assert_eq!(guest.compare(3, Some(ResetBug::IgnoreEligibility)), Err(1), "guest {at}");
    }
}

#[test]
fn guests_cannot_replace_the_reset_exports() {
    let function = r#"(core module $n (func (export "f"))) (core instance $n (instantiate $n))
        (func (export "NAME") (canon lift (core func $n "f")))"#;
    for item in [function, r#"(type $t u8) (export "NAME" (type $t))"#] {
        for name in ["aspen-reset0", "ASPEN-RESET0", "aspen-swap", "aspenswap"] {
            let host = format!("{} (core instance $host)", item.replace("NAME", name));
            assert!(Guest::new(&template(&host, "", LEAK), 0).compare(3, None).is_ok(), "{name}");
        }
    }
    assert_eq!(Guest::with_items(r#"(func (export "aspen-reset"))"#, LEAK).compare(3, None), Ok(0));
}

#[test]
fn components_that_are_too_large_to_extend_still_run() {
    let sum = format!("(global (mut i32) i32.const 0 {})", "i32.const 1 i32.add ".repeat(20));
    // The total size of the exported types is just below the validator's limit of one million.
    let exports = String::from_iter((0..997).map(|at| format!(r#"(export "{at}")"#)));
    let wide = "i32 ".repeat(1000);
    let rest = "i32 ".repeat(985);
    let types = format!(r#"(func {exports} (param {wide})) (func (export "rest") (param {rest}))"#);
    for items in [sum, types] {
        assert_eq!(Guest::with_items(&items, LEAK).compare(3, None), Ok(0));
    }
}

#[test]
fn clients_cannot_call_the_reset_exports() {
    for name in ["aspen-reset0", "aspen-swap", "aspen-locate"] {
        let result = Guest::with_items("", LEAK).call(&functions(false), name, 0);
        assert_eq!(result.end, CallEnd::Refused(Refusal::FunctionUnknown));
    }
}

#[test]
fn instances_are_retired_and_reuse_resumes_after_a_fault() {
    let calls = u64::from(REUSE_CALLS_MAX) + 10;
    assert_eq!(Guest::with_items("", LEAK).compare(calls, None), Ok(calls - 2));
    let faults =
        format!("(if (i64.lt_u (local.get $number) (i64.const 6)) (then unreachable)) {LEAK}");
    // Calls 0, 2, 5 and 10 prepare an instance for reuse.
    assert_eq!(Guest::with_items("", &faults).compare(20, None), Ok(9));
}

#[test]
fn more_components_and_threads_than_slots_share_the_pool() {
    let count = CONCURRENT_CALLS_MAX + 8;
    let guest = |at| Guest::with_items(&format!(r#"(data (i32.const 0) "\{at:02x}")"#), LEAK);
    let guests = Vec::from_iter((0..count).map(guest));
    let functions = functions(false);
    let has_reused = AtomicBool::new(false);
    let work = |first: usize| {
        for at in (0..8 * count).map(|call| (first + call / 8) % count) {
            let expected = CallEnd::Returned(encode_vals(&[Val::U32(at as u32)]).unwrap());
            let result = guests[at].call(&functions, "run", 0);
            assert_eq!(result.end, expected);
            has_reused.fetch_or(!result.is_new_instance, Ordering::Relaxed);
        }
    };
    thread::scope(|scope| {
        for first in 0..count {
            guest_thread().spawn_scoped(scope, move || work(first)).unwrap();
        }
    });
    assert!(has_reused.into_inner());
}
