// The bank example in TypeScript. It uses the same keys and values as examples/bank (Rust).
//
// Guarantees that the total balance changes only when an account is opened. The key `account/NAME`
// holds a balance in cents as 8 little-endian bytes. Throwing a string returns it as an error and
// discards the writes. Throwing an Error faults the call.
import { mutation, query, store, t } from './aspen-guest/index.ts';

const LARGEST = (1n << 64n) - 1n;

export const openAccount = mutation({
  description: 'Opens an account with an initial balance. Fails if the account already exists.',
  args: { account: t.string, cents: t.u64 },
  crossShard: true,
  handler({ account, cents }) {
    if (store.exists(keyOf(account))) throw `account ${account} exists`;
    store.putU64(keyOf(account), cents);
  },
});

export const transfer = mutation({
  description: 'Moves cents from one account to another.',
  args: { from: t.string, to: t.string, amount: t.u64 },
  returns: t.record({ fromBalance: t.u64, toBalance: t.u64 }).named('receipt'),
  crossShard: true,
  handler({ from, to, amount }) {
    if (from === to) throw 'both accounts are the same';
    const has = balanceOf(from);
    if (has < amount) throw `account ${from} has only ${has}`;
    const fromBalance = has - amount;
    const toBalance = balanceOf(to) + amount;
    if (toBalance > LARGEST) throw `account ${to} would overflow`;
    store.putU64(keyOf(from), fromBalance);
    store.putU64(keyOf(to), toBalance);
    return { fromBalance, toBalance };
  },
});

export const balance = query({
  description: "Returns an account's balance in cents.",
  args: { account: t.string },
  returns: t.u64,
  crossShard: true,
  handler: ({ account }) => balanceOf(account),
});

export const touch = mutation({
  description: 'Does nothing. Used to measure call overhead.',
  crossShard: true,
  handler() {},
});

function balanceOf(account: string): bigint {
  const cents = store.getU64(keyOf(account));
  if (cents === undefined) throw `no account ${account}`;
  return cents;
}

function keyOf(account: string): string {
  return `account/${account}`;
}
