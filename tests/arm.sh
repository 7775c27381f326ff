#!/usr/bin/env bash
# Runs the tests of apply and of the function runtime on aarch64 Linux, under QEMU's user mode.
# They compare outcomes, fuel and digests with those recorded on x86-64. Arguments go to the tests.
set -euo pipefail
cd "$(dirname "$0")/.."
target=aarch64-unknown-linux-gnu
fail() { echo "$1" >&2; exit 1; }
hash aarch64-linux-gnu-gcc qemu-aarch64 2>/dev/null \
  || fail "install Debian's gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user"

cargo=(cargo)
if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
  dpkg -s rustc-web rust-web-src cargo-web > /dev/null 2>&1 \
    || fail "run \`rustup target add $target\`, or install Debian's rustc-web, rust-web-src and cargo-web"
  export RUSTC=/usr/bin/rustc RUSTC_BOOTSTRAP=1
  cargo=(/usr/bin/cargo -Z build-std -Z build-std-features=panic-unwind)
fi
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -L /usr/aarch64-linux-gnu"
"${RUSTC:-rustc}" --version
qemu-aarch64 --version | sed 1q
"${cargo[@]}" test --locked --no-fail-fast --target $target --target-dir target/arm \
  --package aspen-functions --test golden --test calls --test hostile \
  --package aspen-core --test apply --test state_hash --test route -- "$@"
