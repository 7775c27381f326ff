// Checks the types of the tests, `*.test.ts`, and runs them with `node --test`. `aspen test` runs
// this, after it has built the component. Arguments go to `node --test`.
import { spawnSync } from 'node:child_process';
import { readdirSync, rmSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

import { build } from 'rolldown';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
const tests = readdirSync('.').filter((name) => name.endsWith('.test.ts'));
if (tests.length === 0) {
  console.error('no tests found: no file matches *.test.ts');
  process.exit(1);
}
run('node_modules/.bin/tsc', []);
rmSync('build/tests', { recursive: true, force: true });
await build({
  input: tests,
  platform: 'node',
  logLevel: 'warn',
  output: { dir: 'build/tests', entryFileNames: '[name].mjs', sourcemap: true },
});
// `getJson` needs the source text of numbers, which Node.js 20 has behind a flag.
const flags = JSON.rawJSON ? [] : ['--harmony-json-parse-with-source'];
const files = tests.map((name) => `build/tests/${name.replace(/ts$/, 'mjs')}`);
run(process.execPath, [
  ...flags,
  '--enable-source-maps',
  '--test',
  ...process.argv.slice(2),
  ...files,
]);

function run(program, args) {
  const { status, error } = spawnSync(program, args, { stdio: 'inherit' });
  if (error) throw error;
  if (status !== 0) process.exit(status ?? 1);
}
