// Runs the shared conformance cases in ASPEN_CASES (tests/clients/cases.json).
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import * as aspen from 'aspen';

const client = await aspen.connect(process.env.ASPEN_CONNECT, { timeoutMs: 60_000 });

/** The text of a value; null if there is none. @param {Buffer | undefined} value */
const text = (value) => (value === undefined ? null : String(value));

/** @param {aspen.Item[]} items */
const pairs = (items) => items.map(({ key, record }) => [text(key), text(record.value)]);

/** @param {aspen.ChangeSet | void} set */
const changes = (set) => set?.changes.map(({ key, after }) => [text(key), text(after?.value)]);

/** @param {string | [string, string | null]} keys */
const range = (keys) =>
  typeof keys === 'string' ? keys : { start: keys[0], end: keys[1] ?? undefined };

/** @template T @param {AsyncIterable<T>} iterable */
async function collect(iterable) {
  const all = [];
  for await (const item of iterable) all.push(item);
  return all;
}

/** Reads whose view is lost if its node is killed. An application must restart them. */
const VIEW_READS = ['get', 'getMany', 'scan', 'scanAndWatch'];

/** @type {{ [name: string]: any }} */
const readAt = { snapshot: 'snapshot', stale: { maxAgeMs: 60_000 }, future: { revision: 2 ** 40 } };
let lease = '';
let lastToken = '';
/** @type {aspen.Watch} */
let watch;
/** @type {aspen.Consumer} */
let consumer;

/** @param {[string, string, unknown][]} operations */
function build(operations) {
  const builder = client.transaction();
  for (const [name, key, value] of operations) {
    if (name === 'expectUnchanged') builder.expectUnchanged(key, readAt.revision.revision);
    else Reflect.get(builder, name).call(builder, key, value);
  }
  return builder;
}

/** @type {{ [name: string]: (...args: any[]) => unknown }} */
const steps = {
  errorKinds: () =>
    Object.values(aspen)
      .filter((it) => it.prototype instanceof aspen.AspenError)
      .map((it) => it.name),
  get: async (key, at) => text((await client.get(key, { at: readAt[at] }))?.value),
  getMany: async (keys, at) =>
    (await client.getMany(keys, { at: readAt[at] })).map((it) => text(it?.value)),
  put: async (key, value) => (await client.put(key, value)).version,
  delete: (key) => client.delete(key),
  deleteRange: (keys) => client.deleteRange(range(keys)),
  scan: async (keys, options) =>
    pairs(await collect(client.scan(range(keys), { ...options, at: readAt[options.at] }))),
  async scanPage(keys, options) {
    const { items, next } = await client.scanPage(range(keys), options);
    lastToken = next ?? '';
    return [pairs(items), next !== undefined];
  },
  resumeScan: async (token) => pairs(await collect(client.resumeScan(token ?? lastToken))),
  async resumeScanPage(token) {
    const { items, next } = await client.resumeScanPage(token ?? lastToken);
    return [pairs(items), next !== undefined];
  },
  versions: async (key, count) => (await collect(client.versions(key))).slice(-count).map(changes),
  async checkpoint(key) {
    const { revision, timeMs } = (await collect(client.versions(key))).at(-1) ?? assert.fail();
    Object.assign(readAt, { revision: { revision }, time: new Date(timeMs) });
  },
  commit: (operations) => build(operations).commit(),
  async transact(operations) {
    let runs = 0;
    const read = await client.transact(async (transaction) => {
      runs += 1;
      const read = [];
      for (const [name, key, value] of operations) {
        if (name === 'get') read.push(text(await transaction.get(key)));
        else if (name === 'put') transaction.put(key, value);
        else if (name === 'delete') transaction.delete(key);
        else if (runs === 1) await client.put(key, value);
      }
      return read;
    });
    return { runs, read };
  },
  grant: async (key, ttlMs) => (lease = await client.leases.grant(key, ttlMs)),
  putLeased: async (key, value) => (await client.put(key, value, { lease })).version,
  keepAlive: () => client.leases.keepAlive(lease),
  revoke: () => client.leases.revoke(lease),
  call: (component, name, args, key, crossShard) =>
    client.call(component, name, args, { key, crossShard }).then(plain),
  callIf: (component, name, args, key, version) =>
    client
      .callIf(component, name, args, { key, expect: [[key, version ?? undefined]] })
      .then(plain),
  query: (component, name, args, key, at) =>
    client.query(component, name, args, { key, at: readAt[at] }).then(plain),
  setTimer: (component, target, args, name, everyMs) =>
    client.timers.set(component, name, target, args, { everyMs }),
  cancelTimer: (component, name) => client.timers.cancel(component, name),
  retryTimer: (component, name) => client.timers.retry(component, name),
  async timers(component, failed) {
    const all = await client.timers.list({ component, failed });
    return all.map((it) => [text(it.name), it.function, it.state, it.everyMs, it.runs]);
  },
  watch: async (prefix, start) => (watch = await client.watch(prefix, { start })),
  async scanAndWatch(prefix) {
    const found = await client.scanAndWatch(prefix);
    watch = found.watch;
    return pairs(found.items);
  },
  next: async () => changes((await watch.next()).value),
  consumer: async (name, prefix) =>
    (consumer = await client.consumer(name, prefix, { start: readAt.revision })),
  consume: async () => changes((await consumer.next()).value),
  acknowledge: (operations) => consumer.commit(build(operations)),
  closeConsumer: () => consumer.close(),
  fails: ([name, args]) =>
    run(name, args).then(
      () => null,
      (error) => (error instanceof aspen.AspenError ? error.name : String(error)),
    ),
};

/** @param {string} name @param {unknown[]} args */
async function run(name, args) {
  const step = steps[name] ?? assert.fail(`unknown operation ${name}`);
  try {
    return await step(...args);
  } catch (error) {
    if (VIEW_READS.includes(name) && error instanceof aspen.FailedPrecondition) {
      return step(...args);
    }
    throw error;
  }
}

/** JSON has neither a bigint nor undefined. @param {unknown} value */
function plain(value) {
  return typeof value === 'bigint' ? Number(value) : (value ?? null);
}

const cases = JSON.parse(readFileSync(process.env.ASPEN_CASES ?? '', 'utf8'));
assert.ok(cases.length > 0);
for (const { name, steps } of cases) {
  for (const [operation, args, expected] of steps) {
    const found = await run(operation, args);
    if (expected !== '*')
      assert.deepEqual(
        found,
        expected,
        `${name}: ${operation} ${JSON.stringify(args)} returned ${JSON.stringify(found)}`,
      );
  }
}
await client.close();
