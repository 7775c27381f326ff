#!/bin/sh
# QuickJS-ng 0.18 (PyPI quickjs-ng 0.18.0.2): the reviver of `JSON.parse` gets no source text for a
# number whose key occurs twice in its object.
#
# The last of two equal keys wins, and the proposal "JSON.parse source text access" gives the
# reviver the text of that value. For {"a":1,"a":22}, QuickJS passes 22, but `context.source` is
# undefined. A reviver that reads large integers from their text then sees only the rounded number.
#
# Exits with 0 if the source is "22" for a unique key, and "undefined" for a repeated one.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check quickjs-ng==0.18.0.2

venv/bin/python - <<'PYTHON'
import quickjs

source_of = quickjs.Function(
    "sourceOf",
    """function sourceOf(text) {
        return JSON.parse(text, (key, value, { source }) => key === 'a' ? `${source}` : value).a;
    }""",
)
seen = [source_of('{"b":1,"a":22}'), source_of('{"a":1,"a":22}')]
print(seen)
assert seen == ["22", "undefined"]
PYTHON
