// JSON for `getJson` and `putJson`.
//
// Guarantees that integers of any size and finite floats keep their value. An integer beyond
// Number.MAX_SAFE_INTEGER is read as a bigint, every other number as a number. A value that would
// come back as something else (NaN, Map, Date, a class instance) is refused at the write. A field
// that is `undefined` is omitted, so it reads back as `undefined`.
import { fromUtf8, isPlain, named, refuse, toUtf8, within } from './values.ts';

/** The deepest nesting that serde_json, and so the Rust SDK, reads. */
const DEPTH_MAX = 127;

const SAFE_MAX = Number.MAX_SAFE_INTEGER;

/** Wraps text that JSON.stringify emits verbatim. TypeScript does not declare it yet. */
const { rawJSON } = JSON as unknown as { rawJSON(text: string): unknown };

/** Matches each number that JSON.parse may round or overflow. Other documents need no reviver. */
const MAY_BE_INEXACT = /\d{16}|\d[eE]\+?\d{3}/;

/** Returns the JSON text of a value, as UTF-8. */
export function encodeJson(value: unknown): Uint8Array {
  return toUtf8(JSON.stringify(named('value', (value) => prepare(value, 1), value)));
}

/** Returns the value of a JSON text in UTF-8. */
export function decodeJson(bytes: Uint8Array): unknown {
  const text = fromUtf8(bytes);
  return MAY_BE_INEXACT.test(text) ? JSON.parse(text, exactNumber) : JSON.parse(text);
}

function exactNumber(_key: string, value: unknown, context?: { source?: string }): unknown {
  if (typeof value !== 'number' || Math.abs(value) <= SAFE_MAX) return value;
  const { source } = context!;
  // QuickJS omits the source in this case.
  if (source === undefined) throw new SyntaxError('an object has a duplicate key');
  if (!/[.eE]/.test(source)) return BigInt(source);
  if (!Number.isFinite(value)) throw new RangeError(`${source} does not fit a 64-bit float`);
  return value;
}

/**
 * Validates a value and returns a copy that JSON.stringify serializes losslessly. The engine's own serializer
 * costs a small fraction of the fuel of one in JavaScript.
 */
function prepare(value: unknown, depth: number): unknown {
  if (typeof value === 'number') {
    if (value <= SAFE_MAX && value >= -SAFE_MAX) {
      return value === 0 && 1 / value < 0 ? rawJSON('-0.0') : value;
    }
    // Written as plain digits, such a float would read back as an integer.
    if (Number.isFinite(value)) return rawJSON(value.toExponential());
  } else if (typeof value === 'string') {
    if (value.isWellFormed()) return value;
  } else if (typeof value === 'boolean' || value === null) {
    return value;
  } else if (typeof value === 'bigint') {
    return rawJSON(`${value}`);
  } else if (depth > DEPTH_MAX) {
    throw new RangeError(`value is circular or nested more than ${DEPTH_MAX} levels deep`);
  } else if (Array.isArray(value)) {
    const copy = [];
    let index = 0;
    try {
      for (; index < value.length; index += 1) copy[index] = prepare(value[index], depth + 1);
    } catch (error) {
      throw within(error, index);
    }
    return copy;
  } else if (isPlain(value)) {
    const copy = { ...value };
    for (const name in copy) {
      try {
        if (!name.isWellFormed()) prepare(name, depth);
        if (copy[name] !== undefined) copy[name] = prepare(copy[name], depth + 1);
      } catch (error) {
        throw within(error, name);
      }
    }
    return copy;
  }
  return refuse(value, 'JSON cannot represent it');
}
