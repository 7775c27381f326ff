//! An allocator for single-call instances: a bump pointer, with free lists once the heap is large.
//!
//! Most calls never exceed [`REUSE_FROM`] and only pay for bumping the pointer. With Rust's default
//! allocator, code size and pages account for half the cost of such a call. Above that address,
//! freed blocks are reused within their size class, so a loop that frees what it allocates runs in
//! constant memory. Out of scope: coalescing free blocks.

#![allow(unsafe_code, reason = "implements the global allocator")]

use core::alloc::{GlobalAlloc, Layout};
use core::arch::wasm32;
use core::cell::Cell;

const PAGE_BYTES: usize = 64 << 10;

/// Freed blocks below this address are not reused, because leaking them costs less fuel than
/// tracking them.
const REUSE_FROM: usize = 256 << 10;

/// The number of size classes, up to `isize::MAX` bytes: see [`class`].
const CLASSES: usize = 209;

unsafe extern "C" {
    /// The end of static data, defined by the linker. Only its address is meaningful.
    static __heap_base: u8;
}

struct Bump {
    /// First free address. It is a pointer so that the linker can initialize it.
    next: Cell<*mut u8>,
}

// SAFETY: threads are not part of the WebAssembly that Aspen accepts, so nothing is ever shared.
unsafe impl Sync for Bump {}

/// The head of the free list for each size class, or 0 if the list is empty. Each free block starts
/// with the address of the next one.
struct FreeLists([Cell<usize>; CLASSES]);

// SAFETY: as for `Bump`.
unsafe impl Sync for FreeLists {}

/// Returns the size class of a non-empty block and the block size of that class. Sizes are
/// multiples of 8 up to 128 bytes. Above that, there are eight classes per power of two, so
/// rounding wastes at most one eighth.
fn class(size: usize) -> (usize, usize) {
    let last = size.wrapping_sub(1);
    let shift = (last | 64).ilog2() - 3;
    let steps = (last >> shift) + 1;
    ((shift as usize - 3) * 8 + steps, steps << shift)
}

/// Grows memory to cover `..end` and returns true on success. Querying the size costs less fuel
/// than a load.
fn grow_to(end: usize) -> bool {
    let (has, needs) = (wasm32::memory_size::<0>(), end.div_ceil(PAGE_BYTES));
    needs <= has || wasm32::memory_grow::<0>(needs - has) != usize::MAX
}

impl Bump {
    /// Returns the first free address with this alignment.
    fn aligned(&self, align: usize) -> usize {
        // The host limits memory to far less than 2 GiB, and an alignment never exceeds 2 GiB.
        let mask = align.wrapping_sub(1);
        (self.next.get() as usize).wrapping_add(mask) & !mask
    }

    /// Places the last block of the heap at `start` with a length of `size` bytes. Returns null if
    /// memory is exhausted.
    fn place(&self, start: usize, size: usize) -> *mut u8 {
        match start.checked_add(size) {
            Some(end) if grow_to(end) => {
                self.next.set(end as *mut u8);
                start as *mut u8
            }
            _ => core::ptr::null_mut(),
        }
    }

    /// Allocates beyond [`REUSE_FROM`]: from a free list, or else at `start`.
    #[cold]
    #[inline(never)]
    fn alloc_reusable(&self, start: usize, layout: Layout) -> *mut u8 {
        let (class, size) = class(layout.size());
        let free = FREE.0[class].get();
        if free == 0 || !free.is_multiple_of(layout.align()) {
            return self.place(start, size);
        }
        // SAFETY: `free_reusable` stored an address at the start of this block.
        FREE.0[class].set(unsafe { (free as *const usize).read_unaligned() });
        free as *mut u8
    }

    /// # Safety
    /// The block came from [`Bump::alloc_reusable`] with the class of `size`, and is no longer in
    /// use.
    #[cold]
    #[inline(never)]
    unsafe fn free_reusable(&self, at: *mut u8, size: usize) {
        let (class, size) = class(size);
        if at.wrapping_add(size) == self.next.get() {
            self.next.set(at);
        } else {
            // SAFETY: the smallest size class is 8 bytes.
            unsafe { at.cast::<usize>().write_unaligned(FREE.0[class].replace(at as usize)) };
        }
    }
}

// SAFETY: every block lies between `__heap_base` and the end of memory and has the requested
// alignment. A new block starts at or after the end of the previous one: `next` only moves back to
// the start of the last block, when that block is freed. A block at or above `REUSE_FROM` has its
// class's full size and is on a free list only while it is free.
unsafe impl GlobalAlloc for Bump {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let start = self.aligned(layout.align());
        if start < REUSE_FROM {
            self.place(start, layout.size())
        } else {
            self.alloc_reusable(start, layout)
        }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        if at as usize >= REUSE_FROM {
            // SAFETY: the caller gives up a block of this layout.
            unsafe { self.free_reusable(at, layout.size()) };
        } else if at.wrapping_add(layout.size()) == self.next.get() {
            self.next.set(at);
        }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let is_reusable = at as usize >= REUSE_FROM;
        let (old, new) = if is_reusable {
            (class(layout.size()).1, class(size).1)
        } else {
            (layout.size(), size)
        };
        if at.wrapping_add(old) == self.next.get() {
            return self.place(at as usize, new);
        }
        if new == old || (new < old && !is_reusable) {
            return at;
        }
        // SAFETY: the caller guarantees that `size`, rounded up to the alignment, fits in an isize.
        // Both blocks are at least as long as the copied part.
        unsafe {
            let to = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !to.is_null() {
                core::ptr::copy_nonoverlapping(at, to, layout.size().min(size));
                if is_reusable {
                    self.free_reusable(at, layout.size());
                }
            }
            to
        }
    }
}

static FREE: FreeLists = FreeLists([const { Cell::new(0) }; CLASSES]);

#[global_allocator]
static BUMP: Bump = Bump { next: Cell::new((&raw const __heap_base).cast_mut()) };
