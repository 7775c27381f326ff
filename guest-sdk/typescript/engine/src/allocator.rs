//! The heap that QuickJS and Rust share, which is that of the C library.
//!
//! Guarantees that an allocation never fails: it traps, so a script cannot catch the failure and
//! commit. Memory that is freed at build time is zeroed, which keeps it out of the component.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use rquickjs::allocator::Allocator;

/// The alignment of every block of dlmalloc.
const ALIGNMENT: usize = 16;

/// The smallest hole that is filled before the snapshot. It holds one of QuickJS's arenas.
const HOLE_BYTES_MIN: usize = 4 << 10;

unsafe extern "C" {
    fn malloc(size: usize) -> *mut u8;
    fn calloc(count: usize, size: usize) -> *mut u8;
    fn realloc(block: *mut u8, size: usize) -> *mut u8;
    fn free(block: *mut u8);
    fn malloc_usable_size(block: *mut u8) -> usize;
}

pub struct Heap;

#[global_allocator]
static HEAP: Heap = Heap;

thread_local! {
    static ZEROES_FREED: Cell<bool> = const { Cell::new(true) };
}

/// Stops zeroing memory, and grows the heap until `reserve` bytes of it are free.
pub fn prepare_snapshot(reserve: usize) {
    ZEROES_FREED.set(false);
    // The holes that the build has left count toward the reserve.
    let mut blocks = Vec::with_capacity(reserve / HOLE_BYTES_MIN);
    for _ in 0..blocks.capacity() {
        blocks.push(Vec::<u8>::with_capacity(HOLE_BYTES_MIN));
    }
    drop(std::hint::black_box(blocks));
}

fn checked(block: *mut u8) -> *mut u8 {
    if block.is_null() {
        core::arch::wasm32::unreachable();
    }
    block
}

/// # Safety
/// `block` must be null or a live allocation.
unsafe fn release(block: *mut u8) {
    // SAFETY: see above.
    unsafe {
        if ZEROES_FREED.get() && !block.is_null() {
            // The compiler would remove writes to a block that it knows to be freed next.
            std::hint::black_box(block).write_bytes(0, malloc_usable_size(block));
        }
        free(block);
    }
}

/// # Safety
/// `block` must be null or a live allocation.
unsafe fn resize(block: *mut u8, size: usize) -> *mut u8 {
    // SAFETY: see above. Both blocks have at least the bytes that are copied.
    unsafe {
        if !ZEROES_FREED.get() || block.is_null() {
            return checked(realloc(block, size.max(1)));
        }
        let usable = malloc_usable_size(block);
        if (usable / 2..=usable).contains(&size) {
            return block;
        }
        let moved = checked(malloc(size.max(1)));
        moved.copy_from_nonoverlapping(block, size.min(usable));
        release(block);
        moved
    }
}

// SAFETY: these are the functions of the C library.
unsafe impl Allocator for Heap {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        checked(unsafe { malloc(size) })
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        checked(unsafe { calloc(count, size) })
    }

    unsafe fn dealloc(&mut self, block: *mut u8) {
        unsafe { release(block) }
    }

    unsafe fn realloc(&mut self, block: *mut u8, size: usize) -> *mut u8 {
        unsafe { resize(block, size) }
    }

    unsafe fn usable_size(block: *mut u8) -> usize {
        unsafe { malloc_usable_size(block) }
    }
}

// SAFETY: these are the functions of the C library, and no type needs a greater alignment.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        assert!(layout.align() <= ALIGNMENT);
        checked(unsafe { malloc(layout.size()) })
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        unsafe { release(block) }
    }

    unsafe fn realloc(&self, block: *mut u8, _: Layout, size: usize) -> *mut u8 {
        unsafe { resize(block, size) }
    }
}
