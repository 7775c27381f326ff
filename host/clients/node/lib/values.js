/**
 * Values of functions: from JavaScript by the type that the function takes, and back.
 *
 * The README of the package has the table. The bytes are those of `host/core/src/val.rs`: a tag and a payload for each value;
 * integers are LEB128, signed ones zigzag. Promises that no integer loses bits, and that an error names the place of the value.
 *
 * @module
 */
import { binary, isObject, wrong } from './arguments.js';

/**
 * A type as Rust's serde writes it: `"U8"`, `{ "List": "U8" }`.
 *
 * @typedef {any} Type
 * @typedef {{ name: string, ty: Type }} Field
 * @typedef {{ name: string, params: Field[], result: Type | null }} Signature
 */

/** Tag, bits and sign of each integer type. @type {Record<string, [number, number, boolean]>} */
const INTEGERS = {
  S8: [2, 8, true], U8: [3, 8, false], S16: [4, 16, true], U16: [5, 16, false],
  S32: [6, 32, true], U32: [7, 32, false], S64: [8, 64, true], U64: [9, 64, false],
};

// A text may begin with U+FEFF.
const utf8 = new TextDecoder('utf-8', { ignoreBOM: true });

/**
 * Encodes the arguments of a function.
 *
 * @param {Signature} signature
 * @param {readonly unknown[]} values
 * @returns {Buffer}
 */
export function encodeArguments({ name, params }, values) {
  if (!Array.isArray(values)) throw new TypeError(`the arguments of ${name} are an array`);
  if (values.length !== params.length) {
    throw new TypeError(`${name} takes ${params.length} arguments, got ${values.length}`);
  }
  const out = new Writer();
  out.byte(1);
  out.number(params.length);
  params.forEach(({ name, ty }, at) => inside(name, () => write(out, ty, values[at])));
  return out.finish();
}

/**
 * Decodes the result of a function.
 *
 * @param {Buffer} bytes
 * @param {Type | undefined} type
 * @returns {any}
 */
export function decodeResult(bytes, type) {
  const from = new Reader(bytes);
  from.byte();
  from.number();
  return read(from, type);
}

/**
 * Returns a name of WIT as JavaScript writes it: `unit-price` is `unitPrice`.
 *
 * @param {string} name
 */
export function camel(name) {
  return name.replace(/-(.)/g, (_, letter) => letter.toUpperCase());
}

/** Names as JavaScript writes them, unless two would become one. @param {string[]} names */
function camels(names) {
  const all = names.map(camel);
  return new Set(all).size === all.length ? all : names;
}

/**
 * Adds the place to an error.
 *
 * @param {string} place
 * @param {() => void} work
 */
function inside(place, work) {
  try {
    work();
  } catch (error) {
    if (error instanceof Error) error.message = `${place}: ${error.message}`;
    throw error;
  }
}

class Writer {
  #bytes = Buffer.alloc(256);
  #length = 0;

  /** @param {number} more */
  #room(more) {
    const at = this.#length;
    this.#length += more;
    if (this.#length > this.#bytes.length) {
      this.#bytes = Buffer.concat([this.#bytes], Math.max(2 * this.#bytes.length, this.#length));
    }
    return at;
  }

  /** @param {number} byte */
  byte(byte) {
    const at = this.#room(1);
    this.#bytes[at] = byte;
  }

  /** @param {number | bigint} number */
  number(number) {
    let rest = BigInt(number);
    for (; rest >= 0x80n; rest >>= 7n) this.byte(Number(rest & 0x7fn) | 0x80);
    this.byte(Number(rest));
  }

  /** @param {Uint8Array} bytes */
  bytes(bytes) {
    this.number(bytes.length);
    const at = this.#room(bytes.length);
    this.#bytes.set(bytes, at);
  }

  /** @param {string} text */
  text(text) {
    if (!text.isWellFormed()) throw new TypeError('half of a surrogate pair has no UTF-8');
    this.bytes(Buffer.from(text));
  }

  /** @param {number} number @param {boolean} isSingle */
  float(number, isSingle) {
    const at = this.#room(isSingle ? 4 : 8);
    if (isSingle) this.#bytes.writeFloatLE(number, at);
    else this.#bytes.writeDoubleLE(number, at);
  }

  finish() {
    return this.#bytes.subarray(0, this.#length);
  }
}

/** @param {Writer} out @param {Type} type @param {unknown} value @returns {void} */
function write(out, type, value) {
  if (typeof type === 'string') return writePlain(out, type, value);
  const [kind, of] = Object.entries(type)[0] ?? [];
  switch (kind) {
    case 'List':
      return of === 'U8' ? writeBytes(out, value) : writeEach(out, 15, value, () => of);
    case 'Tuple':
      if (Array.isArray(value) && value.length !== of.length) {
        throw new TypeError(`expected ${of.length} parts, got ${value.length}`);
      }
      return writeEach(out, 17, value, (at) => of[at]);
    case 'Record':
      return writeRecord(out, of, value);
    case 'Variant':
      return writeVariant(out, of, value);
    case 'Enum':
      if (typeof value !== 'string') return wrong(value, 'string');
      if (!of.includes(value)) throw new TypeError(`there is no case ${value}`);
      out.byte(19);
      return out.text(value);
    case 'Option':
      return writeOption(out, of, value);
    case 'Result':
      return writeResult(out, of, value);
    case 'Flags':
      return writeFlags(out, of, value);
    default:
      throw new TypeError(`this version of the package knows no type ${kind}`);
  }
}

/** @param {Writer} out @param {string} type @param {unknown} value */
function writePlain(out, type, value) {
  if (INTEGERS[type]) return writeInteger(out, type, value);
  switch (type) {
    case 'Bool':
      if (typeof value !== 'boolean') return wrong(value, 'boolean');
      out.byte(1);
      return out.byte(Number(value));
    case 'F32':
    case 'F64': {
      if (typeof value !== 'number') return wrong(value, 'number');
      const isSingle = type === 'F32';
      // Beyond the range of the type it would be infinite.
      if (isSingle && Number.isFinite(value) && !Number.isFinite(Math.fround(value))) {
        throw new RangeError(`${value} is not an f32`);
      }
      out.byte(isSingle ? 10 : 11);
      return out.float(value, isSingle);
    }
    case 'Char': {
      if (typeof value !== 'string') return wrong(value, 'string');
      const letter = value.codePointAt(0);
      if (letter === undefined || value !== String.fromCodePoint(letter)) throw new TypeError('expected one character');
      if (!value.isWellFormed()) throw new TypeError('half of a surrogate pair is no character');
      out.byte(12);
      return out.number(letter);
    }
    default:
      if (typeof value !== 'string') return wrong(value, 'string');
      out.byte(13);
      return out.text(value);
  }
}

/** @param {Writer} out @param {string} type @param {unknown} value */
function writeInteger(out, type, value) {
  const [tag, bits, isSigned] = INTEGERS[type] ?? [0, 0, false];
  const name = type.toLowerCase();
  if (typeof value === 'number' && !Number.isInteger(value)) throw new RangeError(`${value} is no ${name}`);
  if (typeof value === 'number' && !Number.isSafeInteger(value)) {
    throw new RangeError(`${value} may have lost digits: write it as a bigint`);
  }
  if (typeof value !== 'number' && typeof value !== 'bigint') return wrong(value, bits === 64 ? 'bigint' : 'number');
  const number = BigInt(value);
  const fits = isSigned ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
  if (fits !== number) throw new RangeError(`${value} is no ${name}`);
  out.byte(tag);
  if (!isSigned) return out.number(number);
  out.number(number < 0n ? -2n * number - 1n : 2n * number);
}

/** @param {Writer} out @param {unknown} value */
function writeBytes(out, value) {
  out.byte(14);
  out.bytes(binary(value) ?? wrong(value, 'Uint8Array'));
}

/** @param {Writer} out @param {number} tag @param {unknown} value @param {(at: number) => Type} of */
function writeEach(out, tag, value, of) {
  const isTyped = ArrayBuffer.isView(value) && !(value instanceof DataView);
  if (!Array.isArray(value) && !isTyped) return wrong(value, 'an array');
  const all = Array.from(/** @type {any} */ (value));
  out.byte(tag);
  out.number(all.length);
  all.forEach((part, at) => inside(`[${at}]`, () => write(out, of(at), part)));
}

/** Returns a field; what every object has is none. @param {any} object @param {string} name */
function field(object, name) {
  return name in Object.prototype && !Object.hasOwn(object, name) ? undefined : object[name];
}

/** @param {Writer} out @param {Field[]} fields @param {unknown} value */
function writeRecord(out, fields, value) {
  if (!isObject(value)) return wrong(value, 'an object');
  const names = camels(fields.map(({ name }) => name));
  const unknown = Object.keys(value).find((name) => !names.includes(name));
  if (unknown !== undefined) throw new TypeError(`there is no field ${unknown}`);
  out.byte(16);
  out.number(fields.length);
  fields.forEach(({ name, ty }, at) => {
    const found = field(value, names[at] ?? name);
    if (found === undefined && ty.Option === undefined) throw new TypeError(`field ${names[at]} is missing`);
    out.text(name);
    inside(names[at] ?? name, () => write(out, ty, found));
  });
}

/** @param {Writer} out @param {Type | null} type @param {unknown} value @param {string} name */
function writePayload(out, type, value, name) {
  if (type === null && value !== undefined) throw new TypeError(`case ${name} has no value`);
  out.byte(type === null ? 0 : 1);
  if (type !== null) inside(name, () => write(out, type, value));
}

/** @param {unknown} value @returns {{ tag: string, val: unknown }} */
function tagged(value) {
  const { tag, val, ...others } = /** @type {any} */ (value ?? {});
  if (typeof tag !== 'string') return wrong(value, "{ tag: 'case', val: value }");
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw new TypeError(`there is no field ${unknown}: a case has tag and val`);
  return { tag, val };
}

/** @param {Writer} out @param {[string, Type | null][]} cases @param {unknown} value */
function writeVariant(out, cases, value) {
  const { tag, val } = tagged(value);
  const found = cases.find(([name]) => name === tag);
  if (found === undefined) throw new TypeError(`there is no case ${tag}`);
  out.byte(18);
  out.text(tag);
  writePayload(out, found[1], val, tag);
}

/** @param {Writer} out @param {Type} type @param {unknown} value @returns {void} */
function writeOption(out, type, value) {
  out.byte(20);
  if (type.Option === undefined) {
    const isThere = value !== undefined && value !== null;
    out.byte(Number(isThere));
    return isThere ? write(out, type, value) : undefined;
  }
  // An absent value inside of it would be the outer absence.
  const { tag, val } = tagged(value ?? { tag: 'none' });
  if (tag !== 'some' && tag !== 'none') throw new TypeError(`there is no case ${tag}`);
  if (tag === 'none' && val !== undefined) throw new TypeError('case none has no value');
  out.byte(Number(tag === 'some'));
  if (tag === 'some') write(out, type, val);
}

/** @param {Writer} out @param {[Type | null, Type | null]} types @param {unknown} value */
function writeResult(out, [ok, err], value) {
  const { tag, val } = tagged(value);
  if (tag !== 'ok' && tag !== 'err') throw new TypeError(`there is no case ${tag}`);
  out.byte(21);
  out.byte(Number(tag === 'ok'));
  writePayload(out, tag === 'ok' ? ok : err, val, tag);
}

/** @param {Writer} out @param {string[]} flags @param {unknown} value */
function writeFlags(out, flags, value) {
  const names = camels(flags);
  if (!isObject(value) || Symbol.iterator in value) return wrong(value, 'an object with a boolean for each flag');
  for (const [name, is] of Object.entries(value)) {
    if (!names.includes(name)) throw new TypeError(`there is no flag ${name}`);
    if (typeof is !== 'boolean' && is !== undefined) return wrong(is, `a boolean for the flag ${name}`);
  }
  const set = flags.filter((_, at) => field(value, names[at] ?? '') === true);
  out.byte(22);
  out.number(set.length);
  set.forEach((flag) => out.text(flag));
}

class Reader {
  #bytes;
  #at = 0;

  /** @param {Buffer} bytes */
  constructor(bytes) {
    this.#bytes = bytes;
  }

  byte() {
    return this.#bytes.readUInt8(this.#at++);
  }

  /** @returns {bigint} */
  number() {
    let number = 0n;
    for (let shift = 0n; ; shift += 7n) {
      const byte = this.byte();
      number |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return number;
    }
  }

  signed() {
    const number = this.number();
    return number & 1n ? -(number >> 1n) - 1n : number >> 1n;
  }

  /** @param {boolean} isSingle */
  float(isSingle) {
    const at = this.#at;
    this.#at += isSingle ? 4 : 8;
    return isSingle ? this.#bytes.readFloatLE(at) : this.#bytes.readDoubleLE(at);
  }

  /** Gives bytes of their own. */
  bytes() {
    const length = Number(this.number());
    const at = this.#at;
    this.#at += length;
    return Buffer.from(this.#bytes.subarray(at, this.#at));
  }

  text() {
    return utf8.decode(this.bytes());
  }

  /** @template T @param {(at: number) => T} one @returns {T[]} */
  each(one) {
    return Array.from({ length: Number(this.number()) }, (_, at) => one(at));
  }
}

/**
 * Reads a value. `type` tells what the bytes do not: an option inside of another option, and the flags that are not set. The
 * type may be of an earlier component.
 *
 * @param {Reader} from
 * @param {Type | null | undefined} type
 * @returns {any}
 */
function read(from, type) {
  const payload = (/** @type {Type | null | undefined} */ of) => (from.byte() === 1 ? read(from, of) : undefined);
  switch (from.byte()) {
    case 1:
      return from.byte() === 1;
    case 2:
    case 4:
    case 6:
      return Number(from.signed());
    case 3:
    case 5:
    case 7:
      return Number(from.number());
    case 8:
      return from.signed();
    case 9:
      return from.number();
    case 10:
      return from.float(true);
    case 11:
      return from.float(false);
    case 12:
      return String.fromCodePoint(Number(from.number()));
    case 13:
    case 19:
      return from.text();
    case 14:
      return from.bytes();
    case 15:
      return from.each(() => read(from, type?.List));
    case 16: {
      const fields = from.each((at) => [from.text(), read(from, type?.Record?.[at]?.ty)]);
      const names = camels(fields.map(([name]) => name));
      return Object.fromEntries(fields.map(([, value], at) => [names[at], value]));
    }
    case 17:
      return from.each((at) => read(from, type?.Tuple?.[at]));
    case 18: {
      const tag = from.text();
      const found = type?.Variant?.find((/** @type {[string, Type]} */ [name]) => name === tag);
      return withValue(tag, payload(found?.[1]));
    }
    case 20: {
      const isThere = from.byte() === 1;
      const val = isThere ? read(from, type?.Option) : undefined;
      if (type?.Option?.Option === undefined) return val;
      return isThere ? { tag: 'some', val } : { tag: 'none' };
    }
    case 21: {
      const isOk = from.byte() === 1;
      return withValue(isOk ? 'ok' : 'err', payload(type?.Result?.[isOk ? 0 : 1]));
    }
    case 22: {
      const set = from.each(() => from.text());
      const all = type?.Flags ?? set;
      const names = camels(all);
      return Object.fromEntries(all.map((/** @type {string} */ flag, /** @type {number} */ at) => [names[at], set.includes(flag)]));
    }
    default:
      throw new TypeError('this version of the package does not know a value of the result');
  }
}

/** @param {string} tag @param {any} val */
function withValue(tag, val) {
  return val === undefined ? { tag } : { tag, val };
}
