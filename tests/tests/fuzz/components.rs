//! Fuzzes uploads by mutating both the real example components and small synthetic ones.
//!
//! The upload check terminates quickly and never panics. An accepted component either compiles or
//! is rejected for a reason that depends only on its bytes. A host fault would stop replicas
//! instead of rejecting the upload. Calls have the same results on reused and new instances.

use std::cell::Cell;
use std::time::{Duration, Instant};

use aspen_core::function::{CallInput, Field, Functions, Type};
use aspen_core::ids::{Caller, ComponentHash, Fuel, ProfileId, ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, encode_vals};
use aspen_functions::{CompileError, Options, STACK_BYTES, WasmFunctions, check};
use aspen_fuzz::mutated;
use aspen_fuzz::share::Share;
use aspen_tests::guests::component;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

/// Time limit for validating a component. It is far longer than validation takes in a debug build
/// on a busy machine.
const CHECK_MAX: Duration = Duration::from_secs(5);
/// Maximum number of valid components that all shares compile, since that is the slowest step.
const COMPILED_MAX: u32 = 100;

/// A component with one function and most kinds of sections, small enough that mutations hit every
/// section.
fn small() -> Vec<u8> {
    let text = r#"(component
        (import "aspen:function/context@0.1.0" (instance $context
            (export "seed" (func (result u64)))))
        (core module $m
            (import "c" "seed" (func $seed (result i64)))
            (memory (export "memory") 1 2)
            (table 2 2 funcref)
            (global $g (mut i64) (i64.const 5))
            (elem (i32.const 0) func $f)
            (data (i32.const 8) "some data")
            (func $f (export "f") (param i64) (result i64)
                (local i64 f64)
                (block (loop (br_if 1 (i64.eqz (local.get 0)))
                    (local.set 0 (i64.sub (local.get 0) (i64.const 1))) (br 0)))
                (global.set $g (i64.add (global.get $g) (call $seed)))
                (i64.store (i32.const 8) (i64.mul (global.get $g) (i64.load (i32.const 8))))
                (i64.add (global.get $g) (i64.load (i32.const 8)))))
        (core func $seed (canon lower (func $context "seed")))
        (core instance $i (instantiate $m
            (with "c" (instance (export "seed" (func $seed))))))
        (func (export "run") (param "n" u64) (result u64) (canon lift (core func $i "f"))))"#;
    wat::parse_str(text).unwrap()
}

/// Returns true if the component passes validation.
fn checked(bytes: &[u8]) -> bool {
    let began = Instant::now();
    let is_good = check(bytes).is_ok();
    assert!(began.elapsed() < CHECK_MAX, "the check takes {:?}", began.elapsed());
    is_good
}

fn runner(cases: u32) -> TestRunner {
    TestRunner::new(aspen_fuzz::cases(cases))
}

/// Calls each function three times on both engines.
fn compare_calls(reusing: &WasmFunctions, fresh: &WasmFunctions, bytes: &Bytes) {
    let (manifest, mut model) = (check(bytes).unwrap(), Model::new());
    model.set_component(&manifest.component, bytes);
    for (seed, function) in (1..).zip(manifest.functions.iter().flat_map(|it| [it; 3])) {
        let argument = |param: &Field| match param.ty {
            Type::String => Val::String(param.name.clone()),
            _ => Val::U64(seed),
        };
        let input = CallInput {
            cross_shard: false,
            component: manifest.component,
            function: &function.name,
            args: &encode_vals(&Vec::from_iter(function.params.iter().map(argument))).unwrap(),
            key: b"k",
            shard: Some(ShardId::new(0)),
            router: ShardRouter::new(1).unwrap(),
            revision: None,
            time: Timestamp::new(seed),
            seed,
            caller: Caller::LOCAL,
            principal: None,
            profile: ProfileId::FIRST,
            // A mutation often makes a loop infinite.
            fuel_limit: Some(Fuel::new(100_000_000)),
            quantum: None,
        };
        let [mut result, expected] = [reusing, fresh].map(|it| it.call(&model, &input).unwrap());
        result.is_new_instance = expected.is_new_instance;
        assert_eq!(result, expected);
    }
}

/// Validates mutations of a component and compiles some of those that pass.
fn fuzz(valid: Vec<u8>, cases: u32) {
    assert!(checked(&valid), "what is mutated is valid before: {:?}", check(&valid));
    let [functions, fresh] = [false, true].map(|fresh_instances| {
        WasmFunctions::new(Options { fresh_instances, ..Options::default() }).unwrap()
    });
    let compiled_max = Share::of_this_run().cases(COMPILED_MAX);
    let (passed, unfit) = (Cell::new(0), Cell::new(0));
    let one = |bytes: Vec<u8>| {
        if checked(&bytes) && passed.get() < compiled_max {
            passed.set(passed.get() + 1);
            let (hash, bytes) = (ComponentHash::of(&bytes), Bytes::from(bytes));
            match functions.compile(&hash, &bytes, &|| false) {
                Ok(()) => std::thread::scope(|scope| {
                    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
                    thread
                        .spawn_scoped(scope, || compare_calls(&functions, &fresh, &bytes))
                        .unwrap();
                }),
                Err(CompileError::Uncompilable { .. }) => unfit.set(unfit.get() + 1),
                Err(fault) => prop_assert!(false, "passed the check, then: {fault}"),
            }
        }
        Ok(())
    };
    runner(cases).run(&mutated(vec![valid]), one).unwrap();
    println!("{} passed and were compiled, {} unfit", passed.get(), unfit.get());
}

/// This bug was found by a mutation that duplicated an alias, giving the export an import's index.
/// The component was valid and passed the check, but wasmtime failed to compile it and no reason
/// was reported.
#[test]
fn fuzz_components_reexported_import_is_rejected() {
    let text = r#"(component
        (import "aspen:function/context@0.1.0" (instance $context
            (export "seed" (func (result u64)))))
        (alias export $context "seed" (func $seed))
        (export "run" (func $seed)))"#;
    let error = check(&wat::parse_str(text).unwrap()).unwrap_err();
    let want = "function \"run\" cannot be called: it is a re-exported import";
    assert_eq!(error.to_string(), want);
}

#[test]
fn fuzz_components_small_ones_are_refused_or_compile() {
    fuzz(small(), 20_000);
}

#[test]
fn fuzz_components_real_ones_are_refused_or_compile() {
    fuzz(component("bank"), 300);
}

#[test]
fn fuzz_components_random_bytes_are_refused() {
    let start = prop_oneof![
        Just(vec![]),
        Just(b"\0asm\x0d\0\x01\0".to_vec()),
        Just(b"\0asm\x01\0\0\0".to_vec())
    ];
    let bytes = (start, prop::collection::vec(any::<u8>(), 0..200));
    let one = |(start, bytes): (Vec<u8>, Vec<u8>)| {
        prop_assert!(!checked(&[start, bytes].concat()));
        Ok(())
    };
    runner(3_000).run(&bytes, one).unwrap();
}
