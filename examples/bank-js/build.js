// Builds bank.wasm from bank.js and the JavaScript engine, with no WASI imports.
//
//     node build.js [OUTPUT]
//
// Features that need a clock, randomness, files or the network are disabled. Math.random and
// Date.now are frozen at build time, so use aspen:function/context instead. package.json lists
// preview2-shim because it is an undeclared dependency of componentize-js.
import { cp, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { componentize } from '@bytecodealliance/componentize-js';

const directory = fileURLToPath(new URL('.', import.meta.url));
const [output = join(directory, 'bank.wasm')] = process.argv.slice(2);

const wit = await mkdtemp(join(tmpdir(), 'wit-'));
try {
  await cp(join(directory, 'wit'), wit, { recursive: true });
  await cp(join(directory, '../../wit/aspen.wit'), join(wit, 'deps/aspen-function/aspen.wit'));
  const { component } = await componentize({
    sourcePath: join(directory, 'bank.js'),
    witPath: wit,
    worldName: 'bank',
    disableFeatures: ['clocks', 'fetch-event', 'http', 'random', 'stdio'],
  });
  await writeFile(output, component);
} finally {
  await rm(wit, { recursive: true });
}
