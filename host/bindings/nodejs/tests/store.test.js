// Tests the embedded store. The `bank` component must be in ASPEN_COMPONENTS.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, beforeEach, test } from 'node:test';

import { Closed, IdempotencyMismatch, InvalidArgument, FailedPrecondition, open } from 'aspen';

const directories = mkdtempSync(join(tmpdir(), 'aspen-'));
after(() => rmSync(directories, { recursive: true }));

let directory = '';
let count = 0;
beforeEach(() => {
  directory = join(directories, String((count += 1)));
});

test('data survives reopening', async () => {
  const first = await open(directory, { shards: 3 });
  await first.put('a', '1');
  await first.functions.upload(
    'bank',
    readFileSync(join(process.env.ASPEN_COMPONENTS ?? '', 'bank')),
  );
  await first.call('bank', 'open', ['ada', 100n], { key: 'account/ada' });
  await first.close();
  await assert.rejects(first.get('a'), Closed);
  const again = await open(directory);
  assert.equal((await again.get('a'))?.version, 1);
  assert.equal(await again.query('bank', 'balance', ['ada'], { key: 'account/ada' }), 100n);
  await again.close();
});

test('idempotency keys survive reopening', async () => {
  const bank = readFileSync(join(process.env.ASPEN_COMPONENTS ?? '', 'bank'));
  /** @param {import('aspen').Transaction} t */
  const book = async (t) => {
    if (await t.get('seat')) throw new RangeError('taken');
    t.put('seat', 'ada');
    return { seat: 7 };
  };
  for (let round = 0; round < 2; round += 1) {
    const client = await open(directory, { shards: 3 });
    await client.functions.upload('bank', bank);
    const opening = client.withIdempotencyKey('open');
    await opening.call('bank', 'open', ['ada', 100n], { key: 'account/ada' });
    const options = { key: 'account/ada', idempotencyKey: 'open' };
    await /** @type {any} */ (client.component('bank').with(options)).open('ada', 100n);
    await assert.rejects(opening.put('a', '1'), IdempotencyMismatch);
    const booking = client.withIdempotencyKey('book', { retentionMs: 3_600_000 });
    assert.deepEqual(await booking.transactOnce('ada', book), { seat: 7 });
    await assert.rejects(booking.transactOnce('ben', book), IdempotencyMismatch);
    await assert.rejects(client.withIdempotencyKey('late').transactOnce('ben', book), RangeError);
    assert.throws(() => client.withIdempotencyKey(''), InvalidArgument);
    await client.close();
  }
});

test('an open error includes the cause', async () => {
  for (const shards of [0, 1.5, 257]) await assert.rejects(open(directory, { shards }), RangeError);
  await assert.rejects(open(''), InvalidArgument);
  assert(!existsSync(directory));
  const client = await open(directory);
  await assert.rejects(
    open(directory),
    (error) => error instanceof FailedPrecondition && /is in use/.test(error.message),
  );
  await client.close();
  writeFileSync(join(directory, 'node.json'), '{');
  await assert.rejects(open(directory), /is corrupt/);
});

test('an unclean exit loses no data', async () => {
  const begin = `
    import { open } from 'aspen';
    const client = await open(process.argv[1]);
    await client.put('a', '1');`;
  for (const [end, signal] of [
    ['process.kill(process.pid, 9); await new Promise(() => {})', 'SIGKILL'],
    ['', null],
  ]) {
    const args = ['--input-type=module', '-e', begin + end, directory];
    const run = spawnSync(process.execPath, args, { timeout: 60_000, encoding: 'utf8' });
    assert.deepEqual([run.signal, run.stderr], [signal, '']);
  }
  const client = await open(directory);
  assert.equal((await client.get('a'))?.version, 2);
  await client.close();
});

test('worker threads release their store when they exit or are terminated', () => {
  // The main thread does not load the package, so the addon's runtime stops with each worker.
  const worker = `
    const { parentPort, workerData } = require('node:worker_threads');
    const { setTimeout: sleep } = require('node:timers/promises');
    import('aspen').then(async ({ open }) => {
      const retry = (error) => (/is in use/.test(error) ? sleep(10) : Promise.reject(error));
      let client;
      while (!client) client = await open(workerData.directory).catch(retry);
      if (workerData.waits) (await client.watch('quiet')).next();
      parentPort.postMessage((await client.put('a', '1')).version);
    });`;
  const main = `(async () => {
    const { once } = require('node:events');
    const { Worker } = require('node:worker_threads');
    const [, text, directory] = process.argv;
    for (const waits of [false, true, false]) {
      const worker = new Worker(text, { eval: true, workerData: { directory, waits } });
      const exited = once(worker, 'exit');
      console.log(String(await once(worker, 'message')));
      if (waits) worker.terminate();
      await exited;
    }
  })()`;
  const args = ['-e', main, worker, directory];
  const run = spawnSync(process.execPath, args, { timeout: 60_000, encoding: 'utf8' });
  assert.deepEqual([run.status, run.stdout, run.stderr], [0, '1\n2\n3\n', '']);
});
