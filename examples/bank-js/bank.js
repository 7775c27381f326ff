// The bank example in JavaScript. It uses the same keys and values as examples/bank (Rust).
//
// Guarantees that the total balance changes only when an account is opened. The key `account/NAME`
// holds a balance in cents as 8 little-endian bytes. Throwing a string returns it as an error and
// discards the writes. Throwing an Error faults the call.
import { log } from 'aspen:function/context@0.1.0';
import { exists, get, put } from 'aspen:function/store@0.1.0';

const LARGEST = (1n << 64n) - 1n;
const utf8 = new TextEncoder();

export const openAccount = logged((account, cents) => {
  const key = keyOf(account);
  if (exists(key)) throw `account ${account} exists`;
  put(key, toBytes(cents));
});

export const transfer = logged((from, to, amount) => {
  if (from === to) throw 'both accounts are the same';
  const has = balance(from);
  if (has < amount) throw `account ${from} has only ${has}`;
  const fromBalance = has - amount;
  const toBalance = balance(to) + amount;
  if (toBalance > LARGEST) throw `account ${to} would overflow`;
  put(keyOf(from), toBytes(fromBalance));
  put(keyOf(to), toBytes(toBalance));
  return { fromBalance, toBalance };
});

export const balance = logged((account) => {
  const found = get(keyOf(account));
  if (found === undefined) throw `no account ${account}`;
  const { buffer, byteOffset } = found.value;
  return new DataView(buffer, byteOffset).getBigUint64(0, true);
});

export function touch() {}

// Aspen shows the line that begins with `failed: ` as the cause of the fault.
function logged(work) {
  return (...args) => {
    try {
      return work(...args);
    } catch (error) {
      if (error instanceof Error) log(`failed: ${error}`);
      throw error;
    }
  };
}

function keyOf(account) {
  return utf8.encode(`account/${account}`);
}

function toBytes(cents) {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, cents, true);
  return bytes;
}
