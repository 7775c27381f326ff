#!/bin/sh
# Makes the component: build.sh [OUTPUT | --install]. Installs componentize-js with npm the first time, in the version
# that package-lock.json pins, in this directory's node_modules. Needs Node.js 20 or later.
set -eu

directory=$(cd "$(dirname "$0")" && pwd)
if [ ! -f "$directory/node_modules/.package-lock.json" ]; then
    npm ci --prefix "$directory" --no-audit --no-fund --loglevel error >&2
fi
[ "${1:-}" != --install ] || exit 0
node "$directory/build.js" "$@"
