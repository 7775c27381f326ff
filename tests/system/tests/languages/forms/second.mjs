// Checks that the row and the results that first.py stored have one form in Node.js.
import assert from 'node:assert/strict';

import { connect } from 'aspen';

const row = {
  team: '00000000-0000-0000-0000-0000000000ff',
  id: 2n ** 53n + 1n,
  title: 't',
  status: 'in-review',
  digest: Buffer.of(1, 2),
  votes: [['ann', 2]],
  weight: 2 ** 31,
  unitPrice: '-19.90',
  openedAt: BigInt(Date.UTC(1969, 0, 2, 3, 4, 5)) * 1000n + 6n,
  review: { tag: 'err', val: 'no' },
};

const client = await connect(process.env.ASPEN_CONNECT);
assert.deepEqual(await client.table('ticket').get([row.team, row.id]), row);
await client.call('forms', 'save', [row]);
assert.deepEqual(await client.query('forms', 'load', [row.team, row.id]), row);
await assert.rejects(client.call('forms', 'save', [{ ...row, unitPrice: 0.1 }]), TypeError);
assert.equal(await client.query('forms', 'next-day', ['2028-02-28']), '2028-02-29');
await assert.rejects(client.query('forms', 'next-day', ['2030-02-30']), RangeError);
await assert.rejects(client.query('forms', 'next-day', [new Date()]), TypeError);

const once = (key, result) =>
  client.withIdempotencyKey(key).transactOnce('order', async (it) => (it.put(key, 'x'), result));
assert.deepEqual(await once('scalars'), [7, Infinity, { $integer: '1' }, ...Object.values(row)]);
assert.deepEqual([await once('own', row), await once('own')], [row, row]);
assert.equal(await once('day'), '2028-02-29');
await assert.rejects(once('map', new Map([['a', 1]])), TypeError);
assert.ok(!(await client.get('map')));
await client.close();
