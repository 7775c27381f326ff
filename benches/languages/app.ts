import { mutation, query, t } from './aspen-guest/index.ts';
import { greatestTotal, lines, move } from './tables.ts';

export const transfer = mutation({
  args: { bank: t.string, source: t.u64, target: t.u64, amount: t.s64 },
  returns: t.s64,
  tag: 'bank',
  handler: ({ bank, source, target, amount }) => move(bank, source, target, amount),
});

export const page = query({
  args: { shop: t.string, limit: t.u32 },
  returns: t.list(lines.row),
  tag: 'shop',
  handler: ({ shop, limit }) => lines.scan(shop).page(limit).rows,
});

export const tally = query({
  args: { shop: t.string, count: t.u32 },
  returns: t.u32,
  tag: 'shop',
  handler: ({ shop, count }) => greatestTotal(shop, count),
});
