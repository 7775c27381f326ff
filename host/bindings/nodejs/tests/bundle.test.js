// Bundles an application with the binary in ESBUILD, and runs it with the cluster in ASPEN_CONNECT.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const PACKAGES = fileURLToPath(new URL('../..', import.meta.url));

const APPLICATION = `
  import { connect, open } from 'aspen';
  async function use(client) {
    await client.put('bundle', 'ok');
    console.log(String((await client.get('bundle')).value));
    await client.close();
  }
  connect(process.env.ASPEN_CONNECT)
    .then(use)
    .then(() => open('data'))
    .then(use, (error) => console.log(String(error)));`;

for (const [format, file] of Object.entries({ cjs: 'app.cjs', esm: 'app.mjs' })) {
  test(`a minified ${format} bundle finds the libraries or names the missing one`, (t) => {
    const cwd = mkdtempSync(join(tmpdir(), 'aspen-'));
    t.after(() => rmSync(cwd, { recursive: true }));
    /** @param {string} command @param {string[]} args */
    const run = (command, ...args) => {
      const done = spawnSync(command, args, { cwd, timeout: 60_000, encoding: 'utf8' });
      return `${done.status}: ${done.stdout}${done.stderr}`;
    };
    const start = () => run(process.execPath, `out/${file}`);

    symlinkSync(PACKAGES, join(cwd, 'node_modules'));
    writeFileSync(join(cwd, 'app.js'), APPLICATION);
    const options = ['--bundle', '--platform=node', '--minify', '--log-level=warning'];
    options.push(`--format=${format}`, `--outfile=out/${file}`);
    assert.equal(run(process.env.ESBUILD ?? '', 'app.js', ...options), '0: ');
    assert.equal(start(), '0: ok\nok\n');

    rmSync(join(cwd, 'node_modules'));
    assert.match(start(), /^Error: cannot find .*aspen.node next to your bundle$/m);
    writeFileSync(join(cwd, 'out/aspen.node'), 'not a library');
    assert.match(start(), /^Error: cannot load .*aspen.node; install the aspen package for/m);
    copyFileSync(join(PACKAGES, 'aspen/lib/aspen.node'), join(cwd, 'out/aspen.node'));
    assert.match(start(), /^0: ok\nFailedPrecondition: .* requires the aspen-embedded package/);
    const library = 'libaspen_embedded.so';
    copyFileSync(join(PACKAGES, 'aspen-embedded', library), join(cwd, 'out', library));
    assert.equal(start(), '0: ok\nok\n');
  });
}
