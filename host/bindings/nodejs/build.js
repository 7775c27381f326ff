// Builds the native module with Cargo. Run by `npm install`.
import { spawnSync } from 'node:child_process';
import { copyFileSync, existsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const directory = dirname(fileURLToPath(import.meta.url));
const repository = resolve(directory, '../../..');
if (!existsSync(join(repository, 'Cargo.lock'))) {
  fail('install from a clone of the repository: npm install CLONE/host/bindings/nodejs');
}

const args = ['build', '--release', '--package', 'aspen-javascript'];
const built = spawnSync('cargo', args, { cwd: repository, stdio: 'inherit' });
if (built.error)
  fail(`cannot run cargo (${built.error.message}); install Rust from https://rustup.rs`);
if (built.status !== 0) process.exit(built.status ?? 1);

const libraries = { darwin: 'libaspen_javascript.dylib', win32: 'aspen_javascript.dll' };
const target = resolve(repository, process.env.CARGO_TARGET_DIR ?? 'target');
copyFileSync(
  join(target, 'release', libraries[process.platform] ?? 'libaspen_javascript.so'),
  join(directory, 'lib/aspen.node'),
);

function fail(message) {
  console.error(`aspen: ${message}`);
  process.exit(1);
}
