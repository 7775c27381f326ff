//! Host functions for native tests. They operate on the current thread's running call.
//!
//! Guarantees a panic wherever a node would abort the call.

use std::cell::RefCell;
use std::panic::resume_unwind;

use aspen_tables::layout::TABLE_PREFIX;
use aspen_tables::scans::Scans;
use serde_json::json;

use super::limits::{
    GET_MANY_KEYS_MAX, KEY_BYTES_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, TIMER_DUE_MS_MAX,
    VALUE_BYTES_MAX,
};
use super::wire::hex;
use super::world::{World, timer_key, ttl_key};
use crate::record::{Page, Versioned};

/// The panic payload that unwinds a function when its simulated node crashes.
pub(super) struct NodeCrash;

thread_local! {
    /// The `World` of the call running on this thread.
    static RUNNING: RefCell<Option<World>> = const { RefCell::new(None) };
}

/// Installs `world` for the call starting on this thread.
pub(super) fn enter(world: World) {
    let nested = RUNNING.with_borrow_mut(|running| running.replace(world)).is_some();
    assert!(!nested, "a function cannot call another one");
}

/// Removes and returns this thread's `World` at the end of the call.
pub(super) fn leave() -> World {
    let world = RUNNING.with_borrow_mut(Option::take);
    world.expect("the harness installs the world before the call")
}

/// Passes the running call's world to `use_world`. Counts as one host call.
pub(super) fn with<T>(use_world: impl FnOnce(&mut World) -> T) -> T {
    RUNNING.with_borrow_mut(|running| {
        let running = running.as_mut();
        let world = running.expect("store and context work only inside Harness::call and run");
        if let Some(left) = &mut world.host_calls_left {
            *left = left.checked_sub(1).unwrap_or_else(|| resume_unwind(Box::new(NodeCrash)));
        }
        use_world(world)
    })
}

/// Exchanges the running call's table iterators with `scans`. Does not count as a host call.
pub(super) fn swap_scans(scans: &mut Scans) {
    RUNNING.with_borrow_mut(|it| it.as_mut().map(|world| std::mem::swap(&mut world.scans, scans)));
}

fn check_key(key: &[u8]) {
    let bytes = key.len();
    let is_good = (1..=KEY_BYTES_MAX).contains(&bytes);
    assert!(is_good, "key is {bytes} bytes; the valid range is 1 to {KEY_BYTES_MAX}");
}

pub(crate) fn get(key: &[u8]) -> Option<Versioned> {
    check_key(key);
    with(|world| {
        world.touch(key);
        world.get(key)
    })
}

pub(crate) fn get_value(key: &[u8]) -> Option<Vec<u8>> {
    get(key).map(|found| found.value)
}

pub(crate) fn get_many(keys: &[Vec<u8>]) -> Vec<Option<Versioned>> {
    assert!(keys.len() <= GET_MANY_KEYS_MAX, "get_many accepts at most {GET_MANY_KEYS_MAX} keys");
    keys.iter().map(|key| get(key)).collect()
}

pub(crate) fn exists(key: &[u8]) -> bool {
    get(key).is_some()
}

pub(crate) fn scan(start: &[u8], end: Option<&[u8]>, reverse: bool, limit: u32) -> Page {
    with(|world| {
        world.touch_range(start, end);
        world.scan(start, end, reverse, limit)
    })
}

fn writable(key: &[u8]) -> &[u8] {
    let is_reserved = key.starts_with(TABLE_PREFIX.as_bytes());
    assert!(!is_reserved, "wrote a key under {TABLE_PREFIX}: use the table API");
    key
}

pub(crate) fn put(key: &[u8], value: &[u8]) {
    force_put(writable(key), value);
}

pub(super) fn force_put(key: &[u8], value: &[u8]) {
    check_key(key);
    let bytes = value.len();
    assert!(bytes <= VALUE_BYTES_MAX, "value is {bytes} bytes; the limit is {VALUE_BYTES_MAX}");
    with(|world| {
        world.touch(key);
        world.write(key, Some(value.to_vec()));
    });
}

pub(crate) fn delete(key: &[u8]) -> bool {
    force_delete(writable(key))
}

pub(super) fn force_delete(key: &[u8]) -> bool {
    let existed = exists(key);
    with(|world| {
        if world.records.contains_key(key) {
            world.write(key, None);
        } else {
            // The key did not exist before this call, so there is nothing to write.
            world.discard_write(key);
        }
    });
    existed
}

pub(crate) fn expire(key: &[u8], ttl_ms: u64) -> bool {
    assert!(ttl_ms > 0, "a TTL must be positive");
    let Some(found) = get(writable(key)) else { return false };
    with(|world| {
        let ttl = json!({ "due_ms": world.time_ms + ttl_ms, "revision": world.revision + 1 });
        world.write(key, Some(found.value));
        world.write(&ttl_key(key), Some(ttl.to_string().into()));
    });
    true
}

pub(crate) fn set_timer(
    name: &[u8],
    at_ms: u64,
    every_ms: Option<u64>,
    function: &str,
    args: &[u8],
) {
    assert!(at_ms <= TIMER_DUE_MS_MAX, "the timer is due at {at_ms}, after the year 9999");
    let timer =
        json!({ "due_ms": at_ms, "every_ms": every_ms, "function": function, "record": hex(args) });
    write_timer(name, Some(timer.to_string().into()));
}

pub(crate) fn cancel_timer(name: &[u8]) {
    write_timer(name, None);
}

fn write_timer(name: &[u8], timer: Option<Vec<u8>>) {
    check_key(name);
    with(|world| {
        world.touch(name);
        world.write(&timer_key(name), timer);
    });
}

pub(crate) fn revision() -> u64 {
    with(|world| {
        assert!(!world.is_cross_shard, "a cross-shard call has no revision until it commits");
        world.revision + 1
    })
}

pub(crate) fn time_ms() -> u64 {
    with(|world| world.time_ms)
}

pub(crate) fn seed() -> u64 {
    with(|world| world.seed)
}

pub(crate) fn draw() -> u64 {
    with(|world| {
        world.draws += 1;
        world.draws - 1
    })
}

pub(crate) fn caller() -> Vec<u8> {
    with(|world| world.caller.to_vec())
}

pub(crate) fn principal() -> Option<String> {
    with(|world| world.principal.clone())
}

pub(crate) fn roles() -> Vec<String> {
    with(|world| world.roles.clone())
}

pub(crate) fn log(line: &str) {
    with(|world| {
        if world.log.len() < LOG_LINES_MAX {
            world.log.push(line[..line.floor_char_boundary(LOG_LINE_BYTES_MAX)].to_string());
        }
    });
}
