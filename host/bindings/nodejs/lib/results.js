/**
 * The stored results of `transactOnce`.
 *
 * A stored result is JSON. A value that JSON would alter is written as `{"$TYPE": ...}`; see
 * docs/guides/idempotency.md. Guarantees that a result is read back unchanged, or is refused.
 *
 * @module
 */

import { typeError } from './arguments.js';

/** @type {Map<string, (value: any) => unknown>} */
const READERS = new Map();
READERS.set('$integer', BigInt).set('$timestamp', BigInt).set('$float', Number);
READERS.set('$decimal', String).set('$uuid', String).set('$date', String);
READERS.set('$tuple', untag);
READERS.set('$bytes', (hex) => Buffer.from(hex, 'hex'));
READERS.set('$set', (items) => new Set(untag(items)));
READERS.set('$undefined', () => undefined);
for (const tag of ['ok', 'err', 'some']) READERS.set(`$${tag}`, (it) => ({ tag, val: untag(it) }));

/** @param {unknown} value */
export function dumpResult(value) {
  return JSON.stringify(tagged(value));
}

/** @param {string} stored */
export function loadResult(stored) {
  return untag(JSON.parse(stored));
}

/** @param {any} value @returns {unknown} */
function tagged(value) {
  if (value === undefined) return { $undefined: null };
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return value;
  if (typeof value === 'bigint') return { $integer: String(value) };
  if (Object.is(value, -0)) return { $float: '-0' };
  if (typeof value === 'number')
    return Math.abs(value) <= Number.MAX_SAFE_INTEGER ? value : { $float: String(value) };
  if (value instanceof Uint8Array) return { $bytes: Buffer.from(value).toString('hex') };
  if (value instanceof Set) return { $set: Array.from(value, tagged) };
  if (Array.isArray(value)) return Array.from(value, tagged);
  // The prototype of an object literal, from any realm, has no prototype.
  if (Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) !== null)
    return typeError(value, 'a plain value that can be stored', 'result');
  // A key that looks like a tag gets another dollar sign.
  const entries = Object.entries(value);
  return Object.fromEntries(entries.map(([key, it]) => [key.replace(/^\$/, '$&$&'), tagged(it)]));
}

/** @param {any} value @returns {any} */
function untag(value) {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) return value.map(untag);
  const entries = Object.entries(value);
  const [tag = '', payload] = entries[0] ?? [];
  const read = READERS.get(tag);
  if (read) return read(payload);
  return Object.fromEntries(entries.map(([key, it]) => [key.replace(/^\$/, ''), untag(it)]));
}
