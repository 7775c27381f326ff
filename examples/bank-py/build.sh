#!/bin/sh
# Builds the component. Usage: build.sh [OUTPUT | --install]
#
# Requires Python 3.10 or later. The first run installs the pinned componentize-py in .venv. With
# --stub-wasi, library calls that need a clock, randomness, files or the network trap.
set -eu

directory=$(cd "$(dirname "$0")" && pwd)
if [ ! -x "$directory/.venv/bin/componentize-py" ]; then
    python3 -m venv "$directory/.venv"
    "$directory/.venv/bin/pip" install --quiet --disable-pip-version-check \
        --requirement "$directory/requirements.txt" >&2
fi
[ "${1:-}" != --install ] || exit 0
output=$(realpath "${1:-$directory/bank.wasm}")
wit=$(mktemp -d)
trap 'rm -rf "$wit"' EXIT
mkdir -p "$wit/deps/aspen-function"
cp "$directory/wit/bank.wit" "$wit/"
cp "$directory/../../wit/aspen.wit" "$wit/deps/aspen-function/"
cd "$directory"
"$directory/.venv/bin/componentize-py" --wit-path "$wit" --world bank \
    componentize --stub-wasi bank --output "$output" >&2
"$directory/../declare-routing.sh" "$directory/wit/bank.wit" "$output"
