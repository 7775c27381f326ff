//! The exception to the panic policy.
//!
//! A panic ends a server and closes an embedded store. Some libraries also panic on malformed
//! input, which must produce an error instead. Out of scope: the policy itself (`aspen/panic_hook`
//! and `store/runtime/supervisor`).

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `parse`, and returns `None` if it panics. It must not leave shared state half updated.
pub fn contain<T>(parse: impl FnOnce() -> T) -> Option<T> {
    let outer = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(parse));
    IS_CONTAINED.set(outer);
    result.ok()
}

/// Returns true if this thread is inside [`contain`].
pub fn is_contained() -> bool {
    IS_CONTAINED.get()
}
