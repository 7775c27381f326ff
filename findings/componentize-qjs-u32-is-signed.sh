#!/bin/sh
# componentize-qjs 0.5.0: a u32 of 2^31 or more is silently corrupted at the component boundary.
#
# Observed with Node.js 20.20.2 and wasmtime 51.0.0 for Python:
# - An argument is read as signed: 4294967295 arrives as -1.
# - A result is clamped: 3000000000 is returned as 2147483647.
# - A function that echoes its argument hides both errors.
# Expected: the values are unchanged, as the component model specifies.
# Workaround: apply `>>> 0` to arguments and `| 0` to results.
#
# Exits with 0 if the problem reproduces. Requires Node.js 20+ and Python 3.10+.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
echo '{ "private": true, "type": "module" }' > package.json
npm install --silent --no-audit --no-fund componentize-qjs@0.5.0
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check wasmtime==51.0.0

cat > numbers.wit <<'END'
package example:numbers;
world numbers {
    export show: func(n: u32) -> string;
    export parse: func(text: string) -> u32;
    export same: func(n: u32) -> u32;
    export show-fixed: func(n: u32) -> string;
    export parse-fixed: func(text: string) -> u32;
}
END
cat > numbers.js <<'END'
export const show = (n) => String(n);
export const parse = (text) => Number(text);
export const same = (n) => n;
export const showFixed = (n) => String(n >>> 0);
export const parseFixed = (text) => Number(text) | 0;
END
cat > call.py <<'END'
from wasmtime import Engine, Store, component

engine = Engine()
numbers = component.Component.from_file(engine, "numbers.wasm")
linker = component.Linker(engine)
for name, values in [
    ("show", [2147483647, 2147483648, 4294967295]),
    ("parse", ["2147483647", "2147483648", "3000000000"]),
    ("same", [4294967295]),
    ("show-fixed", [4294967295]),
    ("parse-fixed", ["3000000000"]),
]:
    for value in values:
        store = Store(engine)
        function = linker.instantiate(store, numbers).get_func(store, name)
        print(name, value, "->", function(store, value))
END
node_modules/.bin/componentize-qjs --sync --stub-wasi -w numbers.wit -j numbers.js -o numbers.wasm
venv/bin/python call.py > seen
cat seen
cat > described <<'END'
show 2147483647 -> 2147483647
show 2147483648 -> -2147483648
show 4294967295 -> -1
parse 2147483647 -> 2147483647
parse 2147483648 -> 2147483647
parse 3000000000 -> 2147483647
same 4294967295 -> 4294967295
show-fixed 4294967295 -> 4294967295
parse-fixed 3000000000 -> 3000000000
END
diff described seen
