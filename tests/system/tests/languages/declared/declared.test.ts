// Tests of functions that are declared in TypeScript, with the default limits.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { Aborted, Harness } from './aspen-guest/testing.ts';
import type * as app from './app.ts';

const harness = () => new Harness<typeof app>();
const post = { author: 'ada', title: 'Notes', body: 'text' };

test('function returns the longest text that a row holds', async () => {
  const shard = harness();
  const body = 'The Analytical Engine — '.repeat(20_000);
  await shard.call('publish', { ...post, body });
  assert.equal((await shard.call('latest', { author: 'ada' }))[0]!.body, body);
});

test('page of 1,000 rows of ten fields takes less than half of the fuel', async () => {
  const shard = harness();
  for (const count of [500, 500]) await shard.call('fill', { shop: 'a', count });
  const rows = await shard.call('page', { shop: 'a', limit: 1000 });
  assert.ok(shard.fuel < 250_000_000, `${shard.fuel}`);
  assert.deepEqual([rows.length, rows[999]!.id, rows[999]!.color], [1000, 1000n, 'lightRed']);
});

test('spreading a change keeps the fields that it omits', async () => {
  const shard = harness();
  const id = await shard.call('publish', post);
  await shard.call('annotate', { author: 'ada', summary: 'short' });
  await shard.call('edit', { author: 'ada', id, change: { title: 'Sketch' } });
  const { title, summary, likes } = (await shard.call('latest', { author: 'ada' }))[0]!;
  assert.deepEqual([title, summary, likes], ['Sketch', 'short', 70]);
});

test('update never falls back to a default', async () => {
  const shard = harness();
  await shard.call('fill', { shop: 'a', count: 1 });
  const first = async () => (await shard.call('page', { shop: 'a', limit: 1 }))[0]!;
  await shard.call('replace', { line: { ...(await first()), note: undefined, units: 5 } });
  await assert.rejects(shard.call('eraseUnits', { shop: 'a' }), /units: expected u32/);
  const { note, units } = await first();
  assert.deepEqual([note, units], [undefined, 5]);
});

test('argument with more digits than it declares is refused', async () => {
  const price = (netAmount: string, type: string) =>
    harness().call('price', { netAmount, taxes: { vat: { type } } });
  assert.equal(await price('1.25', '0.5'), '1.25');
  await assert.rejects(price('1.255', '0.5'), /argument net-amount: 1.255 has more than 2 decimal/);
  await assert.rejects(price('1.25', '10'), /argument taxes.1.type: 10 is too large/);
});

test('thrown values have the declared error type', async () => {
  const untitled = harness().call('publish', { ...post, title: '' });
  await assert.rejects(untitled, new Aborted('a post needs a title'));
  const missing = harness().call('edit', { author: 'ada', id: 1n, change: {} });
  await assert.rejects(missing, new Aborted('noSuchPost'));
});

test('values of every type cross the boundary unchanged', async () => {
  const value: Parameters<typeof app.same.handler>[0] = {
    flag: true,
    small: [255, -128, 65535, -32768, 2 ** 32 - 1, -(2 ** 31)],
    wide: [2n ** 64n - 1n, -(2n ** 63n)],
    floats: [-1.5, 0.1],
    text: '\ufeffé😀\0',
    blob: Uint8Array.of(0, 255),
    octets: [0, 255],
    exact: ['-1.50', -1n, '0190b5a0-7d7d-7000-8000-0000000000ff'],
    day: '0001-02-03',
    scores: { b: -1, ['__proto__']: 2, '': undefined },
    state: 'in_progress',
    rights: { read: false, grantAll: true },
    payment: { tag: 'giftCard', val: { type: 0.5 } },
    missing: undefined,
  };
  assert.deepEqual(await harness().call('same', value), value);
  for (const state of ['Done', 'done', '2 €', 'utf8-x61'] as const)
    assert.equal((await harness().call('same', { ...value, state })).state, state);
  for (const payment of [value.payment, { tag: 'cash' }, { tag: 'card', val: 2n ** 63n }] as const)
    assert.deepEqual(await harness().call('samePayment', { payment }), payment);
});

test('timer calls a declared function', async () => {
  const shard = harness();
  await shard.call('memory');
  await shard.advance(1);
  assert.equal(shard.get('{t}')?.[0], 2);
});

test('derived WIT has the routing, the comments and the names of rows', () => {
  const wit = readFileSync('build/derived.wit', 'utf8').replace(/\s+/g, ' ');
  for (const expected of [
    '/// Adds a post, and returns its id. /// @tag author export publish: func(author: string,',
    '/// @read-only export latest: func(author: string, limit: option<u32>) -> result<list<post>,',
    '/// @tag line.shop export replace: func(line: line) -> result<_, string>;',
    'flags same-rights { read, grant-all, }',
    'record everything {',
  ])
    assert.ok(wit.includes(expected), `${expected}\n${wit}`);
});

test('indexes have the names that they have in the other languages', () => {
  assert.match(readFileSync('build/tables.jsonl', 'utf8'), /"name":"by_likes"/);
});

test('migration that omits a value is refused', async () => {
  const migrate = (title: string, assignee?: string) =>
    harness().call('migrateTicket', { title, assignee });
  await assert.rejects(migrate('spread', 'ann'), /omitted owner; return owner: old.assignee/);
  await assert.rejects(migrate('forget', 'ann'), /would lose a value: migrate has omitted votes/);
  await assert.rejects(migrate('nested'), /omitted notes\[0\].text/);
  await migrate('spread');
  await migrate('discard', 'ann');
});

const evaluate = (code: string) => harness().call('evaluate', { code });

test('migrated row is read as it will be stored', async () => {
  const type = `t.list(t.tuple(t.decimal(9, 2), t.f32, t.flags('a', 'b'), t.map(t.option(t.uuid))))`;
  const id = '0190b5a0-7d7d-7000-8000-0000000000ff';
  const value = `[['1.5', 0.1, { a: true }, { k: '${id.toUpperCase()}' }]]`;
  const expected = [['1.50', Math.fround(0.1), { a: true, b: false }, { k: id }]];
  assert.deepEqual(JSON.parse(await evaluate(`return stored(${type}, ${value})`)), expected);
});

test('values that would be lost are refused', async () => {
  for (const note of ['Promise.resolve({})', 'new Date()', '[]', 'new Map()']) {
    const insert = `tickets.insert({ title: 't', notes: [${note}] })`;
    await assert.rejects(evaluate(insert), /expected an object with fields/);
  }
  const typo = `t.variant({ a: t.option(t.u8) }).write({ tag: 'a', value: 1 })`;
  await assert.rejects(evaluate(typo), /unknown field value/);
  await assert.rejects(evaluate('t.record({ constructor: t.option(t.u8) })'), /write Constructor/);
});

test('thenable is awaited', async () => {
  assert.equal(await evaluate(`return { then: (resolve) => resolve('done') }`), 'done');
  await assert.rejects(evaluate(`return { then: (_, reject) => reject(Error('no')) }`), /Error: no/);
});

test('timer keeps every entry of a map', async () => {
  const shard = harness();
  const args = `[{ a: undefined, ['__proto__']: 1 }, { read: undefined }]`;
  await shard.call('evaluate', { code: `timers.set('{t}', 1, 'saveKeys', ${args}); return ''` });
  await shard.advance(1);
  assert.equal(new TextDecoder().decode(shard.get('{t}')), 'a,__proto__');
});
