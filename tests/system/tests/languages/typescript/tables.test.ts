// Tests of tables in the TypeScript SDK, including the code of docs/guides/tables-typescript.md.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { encodeItem } from './aspen-guest/record.ts';
import { Harness } from './aspen-guest/testing.ts';
import * as tables from './tables.ts';

type Work<Result> = (scope: typeof tables, argument: any) => Result;

const vector = JSON.parse(readFileSync('table-vectors.json', 'utf8'));
const schemas = readFileSync('build/tables.jsonl', 'utf8').trim().split('\n');
const schemaOf = (name: string) =>
  schemas.map((it) => JSON.parse(it)).find((it) => it.name === name);
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex');

/** Runs the source of `work` in the component. Records omit the fields that are `undefined`. */
async function run<Result>(shard: Harness, work: Work<Result>, argument?: unknown) {
  shard.putAs('{f}', { argument });
  const result = `(${work})(tables, store.getAs('{f}').argument)`;
  await shard.call('evaluate', `store.putAs('{f}', { result: ${result} })`);
  return shard.getAs<{ result: Result }>('{f}')!.result;
}

/** Returns a shard with bookings 1 to 6 for 10 to 60 cents. Only the first two have seats. */
async function booked(): Promise<Harness> {
  const shard = new Harness();
  await run(shard, ({ book }) => {
    for (let id = 1; id <= 6; id += 1) book('f', `p${id % 3}`, `${id % 2}A`, 10 * id);
  });
  return shard;
}

test('shared rows are stored as Rust stores them', async () => {
  assert.deepEqual(schemaOf('sample'), vector.schema);
  const shard = new Harness();
  await shard.call('evaluate', 'for (const row of tables.sampleRows) tables.samples.insert(row)');
  const stored = shard.scan().map(({ key, item }) => ({ key: hex(key), value: hex(item.value) }));
  assert.deepEqual(stored, vector.stored);
});

test('harness inserts rows as a function does, or none of them', async () => {
  const shard = new Harness();
  await shard.insert(tables.samples, ...tables.sampleRows);
  await assert.rejects(shard.insert(tables.samples, tables.sampleRows[0]!), /already has/);
  const stored = shard.scan().map(({ key, item }) => ({ key: hex(key), value: hex(item.value) }));
  assert.deepEqual(stored, vector.stored);
  assert.equal(shard.revision, 1n);
});

test('shared rows are read as Rust wrote them', async () => {
  const shard = new Harness({ crossShard: true });
  for (const { key, value } of vector.stored)
    shard.put(Buffer.from(key, 'hex'), Buffer.from(value, 'hex'));
  const rows = await run(shard, ({ samples }) => [...samples.scan('g')]);
  assert.deepEqual(
    rows.map((row) => ({ note: undefined, ...row })),
    tables.sampleRows,
  );
  assert.equal(await run(shard, ({ samples }) => samples.deltas('g', true).sum()), -(2n ** 64n));
});

test('decimals are exact', async () => {
  const shard = new Harness();
  await shard.call('evaluate', 'for (const row of tables.sampleRows) tables.samples.insert(row)');
  const sum = await shard.call('evaluate', `tables.samples.prices('g').sum()`);
  assert.equal(sum, '9999999999999999.98');
  const update = (change: string) =>
    shard.call('evaluate', `tables.samples.update({ ...tables.sampleRows[0], ${change} })`);
  await assert.rejects(update(`price: '1.005'`), /more than 2 decimal places/);
  await assert.rejects(update('price: 0.1'), /price: expected/);
  await assert.rejects(update('paidAt: 1800000000000'), /paid_at: expected/);
});

test('dates, long decimals and enums keep their order', async () => {
  const shard = new Harness();
  const found = await run(shard, ({ debts }) => {
    const amount = '12345678901234567890123456.78';
    debts.insert({ account: 'f', amount, due: '9999-12-31', priority: 'high' });
    debts.insert({ account: 'f', amount: '0.01', due: '0001-01-01', priority: 'low' });
    return [
      Array.from(debts.byDue('f'), (debt) => debt.due),
      Array.from(debts.byPriority('f'), (debt) => debt.priority),
      debts.owed('f').sum(),
    ];
  });
  const sum = '12345678901234567890123456.79';
  assert.deepEqual(found, [['9999-12-31', '0001-01-01'], ['low', 'high'], sum]);
  const invalid = run(shard, ({ debts }) =>
    debts.insert({ account: 'f', amount: '1', due: '2030-02-30', priority: 'low' }),
  );
  await assert.rejects(invalid, /due: expected a date/);
});

test('several rows and some fields are read', async () => {
  const found = await run(await booked(), ({ bookings }) => {
    const keys = [2n, 9n, 1n].map((id) => ['f', id] as const);
    return [
      bookings.getMany(keys).map((row) => row?.cents ?? 0),
      bookings.getFields(keys, 'cents').map((row) => row ?? 0),
      bookings.byStatus('f').fields('cents', 'id').first(),
    ];
  });
  assert.deepEqual(found, [[20, 0, 10], [{ cents: 20 }, 0, { cents: 10 }], { cents: 20, id: 2n }]);
});

test('call scans 1,000 rows of ten fields', async () => {
  const shard = new Harness();
  const insert: Work<void> = ({ stocks }, start) => {
    for (let item = start; item < start + 100; item += 1) stocks.insert({ depot: 'f', item });
  };
  for (let start = 0; start < 1000; start += 100) await run(shard, insert, start);
  const sum = await run(shard, ({ stocks }) => {
    let sum = 0;
    for (const row of stocks.scan('f')) sum += row.quantity;
    return sum;
  });
  assert.equal(sum, 2000);
});

test('omitted fields get their defaults, and an empty option stays empty', async () => {
  const rows = await run(new Harness({ crossShard: true }), ({ settings }) => {
    settings.upsert({ id: 1 });
    const first = settings.get(1)!;
    const steps = [{}, { size: 2 }];
    settings.upsert({ ...first, label: undefined, mode: { tag: 'on', val: undefined }, steps });
    settings.update(settings.get(1)!);
    return [first, settings.get(1), settings.get(2) === undefined];
  });
  const same = { id: 1, big: 2n ** 64n - 1n, limit: -Infinity, salt: Uint8Array.of(1, 255) };
  assert.deepEqual(rows, [
    { ...same, label: 'new', mode: { tag: 'off' }, steps: [] },
    { ...same, mode: { tag: 'on' }, steps: [{}, { size: 2 }] },
    true,
  ]);
  assert.deepEqual(
    schemaOf('setting').fields.map((field: { default: unknown }) => field.default),
    [undefined, '18446744073709551615', '-Infinity', '01ff', 'new', 'off', []],
  );
});

test('schema has the former name of a field', () => {
  assert.deepEqual(schemaOf('fare').fields[1].renamed_from, ['net_price']);
});

test('replicated table is readable under any tag', async () => {
  assert.equal(schemaOf('fare').replicated, true);
  const shard = new Harness();
  await run(shard, ({ fares }) => {
    for (const id of [1, 2]) fares.insert({ id, cents: 10 * id });
  });
  assert.deepEqual(await run(shard, ({ fares }) => [1, 2].map((id) => fares.get(id))), [
    { id: 1, cents: 10 },
    { id: 2, cents: 20 },
  ]);
});

test('selections follow the order and bounds of their index', async () => {
  const shard = await booked();
  for (const [selection, ids] of [
    [`scan('f')`, '1,2,3,4,5,6'],
    [`scan('g')`, ''],
    [`scan('f').range({ gt: 2n, lte: 4n })`, '3,4'],
    [`scan('f').reverse().range({ gte: 2n, lt: 4n })`, '3,2'],
    [`byStatus('f')`, '2,1,6,5,4,3'],
    [`byStatus('f', 'waiting').range({ gte: 50 })`, '6,5'],
    [`bySeat('f', undefined)`, '3,4,5,6'],
    [`bySeat('f').range({ lt: '1A' })`, '2'],
    [`byPassenger('p1')`, '1,4'],
  ]) {
    const code = `Array.from(tables.bookings.${selection}, (row) => row.id)`;
    assert.equal(await shard.call('evaluate', code), ids, selection);
  }
});

test('counts and sums follow updates and deletes', async () => {
  const shard = await booked();
  await run(shard, ({ cancel }) => cancel('f', 1n));
  await assert.rejects(shard.call('evaluate', `tables.cancel('f', 1n)`), /no such booking/);
  const { waiting, cents, newest } = await run(shard, ({ report }) => report('f'));
  assert.deepEqual([waiting, cents, newest.rows[0]?.seat], [3, 80n, '1A']);
  const rest = run(shard, ({ bookings }) => bookings.revenue('f', 'waiting').sum());
  assert.equal(await rest, 120n);
  const range = run(shard, ({ bookings }) => bookings.revenue('f').range({ gt: 'held' }).sum());
  assert.equal(await range, 120n);
});

test('cursor resumes in a later call, and the last page has none', async () => {
  const shard = await booked();
  const page = (cursor?: Uint8Array) =>
    run(shard, ({ bookings }, at) => bookings.byStatus('f').reverse().after(at).page(3), cursor);
  const first = await page();
  const second = await page(first.cursor);
  const ids = [first, second].map(({ rows }) => rows.map(({ id }) => id).join());
  assert.deepEqual([...ids, second.cursor], ['3,4,5', '6,1,2', undefined]);
});

test('iteration visits the original rows, with their current values', async () => {
  const seen = await run(await booked(), ({ bookings }) =>
    Array.from(bookings.scan('f'), (row) => {
      if (row.id === 1n) bookings.delete('f', 2n);
      if (row.id === 3n) bookings.update({ ...row, id: 4n, cents: 41 });
      if (row.id === 6n) bookings.insert({ ...row, id: 7n, cents: 70 });
      return row.cents;
    }),
  );
  assert.deepEqual(seen, [10, 30, 41, 50, 60]);
});

test('rejected operation throws a typed error and writes nothing', async () => {
  const shard = await booked();
  const before = shard.scan();
  const start = `const { bookings } = tables, row = bookings.get('f', 1n), { seat, ...rest } = row`;
  for (const [code, expected] of [
    ['insert(row)', /^duplicate booking already has a row/],
    ['upsert({ ...row, id: 9n })', /^duplicate unique index by_seat/],
    ['update({ ...rest, id: 9n })', /^not-found /],
    ['update({ ...row, cents: 1.5 })', /^invalid cents: expected u32/],
    ['update({ ...row, passenger: undefined })', /^invalid passenger: expected string/],
    ['update({ ...row, cents: new Date() })', /^invalid booking.cents is an instance of Date/],
    ['update({ ...rest, saet: seat })', /^invalid .*unknown field saet and no seat/],
    [`get('f', 2 ** 53)`, /^invalid id: expected u64/],
    [`nextId('}')`, /^invalid /],
  ] as const) {
    const caught = `${start}; try { bookings.${code} } catch (it) { it.kind + ' ' + it.message }`;
    assert.match(String(await shard.call('evaluate', caught)), expected);
  }
  const uncaught = `${start}; bookings.delete('f', 2n); bookings.insert(row)`;
  await assert.rejects(shard.call('evaluate', uncaught), /^Aborted: booking already has a row/);
  await assert.rejects(shard.call('asRow', uncaught), /^Faulted: .*TableError: booking already/);
  assert.deepEqual(shard.scan(), before);
});

test('rows of the previous version are converted by reads and for an upload', async () => {
  const { previous, ...schema } = schemaOf('passenger');
  const { fields } = previous;
  const shard = new Harness();
  // This replaces shard 0's descriptor with the one that a historical query would read.
  const counters = { version: 1, revision: 1, epoch: 1, since: 1 };
  const descriptor = { ...schema, ...counters, state: 'ready', fields };
  shard.putJson('@table/passenger/schema/{168}', descriptor);
  shard.put('@table/passenger/row/{f}', Uint8Array.of(1, ...encodeItem(['f', 'Ann Lee'])));
  const row = { id: 'f', names: ['Ann', 'Lee'], miles: 0n };
  const rows = await run(shard, ({ passengers }) => [passengers.get('f'), ...passengers.scan('f')]);
  assert.deepEqual(rows, [row, row]);
  const input = encodeItem(['passenger', [['f', 'Ann Lee']]]);
  const output = await shard.call('evaluate', `migrateRows(Uint8Array.of(${input}))`);
  assert.equal(output, encodeItem([Object.values(row)]).join());
});

test('misuse of the API is reported', async () => {
  const { bookings, t, table } = tables;
  const declare = (rest: object) => () => table('a', { fields: { id: t.u8 }, tag: 'id', ...rest });
  assert.throws(() => bookings.get('f', 1n), /work only in the component: use Harness.call/);
  assert.throws(() => bookings.scan('f').range({ gt: 1n, gte: 1n }), /one bound on each side/);
  assert.throws(declare({ indexes: { get: { count: [] } } }), /has the name of a method/);
  assert.throws(declare({ indexes: { all: { count: [], sum: 'id' } } }), /exactly one of/);
  assert.throws(declare({ indexes: { all: { count: [], globl: true } } }), /unknown option/);
  assert.throws(declare({ version: 2, previous: {} }), /needs both previous and migrate/);
  await assert.rejects(new Harness().call('evaluate', `tables.table('a', {})`), /top level/);
});
