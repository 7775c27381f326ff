// The keys of the shard that runs the call.
//
// A call sees its own writes, and nothing of calls that come later. A key is 1 to 1,024 bytes, a value up to 1 MiB. A call
// that breaks a limit, or uses a key of another shard, ends at once and keeps nothing that it wrote. Text, as a key or a
// value, counts as UTF-8.
import * as host from 'aspen:function/store@0.1.1';
import type { Entry, Page, Versioned } from 'aspen:function/store@0.1.1';

import { Key } from './keys.ts';

export type { Entry, Page, Versioned };

/** A key or a value. */
export type Bytes = string | Uint8Array | Key;

const PAGE_FIRST = 4;
const PAGE_MAX = 1000;

/** The keys that the call wrote so far. */
const written: Uint8Array[] = [];

/** Returns the value of a key, if the key exists. */
export function get(key: Bytes): Uint8Array | undefined {
  return getVersioned(key)?.value;
}

/** Returns the value of a key with its history, if the key exists. */
export function getVersioned(key: Bytes): Versioned | undefined {
  return host.get(toBytes(key));
}

/** Returns the values of up to 1,024 keys, in the order of the keys. */
export function getMany(keys: Bytes[]): (Versioned | undefined)[] {
  return host.getMany(keys.map(toBytes));
}

/** Returns true if a key exists. This is cheaper than reading its value. */
export function exists(key: Bytes): boolean {
  return host.exists(toBytes(key));
}

/** Creates or replaces a key. A call writes at most 1,024 keys and 4 MiB of keys and values. */
export function put(key: Bytes, value: Bytes): void {
  written.push(toBytes(key));
  host.put(toBytes(key), toBytes(value));
}

/** Removes a key. Returns true if the key existed. */
function remove(key: Bytes): boolean {
  written.push(toBytes(key));
  return host.delete(toBytes(key));
}

export { remove as delete };

/** The direction and the length of a page. */
export interface ScanOptions {
  /** From the end of the range to its start. */
  reverse?: boolean;
  /** At most 1,000. */
  limit?: number;
}

/** Returns a page of the keys from `start` (included; empty: the first) to `end` (excluded; none: the last). */
export function scan(start: Bytes = '', end?: Bytes, { reverse = false, limit = PAGE_MAX }: ScanOptions = {}): Page {
  return host.scan(toBytes(start), end === undefined ? undefined : toBytes(end), reverse, limit);
}

/**
 * Returns the keys from `start` (included) to `end` (excluded), one by one, each as it is at that moment.
 *
 * Fetches pages as it goes. A loop may write and delete keys. Bound a loop over data that grows: fuel is limited.
 */
export function* range(start: Bytes = '', end?: Bytes, { reverse = false } = {}): Generator<Entry, void> {
  let first = toBytes(start);
  let beyond = end === undefined ? undefined : toBytes(end);
  let limit = PAGE_FIRST;
  for (;;) {
    const page = host.scan(first, beyond, reverse, limit);
    let seen = written.length;
    let isOld = false;
    limit = Math.min(2 * limit, PAGE_MAX);
    for (const entry of page.entries) {
      if (reverse) beyond = entry.key;
      else first = Uint8Array.of(...entry.key, 0);
      yield entry;
      const isAhead = (key: Uint8Array) => compare(first, key) <= 0 && (!beyond || compare(key, beyond) < 0);
      isOld = written.slice(seen).some(isAhead);
      seen = written.length;
      if (isOld) {
        // The call has written among the keys that follow.
        limit = PAGE_FIRST;
        break;
      }
    }
    if (!isOld && !page.more) return;
  }
}

/** Returns the keys that begin with `prefix`, as `range` does. */
export function prefixIter(prefix: Bytes, options: { reverse?: boolean } = {}): Generator<Entry, void> {
  const start = toBytes(prefix);
  let length = start.length;
  while (length > 0 && start[length - 1] === 0xff) length -= 1;
  if (length === 0) return range(start, undefined, options);
  const end = start.slice(0, length);
  end[length - 1]! += 1;
  return range(start, end, options);
}

/** Returns the keys that have the parts of `key` and at least one more, as `range` does. */
export function below(key: Key, options: { reverse?: boolean } = {}): Generator<Entry, void> {
  return range(Uint8Array.of(...key.bytes, 0), Uint8Array.of(...key.bytes, 0xff), options);
}

/** Returns the number that `putU64` wrote. Any other value ends the call. */
export function getU64(key: Bytes): bigint | undefined {
  const value = get(key);
  if (value === undefined) return undefined;
  if (value.length !== 8) throw new RangeError('the value is no number of 8 bytes');
  return new DataView(value.buffer, value.byteOffset).getBigUint64(0, true);
}

/** Keeps a number from 0 to 2^64 - 1 as 8 bytes, little endian. */
export function putU64(key: Bytes, number: bigint): void {
  if (BigInt.asUintN(64, number) !== number) throw new RangeError(`${number} is not from 0 to 2^64 - 1`);
  const value = new Uint8Array(8);
  new DataView(value.buffer).setBigUint64(0, number, true);
  put(key, value);
}

/** Returns a value that is JSON; `undefined` if the key does not exist. */
export function getJson<T = unknown>(key: Bytes): T | undefined {
  const value = get(key);
  return value === undefined ? undefined : (JSON.parse(new TextDecoder().decode(value)) as T);
}

/** Keeps a value as JSON. */
export function putJson(key: Bytes, value: unknown): void {
  put(key, JSON.stringify(value));
}

function toBytes(given: Bytes): Uint8Array {
  if (typeof given === 'string') return new TextEncoder().encode(given);
  return given instanceof Key ? given.bytes : given;
}

function compare(one: Uint8Array, other: Uint8Array): number {
  const at = one.findIndex((byte, index) => byte !== other[index]);
  return at < 0 ? one.length - other.length : one[at]! - (other[at] ?? -1);
}
