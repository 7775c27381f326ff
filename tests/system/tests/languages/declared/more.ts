// Declared functions for declared.test.ts. guide.ts holds the code of functions-typescript.md.
import { mutation, query, store, t, table, timers } from './aspen-guest/index.ts';
import { encodeItem } from './aspen-guest/record.ts';
import { type Column, RowCodec } from './aspen-guest/rows.ts';
import { migrateRows } from './aspen-guest/tables.ts';
import { posts } from './guide.ts';

/** It has a migration, which must not prevent the reuse of instances. */
const lines = table('line', {
  fields: {
    shop: t.string,
    id: t.u64,
    item: t.string,
    color: t.enum('green', 'lightRed'),
    size: t.string,
    note: t.option(t.string).default('a gift'),
    units: t.u32.default(1),
    cents: t.u32,
    paid: t.bool,
    labels: t.list(t.string),
  },
  tag: 'shop',
  key: ['id'],
  version: 2,
  previous: { shop: t.string },
  migrate: (): never => {
    throw 'there are no old rows';
  },
});

export const fill = mutation({
  args: { shop: t.string, count: t.u32 },
  tag: 'shop',
  handler({ shop, count }) {
    for (let at = 0; at < count; at += 1) {
      const id = lines.nextId(shop);
      const labels = ['new', 'hot'];
      lines.insert({ shop, id, item: 'tea', color: 'lightRed', size: 's', cents: 250, paid: true, labels });
    }
  },
});

export const page = query({
  args: { shop: t.string, limit: t.u32 },
  returns: t.list(lines.row),
  tag: 'shop',
  handler: ({ shop, limit }) => lines.scan(shop).page(limit).rows,
});

export const replace = mutation({
  args: { line: lines.row },
  tag: 'line.shop',
  handler: ({ line }) => lines.update(line),
});

export const eraseUnits = mutation({
  args: { shop: t.string },
  tag: 'shop',
  handler: ({ shop }) => lines.update({ ...lines.get(shop, 1n)!, units: undefined as never }),
});

export const annotate = mutation({
  args: { author: t.string, summary: t.string },
  tag: 'author',
  async handler({ author, summary }) {
    await Promise.resolve();
    posts.update({ ...posts.get(author, 1n)!, summary, likes: 70 });
  },
});

/** Every type. As parameters, these exceed the number of values that are passed outside memory. */
const fields = {
  flag: t.bool,
  small: t.tuple(t.u8, t.s8, t.u16, t.s16, t.u32, t.s32),
  wide: t.tuple(t.u64, t.s64),
  floats: t.tuple(t.f32, t.f64),
  text: t.string,
  blob: t.bytes,
  octets: t.list(t.u8),
  exact: t.tuple(t.decimal(), t.timestamp, t.uuid),
  day: t.date,
  scores: t.map(t.option(t.s32)),
  state: t.enum('in_progress', 'Done', 'done', '2 €', 'utf8-x61'),
  rights: t.flags('read', 'grantAll'),
  payment: t.variant({ cash: null, giftCard: t.record({ type: t.f32 }), card: t.u64 }),
  missing: t.option(t.string),
};

export const same = query({
  args: fields,
  returns: t.record(fields).named('Everything'),
  tag: '"same"',
  handler: (args) => args,
});

export const samePayment = query({
  args: { payment: fields.payment },
  returns: fields.payment,
  tag: '"same"',
  handler: ({ payment }) => payment,
});

/** The exports of the engine have these names too. */
export const memory = mutation({
  tag: '"t"',
  handler: () => timers.set('{t}', 1, 'cabiRealloc', [2n]),
});

export const cabiRealloc = mutation({
  args: { count: t.u64, omitted: t.option(t.bool) },
  tag: '"t"',
  handler: ({ count }) => store.putU64('{t}', count),
});

/** Never called: the build fails if the compiler accepts one of the marked lines. */
export function typeErrors(): void {
  // @ts-expect-error: a u64 is a bigint.
  query({ returns: t.u64, handler: () => 1 });
  // @ts-expect-error: the function has no such parameter.
  query({ args: { shop: t.string }, tag: 'shp', handler() {} });
  // @ts-expect-error: the same in a handler.
  query({ args: { shop: t.string }, handler: ({ shp }) => void shp });
  // @ts-expect-error: the row lacks fields.
  query({ returns: lines.row, handler: () => ({ shop: 'a' }) });
  const part = tickets.scan('a').fields('title', 'votes', 'notes').first()!;
  // @ts-expect-error: this would erase the owner, which has not been read.
  tickets.update({ ...part, votes: 1 });
}

const notes = t.list(t.record({ text: t.option(t.string) }));

/** The title of an old row selects how it is migrated. */
export const tickets = table('ticket', {
  fields: { title: t.string, owner: t.option(t.string), votes: t.u32.default(0), notes },
  tag: 'title',
  renamedFrom: { owner: 'assignee' },
  version: 2,
  previous: { title: t.string, assignee: t.option(t.string), votes: t.u32, notes },
  migrate(old) {
    if (old.title === 'spread') return { ...old };
    if (old.title === 'forget') return { title: old.title, owner: old.assignee, notes: old.notes };
    if (old.title === 'nested') return { ...old, notes: old.notes.map(() => ({})) };
    return { title: old.title, owner: undefined, votes: undefined, notes: [{ text: undefined }] };
  },
});

export const migrateTicket = query({
  args: { title: t.string, assignee: t.option(t.string) },
  handler({ title, assignee }) {
    migrateRows(encodeItem(['ticket', [[title, assignee ?? null, 7n, [['a']]]]]));
  },
});

export const evaluate = mutation({
  args: { code: t.string },
  returns: t.string,
  tag: '"t"',
  handler: ({ code }) => new Function('t', 'tickets', 'timers', 'stored', code)(t, tickets, timers, stored),
});

/** Returns a value as a historical query would see it, if a migration had returned it. */
function stored(column: Column, value: unknown): string {
  return JSON.stringify(new RowCodec({ value: column }).complete({ value }).value);
}

export const saveKeys = mutation({
  args: { scores: fields.scores, rights: fields.rights },
  tag: '"t"',
  handler: ({ scores }) => store.put('{t}', Object.keys(scores).join()),
});

export const price = query({
  args: { netAmount: t.decimal(4, 2), taxes: t.map(t.record({ type: t.decimal(2, 1) })) },
  returns: t.decimal(),
  tag: '"price"',
  handler: ({ netAmount }) => netAmount,
});
