//! Host functions, provided by the node in WebAssembly and by the harness in native tests.
//!
//! Both provide the same functions and types, so the other modules are target-independent. [`draw`]
//! is not a host function; each call counts its own random draws.

#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::testing::host::{
    caller, cancel_timer, delete, draw, exists, expire, get, get_many, get_value, log, principal,
    put, revision, roles, scan, seed, set_timer, time_ms,
};

#[cfg(not(target_arch = "wasm32"))]
pub(crate) use {crate::testing::tables::execute, aspen_tables::guest::Operation};

#[cfg(target_arch = "wasm32")]
pub(crate) use self::wasm::*;

#[cfg(target_arch = "wasm32")]
mod wasm {
    use core::sync::atomic::{AtomicU64, Ordering};

    use aspen_tables::{Constraint, TableError, TableErrorKind};

    use self::aspen::function::{store, tables};
    use crate::record::{Item, Page, Versioned};

    wit_bindgen::generate!({ world: "imports", path: "wit" });

    pub(crate) use self::aspen::function::context::{
        caller, log, principal, revision, roles, seed, time_ms,
    };
    pub(crate) use self::aspen::function::store::{delete, exists, expire, get_value, put};
    pub(crate) use self::aspen::function::tables::Operation;
    pub(crate) use self::aspen::function::timers::{cancel as cancel_timer, set as set_timer};

    /// Returns the number of draws before this one. An instance lives for one call.
    pub(crate) fn draw() -> u64 {
        static DRAWS: AtomicU64 = AtomicU64::new(0);
        DRAWS.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn get(key: &[u8]) -> Option<Versioned> {
        store::get(key).map(versioned)
    }

    pub(crate) fn get_many(keys: &[Vec<u8>]) -> Vec<Option<Versioned>> {
        store::get_many(keys).into_iter().map(|found| found.map(versioned)).collect()
    }

    pub(crate) fn scan(start: &[u8], end: Option<&[u8]>, reverse: bool, limit: u32) -> Page {
        let store::Page { entries, more } = store::scan(start, end, reverse, limit);
        let item = |from: store::Entry| Item { key: from.key, record: versioned(from.item) };
        Page { items: entries.into_iter().map(item).collect(), more }
    }

    pub(crate) fn execute(
        name: &str,
        _schema: impl Fn() -> Vec<u8>,
        operation: Operation,
        input: &[u8],
    ) -> Result<Vec<u8>, TableError> {
        tables::execute(name, operation, input).map_err(|error| match error {
            tables::TableError::Invalid(message) => TableErrorKind::Invalid.error(message),
            tables::TableError::Duplicate(tables::Violation { message, index, fields }) => {
                Constraint { index, fields }.error(message)
            }
            tables::TableError::NotFound(message) => TableErrorKind::NotFound.error(message),
        })
    }

    fn versioned(from: store::Versioned) -> Versioned {
        let store::Versioned { value, version, create_revision, mod_revision } = from;
        Versioned { value, version, create_revision, mod_revision }
    }
}
