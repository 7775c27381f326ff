// Tests table reads against the rows of `tests/src/typed/table_fixture.rs` in ASPEN_CONNECT.
// `tables.ts` must have been compiled.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';

import { FailedPrecondition, InvalidArgument, NotFound, connect } from 'aspen';

import { classTable, movingTable, sampleTable } from './tables.js';

const client = await connect(process.env.ASPEN_CONNECT);
after(() => client.close());
const time = new Date(Number(String((await client.get('tables/time'))?.value)));
const [sample, classes, moving] = [sampleTable(client), classTable(client), movingTable(client)];

/** @template R @param {AsyncIterable<R>} rows */
async function all(rows) {
  const found = [];
  for await (const row of rows) found.push(row);
  return found;
}

/** @param {AsyncIterable<{ from: number }>} rows */
async function ids(rows) {
  return (await all(rows)).map((row) => row.from);
}

test('values follow the schema', async () => {
  const id = 2n ** 53n + 1n;
  /** @type {import('./tables.js').SampleRow} */
  const want = {
    group: 'g',
    id,
    delta: -(2n ** 63n),
    small: 2 ** 32 - 1,
    ratio: -0,
    flag: true,
    note: 'é}\0',
    blob: Buffer.of(0, 255),
    status: 'waiting',
    labels: [],
    scores: Object.entries({ a: -1, b: 1 }),
    pair: [255, 'x'],
    place: { x: 0, y: 2 },
    payment: { tag: 'card', val: id },
    price: '9999999999999999.99',
    rate: '7.9228162514264337593543950335',
    paidAt: 253402300799999999n,
    token: '0190b5a0-7d7d-7000-8000-0000000000ff',
    rights: { grantAll: true, read: true },
  };
  assert.deepEqual(await sample.get(['g', id]), want);
  assert.deepEqual(await client.table('sample').get(['g', id]), want);
  assert.equal(await sample.get(['g', 0n]), undefined);
  assert.deepEqual(await all(sample.index('by_note').scan(['é}\0'])), [want]);
  const small = sample.index('by_ratio').scan(['g', 'waiting', { gt: -0.5, lt: 0.5 }]);
  assert.deepEqual(await all(small), [want]);
  const { delta, ratio, payment } = (await sample.get(['g', 2n ** 64n - 1n])) ?? assert.fail();
  assert.deepEqual([delta, ratio, payment], [1n, NaN, { tag: 'cash' }]);
  assert.deepEqual(await sample.total('deltas', ['g', true]), { count: 2, sum: -(2n ** 64n) });
  const exact = sample.index('by_price').scan(['g', want.price, want.paidAt, want.token]);
  assert.deepEqual(await all(exact), [want]);
  assert.equal((await sample.total('prices', ['g'])).sum, '9999999999999999.98');
  assert.deepEqual((await classes.get([-1n, 0]))?.unit_price, { ['__proto__']: [7n, undefined] });
});

test('a scan continues across pages', async () => {
  const want = Array.from({ length: 299 }, (_, at) => at + 1);
  assert.deepEqual(await ids(classes.index('get').scan([-1n, '2nd'])), want);
  const last = classes.index('get').scan([-1n, '2nd'], { limit: 200, reverse: true });
  assert.deepEqual(await ids(last), want.slice(-200).reverse());
  assert.deepEqual(await ids(classes.scan([-1n, { gt: 3, lte: 5 }])), [4, 5]);
  assert.deepEqual(await ids(classes.scan([-1n, { gte: 3, lt: 5 }])), [3, 4]);
});

test('a selection is merged, skipped, counted and grouped', async () => {
  assert.deepEqual(await ids(classes.scan([{ in: [7n, -1n] }, { in: [9, 3, 500] }])), [3, 9]);
  const index = classes.index('get');
  const both = index.scan([-1n, { in: ['2nd', `it's "x"`] }], { limit: 3 });
  assert.deepEqual(await ids(both), [0, 1, 2]);
  assert.deepEqual(await ids(index.scan([-1n, '2nd'], { skip: 200, limit: 2 })), [201, 202]);
  assert.deepEqual([await classes.count(), await index.count([-1n, '2nd'])], [300, 299]);
  assert.equal(await classes.exists([-1n, 299]), true);
  assert.equal(await classes.exists([-1n, 300]), false);
  assert.equal(await sample.index('by_note').count([{ gte: 'é' }]), 1);
  assert.deepEqual(await classes.groups('aspen', [-1n, { gte: 1 }]), [
    { key: [-1n, 1], count: 100, sum: undefined },
    { key: [-1n, 2], count: 100, sum: undefined },
  ]);
});

test('a historical read sees a deleted row', async () => {
  assert.equal(await classes.get([-1n, 300]), undefined);
  assert.equal((await classes.get([-1n, 300], { at: time }))?.from, 300);
  assert.deepEqual(await ids(classes.scan([], { limit: 1, reverse: true, at: time })), [300]);
  assert.deepEqual(await classes.total('aspen', [], { at: time }), { count: 301, sum: undefined });
});

test('a generated client sees only its fields and version', async () => {
  const row = { self: -1n, from: 1, at: '2nd', unitPrice: 1, unit_price: undefined };
  assert.deepEqual(await classes.get([-1n, 1]), { ...row, unregistered: 9 });
  assert.deepEqual(await client.table('class').get([-1, 1]), { ...row, undeclared: 9 });
  await assert.rejects(moving.get([2], { at: time }), FailedPrecondition);
  assert.deepEqual(await moving.get([2]), { id: 2, price: 500 });
});

test('a watch resumes from its token', async () => {
  const watch = await classes.watch([-1n], { start: time });
  const update = (await watch.next()).value ?? assert.fail();
  await watch.close();
  assert.deepEqual([update.before?.at, update.after?.at], ['2nd', `it's "x"`]);
  const resumed = await classes.watch([-1n], { start: watch.token });
  const deleted = (await resumed.next()).value ?? assert.fail();
  assert.deepEqual([deleted.before?.from, deleted.after], [300, undefined]);
  const pending = resumed.next();
  await resumed.close();
  assert.ok((await pending).done);
});

test('an invalid selection is rejected', async () => {
  // @ts-expect-error: this number may have been rounded
  await assert.rejects(sample.get(['g', 2 ** 53]), InvalidArgument);
  await assert.rejects(sample.get(['g', 2n ** 64n]), InvalidArgument);
  // @ts-expect-error: there is no such case
  await assert.rejects(sample.index('by_ratio').scan(['g', 'Lost']).next(), InvalidArgument);
  // @ts-expect-error: there is no such bound
  await assert.rejects(sample.scan(['g', { from: 1n }]).next(), TypeError);
  // @ts-expect-error: the tag needs one value
  await assert.rejects(sample.scan([{ gt: 'a' }]).next(), InvalidArgument);
  // @ts-expect-error: an index has no total
  await assert.rejects(sample.total('by_note'), InvalidArgument);
  await assert.rejects(client.table('missing').get([1]), NotFound);
});
