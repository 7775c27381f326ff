//! The allocator of a program that lives for one call: a bump pointer, with free lists once the heap is large.
//!
//! Most calls never pass [`REUSE_FROM`] and pay for moving the pointer alone: the size and the pages of Rust's default
//! allocator are half the cost of such a call. Beyond that address a freed block is reused for the next block of its
//! size class, so a loop that frees what it allocates runs in constant memory. Out of scope: merging free blocks.

use core::alloc::{GlobalAlloc, Layout};
use core::arch::wasm32;
use core::cell::Cell;

const PAGE_BYTES: usize = 64 << 10;

/// Freed blocks below this address are not reused: it costs less fuel to leave them.
const REUSE_FROM: usize = 256 << 10;

/// The number of size classes, up to `isize::MAX` bytes: see [`class`].
const CLASSES: usize = 209;

unsafe extern "C" {
    /// The end of the program's own data, placed by the linker: only its address means something.
    static __heap_base: u8;
}

struct Bump {
    /// First free address; 0 before the first allocation.
    next: Cell<usize>,
    /// End of the memory that the instance has.
    end: Cell<usize>,
}

// SAFETY: threads are not part of the WebAssembly that Aspen accepts, so nothing is ever shared.
unsafe impl Sync for Bump {}

/// For each size class the first free block, or 0. A free block starts with the address of the next.
struct FreeLists([Cell<usize>; CLASSES]);

// SAFETY: as for `Bump`.
unsafe impl Sync for FreeLists {}

/// Returns the size class of a block that is not empty, and the size of that class: a multiple of 8 up to 128 bytes,
/// then eight steps for each doubling, so that rounding wastes at most an eighth.
fn class(size: usize) -> (usize, usize) {
    let last = size.wrapping_sub(1);
    let shift = (last | 64).ilog2() - 3;
    let steps = (last >> shift) + 1;
    ((shift as usize - 3) * 8 + steps, steps << shift)
}

impl Bump {
    /// Makes `..end` usable. Returns true if the host gave the memory.
    fn reach(&self, end: usize) -> bool {
        if end <= self.end.get() {
            return true;
        }
        let pages = (end - self.end.get()).div_ceil(PAGE_BYTES);
        if wasm32::memory_grow::<0>(pages) == usize::MAX {
            return false;
        }
        self.end.set(self.end.get() + pages * PAGE_BYTES);
        true
    }

    fn is_last(&self, at: *mut u8, layout: &Layout) -> bool {
        at as usize + class(layout.size()).1 == self.next.get()
    }
}

// SAFETY: every block lies between `__heap_base` and the end of memory, begins at or above the end
// of the block before it (`next` only sinks to the start of the last block when that one is freed),
// and is aligned as asked. A block has the whole size of its class, and is on a free list only after it was freed.
unsafe impl GlobalAlloc for Bump {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if self.next.get() == 0 {
            self.next.set(&raw const __heap_base as usize);
            self.end.set(wasm32::memory_size::<0>() * PAGE_BYTES);
        }
        let (class, size) = class(layout.size());
        if self.next.get() > REUSE_FROM {
            let free = FREE.0[class].get();
            if free != 0 && free & (layout.align() - 1) == 0 {
                // SAFETY: `dealloc` stored an address at the start of this block.
                FREE.0[class].set(unsafe { (free as *const usize).read_unaligned() });
                return free as *mut u8;
            }
        }
        let start = self.next.get().checked_next_multiple_of(layout.align());
        let block = start.and_then(|start| Some((start, start.checked_add(size)?)));
        match block {
            Some((start, end)) if self.reach(end) => {
                self.next.set(end);
                start as *mut u8
            }
            _ => core::ptr::null_mut(),
        }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        if self.is_last(at, &layout) {
            self.next.set(at as usize);
        } else if at as usize >= REUSE_FROM {
            let next_free = FREE.0[class(layout.size()).0].replace(at as usize);
            // SAFETY: the block is no longer in use, and has at least 8 bytes.
            unsafe { at.cast::<usize>().write_unaligned(next_free) };
        }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let end = (at as usize).checked_add(class(size).1);
        if let Some(end) = end.filter(|_| self.is_last(at, &layout)) {
            if self.reach(end) {
                self.next.set(end);
                return at;
            }
            return core::ptr::null_mut();
        }
        if class(size).0 == class(layout.size()).0
            || (size <= layout.size() && (at as usize) < REUSE_FROM)
        {
            return at;
        }
        // SAFETY: the caller promises that `size`, rounded up to the alignment, fits an isize, and
        // both blocks are at least as long as the copied part.
        unsafe {
            let to = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !to.is_null() {
                core::ptr::copy_nonoverlapping(at, to, layout.size().min(size));
                self.dealloc(at, layout);
            }
            to
        }
    }
}

static FREE: FreeLists = FreeLists([const { Cell::new(0) }; CLASSES]);

#[global_allocator]
static BUMP: Bump = Bump { next: Cell::new(0), end: Cell::new(0) };
