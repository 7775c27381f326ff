// The tables that tables.test.ts uses. guide.ts holds the code of docs/guides/tables-typescript.md.
import { type RowOf, TableError, t, table } from './aspen-guest/index.ts';
import { bookings } from './guide.ts';

export { TableError, t, table };
export * from './guide.ts';
export * from './tasks.ts';

/** The table of guest-sdk/table-vectors.json. */
export const samples = table('sample', {
  fields: {
    group: t.string,
    id: t.u64,
    delta: t.s64,
    small: t.u32.default(7),
    ratio: t.f64,
    flag: t.bool,
    note: t.option(t.string),
    blob: t.bytes,
    status: t.enum('held', 'waiting'),
    labels: t.list(t.string),
    scores: t.map(t.s32),
    pair: t.tuple(t.u8, t.string),
    place: t.record({ y: t.f32, x: t.s16 }),
    payment: t.variant({ cash: null, card: t.u64 }),
    price: t.decimal(18, 2),
    rate: t.decimal(),
    paidAt: t.timestamp,
    token: t.uuid,
    rights: t.flags('read', 'grantAll'),
  },
  tag: 'group',
  key: ['id'],
  indexes: {
    by_ratio: { index: ['status', 'ratio'], descending: ['ratio'] },
    by_note: { unique: ['note'], global: true },
    deltas: { sum: 'delta', by: ['flag'] },
    by_price: { index: ['price', 'paidAt', 'token'] },
    prices: { sum: 'price' },
  },
});

export const debts = table('debt', {
  fields: {
    account: t.string,
    amount: t.decimal(28, 2),
    due: t.date,
    priority: t.enum('low', 'high'),
  },
  tag: 'account',
  key: ['amount'],
  indexes: {
    byDue: { index: ['due'], descending: ['due'] },
    byPriority: { index: ['priority'] },
    owed: { sum: 'amount' },
  },
});

// prettier-ignore
export const sampleRows: RowOf<typeof samples>[] = [
  { group: 'g', id: 1800000000000n, delta: -(2n ** 63n), small: 0, ratio: 2, flag: true,
    note: undefined, blob: Uint8Array.of(), status: 'held', labels: [''], scores: {},
    pair: [0, ''], place: { y: 0.5, x: -1 }, payment: { tag: 'cash' }, price: '-0.01',
    rate: '1.50', paidAt: -62135596800000000n, token: '00000000-0000-0000-0000-000000000000',
    rights: { read: false, grantAll: false } },
  { group: 'g', id: 9007199254740993n, delta: -(2n ** 63n), small: 4294967295, ratio: -0,
    flag: true, note: 'é}\0', blob: Uint8Array.of(0, 255), status: 'waiting', labels: [],
    scores: { b: 1, a: -1 }, pair: [255, 'x'], place: { y: 2, x: 0 },
    payment: { tag: 'card', val: 9007199254740993n }, price: '9999999999999999.99',
    rate: '7.9228162514264337593543950335', paidAt: 253402300799999999n,
    token: '0190b5a0-7d7d-7000-8000-0000000000ff', rights: { read: true, grantAll: true } },
  { group: 'g', id: 2n ** 64n - 1n, delta: 1n, small: 7, ratio: NaN, flag: false, note: '',
    blob: Uint8Array.of(0x7d), status: 'waiting', labels: ['a', 'b'], scores: {}, pair: [1, 'y'],
    place: { y: -1, x: 1 }, payment: { tag: 'cash' }, price: '0.00', rate: '-3', paidAt: -1n,
    token: 'ffffffff-ffff-ffff-ffff-ffffffffffff', rights: { read: true, grantAll: false } },
];

/** Defaults that JSON cannot represent directly, and nested options. */
export const settings = table('setting', {
  fields: {
    id: t.u8,
    big: t.u64.default(2n ** 64n - 1n),
    limit: t.f64.default(-Infinity),
    salt: t.bytes.default(Uint8Array.of(1, 255)),
    label: t.option(t.string).default('new'),
    mode: t.variant({ off: null, on: t.option(t.s8) }).default({ tag: 'off' }),
    steps: t.list(t.record({ size: t.option(t.u16) })).default([]),
  },
  tag: 'id',
  indexes: { total: { sum: 'big' } },
});

export const stocks = table('stock', {
  fields: {
    depot: t.string,
    item: t.u32,
    name: t.string.default('x'.repeat(24)),
    shelf: t.string.default('A-17'),
    quantity: t.s32.default(2),
    sold: t.s64.default(100_000n),
    weight: t.f64.default(0.5),
    isActive: t.bool.default(true),
    price: t.decimal(10, 2).default('19.99'),
    countedAt: t.timestamp.default(1_800_000_000_000_000n),
  },
  tag: 'depot',
  key: ['item'],
});

export const fares = table('fare', {
  fields: { id: t.u32, cents: t.u32 },
  tag: 'id',
  replicated: true,
  renamedFrom: { cents: 'netPrice' },
});

/** Never called: the build fails if the compiler accepts one of the marked lines. */
export function typeErrors(row: RowOf<typeof bookings>): void {
  settings.total(1).sum() satisfies bigint;
  bookings.bySeat('f', undefined).first()?.cents satisfies number | undefined;
  bookings.scan('f').range({ gt: 1n });
  // @ts-expect-error: a u64 is a bigint.
  bookings.get('f', 1);
  // @ts-expect-error: the key is incomplete.
  bookings.delete('f');
  // @ts-expect-error: required fields are missing.
  bookings.insert({ flight: 'f', id: 1n });
  // @ts-expect-error: the field is misspelled.
  bookings.update({ ...row, saet: '1A' });
  // @ts-expect-error: the enum has no such case.
  bookings.byStatus('f', 'paid');
  // @ts-expect-error: only an option can be undefined.
  bookings.byStatus('f', undefined);
  // @ts-expect-error: the next field is a number.
  bookings.byStatus('f', 'held').range({ lt: 'held' });
  // @ts-expect-error: no field is left to bound.
  bookings.scan('f', 1n).range({ lt: 1n });
  // @ts-expect-error: a global index takes no tag.
  bookings.byPassenger('f', 'ann');
  // @ts-expect-error: a global index omits empty options.
  samples.by_note(undefined);
  // @ts-expect-error: a sum has no rows.
  bookings.revenue('f').first();
  // @ts-expect-error: only a table's own fields have defaults.
  t.list(t.u8.default(1));
  // @ts-expect-error: the table has no such field.
  table('a', { fields: { id: t.u8 }, tag: 'id', indexes: { byName: { index: ['name'] } } });
  // @ts-expect-error: the migration returns the old type.
  table('b', { fields: { id: t.u8 }, tag: 'id', previous: { id: t.u64 }, migrate: (old) => old });
}
