/**
 * Checks the arguments of the public methods. JavaScript ignores unknown options and extra
 * arguments; here they are a `TypeError`, because an ignored option changes what is stored.
 *
 * Out of scope: function arguments (`values.js`) and duration bounds (the native module).
 *
 * @module
 */
import { fileURLToPath } from 'node:url';
import { types } from 'node:util';

/**
 * Returns the class of a built-in object, such as `Map`, in any realm; otherwise `Object`.
 *
 * @param {unknown} value
 */
function classOf(value) {
  return Object.prototype.toString.call(value).slice(8, -1);
}

/**
 * True for an object that keeps its data in properties, unlike an array, a `Map` or a `Promise`.
 *
 * @param {unknown} value
 * @returns {value is { [name: string]: unknown }}
 */
export function isObject(value) {
  return classOf(value) === 'Object';
}

/**
 * @param {unknown} value
 * @param {string} expected
 * @param {string} [name] The argument or the option.
 * @returns {never}
 */
export function typeError(value, expected, name) {
  let found = /** @type {string} */ (typeof value);
  if (value === null) found = 'null';
  else if (Array.isArray(value)) found = 'an array';
  else if (typeof value === 'object' && !isObject(value)) found = classOf(value);
  throw new TypeError(`${name ? `${name}: ` : ''}expected ${expected}, not ${found}`);
}

/** Returns a view of binary data; `undefined` for any other value. @param {unknown} value */
export function binary(value) {
  if (types.isUint8Array(value))
    return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  return types.isArrayBuffer(value) ? Buffer.from(value) : undefined;
}

/** Returns the bytes of a key or a value. @param {unknown} text */
export function bytes(text) {
  if (typeof text !== 'string') return binary(text) ?? typeError(text, 'string or Uint8Array');
  if (!text.isWellFormed()) throw new TypeError('string contains an unpaired surrogate');
  return Buffer.from(text);
}

/**
 * Returns a path that is given as a string or a `file:` URL.
 *
 * @param {unknown} value
 * @param {string} name
 */
export function pathOf(value, name) {
  if (value instanceof URL) return fileURLToPath(value);
  return typeof value === 'string' ? value : typeError(value, 'string or a file URL', name);
}

/** @param {unknown} value @param {string} name */
export function natural(value, name, max = Number.MAX_SAFE_INTEGER) {
  if (typeof value !== 'number') return typeError(value, 'number', name);
  if (!(Number.isInteger(value) && value >= 0 && value <= max)) {
    throw new RangeError(`${name} is ${value}; it must be an integer from 0 to ${max}`);
  }
  return value;
}

/** @param {unknown} limit */
export function limitOf(limit) {
  if (limit === undefined || limit === Infinity) return undefined;
  return natural(limit, 'limit', 2 ** 32 - 1);
}

/** Converts a prefix or a range. @param {unknown} keys */
export function rangeOf(keys) {
  if (!isObject(keys)) return { start: bytes(keys), isPrefix: true };
  // `start` is required, so that a stray `{}` cannot select every key.
  const { start, end } = checkOptions('range', keys, ['start', 'end'], []);
  return { start: bytes(start), end: end === undefined ? end : bytes(end), isPrefix: false };
}

/** Returns a read mode and its operand. @param {unknown} at */
export function readAtOf(at) {
  if (at === undefined || at === 'snapshot') return { mode: at ?? 'latest', operand: 0 };
  if (types.isDate(at)) return { mode: 'time', operand: natural(at.getTime(), 'at') };
  if (!isObject(at)) return typeError(at, "'snapshot', Date, { revision } or { maxAgeMs }", 'at');
  const { revision, maxAgeMs } = checkOptions('at', at, ['revision', 'maxAgeMs'], []);
  if (maxAgeMs === undefined) return { mode: 'revision', operand: natural(revision, 'revision') };
  if (revision !== undefined) throw new TypeError('at: specify revision or maxAgeMs, not both');
  return { mode: 'stale', operand: Number(maxAgeMs) };
}

/** Formats the start position of a watch. @param {unknown} start */
export function startOf(start) {
  if (start === undefined || typeof start === 'string') return start;
  if (isObject(start)) {
    return `r${natural(checkOptions('start', start, ['revision'], []).revision, 'revision')}`;
  }
  const time = types.isDate(start) ? start.getTime() : start;
  if (typeof time !== 'number') typeError(start, 'string, number, Date or { revision }', 'start');
  return String(natural(time, 'start'));
}

/** @param {unknown} key @param {import('./types.js').Expected} expected */
export function expectationOf(key, expected) {
  const isRecord = typeof expected === 'object';
  const number = isRecord ? expected?.modRevision : expected;
  if (expected !== undefined && !(Number.isSafeInteger(number) && Number(number) >= 0)) {
    throw new TypeError('expected a record, a version or undefined');
  }
  return { key: bytes(key), [isRecord ? 'modRevision' : 'version']: number };
}

/** The types of the options that need no conversion. @type {{ [name: string]: string }} */
const OPTION_TYPES = {
  before: 'boolean',
  crossShard: 'boolean',
  keysOnly: 'boolean',
  reverse: 'boolean',
  everyMs: 'number',
  maxAgeMs: 'number',
  retentionMs: 'number',
  shards: 'number',
  takeoverTimeoutMs: 'number',
  timeoutMs: 'number',
  ttlMs: 'number',
  lease: 'string',
};

/**
 * Checks the options of a method, and that no argument follows them. An option that is `undefined`
 * counts as absent.
 *
 * @template {object} T
 * @param {string} method
 * @param {T} options
 * @param {(keyof T & string)[]} known
 * @param {unknown[]} extra
 * @returns {T}
 */
export function checkOptions(method, options, known, extra) {
  checkNoMore(method, extra);
  if (!isObject(options))
    return typeError(options, `an object with the options ${known.join(', ')}`, method);
  for (const name in options) {
    if (!known.some((it) => it === name)) {
      throw new TypeError(`${method} has no option ${name}; its options are ${known.join(', ')}`);
    }
  }
  for (const name of known) {
    const [value, type] = [/** @type {any} */ (options[name]), OPTION_TYPES[name]];
    if (type && value !== undefined && typeof value !== type) typeError(value, type, name);
    // As in `fetch`, `null` means no signal. Test environments replace the `AbortSignal` class,
    // so `instanceof` would fail.
    if (name === 'signal' && value != null && typeof value.throwIfAborted !== 'function') {
      typeError(value, 'AbortSignal', name);
    }
  }
  return options;
}

/** Rejects extra arguments. @param {string} method @param {unknown[]} extra */
export function checkNoMore(method, extra) {
  if (extra.some((it) => it !== undefined)) throw new TypeError(`${method}: too many arguments`);
}
