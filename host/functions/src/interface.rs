//! The interfaces of `aspen:function`: their names, and the types of their functions.
//!
//! The upload check compares a component's imports with these strings, and `host/imports.rs`
//! implements the functions. Keep in sync with the definitions in `wit/aspen.wit`.

pub(crate) const STORE: &str = "aspen:function/store@0.1.0";
pub(crate) const TABLES: &str = "aspen:function/tables@0.1.0";
pub(crate) const TIMERS: &str = "aspen:function/timers@0.1.0";
pub(crate) const CONTEXT: &str = "aspen:function/context@0.1.0";
pub(crate) const TYPES: &str = "aspen:function/types@0.1.0";

macro_rules! versioned {
    () => {
        "record { value: list<u8>, version: u64, create-revision: u64, mod-revision: u64 }"
    };
}

/// Returns an interface's functions in the format used by the upload check, or `None` if Aspen does
/// not provide the interface.
pub(crate) fn offered(interface: &str) -> Option<&'static [&'static str]> {
    Some(match interface {
        STORE => &[
            concat!("get: func(key: list<u8>) -> option<", versioned!(), ">"),
            concat!("get-many: func(keys: list<list<u8>>) -> list<option<", versioned!(), ">>"),
            "get-value: func(key: list<u8>) -> option<list<u8>>",
            "exists: func(key: list<u8>) -> bool",
            concat!(
                "scan: func(start: list<u8>, end: option<list<u8>>, reverse: bool, limit: u32)",
                " -> record { entries: list<record { key: list<u8>, item: ",
                versioned!(),
                " }>, more: bool }"
            ),
            "put: func(key: list<u8>, value: list<u8>)",
            "delete: func(key: list<u8>) -> bool",
            "expire: func(key: list<u8>, ttl-ms: u64) -> bool",
        ],
        TIMERS => &[
            concat!(
                "set: func(name: list<u8>, at-ms: u64, every-ms: option<u64>, function: string, ",
                "args: list<u8>)"
            ),
            "cancel: func(name: list<u8>)",
        ],
        TABLES => &[concat!(
            "execute: func(table: string, operation: ",
            "enum { get, insert, update, upsert, delete, scan, total, next-id, get-many, ",
            "count, groups, delete-many, patch }, input: list<u8>) -> result<list<u8>, ",
            "variant { invalid(string), duplicate(record { message: string, ",
            "index: option<string>, fields: list<string> }), not-found(string) }>"
        )],
        CONTEXT => &[
            "revision: func() -> u64",
            "time-ms: func() -> u64",
            "seed: func() -> u64",
            "caller: func() -> list<u8>",
            "log: func(line: string)",
            "principal: func() -> option<string>",
            "roles: func() -> list<string>",
        ],
        TYPES => &[],
        _ => return None,
    })
}
