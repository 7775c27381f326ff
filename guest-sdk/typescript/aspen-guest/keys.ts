// Order-preserving composite keys: a tag followed by typed parts.
//
// A key is `{TAG}` followed by its parts in the FoundationDB tuple encoding
// (https://github.com/apple/foundationdb/blob/main/design/tuple.md). Keys with the same tag are
// stored on the same shard and sort by their parts, from left to right. Parts of different types
// sort in this order: bytes, text, integers, booleans. All three SDKs use the same encoding.
import { fromUtf8, refuse, toUtf8 } from './values.ts';

/**
 * A part of a key. An integer is a `bigint` from -2^63 to 2^64 - 1, or a safe `number`; it is read
 * as `bigint`.
 */
export type Part = Uint8Array | string | bigint | number | boolean;

const BYTES = 0x01;
const TEXT = 0x02;
const ZERO = 0x14;
const FALSE = 0x26;
const TRUE = 0x27;
const OPEN = 0x7b;
const CLOSE = 0x7d;

/** A composite key or key prefix, consisting of a tag and zero or more parts. */
export class Key {
  /** The encoded key. */
  readonly bytes: Uint8Array;

  private constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  /** Creates a key with no parts. The tag must be non-empty and must not contain `}`. */
  static tagged(tag: string | Uint8Array): Key {
    const bytes = typeof tag === 'string' ? toUtf8(tag) : tag;
    if (!(bytes instanceof Uint8Array)) refuse(tag, 'expected a string or a Uint8Array', 'tag');
    if (bytes.length === 0 || bytes.includes(CLOSE))
      throw new RangeError('tag must be non-empty and must not contain }');
    return new Key(Uint8Array.of(OPEN, ...bytes, CLOSE));
  }

  /** Returns a new key with `part` appended. */
  part(part: Part): Key {
    return new Key(Uint8Array.of(...this.bytes, ...encode(part)));
  }
}

/** A key or value. Strings are encoded as UTF-8. */
export type Bytes = string | Uint8Array | Key;

/** @internal Converts a key or value to bytes. Throws a `TypeError` for any other type. */
export function toBytes(given: Bytes, name = 'key'): Uint8Array {
  if (typeof given === 'string') return toUtf8(given);
  if (given instanceof Uint8Array) return given;
  if (given instanceof Key) return given.bytes;
  return refuse(given, 'expected a string, a Uint8Array or a Key', name);
}

/** Splits a composite key into its tag and parts. Throws a `RangeError` if it is malformed. */
export function parts(key: Uint8Array): { tag: Uint8Array; parts: Part[] } {
  const close = key.indexOf(CLOSE);
  if (key[0] !== OPEN || close < 2) throw new RangeError('key does not start with a tag');
  const found: Part[] = [];
  let at = close + 1;
  while (at < key.length) {
    const [part, next] = decode(key, at);
    found.push(part);
    at = next;
  }
  return { tag: key.slice(1, close), parts: found };
}

function encode(part: Part): number[] {
  if (typeof part === 'boolean') return [part ? TRUE : FALSE];
  if (typeof part === 'number' || typeof part === 'bigint') return encodeInteger(part);
  const string = typeof part === 'string' ? toUtf8(part) : part;
  if (!(string instanceof Uint8Array)) {
    refuse(part, 'expected a string, an integer, a boolean or a Uint8Array', 'key part');
  }
  const escaped = Array.from(string).flatMap((byte) => (byte === 0 ? [0, 0xff] : [byte]));
  return [typeof part === 'string' ? TEXT : BYTES, ...escaped, 0];
}

function encodeInteger(part: number | bigint): number[] {
  if (typeof part === 'number' && !Number.isSafeInteger(part))
    throw new RangeError(`${part} is not a safe integer`);
  const number = BigInt(part);
  if (number < -(1n << 63n) || number >= 1n << 64n)
    throw new RangeError(`${number} has more than 64 bits`);
  const bytes: number[] = [];
  for (let amount = number < 0n ? -number : number; amount > 0n; amount >>= 8n)
    bytes.unshift(Number(amount & 0xffn));
  // Negative numbers use the ones' complement, so that larger magnitudes sort first.
  return number < 0n
    ? [ZERO - bytes.length, ...bytes.map((byte) => byte ^ 0xff)]
    : [ZERO + bytes.length, ...bytes];
}

/** Decodes the part at offset `at`. Returns it with the offset of the next part. */
function decode(key: Uint8Array, at: number): [Part, number] {
  const code = key[at]!;
  if (code === FALSE || code === TRUE) return [code === TRUE, at + 1];
  if (code === BYTES || code === TEXT) {
    const string: number[] = [];
    for (let next = at + 1; next < key.length; next += 1) {
      if (key[next] === 0 && key[next + 1] !== 0xff) {
        const bytes = Uint8Array.from(string);
        return [code === TEXT ? fromUtf8(bytes) : bytes, next + 1];
      }
      string.push(key[next]!);
      if (key[next] === 0) next += 1;
    }
  }
  const size = Math.abs(code - ZERO);
  const bytes = Array.from(key.slice(at + 1, at + 1 + size), (byte) =>
    code < ZERO ? byte ^ 0xff : byte,
  );
  if (size > 8 || bytes.length < size || bytes[0] === 0)
    throw new RangeError('malformed composite key');
  const amount = bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
  return [code < ZERO ? -amount : amount, at + 1 + size];
}
