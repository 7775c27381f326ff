#!/bin/sh
# mimalloc 0.1.52 (libmimalloc-sys 0.1.49): as Rust's allocator, it takes word-aligned blocks from
# the next larger size class, although every block is word-aligned.
#
# Observed with Rust 1.95.0 on x86-64: with an alignment of 8, 100,000 allocations of 48, 112 and
# 640 bytes occupy 64, 128 and 768 bytes. `mi_malloc` returns aligned blocks of the exact sizes. The
# crate calls `mi_malloc_aligned`, which adds padding if the size class has no free block and is not
# a power of two. The padded request goes to another class, so the right one is never refilled.
# Expected: the same block sizes from both.
# Workaround: call `mi_malloc` when the alignment is at most a word.
#
# Exits with 0 if the problem reproduces. Requires cargo and a C compiler.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "size-classes"
version = "0.1.0"
edition = "2024"

[dependencies]
mimalloc = "=0.1.52"
libmimalloc-sys = { version = "=0.1.49", features = ["extended"] }
END
cat > src/main.rs <<'END'
use std::alloc::{GlobalAlloc, Layout};
use std::collections::BTreeSet;

use libmimalloc_sys::{mi_malloc, mi_usable_size};

fn block_sizes(allocate: impl Fn() -> *mut u8) -> BTreeSet<usize> {
    let blocks = (0..100_000).map(|_| allocate()).inspect(|at| assert_eq!(at.addr() % 8, 0));
    blocks.map(|at| unsafe { mi_usable_size(at.cast()) }).collect()
}

fn main() {
    for size in [48, 112, 640] {
        let layout = Layout::from_size_align(size, 8).unwrap();
        let rust = block_sizes(|| unsafe { mimalloc::MiMalloc.alloc(layout) });
        let plain = block_sizes(|| unsafe { mi_malloc(size).cast() });
        println!("{size} bytes: GlobalAlloc {rust:?}, mi_malloc {plain:?}");
    }
}
END
cargo run --quiet > seen
cat seen
cat > described <<'END'
48 bytes: GlobalAlloc {64}, mi_malloc {48}
112 bytes: GlobalAlloc {128}, mi_malloc {112}
640 bytes: GlobalAlloc {768}, mi_malloc {640}
END
diff described seen
