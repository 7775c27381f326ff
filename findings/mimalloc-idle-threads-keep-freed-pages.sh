#!/bin/sh
# mimalloc 3.7.3: an idle thread keeps several MiB of pages whose blocks another thread has freed,
# and a forced collection elsewhere in the process releases none of them.
#
# Observed with Rust 1.95.0 on x86-64 Linux: 32 threads each allocate a few buffers of 10 to 80 KiB,
# pass them to the main thread and wait. After the main thread has freed every buffer and called
# `collect(true)`, more than 100 MiB stay resident. Less than 20 MiB remain once each thread has
# called `collect(true)` itself. A pool of I/O threads therefore costs memory per thread and size
# class, however little is in use.
# Expected: a forced collection returns pages that have no live block.
# Workaround: wake each thread and make it collect.
#
# Exits with 0 if the behavior reproduces. Requires Linux, cargo and a C compiler.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "idle-threads"
version = "0.1.0"
edition = "2024"

[dependencies]
mimalloc = { version = "=3.7.3", default-features = false, features = ["no_thp"] }
libmimalloc-sys = { version = "=3.7.3", default-features = false }
END
cat > src/main.rs <<'END'
use std::sync::{Barrier, mpsc};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const THREADS: usize = 32;

fn resident_mib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() >> 10
}

fn main() {
    let step = Barrier::new(THREADS + 1);
    let (sender, buffers) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                for kib in [12, 14, 16, 20, 24, 28, 32, 40, 48, 56, 64, 80] {
                    (0..400 / kib).for_each(|_| sender.send(vec![1u8; kib << 10]).unwrap());
                }
                step.wait();
                step.wait();
                mimalloc::collect(true);
                step.wait();
                step.wait();
            });
        }
        step.wait();
        buffers.try_iter().for_each(drop);
        mimalloc::collect(true);
        let kept = resident_mib();
        step.wait();
        step.wait();
        mimalloc::collect(true);
        let left = resident_mib();
        step.wait();
        println!("{kept} MiB after one thread collected, {left} MiB after every thread did");
        assert!(kept > 100 && left < 20);
    });
}
END
cargo run --quiet
