#!/bin/sh
# build.sh OUTPUT: builds the forum in a new project, which provides the SDK and the tools.
set -eu

ASPEN=${ASPEN:-aspen}
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

(cd "$work" && "$ASPEN" new forum --lang typescript >/dev/null)
rm "$work/forum/app.test.ts"
cp "$here/app.ts" "$here/tables.ts" "$work/forum"
# Saves a download if `make setup` has installed the tools.
if [ -d "$here/../bank-js/node_modules" ]; then
    ln -s "$here/../bank-js/node_modules" "$work/forum/node_modules"
fi
"$ASPEN" build "$work/forum" -o "$1"
