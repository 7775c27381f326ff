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

/** @import { Abortable, Data, Timer } from './types.js' */
/** @import { Signature } from './values.js' */

/** Manages components. */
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
   * Uploads a component, points `alias` to it, and returns its hash. The options confirm effects
   * that would otherwise prevent the deployment, as the flags of `aspen upload` do. Removing a
   * function or changing its signature needs `allowBreaking`. An interrupted upload either
   * completes or changes nothing.
   *
   * @param {string} alias
   * @param {Uint8Array | ArrayBuffer} component
   * @param {Abortable & { allowBreaking?: boolean, allowDataLoss?: boolean,
   *   allowFailingTimers?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<string>}
   */
  async upload(alias, component, options = {}, ...extra) {
    const flags = /** @type {const} */ (['allowBreaking', 'allowDataLoss', 'allowFailingTimers']);
    const { signal } = checkOptions('upload', options, ['signal', ...flags], extra);
    const allow = flags.map((flag) => options[flag] === true);
    const code = binary(component) ?? typeError(component, 'Uint8Array', 'component');
    const hash = await run(signal, (abort) => this.#inner.upload(alias, code, allow, abort));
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
   * Looks up a function's signature, encodes its arguments, and passes both to `send`.
   *
   * @internal
   * @param {{ component: string, name: string, args: readonly unknown[], key?: Data }} call
   * @param {AbortSignal | null | undefined} signal
   * @param {(target: object, signature: Signature) => Promise<any>} send
   */
  async invoke({ component, name, args, key }, signal, send) {
    const target = { component, key: key === undefined ? key : bytes(key) };
    const matches = (/** @type {Signature} */ it) => it.name === name || camel(it.name) === name;
    if (!this.#signatures.get(component)?.some(matches)) await this.describe(component, { signal });
    const signature = this.#signatures.get(component)?.find(matches);
    if (signature === undefined) {
      const names = this.#signatures.get(component)?.map((it) => camel(it.name));
      throw new NotFound(`${component} has no function ${name}; available: ${names?.join(', ')}`);
    }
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

/** Manages timers, which call functions later. Requires the `deploy` permission for the alias. */
export class Timers {
  /** @type {any} */
  #inner;
  #functions;

  /**
   * @internal
   * @param {any} inner
   * @param {Functions} functions
   */
  constructor(inner, functions) {
    this.#inner = inner;
    this.#functions = functions;
  }

  /**
   * Creates or replaces a timer, and returns its due time in Unix milliseconds.
   *
   * `name` is also the call's routing key. `first` is a delay in milliseconds or a time. The call
   * repeats if `everyMs` (at least 1000) is given.
   *
   * @param {string} component
   * @param {Data} name
   * @param {string} target The function to call.
   * @param {readonly unknown[]} args
   * @param {Abortable & { first?: number | Date, everyMs?: number }} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async set(component, name, target, args, options = {}, ...extra) {
    checkOptions('set', options, ['first', 'everyMs', 'signal'], extra);
    const { first = 0, everyMs, signal } = options;
    const isAbsolute = types.isDate(first);
    if (!isAbsolute && typeof first !== 'number') typeError(first, 'number or Date', 'first');
    const timing = { firstMs: Number(first), isAbsolute, everyMs };
    return this.#functions.invoke({ component, name: target, args, key: name }, signal, (call) =>
      run(signal, (abort) => this.#inner.setTimer(call, timing, abort)),
    );
  }

  /**
   * Deletes a timer. Returns whether it existed.
   *
   * @param {string} component
   * @param {Data} name
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<boolean>}
   */
  async cancel(component, name, options = {}, ...extra) {
    const { signal } = checkOptions('cancel', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.cancelTimer(component, bytes(name), abort));
  }

  /**
   * Makes a failed timer fire again. Returns false if there is no such failed timer.
   *
   * @param {string} component
   * @param {Data} name
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<boolean>}
   */
  async retry(component, name, options = {}, ...extra) {
    const { signal } = checkOptions('retry', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.retryTimer(component, bytes(name), abort));
  }

  /**
   * Returns up to `limit` timers (default: 1000), sorted by component and name.
   *
   * @param {Abortable & { component?: string, failed?: boolean, limit?: number }} [options]
   * @param {[]} extra
   * @returns {Promise<Timer[]>}
   */
  async list(options = {}, ...extra) {
    checkOptions('list', options, ['component', 'failed', 'limit', 'signal'], extra);
    const { component, failed = false, limit = 1000, signal } = options;
    return run(signal, (abort) => this.#inner.timers(component, failed, limit, abort));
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

  /**
   * Returns the milliseconds until a key expires, or `undefined` if it is absent or permanent.
   *
   * @param {Data} key
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<number | undefined>}
   */
  async timeLeft(key, options = {}, ...extra) {
    const { signal } = checkOptions('timeLeft', options, ['signal'], extra);
    return (await run(signal, (abort) => this.#inner.timeLeft(bytes(key), abort))) ?? undefined;
  }
}
