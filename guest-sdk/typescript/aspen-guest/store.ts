// Access to the keys with the call's tag or, in a cross-shard function, to any key.
//
// A call sees its own writes and none from later calls. Keys are 1 to 1,024 bytes, and values are
// at most 1 MiB. Exceeding a limit or accessing any other key aborts the call and discards
// its writes. Strings are encoded as UTF-8. An argument of the wrong type causes a `TypeError`.
import { decodeJson, encodeJson } from './json.ts';
import { type Bytes, Key, toBytes } from './keys.ts';
import { native } from './native.ts';
import { decodeRecord, encodeRecord } from './record.ts';
import { isPlain, milliseconds, refuse } from './values.ts';

export type { Bytes };

/** A value with its version and revisions. */
export interface Versioned {
  value: Uint8Array;
  /** The number of writes to the key since it was created: 1, 2, 3, ... */
  version: bigint;
  /** The revision that created the key. */
  createRevision: bigint;
  /** The revision that last modified the key, or the pending revision if this call wrote it. */
  modRevision: bigint;
}

/** A key-value pair returned by a scan. */
export interface Entry {
  key: Uint8Array;
  item: Versioned;
}

/** One page of a scan. */
export interface Page {
  /** The entries in key order, or in descending order for a reverse scan. */
  entries: Entry[];
  /** True if the page filled up before the end of the range. Resume after the last key. */
  more: boolean;
}

const PAGE_FIRST = 4;
const PAGE_MAX = 1000;

/** The keys written so far by this call. */
const written: Uint8Array[] = [];

/** Returns the value of a key, if the key exists. */
export function get(key: Bytes): Uint8Array | undefined {
  return native.getValue(toBytes(key));
}

/** Returns a key's value, version and revisions, if the key exists. */
export function getVersioned(key: Bytes): Versioned | undefined {
  return native.get(toBytes(key));
}

/** Returns the values of up to 1,024 keys, in the order given. */
export function getMany(keys: Bytes[]): (Versioned | undefined)[] {
  return native.getMany(keys.map((key) => toBytes(key)));
}

/** Returns true if a key exists. This is cheaper than reading its value. */
export function exists(key: Bytes): boolean {
  return native.exists(toBytes(key));
}

/** Creates or replaces a key. A call writes at most 16,384 keys and 4 MiB of keys and values. */
export function put(key: Bytes, value: Bytes): void {
  const bytes = toBytes(key);
  native.put(bytes, toBytes(value, 'value'));
  written.push(bytes);
}

/** Like `put`, but the key is deleted after `ttlMs` milliseconds unless it is written again. */
export function putWithTtl(key: Bytes, value: Bytes, ttlMs: number): void {
  const ttl = milliseconds(ttlMs, 'ttlMs');
  put(key, value);
  native.expire(toBytes(key), ttl);
}

/** Gives a key a TTL, which a later put removes. Returns false if the key does not exist. */
export function expire(key: Bytes, ttlMs: number): boolean {
  written.push(toBytes(key));
  return native.expire(toBytes(key), milliseconds(ttlMs, 'ttlMs'));
}

/** Removes a key. Returns true if the key existed. */
function remove(key: Bytes): boolean {
  written.push(toBytes(key));
  return native.delete(toBytes(key));
}

export { remove as delete };

/** Options for `scan`. */
export interface ScanOptions {
  /** Scan in descending key order. */
  reverse?: boolean;
  /** Maximum number of keys to return. The default and upper limit is 1,000. */
  limit?: number;
}

/**
 * Returns one page of keys from `start` (inclusive) to `end` (exclusive).
 *
 * An omitted bound is unbounded. The range must be within one `{tag}` unless the call is
 * cross-shard.
 */
export function scan(start: Bytes = '', end?: Bytes, options: ScanOptions = {}): Page {
  const { reverse = false, limit = PAGE_MAX } = checkOptions(options, ['reverse', 'limit']);
  if (!Number.isSafeInteger(limit) || limit < 0)
    refuse(limit, 'expected a non-negative integer', 'limit');
  return native.scan(
    toBytes(start),
    end === undefined ? undefined : toBytes(end),
    reverse,
    Math.min(limit, PAGE_MAX),
  );
}

/**
 * Iterates over the keys from `start` (inclusive) to `end` (exclusive).
 *
 * Pages are fetched on demand, and the iterator reflects writes made during iteration. Every key
 * costs fuel, so limit the number of iterations if the range can grow.
 */
export function* range(
  start: Bytes = '',
  end?: Bytes,
  options: { reverse?: boolean } = {},
): Generator<Entry, void> {
  const { reverse = false } = checkOptions(options, ['reverse']);
  let first = toBytes(start);
  let beyond = end === undefined ? undefined : toBytes(end);
  let limit = PAGE_FIRST;
  for (;;) {
    const page = native.scan(first, beyond, reverse, limit);
    let seen = written.length;
    let isStale = false;
    limit = Math.min(2 * limit, PAGE_MAX);
    for (const entry of page.entries) {
      if (reverse) beyond = entry.key.slice();
      else first = Uint8Array.of(...entry.key, 0);
      yield entry;
      const isAhead = (key: Uint8Array) =>
        compare(first, key) <= 0 && (!beyond || compare(key, beyond) < 0);
      isStale = written.slice(seen).some(isAhead);
      seen = written.length;
      if (isStale) {
        // A write to the remaining range has invalidated this page.
        limit = PAGE_FIRST;
        break;
      }
    }
    if (!isStale && !page.more) return;
  }
}

/** Iterates over the keys that start with `prefix`. See `range`. */
export function prefixIter(
  prefix: Bytes,
  options: { reverse?: boolean } = {},
): Generator<Entry, void> {
  const start = toBytes(prefix);
  let length = start.length;
  while (length > 0 && start[length - 1] === 0xff) length -= 1;
  if (length === 0) return range(start, undefined, options);
  const end = start.slice(0, length);
  end[length - 1]! += 1;
  return range(start, end, options);
}

/** Iterates over the keys that extend `key` by at least one part. See `range`. */
export function below(key: Key, options: { reverse?: boolean } = {}): Generator<Entry, void> {
  if (!(key instanceof Key)) refuse(key, 'expected a Key', 'key');
  return range(Uint8Array.of(...key.bytes, 0), Uint8Array.of(...key.bytes, 0xff), options);
}

/** Returns the number that `putU64` wrote. Throws if the value is not 8 bytes long. */
export function getU64(key: Bytes): bigint | undefined {
  const value = get(key);
  if (value === undefined) return undefined;
  if (value.length !== 8) throw new RangeError('value is not 8 bytes long');
  return new DataView(value.buffer, value.byteOffset).getBigUint64(0, true);
}

/** Stores a number from 0 to 2^64 - 1 as 8 little-endian bytes. */
export function putU64(key: Bytes, number: bigint): void {
  if (typeof number !== 'bigint') refuse(number, 'expected a bigint', 'value');
  if (BigInt.asUintN(64, number) !== number)
    throw new RangeError(`${number} is out of range for u64`);
  const value = new Uint8Array(8);
  new DataView(value.buffer).setBigUint64(0, number, true);
  put(key, value);
}

/**
 * Returns the value that `putAs` wrote, in any SDK; `undefined` if the key does not exist. Integers
 * are `bigint` and floats are `number`. Throws if the value is not a record. `T` is not checked.
 */
export function getAs<T = unknown>(key: Bytes): T | undefined {
  return getDecoded(key, 'a record', decodeRecord) as T | undefined;
}

/**
 * Writes a value in the record format: null, booleans, `bigint` (an integer), `number` (a float),
 * strings, `Uint8Array`, arrays, plain objects, and `Map`s with a key that is not a string. Throws
 * for anything else.
 */
export function putAs(key: Bytes, value: unknown): void {
  put(key, encodeRecord(value));
}

/**
 * Reads a JSON value, or returns `undefined` if the key does not exist. Integers beyond
 * `Number.MAX_SAFE_INTEGER` are returned as `bigint`. `T` is not checked.
 */
export function getJson<T = unknown>(key: Bytes): T | undefined {
  return getDecoded(key, 'JSON', decodeJson) as T | undefined;
}

/** Stores a value as JSON. Throws for unsupported values such as NaN, a `Map` or a `Date`. */
export function putJson(key: Bytes, value: unknown): void {
  put(key, encodeJson(value));
}

function getDecoded(key: Bytes, format: string, decode: (bytes: Uint8Array) => unknown): unknown {
  const value = get(key);
  try {
    return value && decode(value);
  } catch (error) {
    const name = JSON.stringify(new TextDecoder().decode(toBytes(key)));
    throw new TypeError(`value of ${name} is not ${format}: ${(error as Error).message}`);
  }
}

function checkOptions(options: ScanOptions, known: string[]): ScanOptions {
  if (!isPlain(options as unknown)) refuse(options, 'expected an object', 'options');
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown)
    throw new TypeError(`unknown option ${unknown}; the options are ${known.join(', ')}`);
  const { reverse = false } = options;
  if (typeof reverse !== 'boolean') refuse(reverse, 'expected a boolean', 'reverse');
  return options;
}

function compare(one: Uint8Array, other: Uint8Array): number {
  const at = one.findIndex((byte, index) => byte !== other[index]);
  return at < 0 ? one.length - other.length : one[at]! - (other[at] ?? -1);
}
