//! Fault messages explain the underlying cause at every optimization level.

use crate::guest::{Shard, assert_fault, plain, typed};
use aspen_core::function::GuestFault;
use bytes::Bytes;

fn check(component: &Bytes, fault: GuestFault, cause: Option<&str>) {
    for mut shard in Shard::levels() {
        let result = shard.run(component);
        assert_fault(&result, fault.clone());
        assert_eq!(result.cause.as_deref(), cause);
    }
}

#[test]
fn functions_fault_distinguishes_a_panic_from_excessive_call_depth() {
    let too_deep = Some("call stack overflow: exceeded 65536 slots");
    let endless = r#"(func $run (export "run") (call $run))"#;
    check(&plain(endless), GuestFault::Unreachable, too_deep);
    check(&plain(r#"(func (export "run") unreachable)"#), GuestFault::Unreachable, None);
    // Each recursive call uses about 12 stack slots. The first guest aborts before reaching the
    // limit.
    let down = |depth: u32| {
        plain(&format!(
            r#"(func $down (param i32)
                (if (i32.eqz (local.get 0)) (then unreachable))
                (call $down (i32.sub (local.get 0) (i32.const 1))))
            (func (export "run") (call $down (i32.const {depth})))"#
        ))
    };
    check(&down(5_000), GuestFault::Unreachable, Some("aborted in function down"));
    check(&down(50_000), GuestFault::Unreachable, too_deep);
}

#[test]
fn uncaught_exception_is_not_a_panic() {
    let abort = |line: &str| {
        let length = line.len();
        let text = format!(
            r#"(component
                (import "aspen:function/context@0.1.0" (instance $context
                    (export "log" (func (param "line" string)))))
                (core module $memory (memory (export "m") 1) (data (i32.const 0) "{line}"))
                (core instance $m (instantiate $memory))
                (core func $log (canon lower (func $context "log") (memory (core memory $m "m"))))
                (core module $code
                    (import "host" "log" (func $log (param i32 i32)))
                    (func (export "run")
                        (call $log (i32.const 0) (i32.const {length}))
                        unreachable))
                (core instance $i
                    (instantiate $code (with "host" (instance (export "log" (func $log))))))
                (func (export "run") (canon lift (core func $i "run"))))"#
        );
        Bytes::from(wat::parse_str(text).unwrap())
    };
    check(&abort("failed: TableError at app.py:7: duplicate"), GuestFault::Exception, None);
    check(&abort("failed: index.ts:7:3: TableError: duplicate"), GuestFault::Exception, None);
    check(&abort("failed: panicked at src/lib.rs:7:3: no"), GuestFault::Unreachable, None);
}

#[test]
fn functions_fault_reports_stack_overflow_and_a_bad_allocator() {
    let load = |address: i32| {
        plain(&format!(
            r#"(memory 1) (func (export "run") (drop (i32.load (i32.const {address}))))"#
        ))
    };
    let full = "negative address, probably a stack overflow in linear memory";
    check(&load(-16), GuestFault::OutOfBounds, Some(full));
    check(&load(70_000), GuestFault::OutOfBounds, None);

    let allocator = typed(
        r#"(memory (export "m") 1)
            (func (export "r") (param i32 i32 i32 i32) (result i32) (i32.const -1))
        (func (export "run") (param i32 i32))"#,
        r#"(param "a" string)"#,
        r#"(memory (core memory $i "m")) (realloc (core func $i "r"))"#,
    );
    for mut shard in Shard::levels() {
        let component = shard.upload(&allocator);
        let result = shard.call(component, "run", &["text".into()]);
        assert_fault(&result, GuestFault::BadInterface);
        assert_eq!(result.cause.as_deref(), Some("guest allocator: beyond end of memory"));
    }
}

#[test]
fn out_of_fuel_names_the_running_function_and_its_callers() {
    let named = r#"(func $shop::spin::h0123456789abcdef (loop (br 0)))
        (func $checkout (export "run") (call $shop::spin::h0123456789abcdef))"#;
    let spent =
        "it spent 100% on code, 0% on reads and writes, 0% on arguments, the result and memory";
    let cause = format!("{spent}; it ran out in function shop::spin, called by checkout");
    check(&plain(named), GuestFault::OutOfFuel, Some(&cause));
    check(&plain(r#"(func (export "run") (loop (br 0)))"#), GuestFault::OutOfFuel, Some(spent));
}

#[test]
fn abort_without_a_message_names_the_running_function() {
    let named = r#"(func $_ZN4shop5abort17h0123456789abcdefE unreachable)
        (func $checkout (export "run") (call $_ZN4shop5abort17h0123456789abcdefE))"#;
    let cause = "aborted in function shop::abort, called by checkout";
    check(&plain(named), GuestFault::Unreachable, Some(cause));
}
