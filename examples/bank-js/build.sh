#!/bin/sh
# Builds the component. Usage: build.sh [OUTPUT | --install]
#
# Requires Node.js 20 or later, and `aspen` on PATH or in ASPEN. The first run installs the pinned
# packages in node_modules.
set -eu

directory=$(cd "$(dirname "$0")" && pwd)
if [ ! -f "$directory/node_modules/.package-lock.json" ]; then
    npm ci --prefix "$directory" --no-audit --no-fund --loglevel error >&2
fi
[ "${1:-}" != --install ] || exit 0

# `aspen new` copies the SDK into a project in the same way.
rm -rf "$directory/aspen-guest"
cp -R "$directory/../../guest-sdk/typescript/aspen-guest" "$directory"
"${ASPEN:-aspen}" build "$directory" -o "${1:-$directory/bank.wasm}"
