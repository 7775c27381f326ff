//! Restores an instance's linear memory to its initial contents.
//!
//! Guarantees that every byte is restored, whether the guest or the host wrote it. The kernel
//! reports which pages may have changed. If it cannot, a small memory is restored in full and a
//! larger one is not reused.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use super::pagemap::Pagemap;
use crate::profile::class::Class;
use crate::profile::limits::{IMAGE_BYTES_MAX, LARGE_RESET_BYTES_MAX, RESET_BYTES_MAX};
use crate::reset_bug::{ResetBug, is_injected};

/// The unit of an image. Every supported page size is a multiple of it.
const BLOCK_BYTES: usize = 4096;

/// The initial contents of a memory.
pub(super) struct Image {
    /// `None` represents a block of zeros.
    blocks: Vec<Option<Box<[u8]>>>,
    /// The number of bytes that one reset may write.
    budget: usize,
}

/// The memory of an instance that will be reused.
pub(super) struct TrackedMemory {
    memory: *mut [u8],
    image: Arc<Image>,
    pagemap: Option<Pagemap>,
}

impl TrackedMemory {
    /// Starts tracking `memory`, and copies it to `image` if that is empty. Returns `None` if
    /// restoring it would be too expensive.
    ///
    /// # Safety
    /// `memory` must be the whole memory of a new instance, and must not be in use.
    pub(super) unsafe fn new(
        memory: *mut [u8],
        class: Class,
        image: &OnceLock<Option<Arc<Image>>>,
    ) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        let bytes = unsafe { &mut *memory };
        let pagemap = Pagemap::open(bytes);
        if pagemap.is_none() && bytes.len() > RESET_BYTES_MAX {
            return None;
        }
        let unneeded = match (&pagemap, class) {
            // The memory may map a file, so only its clean pages can be discarded.
            (Some(pagemap), Class::Large) => clean_ranges(pagemap, bytes.len())?,
            _ => std::iter::once(0..bytes.len()).collect(),
        };
        let image = image.get_or_init(|| Image::new(bytes, class).map(Arc::new)).clone()?;
        // Copying the image maps every page, and earlier instances leave pages in a pool slot.
        // Both would slow down every reset.
        if let Some(pagemap) = &pagemap {
            unneeded.into_iter().for_each(|range| pagemap.discard(&mut bytes[range]));
            if class == Class::Small {
                image.restore(bytes, 0..memory.len(), true);
            }
        }
        Some(Self { memory, image, pagemap })
    }

    /// Restores the memory. Returns false if it gave up, in which case the contents are undefined.
    ///
    /// # Safety
    /// The memory must still exist at the same address, and must not be in use.
    pub(super) unsafe fn restore(&self) -> bool {
        if is_injected(ResetBug::KeepMemory) {
            return true;
        }
        // SAFETY: guaranteed by the caller.
        let bytes = unsafe { &mut *self.memory };
        let mut written = 0;
        let mut restore = |range, is_zero| {
            written += self.image.restore(bytes, range, is_zero);
            written <= self.image.budget
        };
        match &self.pagemap {
            Some(pagemap) => pagemap.scan(&mut restore),
            None => restore(0..self.memory.len(), false),
        }
    }
}

impl Image {
    fn new(memory: &[u8], class: Class) -> Option<Self> {
        let copy = |block: &[u8]| (block != [0; BLOCK_BYTES]).then(|| Box::from(block));
        let blocks: Vec<_> = memory.chunks(BLOCK_BYTES).map(copy).collect();
        let bytes = blocks.iter().flatten().count() * BLOCK_BYTES;
        let budget = match class {
            Class::Small if bytes > IMAGE_BYTES_MAX => return None,
            // Instantiation copies a small component's data, so those pages are always dirty.
            Class::Small => bytes + RESET_BYTES_MAX,
            Class::Large => LARGE_RESET_BYTES_MAX,
        };
        Some(Self { blocks, budget })
    }

    /// Restores a page-aligned range and returns the number of bytes written. If `is_zero` is true,
    /// the blocks that should be zero are assumed to be zero already.
    fn restore(&self, memory: &mut [u8], range: Range<usize>, is_zero: bool) -> usize {
        let initial = &self.blocks[range.start / BLOCK_BYTES..];
        let mut written = 0;
        for (block, initial) in memory[range].chunks_mut(BLOCK_BYTES).zip(initial) {
            match initial {
                Some(initial) => block.copy_from_slice(initial),
                None if is_zero => continue,
                None => block.fill(0),
            }
            written += BLOCK_BYTES;
        }
        written
    }
}

/// Returns the ranges of a memory of size `bytes` that have never been written.
fn clean_ranges(pagemap: &Pagemap, bytes: usize) -> Option<Vec<Range<usize>>> {
    let mut clean = vec![];
    let mut start = 0;
    let is_complete = pagemap.scan(&mut |dirty, _| {
        clean.push(start..dirty.start);
        start = start.max(dirty.end);
        true
    });
    clean.push(start..bytes);
    clean.retain(|range| !range.is_empty());
    is_complete.then_some(clean)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[repr(align(65536))]
    struct Aligned([u8; 1 << 16]);

    /// Checks that a reset undoes `modify`.
    fn check(modify: impl FnOnce(&mut TrackedMemory, &mut [u8])) {
        let mut aligned = Box::new(Aligned([0; 1 << 16]));
        aligned.0[5_000..9_000].fill(7);
        let initial = aligned.0.to_vec();
        let memory = &raw mut aligned.0[..];
        // SAFETY: `aligned` is accessed only through `memory`, by one user at a time.
        unsafe {
            let mut tracked = TrackedMemory::new(memory, Class::Small, &OnceLock::new()).unwrap();
            modify(&mut tracked, &mut *memory);
            assert!(tracked.restore());
        }
        assert!(aligned.0[..] == initial);
    }

    #[test]
    fn memory_is_restored_without_help_from_the_kernel() {
        check(|tracked, bytes| {
            tracked.pagemap = None;
            bytes.fill(1);
        });
    }

    #[test]
    fn data_that_was_replaced_by_the_zero_page_is_restored() {
        check(|tracked, bytes| {
            bytes.fill(0);
            tracked.pagemap.iter().for_each(|pagemap| pagemap.discard(bytes));
            // Reading a discarded page maps the zero page.
            assert!(std::hint::black_box(bytes).iter().all(|byte| *byte == 0));
        });
    }
}
