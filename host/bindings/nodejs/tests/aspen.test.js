// Tests the package against the cluster in ASPEN_CONNECT. The `bank` and `echo` components must be
// uploaded, and present in ASPEN_COMPONENTS.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { runInNewContext } from 'node:vm';
import { Worker } from 'node:worker_threads';

import * as aspen from 'aspen';

const TICKET = process.env.ASPEN_CONNECT ?? '';
const COMPONENTS = process.env.ASPEN_COMPONENTS ?? '';

/** @type {aspen.Client} */
let client;
before(async () => (client = await aspen.connect(TICKET)));
after(() => client.close());

/** @param {Promise<unknown>} work @param {any} error @param {string} [words] */
function rejected(work, error, words = '') {
  return assert.rejects(work, (thrown) => {
    assert.ok(thrown instanceof error, String(thrown));
    assert.ok(String(thrown).includes(words), String(thrown));
    return true;
  });
}

test('a key is written, read and removed', async () => {
  assert.equal(await client.get('keys/a'), undefined);
  assert.equal((await client.put('keys/a', Uint8Array.of(0, 255))).version, 1);
  assert.equal((await client.put(Buffer.from('keys/a'), '2')).version, 2);
  const { value, version, lease, createRevision, modRevision } =
    (await client.get('keys/a')) ?? assert.fail();
  assert.deepEqual(
    [String(value), version, lease, modRevision > createRevision],
    ['2', 2, undefined, true],
  );
  assert.deepEqual([await client.delete('keys/a'), await client.delete('keys/a')], [true, false]);
});

test('a scan is in order over all shards', async () => {
  const names = Array.from(
    { length: 1200 },
    (_, number) => `scan/${String(number).padStart(4, '0')}`,
  );
  for (const some of [names.slice(0, 600), names.slice(600)]) {
    await client.transact(async (t) => some.forEach((name) => t.put(name, 'x')));
  }
  const found = [];
  for await (const { key } of client.scan('scan/')) found.push(String(key));
  assert.deepEqual(found, names);
  const last = [];
  for await (const { key } of client.scan('scan/', { limit: 2, reverse: true, keysOnly: true }))
    last.push(String(key));
  assert.deepEqual(last, ['scan/1199', 'scan/1198']);
  assert.equal(await client.deleteRange('scan/'), 1200);
});

test('revoking a lease deletes its keys', async () => {
  const lease = await client.leases.grant('lease/a', 60_000);
  await client.put('lease/a', '1', { lease });
  assert.equal((await client.get('lease/a'))?.lease, lease);
  await client.leases.keepAlive(lease);
  const left = (await client.leases.timeLeft('lease/a')) ?? 0;
  assert.ok(left > 60 && left <= 60_000, `${left} ms`);
  assert.equal(await client.leases.revoke(lease), 1);
  assert.equal(await client.leases.timeLeft('lease/a'), undefined);
  assert.equal(await client.get('lease/a'), undefined);
});

test('invalid arguments are rejected locally', async () => {
  const any = /** @type {any} */ (client);
  await rejected(client.put('', 'empty key'), aspen.InvalidArgument);
  await rejected(client.put('k', new Uint8Array((1 << 20) + 1)), aspen.InvalidArgument);
  await rejected(any.put('k', 1), TypeError, 'expected string or Uint8Array, not number');
  await rejected(any.put(['k'], 'v'), TypeError);
  await rejected(client.put('k', '\ud800'), TypeError, 'surrogate');
  await rejected(
    client.put('k', 'v', { ttlMs: -1 }),
    aspen.InvalidArgument,
    'not a valid duration',
  );
  await rejected(
    client.put('k', 'v', { ttlMs: NaN }),
    aspen.InvalidArgument,
    'not a valid duration',
  );
  await rejected(
    client.put('k', 'v', { ttlMs: 1000, lease: '0:1' }),
    aspen.InvalidArgument,
    'not both',
  );
  await rejected(client.leases.keepAlive('seven'), aspen.InvalidArgument, 'not a lease');
  await rejected(client.scan('', { limit: -1 }).next(), RangeError);
  assert.equal(await client.get('k'), undefined);
});

test('every method rejects an unknown option and an extra argument', async () => {
  const any = /** @type {any} */ (client);
  const key = 'unknown';
  /** @type {[object, (...options: unknown[]) => unknown][]} */
  const methods = [
    [{}, (...options) => any.put(key, 'v', ...options)],
    [{}, (...options) => any.get(key, ...options)],
    [{}, (...options) => any.delete(key, ...options)],
    [{}, (...options) => any.deleteRange(key, ...options)],
    [{}, (...options) => any.scan(key, ...options).next()],
    [{}, (...options) => any.getMany([key], ...options)],
    [{}, (...options) => any.scanPage(key, ...options)],
    [{}, (...options) => any.resumeScan(key, ...options).next()],
    [{}, (...options) => any.resumeScanPage(key, ...options)],
    [{}, (...options) => any.versions(key, ...options).next()],
    [{}, (...options) => any.scanAndWatch(key, ...options)],
    [{}, (...options) => any.consumer(key, key, ...options)],
    [{}, (...options) => any.callIf('echo', 'panic', [], ...options)],
    [{}, (...options) => any.timers.set('echo', key, 'panic', [], ...options)],
    [{}, (...options) => any.timers.cancel(key, key, ...options)],
    [{}, (...options) => any.timers.retry(key, key, ...options)],
    [{}, (...options) => any.timers.list(...options)],
    [{}, (...options) => any.watch(key, ...options)],
    [{}, (...options) => any.transact(async () => {}, ...options)],
    [{}, (...options) => any.transaction().put(key, 'v', ...options)],
    [
      {},
      (...options) =>
        any
          .transaction()
          .put(key, 'v')
          .commit(...options),
    ],
    [{}, (...options) => any.functions.describe('echo', ...options)],
    [{}, (...options) => any.functions.upload(key, Buffer.of(), ...options)],
    [{}, (...options) => any.leases.grant(key, 1000, ...options)],
    [{}, (...options) => any.leases.keepAlive('0:1', ...options)],
    [{}, (...options) => any.leases.revoke('0:1', ...options)],
    [{}, (...options) => any.leases.timeLeft(key, ...options)],
    [{}, (...options) => Reflect.apply(aspen.connect, null, ['aspen1', ...options])],
    [{}, (...options) => Reflect.apply(aspen.open, null, ['', ...options])],
    [{ key }, (...options) => any.call('echo', 'raw', [Buffer.of()], ...options)],
    [{ key }, (...options) => any.query('echo', 'raw', [Buffer.of()], ...options)],
    [{ key }, (...options) => any.dryRun('echo', 'raw', [Buffer.of()], ...options)],
    [{ key }, (...options) => any.component('echo').call('raw', [Buffer.of()], ...options)],
    [{ key }, (...options) => any.component('echo').query('raw', [Buffer.of()], ...options)],
  ];
  for (const [required, method] of methods) {
    const use = async (/** @type {unknown[]} */ ...options) => method(...options);
    await rejected(use({ ...required, ttl: 1 }), TypeError, 'has no option ttl');
    await rejected(use(required, {}), TypeError, 'too many arguments');
    for (const options of [60, 'text', null, [], new Map(), new AbortController().signal]) {
      await rejected(use(options), TypeError, 'expected an object with the options');
    }
  }
  /** @type {((transaction: any) => unknown)[]} */
  const withoutOptions = [
    (t) => t.put(key, 'v', { ttlMs: 1 }),
    (t) => t.get(key, {}),
    (t) => t.delete(key, {}),
    (t) => t.scan(key, 1, { reverse: true }),
    () => any.transaction(async () => {}),
    () => any.transaction().expect(key, 1, {}),
    () => any.transaction().delete(key, {}),
    () => any.component('echo', {}),
  ];
  for (const use of withoutOptions)
    await rejected(
      client.transact(async (t) => use(t)),
      TypeError,
      'too many arguments',
    );
  assert.equal(await client.get(key), undefined);
});

test('a value that would be misread is rejected', async () => {
  const any = /** @type {any} */ (client);
  await rejected(
    any.call('echo', 'raw', [Buffer.of()], { key: 'k', crossShard: 'no' }),
    TypeError,
    'crossShard: expected boolean',
  );
  await rejected(any.call('echo', 'raw', [Buffer.of()], { key: 1 }), TypeError, 'expected string');
  await rejected(any.put('k', 'v', { ttlMs: null }), TypeError, 'ttlMs: expected number, not null');
  await rejected(
    any.get('k', { signal: new AbortController() }),
    TypeError,
    'signal: expected AbortSignal',
  );
  await rejected(any.get('k', { at: 7 }), TypeError, 'at: expected');
  await rejected(any.deleteRange({}), TypeError, 'not undefined');
  await rejected(any.resumeScanPage(undefined), TypeError, 'token: expected');
  await rejected(
    any.callIf('echo', 'panic', [], { key: 'k', expect: { k: 1 } }),
    TypeError,
    'expect: expected',
  );
  for (const limit of [0.5, -1, NaN, 2 ** 32]) {
    await rejected(client.scan('k', { limit }).next(), RangeError, 'limit is');
    await rejected(
      client.transact((t) => t.scan('k', limit)),
      RangeError,
      'limit is',
    );
  }
  await rejected(any.watch('k', { start: ['start'] }), TypeError, 'start: expected');
  await rejected(client.watch('k', { start: new Date(NaN) }), RangeError, 'start is NaN');
  await rejected(
    any.functions.upload('k', 'bank.wasm'),
    TypeError,
    'expected Uint8Array, not string',
  );
  await rejected(
    any.transact(async function* () {}),
    TypeError,
    'expected an async function',
  );
  await rejected(
    aspen.connect(TICKET, { timeoutMs: 0 }),
    aspen.InvalidArgument,
    'must be positive',
  );
  await rejected(echo('nested', { tag: 'some', value: ['a'] }), TypeError, 'unknown field value');
  await rejected(
    echo('nested', { tag: 'none', val: ['a'] }),
    TypeError,
    'case none does not accept a value',
  );
  await rejected(echo('rights', Promise.resolve({ read: true })), TypeError, 'not Promise');
});

test('standard types and undefined options are accepted', async () => {
  const foreign = runInNewContext('Uint8Array.of(97)');
  await client.put('usual/a', foreign, { ttlMs: undefined, lease: undefined, signal: null });
  await client.put('usual/b', Uint8Array.of(98).buffer, undefined);
  const found = [];
  for await (const { record } of client.scan('usual/', { limit: Infinity }))
    found.push(String(record.value));
  assert.deepEqual(found, ['a', 'b']);
  assert.deepEqual(await echo('raw', foreign), Buffer.from('a'));
  const other = await aspen.connect(pathToFileURL(TICKET));
  const { value } = await (
    await other.watch('usual/a', { start: new Date(Date.now() - 3_600_000) })
  ).next();
  assert.equal(String(value?.changes[0]?.key), 'usual/a');
  await rejected(
    other.watch('usual/b', { start: value?.token }),
    aspen.InvalidArgument,
    'different range',
  );
  await other.close();
});

test('a closed client fails immediately', async () => {
  const other = await aspen.connect(TICKET);
  await other.close();
  await other.close();
  const begun = Date.now();
  await rejected(other.get('a'), aspen.Closed);
  assert.ok(Date.now() - begun < 5000);
  await rejected(aspen.connect('aspen1mfrgg'), aspen.InvalidArgument);
});

test('concurrent increments are not lost', async () => {
  const add = (/** @type {aspen.Transaction} */ t) =>
    t.get('txn/count').then((found) => {
      const count = Number(found ?? 0) + 1;
      t.put('txn/count', String(count));
      return count;
    });
  const counts = await Promise.all(Array.from({ length: 40 }, () => client.transact(add)));
  assert.deepEqual(
    counts.sort((a, b) => a - b),
    Array.from({ length: 40 }, (_, at) => at + 1),
  );
  const mine = new RangeError('mine');
  const failed = client.transact(async (t) => {
    t.put('txn/never', '1');
    throw mine;
  });
  await assert.rejects(failed, (error) => error === mine);
  assert.deepEqual(await client.transact((t) => t.scan('txn/')), [
    { key: Buffer.from('txn/count'), value: Buffer.from('40') },
  ]);
});

test('a call is applied, and its errors have fields', async () => {
  await client.call('bank', 'open', ['ada', 100], { key: 'account/ada' });
  await client.call('bank', 'open', ['ben', 0n], { key: 'account/ben' });
  const got = await client.call('bank', 'transfer', ['ada', 'ben', 30n], {
    key: 'account/ada',
    crossShard: true,
  });
  assert.deepEqual(got, { fromBalance: 70n, toBalance: 30n });
  for (const key of 'abcdef') {
    assert.equal(await client.query('bank', 'balance', ['ben'], { key, crossShard: true }), 30n);
    const ran = await client.dryRun('bank', 'open', ['unopened', 1], { key, crossShard: true });
    assert.equal(ran.writes.length, 1);
  }
  await assert.rejects(client.call('bank', 'open', ['ada', 1], { key: 'account/ada' }), {
    value: 'account ada exists',
  });
  await assert.rejects(
    echo('panic'),
    (error) => error instanceof aspen.FunctionFault && error.log.length > 0,
  );
  await rejected(client.call('bank', 'rob', [], { key: 'k' }), aspen.NotFound, 'no function rob');
  await rejected(client.call('none', 'open', [], { key: 'k' }), aspen.NotFound);
});

test('signatures are refreshed when an alias changes', async () => {
  const component = (/** @type {string} */ name) => readFileSync(join(COMPONENTS, name));
  await client.functions.upload('changing-js', component('bank'));
  await rejected(
    client.query('changing-js', 'balance', ['eve'], { key: 'account/eve' }),
    aspen.FunctionError,
  );
  const other = await aspen.connect(TICKET);
  await other.functions.upload('changing-js', component('echo'), { allowBreaking: true });
  await other[Symbol.asyncDispose]();
  await rejected(client.query('changing-js', 'panic', [], { key: 'k' }), aspen.FunctionFault);
});

test('a subscription continues after a function error and ends on abort or break', async () => {
  const [key, stop] = ['account/live', new AbortController()];
  const bank = /** @type {any} */ (client.component('bank'));
  const balances = bank.with({ key, signal: stop.signal }).subscribe.balance('live');
  await rejected(balances.next(), aspen.FunctionError);
  await bank.with({ key }).open('live', 5n);
  assert.deepEqual(await balances.next(), { done: false, value: 5n });
  const pending = balances.next();
  const other = client.subscribe('bank', 'balance', ['live'], { key: 'k', crossShard: true });
  for await (const balance of other) {
    assert.equal(balance, 5n);
    break;
  }
  assert.equal((await other.next()).done, true);
  stop.abort();
  await assert.rejects(pending, { name: 'AbortError' });
  await rejected(bank.subscribe.rob().next(), aspen.NotFound);
});

test('a declared function needs no key', async () => {
  const section = Buffer.from('\raspen:routingopen @cross-shard');
  const code = readFileSync(join(COMPONENTS, 'bank'));
  code.write('aspen:ignored', code.lastIndexOf('aspen:routing'));
  const parts = [code, Buffer.of(0, section.length), section];
  await client.functions.upload('declared-js', Buffer.concat(parts));
  const bank = /** @type {any} */ (await Promise.resolve(client.component('declared-js')));
  await bank.open('declared', 5n);
  assert.equal(await bank.with({ key: 'account/declared' }).balance('declared'), 5n);
  await rejected(bank.balance('declared'), aspen.InvalidArgument, 'does not declare');
  await rejected(bank.rob(), aspen.NotFound);
});

/** @typedef {import('./echo.js').Echo} Echo */

/** @param {string} name @param {unknown[]} args */
function echo(name, ...args) {
  return client.query('echo', name, args, { key: 'k' });
}

test('values round trip', async () => {
  const low = {
    a: -(2 ** 7),
    b: 0,
    c: -(2 ** 15),
    d: 0,
    e: -(2 ** 31),
    f: 0,
    g: -(2n ** 63n),
    h: 0n,
  };
  const high = {
    a: 127,
    b: 255,
    c: 2 ** 15 - 1,
    d: 2 ** 16 - 1,
    e: 2 ** 31 - 1,
    f: 2 ** 32 - 1,
    g: 2n ** 63n - 1n,
    h: 2n ** 64n - 1n,
  };
  const others = {
    truth: true,
    letter: 'é',
    text: '\ufeff😀',
    single: 0.5,
    double: 1e300,
    bytes: Buffer.of(255),
  };
  const all = /** @type {[string, unknown][]} */ ([
    ['numbers', low],
    ['numbers', high],
    ['others', others],
    ['rights', { read: true, write: false, grantAll: true }],
    ['figure', { tag: 'dot', val: { x: 1, y: -0 } }],
    ['figure', { tag: 'painted', val: ['red', []] }],
    ['figure', { tag: 'nothing' }],
    ['raw', Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))],
    ['points', Array(300).fill({ x: 1, y: 2 })],
    ['nested', { tag: 'none' }],
    ['nested', { tag: 'some', val: undefined }],
    ['nested', { tag: 'some', val: ['a', undefined] }],
  ]);
  for (const [name, value] of all) assert.deepEqual(await echo(name, value), value);
  /** @type {aspen.Component<Echo>} */
  const typed = client.component('echo');
  assert.deepEqual(await typed.query('colors', ['red', ['blue']], { key: 'k' }), ['blue', 'red']);
  const [keywords, choice] = await typed.call(
    'keywords',
    [{ type: 'a', self: true }, { tag: 'none' }],
    { key: 'k' },
  );
  assert.deepEqual(
    [keywords, choice],
    [{ type: 'a', self: true, async: undefined }, { tag: 'none' }],
  );
  await rejected(
    typed.call('check', [5n, { tag: 'too-much', val: 1n }], { key: 'k' }),
    aspen.FunctionError,
    'too-much',
  );
  const results = [
    [
      { tag: 'ok', val: 7n },
      { tag: 'err', val: { tag: 'ok' } },
    ],
    { tag: 'err', val: 'why' },
    { tag: 'ok', val: 1 },
  ];
  assert.deepEqual(await echo('results', ...results), results);
});

test('a conversion error includes the path', async () => {
  const numbers = { a: 0, b: 0, c: 0, d: 0, e: 0, f: 0, g: 0, h: 0 };
  await rejected(
    echo('numbers', { ...numbers, b: 256 }),
    RangeError,
    'b: 256 is out of range for u8',
  );
  await rejected(
    echo('numbers', { ...numbers, a: true }),
    TypeError,
    'a: expected number, not boolean',
  );
  await rejected(echo('numbers', { ...numbers, h: 1.5 }), RangeError, 'h: 1.5 is not an integer');
  await rejected(echo('numbers', { ...numbers, h: 2 ** 53 }), RangeError, 'use a bigint');
  await rejected(
    echo('numbers', { ...numbers, g: 2n ** 63n }),
    RangeError,
    'is out of range for s64',
  );
  await rejected(echo('numbers', { a: 0 }), TypeError, 'field b is missing');
  await rejected(echo('numbers', { ...numbers, i: 0 }), TypeError, 'unknown field i');
  await rejected(echo('raw', [1, 2]), TypeError, 'expected Uint8Array, not an array');
  await rejected(echo('points', 'ab'), TypeError, 'expected an array, not string');
  await rejected(echo('colors', 'pink', []), TypeError, 'unknown case pink');
  await rejected(echo('figure', { tag: 'dot' }), TypeError, 'dot: expected an object');
  await rejected(echo('figure', 'nothing'), TypeError, '{ tag:');
  await rejected(echo('rights', { rob: true }), TypeError, 'unknown flag rob');
  await rejected(echo('rights', { read: 1 }), TypeError, 'a boolean for the flag read');
  await rejected(
    echo('rights', new Set(['read'])),
    TypeError,
    'an object with a boolean for each flag',
  );
  await rejected(echo('raw', Buffer.of(), Buffer.of()), TypeError, 'expected 1 arguments, got 2');
  await rejected(echo('check'), TypeError, 'expected 2 arguments, got 0');
  assert.equal(await echo('check', 7n), 7n);
  assert.deepEqual(await echo('points', [{ x: NaN, y: Infinity }]), [{ x: NaN, y: Infinity }]);
});

test('a watch has a token before its first change', async () => {
  const first = await client.watch('initial/');
  await first.close();
  await client.put('initial/a', '1');
  assert.ok(first.token);
  const resumed = await client.watch('initial/', { start: first.token });
  const { value } = await resumed.next();
  assert.equal(String(value?.changes[0]?.key), 'initial/a');
  assert.equal(resumed.token, value?.token);
  await resumed.close();
});

test('a watch delivers concurrent writes', async () => {
  const watch = await client.watch('together/');
  await Promise.all(
    Array.from({ length: 500 }, (_, number) => client.put(`together/${number}`, 'x')),
  );
  const received = new Set();
  let token = '';
  for await (const set of watch) {
    set.changes.forEach(({ key, after }) => received.add(`${key}=${after?.value}`));
    token = set.token;
    if (received.size === 500) break;
  }
  await client.put('together/last', 'y');
  const { value } = await (await client.watch('together/', { start: token, before: true })).next();
  assert.deepEqual(
    value?.changes.map(({ key, before }) => [String(key), before]),
    [['together/last', undefined]],
  );
});

test('an aborted operation fails immediately and leaves the client usable', async () => {
  const controller = new AbortController();
  const next = (await client.watch('nothing/', { signal: controller.signal })).next();
  setImmediate(() => controller.abort(new DOMException('', 'TimeoutError')));
  await assert.rejects(next, { name: 'TimeoutError' });
  await assert.rejects(client.get('a', { signal: AbortSignal.abort() }), { name: 'AbortError' });
  await client.put('after', '1');
});

test('closing a watch interrupts a pending read', async () => {
  const watch = await client.watch('quiet/');
  const next = watch.next();
  await watch.return();
  assert.deepEqual(
    [await next, await watch.next()],
    Array(2).fill({ done: true, value: undefined }),
  );
});

const WATCHES = 100;

/**
 * Checks that `stop` closes the watches that `start` opens. Each has one task per shard.
 *
 * @template T
 * @param {() => Promise<T>} start
 * @param {(started: T) => Promise<unknown>} stop
 */
async function assertWatchesStop(start, stop) {
  const { runningTasks } = createRequire(import.meta.url)('../lib/aspen.node');
  const idle = await runningTasks();
  const started = await start();
  assert.ok((await runningTasks()) > idle + WATCHES);
  await stop(started);
  // Shorter than the 30 s long-poll timeout, which would also stop the tasks.
  const deadline = Date.now() + 25_000;
  while ((await runningTasks()) > idle + WATCHES / 2) {
    assert.ok(Date.now() < deadline, 'the watches are still polling');
    await sleep(10);
  }
  // Used after the wait, so that garbage collection is not what stopped the watches.
  return started;
}

test('a watch that is closed, left or aborted stops polling', async () => {
  const end = new AbortController();
  const start = () =>
    Promise.all(
      Array.from({ length: WATCHES }, () => client.watch('quiet/', { signal: end.signal })),
    );
  await assertWatchesStop(start, (all) => Promise.all(all.map((watch) => watch.return())));
  await assertWatchesStop(start, (all) =>
    Promise.all(all.map((watch) => watch[Symbol.asyncDispose]())),
  );
  const aborted = await assertWatchesStop(start, async () => end.abort());
  for (const watch of aborted) await assert.rejects(watch.next(), { name: 'AbortError' });
});

test('the watches of a terminated worker stop polling', async () => {
  const text = `
    import('aspen').then(async ({ connect }) => {
      const client = await connect(process.env.ASPEN_CONNECT);
      const opening = Array.from({ length: ${WATCHES} }, () => client.watch('quiet/'));
      const all = await Promise.all(opening);
      all.forEach((watch) => watch.next());
      require('node:worker_threads').parentPort.postMessage('waiting');
    });`;
  const start = async () => {
    const worker = new Worker(text, { eval: true });
    await new Promise((done, fail) => worker.once('message', done).once('error', fail));
    return worker;
  };
  await assertWatchesStop(start, (worker) => worker.terminate());
});

test('a scan that is left or aborted stops and releases its view', async () => {
  await Promise.all(
    Array.from({ length: 12 }, (_, number) => client.put(`views/${number}`, Buffer.alloc(500_000))),
  );
  // A shard holds 16 views at a time.
  for (let count = 0; count < 20; count += 1) {
    for await (const _ of client.scan('views/', { at: 'snapshot' })) break;
  }
  const end = new AbortController();
  const scan = client.scan('views/', { keysOnly: true, signal: end.signal });
  await scan.next();
  end.abort();
  await assert.rejects(scan.next(), { name: 'AbortError' });
});

test('a callback can abort its own transaction with a signal', async () => {
  const end = new AbortController();
  const work = client.transact(() => new Promise(() => end.abort()), { signal: end.signal });
  await assert.rejects(work, { name: 'AbortError' });
});

test('a finished transaction rejects writes', async () => {
  /** @type {any} */
  let late;
  await client.transact(async (transaction) => (late = transaction));
  assert.throws(() => late.put('late', '1'), aspen.Closed);
  await rejected(late.get('late'), aspen.Closed, 'already finished');
});

test('a signal aborts a stalled transaction and can be shared', async () => {
  const end = new AbortController();
  const work = client.transact(() => new Promise(() => setTimeout(() => end.abort(), 10)), {
    signal: end.signal,
  });
  await assert.rejects(work, { name: 'AbortError' });
  /** @type {unknown[]} */
  const warnings = [];
  process.on('warning', (warning) => warnings.push(warning));
  const { signal } = new AbortController();
  await Promise.all(Array.from({ length: 20 }, () => client.get('a', { signal })));
  await new Promise((done) => setImmediate(done));
  assert.deepEqual(warnings, []);
});

test('an option of a wrong type is a TypeError', async () => {
  const ttlMs = /** @type {any} */ ('5');
  await rejected(client.put('a', '1', { ttlMs }), TypeError);
});

test('a builder commits if expectations hold', async () => {
  await client
    .transaction()
    .expect('builder/a', undefined)
    .put('builder/a', '1')
    .put('builder/b', '1', { ttlMs: 600_000 })
    .commit();
  const seen = await client.get('builder/a');
  const second = client
    .transaction()
    .expect('builder/a', seen)
    .expect('builder/b', 1)
    .put('builder/a', '2')
    .delete('builder/b');
  assert.ok((await second.commit()) > 0);
  assert.equal(await client.get('builder/b'), undefined);
  for (const expected of [seen, undefined, 1]) {
    const late = client.transaction().expect('builder/a', expected).put('builder/a', '3');
    await rejected(late.commit(), aspen.Conflict);
    await rejected(late.commit(), aspen.Closed, 'already submitted');
    assert.throws(() => late.delete('builder/a'), aspen.Closed);
  }
  for (const expected of ['1', 1.5, -1, NaN, null, {}]) {
    assert.throws(
      () => client.transaction().expect('builder/a', /** @type {any} */ (expected)),
      TypeError,
    );
  }
  await rejected(client.transaction().put('', 'x').commit(), aspen.InvalidArgument);
  assert.throws(
    () => client.transaction().put('a', '1', { ttlMs: 1, lease: '0:1' }),
    aspen.InvalidArgument,
  );
});

test('a dry run reports reads and writes', async () => {
  const { reads, writes } = await client.dryRun('bank', 'open', ['dry', 5n], {
    key: 'account/dry',
  });
  assert.deepEqual(reads, [{ key: Buffer.from('account/dry') }]);
  assert.deepEqual(
    writes.map(({ key, value }) => [String(key), value?.readBigUInt64LE()]),
    [['account/dry', 5n]],
  );
  assert.equal(await client.get('account/dry'), undefined);
});

test('a worker thread can create its own client', async () => {
  const text = `
    import('aspen')
      .then(({ connect }) => connect())
      .then((client) => client.put('worker', '1'));`;
  const worker = new Worker(text, { eval: true });
  assert.equal(await new Promise((done) => worker.once('error', done).once('exit', done)), 0);
  assert.equal(String((await client.get('worker'))?.value), '1');
});

test('a process exits cleanly with or without requests in flight', () => {
  const begin = `
    import { connect } from 'aspen';
    const client = await connect(process.env.ASPEN_CONNECT);
    const puts = Array.from({ length: 500 }, (_, number) => client.put('exit/' + number, 'x'));`;
  for (const end of ['process.exit(0)', 'await Promise.all(puts)']) {
    const run = spawnSync(process.execPath, ['--input-type=module', '-e', begin + end], {
      timeout: 60_000,
      encoding: 'utf8',
    });
    assert.deepEqual([run.status, run.stdout, run.stderr], [0, '', '']);
  }
});
