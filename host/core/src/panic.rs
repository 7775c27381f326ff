//! The exceptions to the panic policy.
//!
//! A panic ends a server and closes an embedded store. Some libraries also panic on malformed
//! input, which must produce an error instead. A panic in apply is caught to name its log entry,
//! and so that offline recovery can stop before that entry. Out of scope: the policy itself
//! (`aspen/panic_hook` and `store/runtime/supervisor`).

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `parse`, and returns `None` if it panics. It must not leave shared state half updated.
pub fn contain<T>(parse: impl FnOnce() -> T) -> Option<T> {
    catch(parse).ok()
}

/// Runs `work`, and returns the message if it panics. The caller must then discard the state that
/// `work` has updated.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    let outer = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(outer);
    result.map_err(|payload| match payload.downcast::<String>() {
        Ok(message) => *message,
        Err(payload) => payload.downcast_ref::<&str>().copied().unwrap_or("no message").to_string(),
    })
}

/// Returns true if this thread is inside [`contain`] or [`catch`].
pub fn is_contained() -> bool {
    IS_CONTAINED.get()
}
