/**
 * Type-directed conversion between JavaScript values and function values.
 *
 * The README lists the type mapping. The encoding is defined in `host/core/src/val.rs`: each value
 * is a tag and a payload, and integers use LEB128 (with zigzag encoding if signed). Guarantees that
 * integers are never truncated, and that errors include the path to the value.
 *
 * @module
 */
import { binary, isObject, typeError } from './arguments.js';

/**
 * A type as serialized by serde: `"U8"`, `{ "List": "U8" }`.
 *
 * @typedef {any} Type
 * @typedef {{ name: string, ty: Type }} Field
 * @typedef {{ name: string, params: Field[], result: Type | null }} Signature
 */

/** Tag, bits and sign of each integer type. @type {Record<string, [number, number, boolean]>} */
const INTEGERS = {
  S8: [2, 8, true],
  U8: [3, 8, false],
  S16: [4, 16, true],
  U16: [5, 16, false],
  S32: [6, 32, true],
  U32: [7, 32, false],
  S64: [8, 64, true],
  U64: [9, 64, false],
};

const MICROS_MIN = -62_135_596_800_000_000n;
const MICROS_MAX = 253_402_300_799_999_999n;
const DAY_MS = 86_400_000;
/** The number of 1970-01-01, where 0001-01-01 is day 1. */
const EPOCH_DAY = 719_163;
const DATE = /^\d{4}-\d\d-\d\d$/;
const UUID = /^([\da-f]{8})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{12})$/i;

// Preserve a leading U+FEFF.
const utf8 = new TextDecoder('utf-8', { ignoreBOM: true });

/**
 * Encodes the arguments of a function. Options at the end may be omitted.
 *
 * @param {Signature} signature
 * @param {readonly unknown[]} values
 * @returns {Buffer}
 */
export function encodeArguments({ name, params }, values) {
  if (!Array.isArray(values)) throw new TypeError(`the arguments to ${name} must be an array`);
  const omitted = params.slice(values.length);
  if (values.length > params.length || omitted.some(({ ty }) => ty.Option === undefined)) {
    throw new TypeError(`${name}: expected ${params.length} arguments, got ${values.length}`);
  }
  const out = new Writer();
  out.byte(1);
  out.number(params.length);
  params.forEach(({ name, ty }, at) => withPath(name, () => write(out, ty, values[at])));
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
 * Converts the name of a field or function to camel case: `unit-price` becomes `unitPrice`.
 *
 * @param {string} name
 */
export function camel(name) {
  if (name.startsWith('_')) return name;
  return name.replace(/[-_]+(.?)/g, (_, letter) => letter.toUpperCase());
}

/** Converts names to camel case, unless two would collide. @param {string[]} names */
export function camels(names) {
  const all = names.map(camel);
  return new Set(all).size === all.length ? all : names;
}

/**
 * Adds the path to an error.
 *
 * @param {string} path
 * @param {() => void} work
 */
function withPath(path, work) {
  try {
    work();
  } catch (error) {
    if (error instanceof Error) error.message = `${path}: ${error.message}`;
    throw error;
  }
}

class Writer {
  #bytes = Buffer.alloc(256);
  #length = 0;

  /** @param {number} more */
  #reserve(more) {
    const at = this.#length;
    this.#length += more;
    if (this.#length > this.#bytes.length) {
      this.#bytes = Buffer.concat([this.#bytes], Math.max(2 * this.#bytes.length, this.#length));
    }
    return at;
  }

  /** @param {number} byte */
  byte(byte) {
    const at = this.#reserve(1);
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
    const at = this.#reserve(bytes.length);
    this.#bytes.set(bytes, at);
  }

  /** @param {string} text */
  text(text) {
    if (!text.isWellFormed()) throw new TypeError('string contains an unpaired surrogate');
    this.bytes(Buffer.from(text));
  }

  /** @param {number} number @param {boolean} isSingle */
  float(number, isSingle) {
    const at = this.#reserve(isSingle ? 4 : 8);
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
        throw new TypeError(`expected ${of.length} elements, got ${value.length}`);
      }
      return writeEach(out, 17, value, (at) => of[at]);
    case 'Record':
      return writeRecord(out, of, value);
    case 'Variant':
      return writeVariant(out, of, value);
    case 'Enum':
      if (typeof value !== 'string') return typeError(value, 'string');
      if (!of.includes(value)) throw new TypeError(`unknown case ${value}`);
      out.byte(19);
      return out.text(value);
    case 'Option':
      return writeOption(out, of, value);
    case 'Result':
      return writeResult(out, of, value);
    case 'Flags':
      return writeFlags(out, of, value);
    default:
      throw new TypeError(`unsupported type ${kind}; upgrade the aspen package`);
  }
}

/** @param {Writer} out @param {string} type @param {unknown} value */
function writePlain(out, type, value) {
  if (INTEGERS[type]) return writeInteger(out, type, value);
  switch (type) {
    case 'Bool':
      if (typeof value !== 'boolean') return typeError(value, 'boolean');
      out.byte(1);
      return out.byte(Number(value));
    case 'F32':
    case 'F64': {
      if (typeof value !== 'number') return typeError(value, 'number');
      const isSingle = type === 'F32';
      // Reject out-of-range numbers instead of rounding them to infinity.
      if (isSingle && Number.isFinite(value) && !Number.isFinite(Math.fround(value))) {
        throw new RangeError(`${value} is out of range for f32`);
      }
      out.byte(isSingle ? 10 : 11);
      return out.float(value, isSingle);
    }
    case 'Decimal':
      return writeDecimal(out, value);
    case 'Date':
      return writeDate(out, value);
    case 'Timestamp': {
      const micros = value instanceof Date ? BigInt(value.getTime()) * 1000n : value;
      if (typeof micros !== 'bigint') return typeError(value, 'Date, or microseconds as a bigint');
      if (micros < MICROS_MIN || micros > MICROS_MAX)
        throw new RangeError('expected a timestamp in the years 1 to 9999');
      out.byte(24);
      return out.number(micros < 0n ? -2n * micros - 1n : 2n * micros);
    }
    case 'Uuid':
      if (typeof value !== 'string') return typeError(value, 'string');
      if (!UUID.test(value)) throw new RangeError(`${value} is not a UUID`);
      out.byte(25);
      return Buffer.from(value.replaceAll('-', ''), 'hex').forEach((byte) => out.byte(byte));
    case 'Char': {
      if (typeof value !== 'string') return typeError(value, 'string');
      const letter = value.codePointAt(0);
      if (letter === undefined || value !== String.fromCodePoint(letter))
        throw new TypeError('expected one character');
      if (!value.isWellFormed()) throw new TypeError('character is an unpaired surrogate');
      out.byte(12);
      return out.number(letter);
    }
    default:
      if (typeof value !== 'string') return typeError(value, 'string');
      out.byte(13);
      return out.text(value);
  }
}

/** @param {Writer} out @param {string} type @param {unknown} value */
function writeInteger(out, type, value) {
  const [tag, bits, isSigned] = INTEGERS[type] ?? [0, 0, false];
  const name = type.toLowerCase();
  if (typeof value === 'number' && !Number.isInteger(value))
    throw new RangeError(`${value} is not an integer`);
  if (typeof value === 'number' && !Number.isSafeInteger(value)) {
    throw new RangeError(`${value} is not a safe integer; use a bigint`);
  }
  if (typeof value !== 'number' && typeof value !== 'bigint')
    return typeError(value, bits === 64 ? 'bigint' : 'number');
  const number = BigInt(value);
  const fits = isSigned ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
  if (fits !== number) throw new RangeError(`${value} is out of range for ${name}`);
  out.byte(tag);
  if (!isSigned) return out.number(number);
  out.number(number < 0n ? -2n * number - 1n : 2n * number);
}

/** @param {Writer} out @param {unknown} value */
function writeDecimal(out, value) {
  if (typeof value !== 'string' && typeof value !== 'bigint')
    return typeError(value, "a string such as '19.99', or a bigint");
  const [, sign, whole = '', fraction = '', exponent = '0'] =
    /^([+-]?)(\d*)(?:\.(\d*))?(?:e([+-]?\d{1,2}))?$/i.exec(String(value)) ?? [];
  const scale = fraction.length - Number(exponent);
  const magnitude = BigInt(whole + fraction) * 10n ** BigInt(Math.max(-scale, 0));
  if (whole + fraction === '' || scale > 28 || magnitude >> 96n)
    throw new RangeError(`${value} is not a decimal of up to 28 digits`);
  out.byte(23);
  out.number(2 * Math.max(scale, 0) + Number(sign === '-' && magnitude > 0n));
  out.number(magnitude >> 64n);
  out.number(BigInt.asUintN(64, magnitude));
}

/** @param {Writer} out @param {unknown} value */
function writeDate(out, value) {
  // A `Date` is an instant, whose day depends on a time zone.
  if (typeof value !== 'string') return typeError(value, "a string such as '2030-01-31'");
  const day = Date.parse(value) / DAY_MS + EPOCH_DAY;
  // `Date.parse` accepts other formats, and turns February 30 into a day in March.
  if (!DATE.test(value) || !(day >= 1) || dateText(day) !== value)
    throw new RangeError(`${value} is not a date such as 2030-01-31, in the years 1 to 9999`);
  out.byte(26);
  out.number(day);
}

/** @param {number} day */
function dateText(day) {
  return new Date((day - EPOCH_DAY) * DAY_MS).toISOString().slice(0, 10);
}

/** @param {Writer} out @param {unknown} value */
function writeBytes(out, value) {
  out.byte(14);
  out.bytes(binary(value) ?? typeError(value, 'Uint8Array'));
}

/**
 * @param {Writer} out
 *
 * @param {number} tag
 * @param {unknown} value
 * @param {(at: number) => Type} of
 */
function writeEach(out, tag, value, of) {
  const isTyped = ArrayBuffer.isView(value) && !(value instanceof DataView);
  if (!Array.isArray(value) && !isTyped) return typeError(value, 'an array');
  const all = Array.from(/** @type {any} */ (value));
  out.byte(tag);
  out.number(all.length);
  all.forEach((part, at) => withPath(`[${at}]`, () => write(out, of(at), part)));
}

/** Returns a field, ignoring `Object.prototype`. @param {any} object @param {string} name */
function field(object, name) {
  return name in Object.prototype && !Object.hasOwn(object, name) ? undefined : object[name];
}

/** @param {Writer} out @param {Field[]} fields @param {unknown} value */
function writeRecord(out, fields, value) {
  if (!isObject(value)) return typeError(value, 'an object');
  const names = camels(fields.map(({ name }) => name));
  const unknown = Object.keys(value).find((name) => !names.includes(name));
  if (unknown !== undefined) throw new TypeError(`unknown field ${unknown}`);
  out.byte(16);
  out.number(fields.length);
  fields.forEach(({ name, ty }, at) => {
    const found = field(value, names[at] ?? name);
    if (found === undefined && ty.Option === undefined)
      throw new TypeError(`field ${names[at]} is missing`);
    out.text(name);
    withPath(names[at] ?? name, () => write(out, ty, found));
  });
}

/** @param {Writer} out @param {Type | null} type @param {unknown} value @param {string} name */
function writePayload(out, type, value, name) {
  if (type === null && value !== undefined)
    throw new TypeError(`case ${name} does not accept a value`);
  out.byte(type === null ? 0 : 1);
  if (type !== null) withPath(name, () => write(out, type, value));
}

/** @param {unknown} value @returns {{ tag: string, val: unknown }} */
function tagged(value) {
  const { tag, val, ...others } = /** @type {any} */ (value ?? {});
  if (typeof tag !== 'string') return typeError(value, "{ tag: 'case', val: value }");
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw new TypeError(`unknown field ${unknown}; expected tag and val`);
  return { tag, val };
}

/** @param {Writer} out @param {[string, Type | null][]} cases @param {unknown} value */
function writeVariant(out, cases, value) {
  const { tag, val } = tagged(value);
  const found = cases.find(([name]) => name === tag);
  if (found === undefined) throw new TypeError(`unknown case ${tag}`);
  out.byte(18);
  out.text(tag);
  writePayload(out, found[1], val, tag);
}

/** @param {Writer} out @param {Type} type @param {unknown} value @returns {void} */
function writeOption(out, type, value) {
  out.byte(20);
  if (type.Option === undefined) {
    const isPresent = value !== undefined && value !== null;
    out.byte(Number(isPresent));
    return isPresent ? write(out, type, value) : undefined;
  }
  // An inner `undefined` would be indistinguishable from the outer one.
  const { tag, val } = tagged(value ?? { tag: 'none' });
  if (tag !== 'some' && tag !== 'none') throw new TypeError(`unknown case ${tag}`);
  if (tag === 'none' && val !== undefined) throw new TypeError('case none does not accept a value');
  out.byte(Number(tag === 'some'));
  if (tag === 'some') write(out, type, val);
}

/** @param {Writer} out @param {[Type | null, Type | null]} types @param {unknown} value */
function writeResult(out, [ok, err], value) {
  const { tag, val } = tagged(value);
  if (tag !== 'ok' && tag !== 'err') throw new TypeError(`unknown case ${tag}`);
  out.byte(21);
  out.byte(Number(tag === 'ok'));
  writePayload(out, tag === 'ok' ? ok : err, val, tag);
}

/** @param {Writer} out @param {string[]} flags @param {unknown} value */
function writeFlags(out, flags, value) {
  const names = camels(flags);
  if (!isObject(value) || Symbol.iterator in value)
    return typeError(value, 'an object with a boolean for each flag');
  for (const [name, is] of Object.entries(value)) {
    if (!names.includes(name)) throw new TypeError(`unknown flag ${name}`);
    if (typeof is !== 'boolean' && is !== undefined)
      return typeError(is, `a boolean for the flag ${name}`);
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

  /** Returns a copy of the next byte string. */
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
 * Decodes a value. `type` supplies what the encoding omits: option nesting and unset flags. It may
 * come from an earlier version of the component.
 *
 * @param {Reader} from
 * @param {Type | null | undefined} type
 * @returns {any}
 */
function read(from, type) {
  const payload = (/** @type {Type | null | undefined} */ of) =>
    from.byte() === 1 ? read(from, of) : undefined;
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
    case 24:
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
      const fields = from.each((at) => {
        const name = from.text();
        // A later component may have added fields since its types were fetched.
        const known = type?.Record?.[at]?.name === name ? type.Record[at] : undefined;
        const field = known ?? type?.Record?.find((/** @type {Field} */ it) => it.name === name);
        return [name, read(from, field?.ty)];
      });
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
      const isPresent = from.byte() === 1;
      const val = isPresent ? read(from, type?.Option) : undefined;
      if (type?.Option?.Option === undefined) return val;
      return isPresent ? { tag: 'some', val } : { tag: 'none' };
    }
    case 21: {
      const isOk = from.byte() === 1;
      return withValue(isOk ? 'ok' : 'err', payload(type?.Result?.[isOk ? 0 : 1]));
    }
    case 22: {
      const set = from.each(() => from.text());
      const all = type?.Flags ?? set;
      const names = camels(all);
      return Object.fromEntries(
        all.map((/** @type {string} */ flag, /** @type {number} */ at) => [
          names[at],
          set.includes(flag),
        ]),
      );
    }
    case 23: {
      const head = Number(from.number());
      const scale = head >> 1;
      const digits = String((from.number() << 64n) | from.number()).padStart(scale + 1, '0');
      const text = scale ? `${digits.slice(0, -scale)}.${digits.slice(-scale)}` : digits;
      return head & 1 ? `-${text}` : text;
    }
    case 25: {
      const hex = Buffer.from(Array.from({ length: 16 }, () => from.byte())).toString('hex');
      return hex.replace(UUID, '$1-$2-$3-$4-$5');
    }
    case 26:
      return dateText(Number(from.number()));
    default:
      throw new TypeError('the result has an unsupported type; upgrade the aspen package');
  }
}

/** @param {string} tag @param {any} val */
function withValue(tag, val) {
  return val === undefined ? { tag } : { tag, val };
}
