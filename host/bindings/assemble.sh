#!/bin/sh
# Assembles the packages from libraries that Cargo has already built, for tests and benchmarks.
# `assemble.sh LIBRARIES OUT` creates OUT/aspen for Python and OUT/node_modules/aspen for Node.js.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
python=$2/aspen
node=$2/node_modules/aspen
mkdir -p "$python" "$node"
cp "$here"/python/python/aspen/*.py "$here"/python/python/aspen/py.typed "$python"
cp "$1/lib_aspen.so" "$python/_aspen.abi3.so"
cp -r "$here/nodejs/package.json" "$here/nodejs/lib" "$here/nodejs/types" \
    "$here/nodejs/tests" "$node"
cp "$1/libaspen_javascript.so" "$node/lib/aspen.node"
