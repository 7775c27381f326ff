#!/bin/sh
# Builds the component. Usage: build.sh [OUTPUT | --install]
#
# Requires wasm-ld and clang 14 or later with the wasm32 target (symlinked as .clang). --install
# installs them with apt if they are missing. `aspen` must be on PATH, or set ASPEN.
#
# Stack and memory sizes match those of Rust guests (host/toolchain/src/build.rs).
set -eu

directory=$(cd "$(dirname "$0")" && pwd)
clang=$directory/.clang

find_clang() {
    found=$(command -v clang) && command -v wasm-ld >/dev/null || return 1
    "$found" --print-targets | grep -q wasm32 || return 1
    ln -sf "$found" "$clang"
}

install_clang() {
    [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null || return 1
    apt-get update -qq && apt-get install -y -qq --no-install-recommends clang lld
}

if [ ! -x "$clang" ] && ! find_clang; then
    if [ "${1:-}" != --install ] || ! install_clang >&2 || ! find_clang; then
        echo "clang (with the wasm32 target) and wasm-ld are required; on Debian:" >&2
        echo "  apt-get install --no-install-recommends clang lld" >&2
        exit 1
    fi
fi
[ "${1:-}" != --install ] || exit 0

core=$(mktemp)
trap 'rm -f "$core"' EXIT
"$clang" --target=wasm32 -nostdlib -ffreestanding -std=c17 -Wall -Wextra \
    -O3 -mbulk-memory -I "$directory/include" -I "$directory/bindings" \
    -Wl,--no-entry,--strip-all,--stack-first,-z,stack-size=65536,--initial-memory=262144 \
    "$directory/bank.c" "$directory/freestanding.c" "$directory/bindings/bank.c" "$directory/bindings/bank_component_type.o" \
    -o "$core"
"${ASPEN:-aspen}" build "$core" --output "${1:-$directory/bank.wasm}" >&2
"$directory/../declare-routing.sh" "$directory/wit/bank.wit" "${1:-$directory/bank.wasm}"
