//! Measures the memory that decoding an input allocates.
//!
//! [`allocated`] works only if the test binary uses [`Counting`] as its allocator.

#![allow(unsafe_code, reason = "implements a counting allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Wraps the system allocator and counts the bytes that each thread allocates.
pub struct Counting;

thread_local! {
    static ASKED_BYTES: Cell<usize> = const { Cell::new(0) };
}

fn count(bytes: usize) {
    // Allocations during thread exit are not counted.
    let _ = ASKED_BYTES.try_with(|asked| asked.set(asked.get().wrapping_add(bytes)));
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: guaranteed by the caller.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: guaranteed by the caller.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count(bytes);
        // SAFETY: guaranteed by the caller.
        unsafe { System.realloc(pointer, layout, bytes) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: guaranteed by the caller.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Returns the total number of bytes that `work` allocates on this thread, including bytes that it
/// frees, and the result of `work`.
pub fn allocated<T>(work: impl FnOnce() -> T) -> (usize, T) {
    let before = ASKED_BYTES.get();
    let result = work();
    (ASKED_BYTES.get().wrapping_sub(before), result)
}
