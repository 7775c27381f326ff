#!/bin/sh
# componentize-js 0.23.0: integers are silently corrupted at the component boundary.
#
# Observed with Node.js 20.20.2 and wasmtime 50.0.1 for Python:
# - A function that echoes a u32 returns 0 for 2147483648, 3221225472 for 3000000000 and 4292870144
#   for 4294967295. Values up to 2147483647 are correct, as is option<u32>, which is passed in
#   memory.
# - A negative s64 argument is offset by 2^64: -5 arrives as 18446744073709551611n.
# Expected: the values are unchanged, as the component model specifies.
#
# Exits with 0 if the problem reproduces. Requires Node.js 20+ and Python 3.10+.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module" }' > package.json
npm install --silent --no-audit --no-fund \
    @bytecodealliance/componentize-js@0.23.0 @bytecodealliance/preview2-shim@0.25.0
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check wasmtime==50.0.1

cat > numbers.wit <<'END'
package example:numbers;
world numbers {
    export same: func(n: u32) -> u32;
    export same-option: func(n: option<u32>) -> option<u32>;
    export show: func(n: s64) -> string;
}
END
cat > numbers.js <<'END'
export const same = (n) => n;
export const sameOption = (n) => n;
export const show = (n) => `${n}n`;
END
cat > build.js <<'END'
import { writeFile } from 'node:fs/promises';
import { componentize } from '@bytecodealliance/componentize-js';
const { component } = await componentize({
  sourcePath: 'numbers.js',
  witPath: 'numbers.wit',
  worldName: 'numbers',
  disableFeatures: ['clocks', 'fetch-event', 'http', 'random', 'stdio'],
});
await writeFile('numbers.wasm', component);
END
cat > call.py <<'END'
from wasmtime import Engine, Store, component

engine = Engine()
numbers = component.Component.from_file(engine, "numbers.wasm")
linker = component.Linker(engine)
for name, values in [
    ("same", [2147483647, 2147483648, 3000000000, 4294967295]),
    ("same-option", [2147483648, 4294967295]),
    ("show", [5, -5]),
]:
    for value in values:
        store = Store(engine)
        function = linker.instantiate(store, numbers).get_func(store, name)
        print(name, value, "->", function(store, value))
END
node build.js
venv/bin/python call.py > seen
cat seen
cat > described <<'END'
same 2147483647 -> 2147483647
same 2147483648 -> 0
same 3000000000 -> 3221225472
same 4294967295 -> 4292870144
same-option 2147483648 -> 2147483648
same-option 4294967295 -> 4294967295
show 5 -> 5n
show -5 -> 18446744073709551611n
END
diff described seen
