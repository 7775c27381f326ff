#!/bin/sh
# Builds the component. Usage: build.sh [OUTPUT | --install]
#
# Requires Node.js 20 or later. The first run installs the pinned componentize-js in node_modules.
set -eu

directory=$(cd "$(dirname "$0")" && pwd)
if [ ! -f "$directory/node_modules/.package-lock.json" ]; then
    npm ci --prefix "$directory" --no-audit --no-fund --loglevel error >&2
fi
[ "${1:-}" != --install ] || exit 0
node "$directory/build.js" "$@"
"$directory/../declare-routing.sh" "$directory/wit/bank.wit" "${1:-$directory/bank.wasm}"
