// The tables of `benches/suite/languages.py`, in TypeScript.
import { t, table } from './aspen-guest/index.ts';

export const accounts = table('account', {
  fields: { bank: t.string, id: t.u64, balance: t.s64 },
  tag: 'bank',
  key: ['id'],
});

export const lines = table('line', {
  fields: {
    shop: t.string,
    id: t.u64,
    item: t.string,
    color: t.string,
    size: t.string,
    note: t.option(t.string),
    units: t.u32,
    cents: t.u32,
    paid: t.bool,
    labels: t.list(t.string),
  },
  tag: 'shop',
  key: ['id'],
});

export function move(bank: string, source: bigint, target: bigint, amount: bigint): bigint {
  const from = accounts.get(bank, source);
  const to = accounts.get(bank, target);
  if (!from || !to) throw 'no such account';
  from.balance -= amount;
  to.balance += amount;
  accounts.update(from);
  accounts.update(to);
  return from.balance;
}

export function greatestTotal(shop: string, count: number): number {
  const totals = new Map<string, number>();
  for (let number = 0; number < count; number++) {
    const key = `${shop}-${number % 101}`;
    totals.set(key, (totals.get(key) ?? 0) + number);
  }
  return Math.max(0, ...totals.values());
}
