#!/usr/bin/env bash
# Runs the tests of apply and of the function runtime on aarch64 Linux, under QEMU's user mode.
# They compare outcomes, fuel and digests with those recorded on x86-64. Arguments go to the tests.
set -euo pipefail
cd "$(dirname "$0")/.."
target=aarch64-unknown-linux-gnu
fail() { echo "$1" >&2; exit 1; }
hash aarch64-linux-gnu-gcc qemu-aarch64 2>/dev/null \
  || fail "install Debian's gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user"

[ -d "$(rustc --print target-libdir --target $target)" ] || rustup target add $target
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu"
rustc --version
qemu-aarch64 --version | sed 1q
# QEMU needs gigabytes to track the address space of each engine, so only one runs at a time.
cargo test --locked --no-fail-fast --target $target --target-dir target/arm \
  --package aspen-functions --package aspen-core --test integration \
  -- --test-threads 1 golden:: apply:: state_hash:: route:: "$@"
