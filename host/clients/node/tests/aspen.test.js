// The package against a real cluster, whose ticket is in ASPEN_CONNECT. The components `bank` and `echo` are uploaded there, and
// are files in the directory ASPEN_COMPONENTS. Run by the tests of the program `aspen`.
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
function refused(work, error, words = '') {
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
  const { value, version, lease, createRevision, modRevision } = (await client.get('keys/a')) ?? assert.fail();
  assert.deepEqual([String(value), version, lease, modRevision > createRevision], ['2', 2, undefined, true]);
  assert.deepEqual([await client.delete('keys/a'), await client.delete('keys/a')], [true, false]);
});

test('a scan is in order over all shards', async () => {
  const names = Array.from({ length: 1200 }, (_, number) => `scan/${String(number).padStart(4, '0')}`);
  for (const some of [names.slice(0, 600), names.slice(600)]) {
    await client.transact(async (t) => some.forEach((name) => t.set(name, 'x')));
  }
  const found = [];
  for await (const { key } of client.scan('scan/')) found.push(String(key));
  assert.deepEqual(found, names);
  const last = [];
  for await (const { key } of client.scan('scan/', { limit: 2, reverse: true, keysOnly: true })) last.push(String(key));
  assert.deepEqual(last, ['scan/1199', 'scan/1198']);
  assert.equal(await client.deletePrefix('scan/'), 1200);
});

test('a key ends with its lease', async () => {
  const lease = await client.grantLease('lease/a', 60_000);
  await client.put('lease/a', '1', { lease });
  assert.equal((await client.get('lease/a'))?.lease, lease);
  await client.keepAlive(lease);
  assert.equal(await client.revokeLease(lease), 1);
  assert.equal(await client.get('lease/a'), undefined);
});

test('wrong arguments are told, and nothing is sent', async () => {
  const any = /** @type {any} */ (client);
  await refused(client.put('', 'empty key'), aspen.InvalidRequest);
  await refused(client.put('k', new Uint8Array((1 << 20) + 1)), aspen.InvalidRequest);
  await refused(any.put('k', 1), TypeError, 'expected string or Uint8Array, not number');
  await refused(any.put(['k'], 'v'), TypeError);
  await refused(client.put('k', '\ud800'), TypeError, 'surrogate');
  await refused(client.put('k', 'v', { ttlMs: -1 }), aspen.InvalidRequest, 'not a time');
  await refused(client.put('k', 'v', { ttlMs: NaN }), aspen.InvalidRequest, 'not a time');
  await refused(client.put('k', 'v', { ttlMs: 1000, lease: '0:1' }), aspen.InvalidRequest, 'not both');
  await refused(client.keepAlive('seven'), aspen.InvalidRequest, 'not a lease');
  await refused(client.scan('', { limit: -1 }).next(), RangeError);
  assert.equal(await client.get('k'), undefined);
});

test('every method refuses an unknown option and an extra argument', async () => {
  const any = /** @type {any} */ (client);
  const key = 'unknown';
  /** @type {[object, (...options: unknown[]) => unknown][]} */
  const methods = [
    [{}, (...options) => any.put(key, 'v', ...options)],
    [{}, (...options) => any.get(key, ...options)],
    [{}, (...options) => any.delete(key, ...options)],
    [{}, (...options) => any.deletePrefix(key, ...options)],
    [{}, (...options) => any.scan(key, ...options).next()],
    [{}, (...options) => any.watch(key, ...options)],
    [{}, (...options) => any.transact(async () => {}, ...options)],
    [{}, (...options) => any.transaction().write(key, 'v', ...options)],
    [{}, (...options) => any.transaction().write(key, 'v').commit(...options)],
    [{}, (...options) => any.functions('echo', ...options)],
    [{}, (...options) => any.upload(key, Buffer.of(), ...options)],
    [{}, (...options) => any.grantLease(key, 1000, ...options)],
    [{}, (...options) => any.keepAlive('0:1', ...options)],
    [{}, (...options) => any.revokeLease('0:1', ...options)],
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
    await refused(use({ ...required, ttl: 1 }), TypeError, 'has no option ttl');
    await refused(use(required, {}), TypeError, 'more arguments');
    for (const options of [60, 'text', null, [], new Map(), new AbortController().signal]) {
      await refused(use(options), TypeError, 'expected an object with the options');
    }
  }
  /** @type {((transaction: any) => unknown)[]} */
  const withoutOptions = [
    (t) => t.set(key, 'v', { ttlMs: 1 }),
    (t) => t.get(key, {}),
    (t) => t.delete(key, {}),
    (t) => t.scan(key, 1, { reverse: true }),
    () => any.transaction(async () => {}),
    () => any.transaction().read(key, 1, {}),
    () => any.transaction().delete(key, {}),
    () => any.component('echo', {}),
  ];
  for (const use of withoutOptions) await refused(client.transact(async (t) => use(t)), TypeError, 'more arguments');
  assert.equal(await client.get(key), undefined);
});

test('a value that would be misread is refused', async () => {
  const any = /** @type {any} */ (client);
  await refused(any.call('echo', 'raw', [Buffer.of()], { key: 'k', across: 'no' }), TypeError, 'across: expected boolean');
  await refused(any.call('echo', 'raw', [Buffer.of()], {}), TypeError, 'key: expected string');
  await refused(any.put('k', 'v', { ttlMs: null }), TypeError, 'ttlMs: expected number, not null');
  await refused(any.get('k', { signal: new AbortController() }), TypeError, 'signal: expected AbortSignal');
  for (const limit of [0.5, -1, NaN, 2 ** 32]) {
    await refused(client.scan('k', { limit }).next(), RangeError, 'limit is');
    await refused(client.transact((t) => t.scan('k', limit)), RangeError, 'limit is');
  }
  await refused(any.watch('k', { start: ['start'] }), TypeError, 'start: expected');
  await refused(client.watch('k', { start: new Date(NaN) }), RangeError, 'start is NaN');
  await refused(any.upload('k', 'bank.wasm'), TypeError, 'expected Uint8Array, not string');
  await refused(any.transact(async function* () {}), TypeError, 'expected an async function');
  await refused(aspen.connect(TICKET, { timeoutMs: 0 }), aspen.InvalidRequest, 'must be positive');
  await refused(echo('nested', { tag: 'some', value: ['a'] }), TypeError, 'there is no field value');
  await refused(echo('nested', { tag: 'none', val: ['a'] }), TypeError, 'case none has no value');
  await refused(echo('rights', Promise.resolve({ read: true })), TypeError, 'not Promise');
});

test('standard types and undefined options are accepted', async () => {
  const foreign = runInNewContext('Uint8Array.of(97)');
  await client.put('usual/a', foreign, { ttlMs: undefined, lease: undefined, signal: null });
  await client.put('usual/b', Uint8Array.of(98).buffer, undefined);
  const found = [];
  for await (const { record } of client.scan('usual/', { limit: Infinity })) found.push(String(record.value));
  assert.deepEqual(found, ['a', 'b']);
  assert.deepEqual(await echo('raw', foreign), Buffer.from('a'));
  const other = await aspen.connect(pathToFileURL(TICKET));
  const { value } = await (await other.watch('usual/a', { start: new Date(Date.now() - 3_600_000) })).next();
  assert.equal(String(value?.changes[0]?.key), 'usual/a');
  await refused(other.watch('usual/b', { start: value?.token }), aspen.InvalidRequest, 'another prefix');
  await other.close();
});

test('a closed client says so, at once', async () => {
  const other = await aspen.connect(TICKET);
  await other.close();
  await other.close();
  const begun = Date.now();
  await refused(other.get('a'), aspen.Closed);
  assert.ok(Date.now() - begun < 5000);
  await refused(aspen.connect('aspen1mfrgg'), aspen.InvalidRequest);
});

test('a counter of many transactions loses nothing', async () => {
  const add = (/** @type {aspen.Transaction} */ t) =>
    t.get('txn/count').then((found) => {
      const count = Number(found ?? 0) + 1;
      t.set('txn/count', String(count));
      return count;
    });
  const counts = await Promise.all(Array.from({ length: 40 }, () => client.transact(add)));
  assert.deepEqual(counts.sort((a, b) => a - b), Array.from({ length: 40 }, (_, at) => at + 1));
  const mine = new RangeError('mine');
  const failed = client.transact(async (t) => {
    t.set('txn/never', '1');
    throw mine;
  });
  await assert.rejects(failed, (error) => error === mine);
  assert.deepEqual(await client.transact((t) => t.scan('txn/')), [{ key: Buffer.from('txn/count'), value: Buffer.from('40') }]);
});

test('a call is applied, and its errors have fields', async () => {
  await client.call('bank', 'open', ['ada', 100], { key: 'account/ada' });
  await client.call('bank', 'open', ['ben', 0n], { key: 'account/ben' });
  const got = await client.call('bank', 'transfer', ['ada', 'ben', 30n], { key: 'account/ada', across: true });
  assert.deepEqual(got, { fromBalance: 70n, toBalance: 30n });
  await assert.rejects(client.call('bank', 'open', ['ada', 1], { key: 'account/ada' }), { value: 'account ada exists' });
  await assert.rejects(echo('panic'), (error) => error instanceof aspen.FunctionFault && error.log.length > 0);
  await refused(client.call('bank', 'rob', [], { key: 'k' }), aspen.NotFound, 'no function rob');
  await refused(client.call('none', 'open', [], { key: 'k' }), aspen.NotFound);
});

test('new functions of a name are learnt', async () => {
  const component = (/** @type {string} */ name) => readFileSync(join(COMPONENTS, name));
  await client.upload('changing-js', component('bank'));
  await refused(client.query('changing-js', 'balance', ['eve'], { key: 'account/eve' }), aspen.FunctionError);
  const other = await aspen.connect(TICKET);
  await other.upload('changing-js', component('echo'));
  await other[Symbol.asyncDispose]();
  await refused(client.query('changing-js', 'panic', [], { key: 'k' }), aspen.FunctionFault);
});

/** Types that fit nothing else: the compiler compares them with the values. @typedef {import('./echo.js').Echo} Echo */

/** @param {string} name @param {unknown[]} args */
function echo(name, ...args) {
  return client.query('echo', name, args, { key: 'k' });
}

test('values come back as they went', async () => {
  const low = { a: -(2 ** 7), b: 0, c: -(2 ** 15), d: 0, e: -(2 ** 31), f: 0, g: -(2n ** 63n), h: 0n };
  const high = { a: 127, b: 255, c: 2 ** 15 - 1, d: 2 ** 16 - 1, e: 2 ** 31 - 1, f: 2 ** 32 - 1, g: 2n ** 63n - 1n, h: 2n ** 64n - 1n };
  const others = { truth: true, letter: 'é', text: '\ufeff😀', single: 0.5, double: 1e300, bytes: Buffer.of(255) };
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
  const [keywords, choice] = await typed.call('keywords', [{ type: 'a', self: true }, { tag: 'none' }], { key: 'k' });
  assert.deepEqual([keywords, choice], [{ type: 'a', self: true, async: undefined }, { tag: 'none' }]);
  await refused(typed.call('check', [5n, { tag: 'too-much', val: 1n }], { key: 'k' }), aspen.FunctionError, 'too-much');
  const results = [[{ tag: 'ok', val: 7n }, { tag: 'err', val: { tag: 'ok' } }], { tag: 'err', val: 'why' }, { tag: 'ok', val: 1 }];
  assert.deepEqual(await echo('results', ...results), results);
});

test('a value of a wrong type names its place', async () => {
  const numbers = { a: 0, b: 0, c: 0, d: 0, e: 0, f: 0, g: 0, h: 0 };
  await refused(echo('numbers', { ...numbers, b: 256 }), RangeError, 'b: 256 is no u8');
  await refused(echo('numbers', { ...numbers, a: true }), TypeError, 'a: expected number, not boolean');
  await refused(echo('numbers', { ...numbers, h: 1.5 }), RangeError, 'h: 1.5 is no u64');
  await refused(echo('numbers', { ...numbers, h: 2 ** 53 }), RangeError, 'write it as a bigint');
  await refused(echo('numbers', { ...numbers, g: 2n ** 63n }), RangeError, 'is no s64');
  await refused(echo('numbers', { a: 0 }), TypeError, 'field b is missing');
  await refused(echo('numbers', { ...numbers, i: 0 }), TypeError, 'there is no field i');
  await refused(echo('raw', [1, 2]), TypeError, 'expected Uint8Array, not an array');
  await refused(echo('points', 'ab'), TypeError, 'expected an array, not string');
  await refused(echo('colors', 'pink', []), TypeError, 'there is no case pink');
  await refused(echo('figure', { tag: 'dot' }), TypeError, 'dot: expected an object');
  await refused(echo('figure', 'nothing'), TypeError, '{ tag:');
  await refused(echo('rights', { rob: true }), TypeError, 'there is no flag rob');
  await refused(echo('rights', { read: 1 }), TypeError, 'a boolean for the flag read');
  await refused(echo('rights', new Set(['read'])), TypeError, 'an object with a boolean for each flag');
  await refused(echo('raw', Buffer.of(), Buffer.of()), TypeError, 'takes 1 arguments, got 2');
  assert.deepEqual(await echo('points', [{ x: NaN, y: Infinity }]), [{ x: NaN, y: Infinity }]);
});

test('operations run together, and a watch tells them', async () => {
  const watch = await client.watch('together/');
  await Promise.all(Array.from({ length: 500 }, (_, number) => client.put(`together/${number}`, 'x')));
  const told = new Set();
  let token = '';
  for await (const set of watch) {
    set.changes.forEach(({ key, after }) => told.add(`${key}=${after?.value}`));
    token = set.token;
    if (told.size === 500) break;
  }
  await client.put('together/last', 'y');
  const { value } = await (await client.watch('together/', { start: token, before: true })).next();
  assert.deepEqual(value?.changes.map(({ key, before }) => [String(key), before]), [['together/last', undefined]]);
});

test('an aborted operation ends at once and leaves the client usable', async () => {
  const watch = await client.watch('nothing/', { signal: AbortSignal.timeout(50) });
  await assert.rejects(watch.next(), { name: 'TimeoutError' });
  await assert.rejects(client.get('a', { signal: AbortSignal.abort() }), { name: 'AbortError' });
  await client.put('after', '1');
});

test('a watch that is ended ends its wait', async () => {
  const watch = await client.watch('quiet/');
  const next = watch.next();
  await watch.return();
  assert.deepEqual([await next, await watch.next()], Array(2).fill({ done: true, value: undefined }));
});

const WATCHES = 100;

/**
 * Checks that `stop` ends the watches that `start` opens. An open watch has a background task for each shard.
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
  // Shorter than the 30 s after which a node answers an idle watch, which also ends its task.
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
  const start = () => Promise.all(Array.from({ length: WATCHES }, () => client.watch('quiet/', { signal: end.signal })));
  await assertWatchesStop(start, (all) => Promise.all(all.map((watch) => watch.return())));
  await assertWatchesStop(start, (all) => Promise.all(all.map((watch) => watch[Symbol.asyncDispose]())));
  const aborted = await assertWatchesStop(start, async () => end.abort());
  for (const watch of aborted) await assert.rejects(watch.next(), { name: 'AbortError' });
});

test('the watches of a terminated worker stop polling', async () => {
  const text = `
    import('aspen').then(async ({ connect }) => {
      const client = await connect(process.env.ASPEN_CONNECT);
      const all = await Promise.all(Array.from({ length: ${WATCHES} }, () => client.watch('quiet/')));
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
  await Promise.all(Array.from({ length: 12 }, (_, number) => client.put(`views/${number}`, Buffer.alloc(500_000))));
  // A shard holds 16 views at a time.
  for (let count = 0; count < 20; count += 1) {
    for await (const _ of client.scan('views/', { snapshot: true })) break;
  }
  const end = new AbortController();
  const scan = client.scan('views/', { keysOnly: true, signal: end.signal });
  await scan.next();
  end.abort();
  await assert.rejects(scan.next(), { name: 'AbortError' });
});

test('a signal that is aborted by the function of a transaction ends it', async () => {
  const end = new AbortController();
  const work = client.transact(() => new Promise(() => end.abort()), { signal: end.signal });
  await assert.rejects(work, { name: 'AbortError' });
});

test('a transaction that is over takes no write', async () => {
  /** @type {any} */
  let late;
  await client.transact(async (transaction) => (late = transaction));
  assert.throws(() => late.set('late', '1'), aspen.Closed);
  await refused(late.get('late'), aspen.Closed, 'is over');
});

test('a signal ends a transaction whose function does not, and any number of operations', async () => {
  const end = new AbortController();
  const work = client.transact(() => new Promise(() => setTimeout(() => end.abort(), 10)), { signal: end.signal });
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
  await refused(client.put('a', '1', { ttlMs }), TypeError);
});

test('a chain commits if what was read is unchanged', async () => {
  await client.transaction().read('chain/a', undefined).write('chain/a', '1').write('chain/b', '1', { ttlMs: 600_000 }).commit();
  const seen = await client.get('chain/a');
  const second = client.transaction().read('chain/a', seen).read('chain/b', 1).write('chain/a', '2').delete('chain/b');
  assert.ok((await second.commit()) > 0);
  assert.equal(await client.get('chain/b'), undefined);
  for (const expected of [seen, undefined, 1]) {
    const late = client.transaction().read('chain/a', expected).write('chain/a', '3');
    await refused(late.commit(), aspen.Conflict);
    await refused(late.commit(), aspen.Closed, 'sent before');
    assert.throws(() => late.delete('chain/a'), aspen.Closed);
  }
  for (const expected of ['1', 1.5, -1, NaN, null, {}]) {
    assert.throws(() => client.transaction().read('chain/a', /** @type {any} */ (expected)), TypeError);
  }
  await refused(client.transaction().write('', 'x').commit(), aspen.InvalidRequest);
  assert.throws(() => client.transaction().write('a', '1', { ttlMs: 1, lease: '0:1' }), aspen.InvalidRequest);
});

test('a dry run tells what a call would do', async () => {
  const { reads, writes } = await client.dryRun('bank', 'open', ['dry', 5n], { key: 'account/dry' });
  assert.deepEqual(reads, [{ key: Buffer.from('account/dry'), version: 0 }]);
  assert.deepEqual(writes.map(({ key, value }) => [String(key), value?.readBigUInt64LE()]), [['account/dry', 5n]]);
  assert.equal(await client.get('account/dry'), undefined);
});

test('a worker thread has clients of its own', async () => {
  const text = `
    import('aspen')
      .then(({ connect }) => connect(process.env.ASPEN_CONNECT))
      .then((client) => client.put('worker', '1'));`;
  const worker = new Worker(text, { eval: true });
  assert.equal(await new Promise((done) => worker.once('error', done).once('exit', done)), 0);
  assert.equal(String((await client.get('worker'))?.value), '1');
});

test('a program ends with requests in progress, and without them', () => {
  const begin = `
    import { connect } from 'aspen';
    const client = await connect(process.env.ASPEN_CONNECT);
    const puts = Array.from({ length: 500 }, (_, number) => client.put('exit/' + number, 'x'));`;
  for (const end of ['process.exit(0)', 'await Promise.all(puts)']) {
    const run = spawnSync(process.execPath, ['--input-type=module', '-e', begin + end], { timeout: 60_000, encoding: 'utf8' });
    assert.deepEqual([run.status, run.stdout, run.stderr], [0, '', '']);
  }
});
