//! The WebAssembly panic hook, which logs a panic's message and location as the call's last line.
//!
//! Guarantees that the line has the prefix by which the host recognizes the cause of a fault. The
//! hook is installed before any function runs. In native tests, the panic propagates to the test.

#![allow(unsafe_code, reason = "registers a static constructor")]

use std::panic::{self, PanicHookInfo};

use crate::imports;

/// A static constructor, called by the `wit-bindgen` bindings before an export runs.
#[used]
#[unsafe(link_section = ".init_array")]
static SET_HOOK: extern "C" fn() = set_hook;

extern "C" fn set_hook() {
    panic::set_hook(Box::new(log_panic));
}

fn log_panic(info: &PanicHookInfo<'_>) {
    // `assert_eq` prints its values on separate lines.
    let text = info.payload_as_str().unwrap_or("non-string panic payload").replace('\n', ";");
    match info.location() {
        Some(place) => imports::log(&format!("failed: panicked at {place}: {text}")),
        None => imports::log(&format!("failed: panicked: {text}")),
    }
}
