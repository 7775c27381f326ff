// The types of a table's fields, such as `t.u64` or `t.list(t.string)`.
//
// Values have the same JavaScript types as WIT arguments. `t.u32.default(0)` declares a field with
// a default, which must be a scalar, `[]` or `{}`.
import { Column, RowCodec, type Shape, convert, readBytes, snakeCase } from './rows.ts';
import { isPlain, refuse } from './values.ts';

type Values<Items extends Column[]> = { [At in keyof Items]: Items[At]['value'] };

type Flags<Names extends string[]> = { [Name in Names[number]]?: boolean };

type Case<Cases> = {
  [Tag in keyof Cases]: Cases[Tag] extends Column<infer T> ? { tag: Tag; val: T } : { tag: Tag };
}[keyof Cases];

/** A boolean. */
export const bool = new Column<boolean>('bool');

/** An unsigned 8-bit integer. */
export const u8 = new Column<number>('u8');

/** An unsigned 16-bit integer. */
export const u16 = new Column<number>('u16');

/** An unsigned 32-bit integer. */
export const u32 = new Column<number>('u32');

/** An unsigned 64-bit integer. */
export const u64 = new Column<bigint>('u64', BigInt);

/** A signed 8-bit integer. */
export const s8 = new Column<number>('s8');

/** A signed 16-bit integer. */
export const s16 = new Column<number>('s16');

/** A signed 32-bit integer. */
export const s32 = new Column<number>('s32');

/** A signed 64-bit integer. */
export const s64 = new Column<bigint>('s64', BigInt);

/** A 32-bit float. Values are rounded when they are written. */
export const f32 = new Column<number>('f32', Number);

/** A 64-bit float. */
export const f64 = new Column<number>('f64', Number);

/** A string. Keys and indexes sort it by its UTF-8 bytes. */
export const string = new Column<string>('string');

/** A byte string. */
export const bytes = new Column<Uint8Array>('bytes', readBytes);

/**
 * An exact number as text, such as `'19.99'`. With a precision (at most 18) and a scale, as keys
 * and sums require, excess digits are rejected. Without them, a value keeps its own scale.
 */
export function decimal(precision?: number, scale = 0): Column<string> {
  return new Column({ decimal: precision === undefined ? null : [precision, scale] });
}

/** Microseconds since 1970 in UTC, as from `context.now()`. A `Date` would drop microseconds. */
export const timestamp = new Column<bigint>('timestamp', BigInt);

/** A UUID, which is read in lower case with hyphens. */
export const uuid = new Column<string>('uuid');

/** A value or `undefined`. A row may omit such a field. */
export function option<Value>(some: Column<Value>): Column<Value | undefined> {
  const { type, read, write } = some;
  return new Column(
    { option: type },
    (value) => (value === null ? undefined : read ? read(value) : value),
    (value) => (value === undefined || value === null ? null : write ? write(value) : value),
  );
}

/** An array. */
export function list<Value>(item: Column<Value>): Column<Value[]> {
  const each = (conversion: Column['read']) =>
    conversion && ((items: unknown) => (Array.isArray(items) ? items.map(conversion) : items));
  return new Column({ list: item.type }, each(item.read), each(item.write));
}

/** A plain object with arbitrary string keys. Their order is not preserved. */
export function map<Value>(item: Column<Value>): Column<Record<string, Value>> {
  const each = (conversion: Column['read']) => (object: unknown) => {
    if (!isPlain(object)) return refuse(object, 'expected a plain object');
    if (!conversion) return object;
    return Object.fromEntries(Object.keys(object).map((key) => [key, conversion(object[key])]));
  };
  return new Column({ map: item.type }, item.read && each(item.read), each(item.write));
}

/** An array of fixed length: `t.tuple(t.u8, t.string)`. */
export function tuple<Items extends Column[]>(...items: Items): Column<Values<Items>> {
  const each = (direction: 'read' | 'write') => (values: unknown) =>
    Array.isArray(values) ? values.map((it, at) => convert(items[at]?.[direction], it)) : values;
  return new Column({ tuple: items.map(({ type }) => type) }, each('read'), each('write'));
}

/** An object with fixed fields: `t.record({ x: t.f64, y: t.f64 })`. */
export function record<F extends Record<string, Column>>(fields: F): Column<Shape<F>> {
  const codec = new RowCodec(fields, true);
  const byName = (values: unknown[]) =>
    Object.fromEntries(codec.stored.map((name, at) => [name, values[at]]));
  return new Column(
    { record: byName(codec.columns.map(({ type }) => type)) },
    codec.read,
    (object) => byName(codec.write(object)),
  );
}

/** One of the given strings: `t.enum('held', 'paid')`. Indexes sort the cases by name. */
function enumeration<const Names extends string[]>(...names: Names): Column<Names[number]> {
  return new Column({ enum: names });
}

export { enumeration as enum };

/** WIT `flags`: a value of `t.flags('read', 'grantAll')` is `{ read: true, grantAll: false }`. */
export function flags<const Names extends string[]>(...names: Names): Column<Flags<Names>> {
  const stored = new Map(names.map((name) => [name, snakeCase(name).replaceAll('_', '-')]));
  const isFlag = ([name, flag]: [string, unknown]) =>
    stored.has(name) && (flag === undefined || typeof flag === 'boolean');
  return new Column(
    { flags: [...stored.values()] },
    (set) => Object.fromEntries(names.map((name) => [name, set.includes(stored.get(name))])),
    (value) =>
      isPlain(value) && Object.entries(value).every(isFlag)
        ? names.filter((name) => value[name] === true).map((name) => stored.get(name))
        : refuse(value, `expected an object with booleans named ${names.join(', ')}`),
  );
}

/**
 * One of several cases, each with a payload or `null`. Values of
 * `t.variant({ cash: null, card: t.u64 })` are `{ tag: 'cash' }` and `{ tag: 'card', val: 7n }`.
 */
export function variant<C extends Record<string, Column | null>>(cases: C): Column<Case<C>> {
  const payloads = new Map(Object.entries(cases));
  const expected = `expected { tag, val } with one of the tags ${Object.keys(cases).join(', ')}`;
  return new Column(
    { variant: Object.fromEntries([...payloads].map(([tag, it]) => [tag, it && it.type])) },
    (value) => {
      if (typeof value === 'string') return { tag: value };
      const tag = Object.keys(value)[0]!;
      return { tag, val: convert(payloads.get(tag)!.read, value[tag]) };
    },
    (value) => {
      const payload = payloads.get(value?.tag);
      if (payload) return { [value.tag]: convert(payload.write, value.val) ?? null };
      if (payload === undefined) refuse(value, expected);
      return value.val === undefined ? value.tag : refuse(value, 'this case has no payload');
    },
  );
}
