#!/bin/sh
# Puts the packages together as pip and npm install them, but with libraries that cargo has built already: for tests and
# benchmarks. put-together.sh LIBRARIES TO makes TO/aspen for Python, and TO/node_modules/aspen for Node.js.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
python=$2/aspen
node=$2/node_modules/aspen
mkdir -p "$python" "$node"
cp "$here"/python/python/aspen/*.py "$here"/python/python/aspen/py.typed "$python"
cp "$1/lib_aspen.so" "$python/_aspen.abi3.so"
cp -r "$here/node/package.json" "$here/node/lib" "$here/node/types" "$here/node/tests" "$node"
cp "$1/libaspen_javascript.so" "$node/lib/aspen.node"
