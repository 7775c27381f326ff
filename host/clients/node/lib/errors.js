/**
 * What can go wrong. Every error of the cluster is an {@link AspenError}; a value that a function cannot take is a `TypeError`
 * or a `RangeError`.
 *
 * @module
 */

/** An operation did not succeed. */
export class AspenError extends Error {
  /** @param {string} message */
  constructor(message) {
    super(message);
    this.name = new.target.name;
  }
}

/** No node answered in time. A write may still be applied, once. */
export class Unreachable extends AspenError {}

/** The store in a directory cannot be opened: it is in use, corrupt, or of another version. */
export class OpenError extends AspenError {}

/** The session ended during a write, and nobody knows whether it was applied. */
export class OutcomeUnknown extends AspenError {}

/** The ticket's key lacks a permission, or no node knows the key. */
export class AccessDenied extends AspenError {}

/** A key, a value or another argument is outside of its limits. Nothing was sent. */
export class InvalidRequest extends AspenError {}

/** The cluster refused the request. Nothing was written. */
export class Refused extends AspenError {}

/** There is no such component or function. */
export class NotFound extends AspenError {}

/** Changes that were asked for are not kept any more: begin with a scan. */
export class Compacted extends AspenError {}

/** The client is closed, or the transaction is over. A write that was in progress may still have been applied. */
export class Closed extends AspenError {}

/** Inside of a transaction: what it read has changed. Let it pass, and the transaction runs again. */
export class Changed extends AspenError {}

/** Keys have changed since they were read. Nothing was written. */
export class Conflict extends AspenError {
  /**
   * @param {string} message
   * @param {Buffer[]} keys
   */
  constructor(message, keys) {
    super(message);
    /** The keys. */
    this.keys = keys;
  }
}

/** The function returned its error case. It wrote nothing. */
export class FunctionError extends AspenError {
  /**
   * @param {string} message
   * @param {any} value
   */
  constructor(message, value) {
    super(value === undefined ? message : `${message}: ${typeof value === 'string' ? value : show(value)}`);
    /** What the function returned. */
    this.value = value;
  }
}

/** The function failed: it panicked, or used all its fuel. It wrote nothing. */
export class FunctionFault extends AspenError {
  /**
   * @param {string} message
   * @param {string[]} log
   */
  constructor(message, log) {
    super(message);
    /** The lines that the function logged; the last one tells the cause. */
    this.log = log;
  }
}

/** @type {Record<string, new (message: string) => AspenError>} */
const PLAIN = {
  Unreachable, OpenError, OutcomeUnknown, AccessDenied, InvalidRequest, Refused, NotFound, Compacted, Closed, Changed,
};

/**
 * Makes a class of an error that the Rust half throws: its text is an object in JSON.
 *
 * @internal
 * @param {any} error
 * @returns {Error}
 */
export function toError(error) {
  // An argument of another type, in the words of Node-API.
  const isArgument = /^(InvalidArg|.*Expected)$/.test(error?.code);
  if (isArgument) return new TypeError(error.message, { cause: error });
  // Not `instanceof Error`: under Jest, the Rust half throws errors of another realm.
  if (typeof error?.message !== 'string' || !error.message.startsWith('{')) return error;
  const { name, message, keys, log } = JSON.parse(error.message);
  if (name === 'Conflict') return new Conflict(message, keys.map((/** @type {number[]} */ key) => Buffer.from(key)));
  if (name === 'FunctionFault') return new FunctionFault(message, log);
  return new (PLAIN[name] ?? AspenError)(message);
}

/** @param {any} value */
function show(value) {
  return JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? String(part) : part));
}
