// Checks the cases of guest-sdk/vectors.json inside the component.
import { Key, type Part, parts, store } from './aspen-guest/index.ts';
import vectors from './vectors.json' with { type: 'json' };

type Vector = { value: unknown; hex: string; text: string; tag: string; parts: unknown[] };

/** Throws unless the SDK passes the given test vector. */
export function checkVector(group: string, index: number): void {
  const { value, hex, text, tag, parts: keyParts } = (vectors as any)[group][index] as Vector;
  switch (group) {
    case 'record':
      store.putAs('k', build(value));
      equal(store.get('k'), fromHex(hex));
      return equal(store.getAs('k'), build(value));
    case 'record_read':
      store.put('k', fromHex(hex));
      return equal(store.getAs('k'), build(value));
    case 'record_unreadable':
      store.put('k', fromHex(hex));
      return fails(() => store.getAs('k'), 'is not a record');
    case 'json':
      store.putJson('k', build(value));
      equal(store.get('k'), new TextEncoder().encode(text));
      return equal(store.getJson('k'), build(value, true));
    case 'json_unreadable':
      store.put('k', text);
      return fails(() => store.getJson('k'), 'is not JSON');
    case 'json_unwritable':
      return fails(() => store.putJson('k', build(value)), 'JSON cannot represent it');
    case 'keys': {
      const given = build(keyParts) as Part[];
      equal(given.reduce((key: Key, part) => key.part(part), Key.tagged(tag)).bytes, fromHex(hex));
      return equal(parts(fromHex(hex)), { tag: new TextEncoder().encode(tag), parts: given });
    }
    default:
      throw new Error(`unknown group ${group}`);
  }
}

/** Returns the value that a case describes. `asJson` makes a safe integer a number. */
function build(value: any, asJson = false): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) return value.map((item) => build(item, asJson));
  if ('int' in value)
    return asJson && Number.isSafeInteger(+value.int) ? +value.int : BigInt(value.int);
  if ('float' in value) return new DataView(fromHex(value.float).buffer).getFloat64(0);
  if ('bytes' in value) return fromHex(value.bytes);
  const entries = build(value.map, asJson) as [unknown, unknown][];
  return entries.every(([key]) => typeof key === 'string')
    ? Object.fromEntries(entries)
    : new Map(entries);
}

/** Returns a fingerprint of a value's type, content and order. */
function show(value: unknown): string {
  if (typeof value !== 'object' || value === null) {
    return `${typeof value} ${Object.is(value, -0) ? '-0' : JSON.stringify(String(value))}`;
  }
  const items = Symbol.iterator in value ? [...(value as unknown[])] : Object.entries(value);
  return `${value.constructor.name}(${items.map(show)})`;
}

function equal(found: unknown, expected: unknown): void {
  if (show(found) !== show(expected)) throw new Error(`${show(found)} is not ${show(expected)}`);
}

function fails(work: () => unknown, message: string): void {
  try {
    work();
  } catch (error) {
    if (String(error).includes(message)) return;
    throw error;
  }
  throw new Error('the case did not fail');
}

function fromHex(hex: string): Uint8Array {
  return Uint8Array.from(hex.match(/../g) ?? [], (byte) => parseInt(byte, 16));
}
