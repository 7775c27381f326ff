//! Finds the pages of a private mapping that may have been written, using `PAGEMAP_SCAN`.
//!
//! The first write to a page gives it an anonymous frame, which is then either present or swapped
//! out. Guarantees that every such page is reported. Requires Linux 6.7; the constants and layouts
//! are from PAGEMAP_SCAN(2const).

use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;

use crate::reset_bug::{ResetBug, is_injected};

const PAGEMAP_SCAN: libc::Ioctl = libc::_IOWR::<ScanArguments>(b'f' as u32, 16);

const PAGE_IS_FILE: u64 = 1 << 2;
const PAGE_IS_PRESENT: u64 = 1 << 3;
const PAGE_IS_SWAPPED: u64 = 1 << 4;
const PAGE_IS_PFNZERO: u64 = 1 << 5;

/// The size of a transparent huge page with 4 KiB base pages.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// The number of regions that one system call can return.
const REGIONS: usize = 32;

/// The page table entries of one memory.
pub(super) struct Pagemap {
    file: File,
    addresses: Range<u64>,
}

/// `struct pm_scan_arg`.
#[derive(Default)]
#[repr(C)]
struct ScanArguments {
    size: u64,
    flags: u64,
    start: u64,
    end: u64,
    walk_end: u64,
    vec: u64,
    vec_len: u64,
    max_pages: u64,
    category_inverted: u64,
    category_mask: u64,
    category_anyof_mask: u64,
    return_mask: u64,
}

/// `struct page_region`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Region {
    start: u64,
    end: u64,
    categories: u64,
}

impl Pagemap {
    /// Returns `None` if the kernel cannot scan `memory`, or if `memory` is not page-aligned.
    pub(super) fn open(memory: &mut [u8]) -> Option<Self> {
        let file = File::open("/proc/self/pagemap").ok()?;
        let start = memory.as_ptr().addr() as u64;
        // One write would make a whole huge page dirty. The advice outlives the instance and splits
        // the mapping whenever a later memory grows, so it is skipped for small memories.
        if memory.len() >= HUGE_PAGE_BYTES {
            advise(memory, libc::MADV_NOHUGEPAGE);
        }
        let pagemap = Self { file, addresses: start..start + memory.len() as u64 };
        pagemap.scan(&mut |_, _| true).then_some(pagemap)
    }

    /// Tries to unmap the pages of `memory`. Each page is either unchanged, or reverts to zeros or
    /// to the contents of the mapped file.
    pub(super) fn discard(&self, memory: &mut [u8]) {
        advise(memory, libc::MADV_DONTNEED);
    }

    /// Calls `visit` with each range of offsets that may have been written, and with true if the
    /// range is known to be zero. Returns false if the scan fails or `visit` returns false.
    ///
    /// Ranges that map the shared zero page are included: the kernel can substitute that page for
    /// one that the guest has overwritten with zeros.
    pub(super) fn scan(&self, visit: &mut dyn FnMut(Range<usize>, bool) -> bool) -> bool {
        let Range { mut start, end } = self.addresses;
        let offset = |address| (address - self.addresses.start) as usize;
        let mut regions = [Region::default(); REGIONS];
        while start < end {
            let mut arguments = ScanArguments {
                size: size_of::<ScanArguments>() as u64,
                start,
                end,
                vec: regions.as_mut_ptr().expose_provenance() as u64,
                vec_len: REGIONS as u64,
                category_inverted: PAGE_IS_FILE,
                category_mask: PAGE_IS_FILE,
                category_anyof_mask: PAGE_IS_PRESENT | PAGE_IS_SWAPPED,
                return_mask: PAGE_IS_PFNZERO,
                ..ScanArguments::default()
            };
            // SAFETY: the kernel writes only to `arguments` and to at most `vec_len` regions.
            let count = unsafe { libc::ioctl(self.file.as_raw_fd(), PAGEMAP_SCAN, &mut arguments) };
            let Ok(count) = usize::try_from(count) else { return false };
            let report = |it: &Region| visit(offset(it.start)..offset(it.end), it.categories != 0);
            if !regions[..count].iter().all(report) || arguments.walk_end <= start {
                return false;
            }
            start = if is_injected(ResetBug::StopScanEarly) { end } else { arguments.walk_end };
        }
        true
    }
}

/// Errors are ignored, because the advice affects only performance.
fn advise(memory: &mut [u8], advice: libc::c_int) {
    // SAFETY: the memory is borrowed exclusively, and its length is a whole number of pages.
    unsafe { libc::madvise(memory.as_mut_ptr().cast(), memory.len(), advice) };
}
