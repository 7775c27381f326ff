/**
 * Checks the arguments of the public methods. JavaScript ignores unknown options and extra
 * arguments; here they are a `TypeError`, because an ignored option changes what is stored.
 *
 * Out of scope: the arguments of functions (`values.js`), and the range of durations (the Rust half).
 *
 * @module
 */
import { fileURLToPath } from 'node:url';
import { types } from 'node:util';

/** Returns the class of a built-in object, such as `Map`, in any realm; otherwise `Object`. @param {unknown} value */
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
 * @param {string} wanted
 * @param {string} [name] The argument or the option.
 * @returns {never}
 */
export function wrong(value, wanted, name) {
  let found = /** @type {string} */ (typeof value);
  if (value === null) found = 'null';
  else if (Array.isArray(value)) found = 'an array';
  else if (typeof value === 'object' && !isObject(value)) found = classOf(value);
  throw new TypeError(`${name ? `${name}: ` : ''}expected ${wanted}, not ${found}`);
}

/** Returns a view of binary data; `undefined` for any other value. @param {unknown} value */
export function binary(value) {
  if (types.isUint8Array(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  return types.isArrayBuffer(value) ? Buffer.from(value) : undefined;
}

/** Returns the bytes of a key or a value. @param {unknown} text */
export function bytes(text) {
  if (typeof text !== 'string') return binary(text) ?? wrong(text, 'string or Uint8Array');
  if (!text.isWellFormed()) throw new TypeError('half of a surrogate pair has no UTF-8');
  return Buffer.from(text);
}

/** Returns a path that is given as a string or a `file:` URL. @param {unknown} value @param {string} name */
export function pathOf(value, name) {
  if (value instanceof URL) return fileURLToPath(value);
  return typeof value === 'string' ? value : wrong(value, 'string or a file URL', name);
}

/** Returns the limit of a scan; 0 means none. @param {unknown} limit */
export function limitOf(limit) {
  if (typeof limit !== 'number') return wrong(limit, 'number', 'limit');
  if (limit === Infinity) return 0;
  if (!(Number.isInteger(limit) && limit >= 0 && limit < 2 ** 32)) {
    throw new RangeError(`limit is ${limit}; it must be an integer from 0 to ${2 ** 32 - 1}`);
  }
  return limit;
}

/** Returns the start of a watch as text. @param {unknown} start */
export function startOf(start) {
  if (start === undefined || typeof start === 'string') return start;
  const time = types.isDate(start) ? start.getTime() : start;
  if (typeof time !== 'number') return wrong(start, 'string, number or Date', 'start');
  if (!(Number.isSafeInteger(time) && time >= 0)) {
    throw new RangeError(`start is ${time}; it must be whole milliseconds since 1970`);
  }
  return String(time);
}

/** The types of the options that no function above checks. @type {{ [name: string]: string }} */
const OPTION_TYPES = {
  across: 'boolean', before: 'boolean', keysOnly: 'boolean', snapshot: 'boolean', reverse: 'boolean',
  maxAgeMs: 'number', shards: 'number', timeoutMs: 'number', ttlMs: 'number', lease: 'string',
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
  if (!isObject(options)) return wrong(options, `an object with the options ${known.join(', ')}`, method);
  for (const name in options) {
    if (!known.some((it) => it === name)) {
      throw new TypeError(`${method} has no option ${name}; its options are ${known.join(', ')}`);
    }
  }
  for (const name of known) {
    const [value, type] = [/** @type {any} */ (options[name]), OPTION_TYPES[name]];
    if (type && value !== undefined && typeof value !== type) wrong(value, type, name);
    // As in `fetch`, `null` is no signal. Not `instanceof`: test environments bring their own class.
    if (name === 'signal' && value != null && typeof value.throwIfAborted !== 'function') {
      wrong(value, 'AbortSignal', name);
    }
  }
  return options;
}

/** Refuses arguments after the last parameter of a method. @param {string} method @param {unknown[]} extra */
export function checkNoMore(method, extra) {
  if (extra.some((it) => it !== undefined)) throw new TypeError(`${method} got more arguments than it takes`);
}
