// The record format of `getAs` and `putAs`: the bytes d9 d9 f7, then one CBOR item (RFC 8949).
//
// Guarantees that a value is read back as written or is refused, and that the Rust and Python SDKs
// write the same bytes. The type picks the encoding: a bigint is an integer, a number is a float.
// A map is read as an object if all of its keys are strings, otherwise as a Map. A field that is
// `undefined` is omitted, so it reads back as `undefined`.
//
// The engine converts the usual values. This code converts the others, explains the errors, and
// serves the test harness.
import { native } from './native.ts';
import { fromUtf8, isPlain, named, refuse, toUtf8, within } from './values.ts';

const PREFIX = [0xd9, 0xd9, 0xf7];

/** The deepest nesting of arrays and maps, the same in every SDK. */
const DEPTH_MAX = 128;

// Major types, tags and simple values of RFC 8949, sections 3.1, 3.4.3 and 3.3.
const [UNSIGNED, NEGATIVE, BYTES, TEXT, ARRAY, MAP, TAG] = [0, 1, 2, 3, 4, 5, 6];
const [POSITIVE_BIGNUM, NEGATIVE_BIGNUM] = [2, 3];
const [FALSE, TRUE, NULL, FLOAT16, FLOAT32, FLOAT64] = [0xf4, 0xf5, 0xf6, 0xf9, 0xfa, 0xfb];

const UINT64_MAX = (1n << 64n) - 1n;

/** Returns the bytes of a value. Throws, with its path, for a part that the format cannot hold. */
export function encodeRecord(value: unknown): Uint8Array {
  const encoded = native.encodeRecord(value);
  if (encoded) return encoded;
  const bytes = new Uint8Array(256);
  bytes.set(PREFIX);
  const to = { bytes, view: new DataView(bytes.buffer), at: PREFIX.length, end: bytes.length };
  named('value', (value) => write(to, value, 1), value);
  return to.bytes.subarray(0, to.at);
}

/** Returns the value that `encodeRecord` wrote. Throws for any other bytes. */
export function decodeRecord(bytes: Uint8Array): unknown {
  const decoded = native.decodeRecord(bytes);
  if (decoded !== undefined) return decoded;
  if (PREFIX.some((byte, at) => bytes[at] !== byte)) throw new Error('the prefix is missing');
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const from = { bytes, view, at: PREFIX.length, end: bytes.length };
  const value = read(from, 1);
  if (from.at < from.end) throw new Error('unexpected trailing bytes');
  return value;
}

/** Returns one CBOR item, without the prefix. */
export function encodeItem(value: unknown): Uint8Array {
  const encoded = native.encodeItem(value);
  if (encoded) return encoded;
  const to = cursorOf(new Uint8Array(256));
  write(to, value, 1);
  return to.bytes.subarray(0, to.at);
}

/** Returns an array as one CBOR item. Errors refer to its elements by `names`. */
export function encodeRow(values: unknown[], names: string[]): Uint8Array {
  const to = cursorOf(new Uint8Array(256));
  writeHead(to, ARRAY, values.length);
  let index = 0;
  try {
    for (; index < values.length; index += 1) write(to, values[index], 2);
  } catch (error) {
    throw within(error, names[index]!);
  }
  return to.bytes.subarray(0, to.at);
}

/** Returns the position of the first byte. */
function cursorOf(bytes: Uint8Array): Cursor {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  return { bytes, view, at: 0, end: bytes.length };
}

/** A position in a buffer of `end` bytes. */
type Cursor = { bytes: Uint8Array; view: DataView; at: number; end: number };

/** The longest head of an item: one byte and a 64-bit argument. */
const HEAD_BYTES_MAX = 9;

function write(to: Cursor, value: unknown, depth: number): void {
  if (to.at + HEAD_BYTES_MAX > to.end) grow(to, 0);
  if (typeof value === 'string' && value.isWellFormed()) {
    writeString(to, TEXT, toUtf8(value));
  } else if (typeof value === 'bigint') {
    if (value >= 0n && value <= UINT64_MAX) writeHead(to, UNSIGNED, value);
    else writeNegativeOrBig(to, value);
  } else if (typeof value === 'number') {
    to.bytes[to.at] = FLOAT64;
    // The engine may write any of the NaN bit patterns.
    if (value !== value) to.view.setBigUint64(to.at + 1, 0x7ff8_0000_0000_0000n);
    else to.view.setFloat64(to.at + 1, value);
    to.at += 9;
  } else if (typeof value === 'boolean' || value === null) {
    to.bytes[to.at++] = value === null ? NULL : value ? TRUE : FALSE;
  } else if (Array.isArray(value)) {
    if (depth > DEPTH_MAX) tooDeep();
    writeHead(to, ARRAY, value.length);
    let index = 0;
    try {
      for (; index < value.length; index += 1) write(to, value[index], depth + 1);
    } catch (error) {
      throw within(error, index);
    }
  } else if (isPlain(value)) {
    writeObject(to, value, depth);
  } else if (value instanceof Uint8Array) {
    writeString(to, BYTES, value);
  } else if (value instanceof Map) {
    writeMap(to, value, depth);
  } else {
    refuse(value, 'a record cannot represent it');
  }
}

function writeObject(to: Cursor, object: Record<string, unknown>, depth: number): void {
  if (depth > DEPTH_MAX) tooDeep();
  const fields = Object.entries(object);
  let count = 0;
  for (let index = 0; index < fields.length; index += 1) {
    if (fields[index]![1] !== undefined) fields[count++] = fields[index]!;
  }
  writeHead(to, MAP, count);
  for (let index = 0; index < count; index += 1) {
    const field = fields[index]!;
    try {
      write(to, field[0], depth);
      write(to, field[1], depth + 1);
    } catch (error) {
      throw within(error, field[0]);
    }
  }
}

function writeMap(to: Cursor, map: Map<unknown, unknown>, depth: number): void {
  if (depth > DEPTH_MAX) tooDeep();
  if ([...map.keys()].every((key) => typeof key === 'string')) {
    refuse(map, 'it is empty or has only string keys, and would read back as an object');
  }
  writeHead(to, MAP, map.size);
  const keys = new Set<string>();
  for (const [key, value] of map) {
    try {
      const start = to.at;
      write(to, key, depth + 1);
      const encoded = to.bytes.subarray(start, to.at).join();
      write(to, value, depth + 1);
      keys.add(encoded);
    } catch (error) {
      throw within(error, keys.size);
    }
  }
  if (keys.size < map.size) refuse(map, 'two of its keys are equal');
}

function writeNegativeOrBig(to: Cursor, value: bigint): void {
  let rest = value < 0n ? -1n - value : value;
  if (rest <= UINT64_MAX) return writeHead(to, NEGATIVE, rest);
  const bytes: number[] = [];
  for (; rest > 0n; rest >>= 8n) bytes.push(Number(rest & 0xffn));
  writeHead(to, TAG, value < 0n ? NEGATIVE_BIGNUM : POSITIVE_BIGNUM);
  writeString(to, BYTES, bytes.reverse());
}

function writeString(to: Cursor, major: number, bytes: ArrayLike<number>): void {
  const { length } = bytes;
  if (to.at + HEAD_BYTES_MAX + length > to.end) grow(to, length);
  if (length < 24) to.bytes[to.at++] = (major << 5) | length;
  else writeHead(to, major, length);
  to.bytes.set(bytes, to.at);
  to.at += length;
}

/** The caller must have reserved space for the head. */
function writeHead(to: Cursor, major: number, argument: number | bigint): void {
  const number = typeof argument === 'number' ? argument : Number(argument);
  const info =
    number < 24 ? number : number < 256 ? 24 : number < 65536 ? 25 : number < 2 ** 32 ? 26 : 27;
  to.bytes[to.at++] = (major << 5) | info;
  if (info < 24) return;
  if (info === 24) to.bytes[to.at] = number;
  else if (info === 25) to.view.setUint16(to.at, number);
  else if (info === 26) to.view.setUint32(to.at, number);
  else to.view.setBigUint64(to.at, BigInt(argument));
  to.at += 1 << (info - 24);
}

/** Makes space for a head and `size` more bytes. */
function grow(to: Cursor, size: number): void {
  const bytes = new Uint8Array(2 * to.end + size);
  bytes.set(to.bytes);
  Object.assign(to, { bytes, view: new DataView(bytes.buffer), end: bytes.length });
}

function read(from: Cursor, depth: number): unknown {
  if (from.at >= from.end) truncated();
  const head = from.bytes[from.at++]!;
  const major = head >> 5;
  if (major > TAG) return readSimple(from, head);
  const argument = (head & 31) < 24 ? head & 31 : readArgument(from, head & 31);
  if (major === UNSIGNED) return BigInt(argument);
  if (major === NEGATIVE) return -1n - BigInt(argument);
  if (major === TAG) return readBignum(from, Number(argument));
  if (argument > from.end - from.at) truncated();
  const length = typeof argument === 'number' ? argument : Number(argument);
  if (major === TEXT) return fromUtf8(from.bytes.subarray(from.at, (from.at += length)));
  if (major === BYTES) return new Uint8Array(from.bytes.subarray(from.at, (from.at += length)));
  if (depth > DEPTH_MAX) tooDeep();
  const items = [];
  const count = major === MAP ? 2 * length : length;
  for (let index = 0; index < count; index += 1) items[index] = read(from, depth + 1);
  return major === MAP ? toObject(items) : items;
}

/** `items` holds alternating keys and values. */
function toObject(items: unknown[]): unknown {
  const object: Record<string, unknown> = {};
  for (let index = 0; index < items.length; index += 2) {
    const name = items[index];
    if (typeof name !== 'string') return toMap(items);
    const value = items[index + 1];
    if (name in object) {
      if (Object.hasOwn(object, name)) throw new Error('a map has a duplicate key');
      // Assigning to `__proto__` would change the prototype.
      const field = { value, enumerable: true, writable: true, configurable: true };
      Object.defineProperty(object, name, field);
    } else {
      object[name] = value;
    }
  }
  return object;
}

function toMap(items: unknown[]): Map<unknown, unknown> {
  const map = new Map<unknown, unknown>();
  // A Map compares arrays by identity, so their encodings are compared instead.
  const compound = new Set<string>();
  for (let index = 0; index < items.length; index += 2) {
    const key = items[index];
    if (Object.is(key, -0)) throw new Error('a Map cannot have the key -0');
    const encoded = typeof key === 'object' ? encodeRecord(key).join() : undefined;
    if (encoded ? compound.has(encoded) : map.has(key))
      throw new Error('a map has a duplicate key');
    if (encoded) compound.add(encoded);
    map.set(key, items[index + 1]);
  }
  return map;
}

function readBignum(from: Cursor, tag: number): bigint {
  if (tag !== POSITIVE_BIGNUM && tag !== NEGATIVE_BIGNUM) throw new Error(`unknown tag ${tag}`);
  if (from.bytes[from.at]! >> 5 !== BYTES) throw new Error('a bignum is not a byte string');
  const bytes = read(from, 1) as Uint8Array;
  const amount = bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
  return tag === NEGATIVE_BIGNUM ? -1n - amount : amount;
}

function readSimple(from: Cursor, head: number): unknown {
  if (head === FALSE || head === TRUE) return head === TRUE;
  if (head === NULL) return null;
  if (head < FLOAT16 || head > FLOAT64) throw new Error(`unknown simple value ${head & 31}`);
  const { at, view } = from;
  if ((from.at += 2 << (head - FLOAT16)) > from.end) truncated();
  if (head === FLOAT64) return view.getFloat64(at);
  if (head === FLOAT32) return view.getFloat32(at);
  // RFC 8949, appendix D.
  const half = view.getUint16(at);
  const [sign, exponent, fraction] = [half >> 15 ? -1 : 1, (half >> 10) & 31, half & 1023];
  if (exponent === 31) return fraction === 0 ? sign * Infinity : NaN;
  return sign * (exponent === 0 ? fraction * 2 ** -24 : (fraction + 1024) * 2 ** (exponent - 25));
}

function readArgument(from: Cursor, info: number): number | bigint {
  if (info > 27) throw new Error('a length is indefinite or reserved');
  const { at, view } = from;
  if ((from.at += 1 << (info - 24)) > from.end) truncated();
  if (info === 24) return from.bytes[at]!;
  if (info === 25) return view.getUint16(at);
  return info === 26 ? view.getUint32(at) : view.getBigUint64(at);
}

function truncated(): never {
  throw new Error('the value is truncated');
}

function tooDeep(): never {
  throw new RangeError(`value is circular or nested more than ${DEPTH_MAX} levels deep`);
}
