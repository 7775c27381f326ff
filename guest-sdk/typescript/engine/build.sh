#!/bin/sh
# Builds ../aspen-guest/engine.wasm, and records what it was built from in built-from.txt.
#
# Needs Rust's wasm32-unknown-unknown target, clang and llvm-ar. The same versions of the compilers
# give the same bytes in any directory.
set -eu
cd "$(dirname "$0")"
root=$(cd ../../.. && pwd)
target=wasm32-unknown-unknown

export CC_wasm32_unknown_unknown=clang AR_wasm32_unknown_unknown=llvm-ar
export CFLAGS_wasm32_unknown_unknown="-mbulk-memory -msign-ext -mnontrapping-fptoint"
# The stack comes first in memory, so an overflow traps. STACK_BYTES in src/lib.rs has its size.
export RUSTFLAGS="-C link-arg=-zstack-size=1048576 -C link-arg=--stack-first \
  -C link-arg=--strip-debug -C link-arg=--compress-relocations \
  --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}/registry/src=registry --remap-path-prefix=$root="
for registry in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS="$RUSTFLAGS --remap-path-prefix=$registry=crates"
done
cargo build --locked --release --target $target --target-dir "$root/target/engine"
install -m 644 "$root/target/engine/$target/release/aspen_javascript_engine.wasm" \
    ../aspen-guest/engine.wasm

{
    echo "# $(rustc --version)"
    echo "# $(clang --version | head -n 1)"
    sha256sum ../aspen-guest/engine.wasm Cargo.lock Cargo.toml build.sh src/*.rs
} > built-from.txt
