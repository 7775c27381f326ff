// The types of fields, parameters and results, such as `t.u64` or `t.list(t.string)`.
//
// `t.u32.default(0)` declares a table's field with a default, which must be a scalar, `[]` or `{}`.
// `t.record({...}).named('order')` names a type in generated clients.
import { Column, RowCodec, type Shape, convert } from './rows.ts';
import { type Type, caseOf, checkOmittedPayload, checked, kebabCase } from './types.ts';
import { memberOf, optionOf, typeOf } from './types.ts';
import { isPlain, refuse } from './values.ts';

type Values<Items extends Column[]> = { [At in keyof Items]: Items[At]['value'] };

type Flags<Names extends string[]> = { [Name in Names[number]]?: boolean };

type Case<Cases> = {
  [Tag in keyof Cases]: Cases[Tag] extends Column<infer T> ? { tag: Tag; val: T } : { tag: Tag };
}[keyof Cases];

/** A boolean. */
export const bool = new Column<boolean>(typeOf('bool'));

/** An unsigned 8-bit integer. */
export const u8 = new Column<number>(typeOf('u8'));

/** An unsigned 16-bit integer. */
export const u16 = new Column<number>(typeOf('u16'));

/** An unsigned 32-bit integer. */
export const u32 = new Column<number>(typeOf('u32'));

/** An unsigned 64-bit integer. */
export const u64 = new Column<bigint>(typeOf('u64'));

/** A signed 8-bit integer. */
export const s8 = new Column<number>(typeOf('s8'));

/** A signed 16-bit integer. */
export const s16 = new Column<number>(typeOf('s16'));

/** A signed 32-bit integer. */
export const s32 = new Column<number>(typeOf('s32'));

/** A signed 64-bit integer. */
export const s64 = new Column<bigint>(typeOf('s64'));

/** A 32-bit float. Values are rounded when they are written. */
export const f32 = new Column<number>(typeOf('f32'));

/** A 64-bit float. */
export const f64 = new Column<number>(typeOf('f64'));

/** A string. Keys and indexes sort it by its UTF-8 bytes. */
export const string = new Column<string>(typeOf('string'));

/** A byte string. */
export const bytes = new Column<Uint8Array>(typeOf('bytes'));

/**
 * An exact number as text, such as `'19.99'`. With a precision (at most 28) and a scale, as keys
 * and sums require, excess digits are rejected. Without them, a value keeps its own scale.
 */
export function decimal(precision?: number, scale = 0): Column<string> {
  const type = typeOf('decimal');
  return new Column(precision === undefined ? type : { ...type, digits: [precision, scale] });
}

/** A calendar day as text, such as `'2030-01-31'`, in the years 1 to 9999. */
export const date = new Column<string>(typeOf('date'));

/** Microseconds since 1970 in UTC, as from `context.now()`. A `Date` would drop microseconds. */
export const timestamp = new Column<bigint>(typeOf('timestamp'));

/** A UUID, which is read in lower case with hyphens. */
export const uuid = new Column<string>(typeOf('uuid'));

/** A value or `undefined`. A row may omit such a field. */
export function option<Value>(some: Column<Value>): Column<Value | undefined> {
  const write = (value: unknown) =>
    value === undefined || value === null ? null : convert(some.write, value);
  return new Column(optionOf(some.type), write);
}

/** An array. */
export function list<Value>(item: Column<Value>): Column<Value[]> {
  const write = (items: unknown) => (Array.isArray(items) ? Array.from(items, item.write!) : items);
  return new Column(typeOf('list', item.type), item.write && write);
}

/** A plain object with arbitrary string keys. A table does not preserve their order. */
export function map<Value>(item: Column<Value>): Column<Record<string, Value>> {
  return new Column(typeOf('map', typeOf('tuple', string.type, item.type)), (object) => {
    if (!isPlain(object)) return refuse(object, 'expected a plain object');
    const { write } = item;
    if (!write) return object;
    return Object.fromEntries(Object.keys(object).map((key) => [key, write(object[key])]));
  });
}

/** An array of fixed length: `t.tuple(t.u8, t.string)`. */
export function tuple<Items extends Column[]>(...items: Items): Column<Values<Items>> {
  const write = (values: unknown) =>
    Array.isArray(values) ? values.map((value, at) => convert(items[at]?.write, value)) : values;
  return new Column(typeOf('tuple', ...items.map(({ type }) => type)), write);
}

/** An object with fixed fields: `t.record({ x: t.f64, y: t.f64 })`. */
export function record<F extends Record<string, Column>>(fields: F): Column<Shape<F>> {
  return new RowCodec(fields).toRecord();
}

/** One of the given strings: `t.enum('held', 'paid')`. Indexes sort the cases in this order. */
function enumeration<const Names extends string[]>(...names: Names): Column<Names[number]> {
  return new Column({ kind: 'enum', members: names.map((name) => caseOf(name, null)) });
}

export { enumeration as enum };

/** WIT `flags`: a value of `t.flags('read', 'grantAll')` is `{ read: true, grantAll: false }`. */
export function flags<const Names extends string[]>(...names: Names): Column<Flags<Names>> {
  const members = names.map((name) => memberOf(name, null, kebabCase(name)));
  const type: Type = { kind: 'flags', members };
  return new Column(type, (value) => {
    const set = checked(type, value) as Record<string, boolean>;
    return members.filter(({ key }) => set[key]).map(({ stored }) => stored);
  });
}

/**
 * One of several cases, each with a payload or `null`. Values of
 * `t.variant({ cash: null, card: t.u64 })` are `{ tag: 'cash' }` and `{ tag: 'card', val: 7n }`.
 */
export function variant<C extends Record<string, Column | null>>(cases: C): Column<Case<C>> {
  const payloads = new Map(Object.entries(cases));
  const expected = `expected { tag, val } with one of the tags ${Object.keys(cases).join(', ')}`;
  const members = [...payloads].map(([tag, payload]) => caseOf(tag, payload && payload.type));
  return new Column({ kind: 'variant', members }, (value) => {
    const payload = payloads.get(value?.tag);
    if (payload === undefined) refuse(value, expected);
    if (value.val === undefined) checkOmittedPayload(value);
    if (payload) return { [value.tag]: convert(payload.write, value.val) ?? null };
    return value.val === undefined ? value.tag : refuse(value, 'this case has no payload');
  });
}
