// The types of arguments, results and fields, and the JavaScript values that stand for them.
//
// Guarantees that a value which passes `checked` crosses the component boundary unchanged.
//
//   u64, s64          bigint               bytes             Uint8Array
//   other numbers     number               list, tuple       array
//   char, string      string               record, flags     object with camelCase fields
//   decimal, uuid     string               timestamp         bigint, in microseconds
//   date              'YYYY-MM-DD'
//   enum              a string             variant, result   { tag, val }
//   option<T>         T or undefined; { tag: 'some' | 'none', val } if T itself may be undefined
import { isPlain, refuse, within } from './values.ts';

/** A type. The engine, the build and the test harness all read this description. */
export interface Type {
  kind: Scalar | Compound;
  /**
   * The fields, items, cases or flags. An option has the cases `none` and `some`, and a result has
   * `ok` and `err`. The item of a map is a tuple of a key and a value.
   */
  members: Member[];
  /** The name of a record, variant, enum or flags in the derived WIT. */
  name?: string;
  /** The precision and the scale of a decimal field. */
  digits?: [number, number];
  /** For a row: the row of the table's previous version, and the function that converts one. */
  previous?: Type;
  migrate?: (old: unknown) => unknown;
}

export interface Member {
  /** The name in JavaScript. */
  key: string;
  /** The name in the function's signature. */
  name: string;
  /** The name in a table's schema. */
  stored: string;
  type: Type | null;
}

/** An exported function. */
export interface Signature {
  /** The name in JavaScript and in WIT. */
  key: string;
  name: string;
  /** A record if the function takes one object, and otherwise a tuple. */
  params: Type;
  result: Type | null;
  /** The lines of its comment in the derived WIT, which include the routing directives. */
  comment?: string[];
}

export type Tagged = { tag: string; val?: unknown };

type Integer = keyof typeof RANGES;
type Text = 'char' | 'string' | 'decimal' | 'date' | 'uuid';
type Scalar = Integer | Text | 'bool' | 'f32' | 'f64' | 'bytes' | 'timestamp';
type Cases = 'enum' | 'option' | 'nested-option' | 'variant' | 'result';
type Compound = Cases | 'list' | 'map' | 'tuple' | 'record' | 'row' | 'flags';

const RANGES = {
  u8: [0, 0xff],
  u16: [0, 0xffff],
  u32: [0, 0xffff_ffff],
  u64: [0n, (1n << 64n) - 1n],
  s8: [-0x80, 0x7f],
  s16: [-0x8000, 0x7fff],
  s32: [-0x8000_0000, 0x7fff_ffff],
  s64: [-(1n << 63n), (1n << 63n) - 1n],
} as const;

/** Returns a type whose members have no names. */
export function typeOf(kind: Type['kind'], ...items: Type[]): Type {
  return { kind, members: items.map((type, at) => memberOf(`${at}`, type)) };
}

export function memberOf(key: string, type: Type | null, stored = key): Member {
  // An omitted value would be read from the prototype.
  if (key in Object.prototype && (type === null || type.kind === 'option')) refuseInherited(key);
  return { key, name: kebabCase(key), stored, type };
}

export function refuseInherited(key: string): never {
  const remedy = `write ${key[0]!.toUpperCase()}${key.slice(1)}, which clients see in the same way`;
  throw new TypeError(`${key} cannot be optional, because every object inherits it; ${remedy}`);
}

/** Returns a case of an enum or a variant. Tables and clients see its name unchanged. */
export function caseOf(name: string, payload: Type | null): Member {
  return { key: name, name, stored: name, type: payload };
}

export function optionOf(some: Type): Type {
  return { kind: 'option', members: [memberOf('none', null), memberOf('some', some)] };
}

/** Returns the type of a list's items, or of an option's value. */
export function innerOf(type: Type): Type {
  return type.members.at(-1)!.type!;
}

/** Returns the stored name of a field or an index: `unitPrice` is `unit_price`. */
export function snakeCase(name: unknown): string {
  const boundary = /(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])/g;
  return String(name).replace(boundary, '_').toLowerCase();
}

/** Returns the WIT name of a JavaScript name: `unitPrice` is `unit-price`. */
export function kebabCase(name: string): string {
  return snakeCase(name).replace(/[_ ]/g, '-');
}

/** Returns a copy of a value in the usual form of its type. Throws a TypeError if it has none. */
export function checked(type: Type, value: unknown): unknown {
  const { kind, members } = type;
  switch (kind) {
    case 'bytes':
      if (value instanceof Uint8Array) return value;
      return Uint8Array.from(checkedItems(typeOf('u8'), value) as number[]);
    case 'list':
      return checkedItems(innerOf(type), value);
    case 'map': {
      if (!isPlain(value)) refuse(value, 'expected a plain object');
      const keys = Object.keys(value).map((key) => checked(typeOf('string'), key) as string);
      const item = innerOf(innerOf(type));
      return Object.fromEntries(keys.map((key) => [key, checkedAt(key, item, value[key])]));
    }
    case 'tuple':
      if (!Array.isArray(value) || value.length !== members.length)
        refuse(value, `expected a tuple of ${members.length}`);
      return members.map((member, at) => checkedAt(at, member.type!, value[at]));
    case 'record':
    case 'row':
      return checkedRecord(members, value);
    case 'enum':
      if (members.some(({ key }) => key === value)) return value;
      return refuse(value, `expected one of ${keysOf(members)}`);
    case 'flags':
      return checkedFlags(members, value);
    case 'option':
      return value === undefined || value === null ? undefined : checked(innerOf(type), value);
    case 'nested-option':
    case 'variant':
    case 'result':
      return checkedCase(members, value);
    default:
      return checkedScalar(kind, value);
  }
}

/** Returns a checked value as a table would return it after storing it. */
export function asStored(type: Type, value: any): unknown {
  const { kind, members, digits } = type;
  switch (kind) {
    case 'f32':
      return Math.fround(value);
    case 'uuid':
      return value.toLowerCase();
    case 'decimal': {
      if (!digits) return value;
      const [whole, fraction = ''] = value.split('.');
      const scaled = fraction.replace(/0+$/, '').padEnd(digits[1], '0');
      return scaled ? `${whole}.${scaled}` : whole;
    }
    case 'option':
      return value === undefined ? undefined : asStored(innerOf(type), value);
    case 'list':
      return value.map((item: unknown) => asStored(innerOf(type), item));
    case 'tuple':
      return members.map((member, at) => asStored(member.type!, value[at]));
    case 'map':
      return Object.fromEntries(asStored({ ...type, kind: 'list' }, Object.entries(value)) as []);
    case 'record':
      return Object.fromEntries(members.map(({ key, type }) => [key, asStored(type!, value[key])]));
    case 'flags':
      return Object.fromEntries(members.map(({ key }) => [key, value[key] === true]));
    case 'variant': {
      const payload = members.find(({ key }) => key === value.tag)!.type;
      return payload ? { tag: value.tag, val: asStored(payload, value.val) } : value;
    }
    default:
      return value;
  }
}

/** Like `checked`, for the part of a value that error messages call `step`. */
export function checkedAt(step: string | number, type: Type, value: unknown): unknown {
  try {
    return checked(type, value);
  } catch (error) {
    throw within(error, step);
  }
}

function keysOf(members: Member[]): string {
  return members.map(({ key }) => key).join(', ');
}

function checkedItems(item: Type, value: unknown): unknown[] {
  const isList = Array.isArray(value) || (ArrayBuffer.isView(value) && 'length' in value);
  if (!isList) refuse(value, 'expected a list');
  return Array.from(value as unknown[], (part, at) => checkedAt(at, item, part));
}

function checkedRecord(fields: Member[], value: any): unknown {
  if (!hasFields(value)) refuse(value, 'expected a record');
  const copy: Record<string, unknown> = {};
  for (const { key, type } of fields) copy[key] = checkedAt(key, type!, value[key]);

  // An omitted option is `none`, and a surplus field is ignored. Together they suggest a typo.
  const omitted = fields.find(({ key }) => !(key in value));
  const surplus = omitted && Object.keys(value).find((key) => !Object.hasOwn(copy, key));
  if (surplus) refuse(value, `it has the unknown field ${surplus} and is missing ${omitted.key}`);
  return copy;
}

/** Promises, dates and iterables have no fields, so they would pass for a record of options. */
export function hasFields(value: unknown): boolean {
  if (Object.prototype.toString.call(value) !== '[object Object]') return false;
  return !(Symbol.iterator in (value as object));
}

function checkedCase(cases: Member[], value: unknown): Tagged {
  const { tag, val } = (value ?? {}) as Tagged;
  const found = cases.find(({ key }) => key === tag);
  if (!found) refuse(value, `expected { tag, val } with one of the tags ${keysOf(cases)}`);
  if (val === undefined) checkOmittedPayload(value as object);
  if (found.type) return { tag, val: checkedAt(tag, found.type, val) };
  return val === undefined ? { tag } : refuse(val, 'this case has no payload', tag);
}

/** A case without `val` but with another field suggests a typo. */
export function checkOmittedPayload(value: object): void {
  const surplus = Object.keys(value).find((key) => key !== 'tag' && key !== 'val');
  if (surplus) refuse(value, `it has the unknown field ${surplus} and is missing val`);
}

function checkedFlags(flags: Member[], value: any): unknown {
  const isFlag = ([name, flag]: [string, unknown]) =>
    flags.some(({ key }) => key === name) && (flag === undefined || typeof flag === 'boolean');
  if (hasFields(value) && Object.entries(value).every(isFlag)) return { ...value };
  return refuse(value, `expected an object with booleans named ${keysOf(flags)}`);
}

function checkedScalar(kind: Exclude<Scalar, 'bytes'>, value: unknown): unknown {
  const isText = typeof value === 'string' && value.isWellFormed();
  switch (kind) {
    case 'bool':
      return typeof value === 'boolean' ? value : refuse(value, 'expected a boolean');
    case 'string':
    case 'uuid':
      return isText ? value : refuse(value, 'expected a string');
    case 'char':
      return isText && [...value].length === 1 ? value : refuse(value, 'expected one character');
    case 'decimal':
      if (isText || typeof value === 'bigint') return `${value}`;
      return refuse(value, "expected a decimal as a string, such as '19.99'");
    case 'date':
      return isText ? value : refuse(value, "expected a date as a string, such as '2030-01-31'");
    case 'timestamp':
      if (typeof value === 'bigint' && value === BigInt.asIntN(64, value)) return value;
      return refuse(value, 'expected microseconds since 1970 as a bigint');
    case 'f64':
      return typeof value === 'number' ? value : refuse(value, 'expected a number');
    case 'f32': {
      const isNumber = typeof value === 'number';
      if (isNumber && Number.isFinite(Math.fround(value)) === Number.isFinite(value)) return value;
      return refuse(value, 'expected a number in the range of f32');
    }
  }

  const [min, max] = RANGES[kind];
  const integer = value as number | bigint;
  const isExact = typeof value === 'bigint' || Number.isSafeInteger(value);
  if (!isExact || integer < min || integer > max)
    refuse(value, `expected ${kind}, an integer from ${min} to ${max}`);
  return typeof min === 'bigint' ? BigInt(integer) : Number(integer);
}
