#!/bin/sh
# componentize-js 0.23.0: a leading U+FEFF is dropped from string arguments.
#
# Observed with Node.js 20.20.2 and wasmtime 50.0.1 for Python: "\ufeffa" arrives as "a", including
# inside lists. U+FEFF is preserved at other positions and in results. The generated bindings use a
# TextDecoder that strips a byte order mark.
# Expected: the string is unchanged, because WIT strings have no byte order mark.
#
# Exits with 0 if the problem reproduces. Requires Node.js 20+ and Python 3.10+.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
echo '{ "private": true, "type": "module" }' > package.json
npm install --silent --no-audit --no-fund \
    @bytecodealliance/componentize-js@0.23.0 @bytecodealliance/preview2-shim@0.25.0
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check wasmtime==50.0.1

cat > texts.wit <<'END'
package example:texts;
world texts {
    export same: func(text: string) -> string;
    export first: func(texts: list<string>) -> string;
    export prefixed: func(text: string) -> string;
}
END
cat > texts.js <<'END'
export const same = (text) => text;
export const first = (texts) => texts[0];
export const prefixed = (text) => `\ufeff${text}`;
END
cat > build.js <<'END'
import { writeFile } from 'node:fs/promises';
import { componentize } from '@bytecodealliance/componentize-js';
const { component } = await componentize({
  sourcePath: 'texts.js',
  witPath: 'texts.wit',
  worldName: 'texts',
  disableFeatures: ['clocks', 'fetch-event', 'http', 'random', 'stdio'],
});
await writeFile('texts.wasm', component);
END
cat > call.py <<'END'
from wasmtime import Engine, Store, component

engine = Engine()
texts = component.Component.from_file(engine, "texts.wasm")
linker = component.Linker(engine)
for name, value in [("same", "\ufeffa"), ("same", "a\ufeff"), ("first", ["\ufeffa"]), ("prefixed", "a")]:
    store = Store(engine)
    function = linker.instantiate(store, texts).get_func(store, name)
    print(name, ascii(value), "->", ascii(function(store, value)))
END
node build.js
venv/bin/python call.py > seen
cat seen
cat > described <<'END'
same '\ufeffa' -> 'a'
same 'a\ufeff' -> 'a\ufeff'
first ['\ufeffa'] -> 'a'
prefixed 'a' -> '\ufeffa'
END
diff described seen
