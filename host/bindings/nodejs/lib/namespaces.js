/**
 * `client.functions` and `client.leases`.
 *
 * @module
 */
import { types } from 'node:util';

import { binary, bytes, checkOptions, typeError } from './arguments.js';
import { InvalidArgument, NotFound } from './errors.js';
import { run } from './native.js';
import { camel, encodeArguments } from './values.js';

/** @import { Abortable, Data, Schedule } from './types.js' */
/** @import { Signature } from './values.js' */

/** Manages components and schedules. */
export class Functions {
  /** Cached signatures, by component. @type {Map<string, Signature[]>} */
  #signatures = new Map();
  /** @type {any} */
  #inner;

  /** Use `client.functions` instead. @param {unknown} inner */
  constructor(inner) {
    this.#inner = inner;
  }

  /**
   * Uploads a component, points `alias` to it, and returns its hash.
   *
   * @param {string} alias
   * @param {Uint8Array | ArrayBuffer} component
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<string>}
   */
  async upload(alias, component, options = {}, ...extra) {
    const { signal } = checkOptions('upload', options, ['signal'], extra);
    const code = binary(component) ?? typeError(component, 'Uint8Array', 'component');
    const hash = await run(signal, (abort) => this.#inner.upload(alias, code, abort));
    this.#signatures.delete(alias);
    return hash;
  }

  /**
   * Returns a component's function signatures in WIT syntax, and refreshes their cache.
   *
   * @param {string} component
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<string[]>}
   */
  async describe(component, options = {}, ...extra) {
    const { signal } = checkOptions('describe', options, ['signal'], extra);
    const found = await run(signal, (abort) => this.#inner.describe(component, abort));
    this.#signatures.set(component, JSON.parse(found.signatures));
    return found.texts;
  }

  /**
   * Schedules a call and returns the time of its first run, in Unix milliseconds.
   *
   * `first` is a delay in milliseconds or a time. The call repeats if `everyMs` (at least 1000) is
   * given. Replaces any schedule with the same name on the shard that owns `key`.
   *
   * @param {string} scheduleName
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Abortable & { key: Data, first?: number | Date, everyMs?: number }} options
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async schedule(scheduleName, component, name, args, options, ...extra) {
    checkOptions('schedule', options, ['key', 'first', 'everyMs', 'signal'], extra);
    const { key, first = 0, everyMs, signal } = options;
    const isAbsolute = types.isDate(first);
    if (!isAbsolute && typeof first !== 'number') typeError(first, 'number or Date', 'first');
    const timing = { firstMs: Number(first), isAbsolute, everyMs };
    return this.invoke({ component, name, args, key }, signal, (target) =>
      run(signal, (abort) => this.#inner.schedule(target, scheduleName, timing, abort)),
    );
  }

  /**
   * Cancels a schedule on the shard that owns `key`. Returns whether it existed.
   *
   * @param {string} name
   * @param {Data} key
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<boolean>}
   */
  async unschedule(name, key, options = {}, ...extra) {
    const { signal } = checkOptions('unschedule', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.unschedule(name, bytes(key), abort));
  }

  /**
   * Returns all schedules, sorted by name.
   *
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<Schedule[]>}
   */
  async schedules(options = {}, ...extra) {
    const { signal } = checkOptions('schedules', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.schedules(abort));
  }

  /**
   * Looks up a function's signature, encodes its arguments, and passes both to `send`.
   *
   * @internal
   * @param {{ component: string, name: string, args: readonly unknown[], key: Data }} call
   * @param {AbortSignal | null | undefined} signal
   * @param {(target: object, signature: Signature) => Promise<any>} send
   */
  async invoke({ component, name, args, key }, signal, send) {
    const target = { component, key: bytes(key ?? typeError(key, 'string or Uint8Array', 'key')) };
    const matches = (/** @type {Signature} */ it) => it.name === name || camel(it.name) === name;
    if (!this.#signatures.get(component)?.some(matches)) await this.describe(component, { signal });
    const signature = this.#signatures.get(component)?.find(matches);
    if (signature === undefined) throw new NotFound(`${component} has no function ${name}`);
    const encoded = encodeArguments(signature, args);
    try {
      return await send({ ...target, function: signature.name, args: encoded }, signature);
    } catch (error) {
      // The alias may now point to a component with different types.
      if (error instanceof InvalidArgument || error instanceof NotFound) {
        this.#signatures.delete(component);
      }
      throw error;
    }
  }
}

/** Manages leases. */
export class Leases {
  /** @type {any} */
  #inner;

  /** Use `client.leases` instead. @param {unknown} inner */
  constructor(inner) {
    this.#inner = inner;
  }

  /**
   * Grants a lease on the shard that owns `key` and returns its ID, such as `7:2`.
   *
   * @param {Data} key
   * @param {number} ttlMs
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<string>}
   */
  async grant(key, ttlMs, options = {}, ...extra) {
    const { signal } = checkOptions('grant', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.grantLease(bytes(key), ttlMs, abort));
  }

  /**
   * Renews a lease for its full TTL.
   *
   * @param {string} lease
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<void>}
   */
  async keepAlive(lease, options = {}, ...extra) {
    const { signal } = checkOptions('keepAlive', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.keepAlive(lease, abort));
  }

  /**
   * Revokes a lease and deletes its keys. Returns the number of keys deleted.
   *
   * @param {string} lease
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async revoke(lease, options = {}, ...extra) {
    const { signal } = checkOptions('revoke', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.revokeLease(lease, abort));
  }
}
