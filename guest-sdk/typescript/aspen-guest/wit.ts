// WIT types, and the JavaScript values that stand for them.
//
// Guarantees that a value which passes `checked` crosses the component boundary unchanged. The
// bindings of componentize-js alone would wrap -2n to a u64, cut 300 to a u8, and take any value as
// a bool.
//
//   u64, s64          bigint               list<u8>          Uint8Array
//   other numbers     number               list, tuple       array
//   char, string      string               record, flags     object with camelCase fields
//   decimal, uuid     string               timestamp         bigint, in microseconds
//   enum              its name in WIT      variant, result   { tag, val }
//   option<T>         T or undefined; { tag: 'some' | 'none', val } if T itself may be undefined
import { refuse, within } from './values.ts';

/** A type, as `aspen` describes it. */
export type Type =
  | 'Bool'
  | 'Char'
  | 'String'
  | 'Decimal'
  | 'Timestamp'
  | 'Uuid'
  | 'F32'
  | 'F64'
  | Integer
  | { List: Type }
  | { Tuple: Type[] }
  | { Record: Field[] }
  | { Enum: string[] }
  | { Flags: string[] }
  | { Option: Type }
  | { Variant: Case[] }
  | { Result: [Type | null, Type | null] };
export type Field = { name: string; ty: Type };
export type Case = [string, Type | null];
export type Signature = { name: string; params: Field[]; result: Type | null };
export type Tagged = { tag: string; val?: unknown };
type Integer = keyof typeof RANGES;

const RANGES = {
  U8: [0, 0xff],
  U16: [0, 0xffff],
  U32: [0, 0xffff_ffff],
  U64: [0n, (1n << 64n) - 1n],
  S8: [-0x80, 0x7f],
  S16: [-0x8000, 0x7fff],
  S32: [-0x8000_0000, 0x7fff_ffff],
  S64: [-(1n << 63n), (1n << 63n) - 1n],
} as const;

/** Converts a value, or throws. */
export type Convert = (value: unknown) => unknown;

/**
 * Returns the JavaScript name of a WIT name: `unit-price` is `unitPrice`, `get-URL` is `getUrl`.
 */
export function camelCase(name: string): string {
  return name.toLowerCase().replace(/-(.)/g, (_, letter: string) => letter.toUpperCase());
}

/** Returns true if `none` of this type is `undefined`. */
export function isNullable(type: Type): boolean {
  return typeof type === 'object' && 'Option' in type && !isNullable(type.Option);
}

/** Returns the cases of a variant, a result or an option; `undefined` for other types. */
export function casesOf(type: Type): Case[] | undefined {
  if (typeof type === 'string') return undefined;
  if ('Variant' in type) return type.Variant;
  if ('Result' in type)
    return [
      ['ok', type.Result[0]],
      ['err', type.Result[1]],
    ];
  return 'Option' in type
    ? [
        ['none', null],
        ['some', type.Option],
      ]
    : undefined;
}

/**
 * Returns a function that copies a value of the type, and throws a TypeError for any other value.
 * A component makes its converters at build time, when they cost no fuel.
 *
 * `isArgument` is for values from the bindings. Those come from another realm, and componentize-js
 * 0.23 passes a signed integer in a 64-bit register as an unsigned one.
 */
export function checked(type: Type, isArgument = false): Convert {
  if (isArgument && type === 'S64') return (value) => BigInt.asIntN(64, value as bigint);
  if (isArgument && type === 'S32') return (value) => (value as number) | 0;
  if (isArgument && type === 'Decimal') return (value: any) => value.decimalText;
  if (isArgument && type === 'Uuid') return (value: any) => value.uuidText;
  if (isArgument && type === 'Timestamp') return (it: any) => BigInt.asIntN(64, it.unixMicros);
  if (typeof type === 'string') return scalar(type);
  if ('List' in type) return list(type.List, isArgument);
  if ('Tuple' in type) {
    const parts = type.Tuple.map((type, name) => ({ name, check: checked(type, isArgument) }));
    return (value) =>
      Array.isArray(value) && value.length === parts.length
        ? copyParts(parts, value, [])
        : refuse(value, `expected a tuple of ${parts.length}`);
  }
  if ('Record' in type) return record(type.Record, isArgument);
  if ('Enum' in type) {
    const expected = `expected one of ${type.Enum.join(', ')}`;
    return (value) => (type.Enum.includes(value as string) ? value : refuse(value, expected));
  }
  if ('Flags' in type) return flags(type.Flags.map(camelCase));
  if ('Option' in type && isNullable(type)) {
    const some = checked(type.Option, isArgument);
    return (value) => (value === undefined || value === null ? undefined : some(value));
  }
  return variant(casesOf(type)!, isArgument);
}

function record(fields: Field[], isArgument: boolean): Convert {
  const parts = fields.map(({ name, ty }) => ({
    name: camelCase(name),
    check: checked(ty, isArgument),
  }));
  const names = parts.map(({ name }) => name);
  const optional = names.filter((_, index) => !isArgument && isNullable(fields[index]!.ty));
  return (value) => {
    if (typeof value !== 'object' || value === null || isOpaque(value))
      return refuse(value, 'expected a record');
    const copy = copyParts(parts, value, {});
    // An omitted option is `none`, and a surplus field is ignored. Together they suggest a typo.
    for (let index = 0; index < optional.length; index += 1) {
      const name = optional[index]!;
      const surplus = !(name in value) && Object.keys(value).find((key) => !names.includes(key));
      if (surplus) refuse(value, `it has the unknown field ${surplus} and is missing ${name}`);
    }
    return copy;
  };
}

/** Such an object has no fields of its own, so it would pass for a record of options. */
function isOpaque(value: object): boolean {
  return value instanceof Promise || value instanceof Error || Symbol.iterator in value;
}

function copyParts(
  parts: { name: string | number; check: Convert }[],
  from: any,
  to: any,
): unknown {
  let index = 0;
  try {
    for (; index < parts.length; index += 1) {
      const { name, check } = parts[index]!;
      to[name] = check(from[name]);
    }
  } catch (error) {
    throw within(error, parts[index]!.name);
  }
  return to;
}

function list(type: Type, isArgument: boolean): Convert {
  if (isArgument && type === 'U8') return (value) => new Uint8Array(value as Uint8Array);
  const check = checked(type, isArgument);
  return (value) => {
    if (type === 'U8' && value instanceof Uint8Array) return value;
    const isList = Array.isArray(value) || (ArrayBuffer.isView(value) && 'length' in value);
    if (!isList) refuse(value, 'expected a list');
    const items = value as unknown[];
    const { length } = items;
    const copy = [];
    let index = 0;
    try {
      for (; index < length; index += 1) copy[index] = check(items[index]);
    } catch (error) {
      throw within(error, index);
    }
    return copy;
  };
}

function variant(cases: Case[], isArgument: boolean): Convert {
  const none: Convert = (value) =>
    value === undefined ? value : refuse(value, 'this case has no payload');
  const checks = new Map(
    cases.map(([tag, type]) => [tag, type ? checked(type, isArgument) : none]),
  );
  const expected = `expected { tag, val } with one of the tags ${[...checks.keys()].join(', ')}`;
  return (value) => {
    const { tag, val } = (value ?? {}) as Tagged;
    const check = checks.get(tag) ?? refuse(value, expected);
    if (val === undefined && !isArgument) {
      const surplus = Object.keys(value as object).find((key) => key !== 'tag' && key !== 'val');
      if (surplus) refuse(value, `it has the unknown field ${surplus} and is missing val`);
    }
    try {
      const payload = check(val);
      return check === none ? { tag } : { tag, val: payload };
    } catch (error) {
      throw within(error, tag);
    }
  };
}

function flags(names: string[]): Convert {
  const expected = `expected an object with booleans named ${names.join(', ')}`;
  const isFlag = ([name, flag]: [string, unknown]) =>
    names.includes(name) && (flag === undefined || typeof flag === 'boolean');
  return (value) => {
    const isObject = typeof value === 'object' && value !== null && !isOpaque(value);
    return isObject && Object.entries(value).every(isFlag) ? { ...value } : refuse(value, expected);
  };
}

function scalar(type: Extract<Type, string>): Convert {
  switch (type) {
    case 'Bool':
      return (value) => (typeof value === 'boolean' ? value : refuse(value, 'expected a boolean'));
    case 'String':
      return (value) =>
        typeof value === 'string' && value.isWellFormed()
          ? value
          : refuse(value, 'expected a string');
    case 'Decimal':
      return (value) =>
        typeof value === 'string' || typeof value === 'bigint'
          ? { decimalText: `${value}` }
          : refuse(value, "expected a decimal as a string, such as '19.99'");
    case 'Timestamp':
      return (value) =>
        typeof value === 'bigint' && value === BigInt.asIntN(64, value)
          ? { unixMicros: value }
          : refuse(value, 'expected microseconds since 1970 as a bigint');
    case 'Uuid':
      return (value) =>
        typeof value === 'string' ? { uuidText: value } : refuse(value, 'expected a string');
    case 'Char':
      return (value) =>
        typeof value === 'string' && value.isWellFormed() && [...value].length === 1
          ? value
          : refuse(value, 'expected one character');
    case 'F64':
      return (value) => (typeof value === 'number' ? value : refuse(value, 'expected a number'));
    case 'F32':
      return (value) =>
        typeof value === 'number' && Number.isFinite(Math.fround(value)) === Number.isFinite(value)
          ? value
          : refuse(value, 'expected a number in the range of f32');
  }
  const [min, max] = RANGES[type];
  const expected = `expected ${type.toLowerCase()}, an integer from ${min} to ${max}`;
  const kind = typeof min;
  const convert = kind === 'bigint' ? BigInt : Number;
  return (value) => {
    const integer = value as number | bigint;
    const isExact = typeof value === 'bigint' || Number.isSafeInteger(value);
    if (!isExact || integer < min || integer > max) refuse(value, expected);
    return typeof value === kind ? value : convert(integer);
  };
}
