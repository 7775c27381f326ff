// Builds the Rust half of the package with cargo: `npm install` runs this.
import { spawnSync } from 'node:child_process';
import { copyFileSync, existsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const directory = dirname(fileURLToPath(import.meta.url));
const repository = resolve(directory, '../../..');
if (!existsSync(join(repository, 'Cargo.lock'))) {
  fail('the package is built inside of a clone of Aspen: npm install CLONE/host/clients/node');
}

const args = ['build', '--release', '--package', 'aspen-javascript'];
const built = spawnSync('cargo', args, { cwd: repository, stdio: 'inherit' });
if (built.error) fail(`cargo does not run (${built.error.message}): install Rust from https://rustup.rs`);
if (built.status !== 0) process.exit(built.status ?? 1);

const libraries = { darwin: 'libaspen_javascript.dylib', win32: 'aspen_javascript.dll' };
const target = resolve(repository, process.env.CARGO_TARGET_DIR ?? 'target');
copyFileSync(join(target, 'release', libraries[process.platform] ?? 'libaspen_javascript.so'), join(directory, 'lib/aspen.node'));

function fail(message) {
  console.error(`aspen: ${message}`);
  process.exit(1);
}
