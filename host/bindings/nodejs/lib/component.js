/**
 * A component's functions as methods.
 *
 * @module
 */
import { checkOptions } from './arguments.js';

/** @import { Client } from './client.js' */
/** @import { Subscription } from './subscription.js' */
/** @import { Abortable, Data, Exports, ReadAt } from './types.js' */

/**
 * One asynchronous method for each function in `F`.
 *
 * @template {Exports} F
 * @typedef {{ [N in keyof F]: (...args: Parameters<F[N]>) => Promise<ReturnType<F[N]>> }} Methods
 */

/**
 * One live query for each function in `F`.
 *
 * @template {Exports} F
 * @typedef {{ [N in keyof F]: (...args: Parameters<F[N]>) => Subscription<ReturnType<F[N]>> }} Live
 */

/**
 * A component whose functions are methods, checked by the TypeScript compiler. Use
 * {@link Component.call} for a function that is named `then` or like a member of this class.
 *
 * @template {Exports} F
 */
export class Component {
  #client;
  #name;

  /**
   * Use {@link Client.component}.
   *
   * @param {Client} client
   * @param {string} name
   */
  constructor(client, name) {
    this.#client = client;
    this.#name = name;
    return methods((method, args) => client.call(name, method, args), this);
  }

  /**
   * Returns the functions with the options of {@link Client.call}, or with an idempotency key.
   *
   * Example: `await seats.with({ signal }).confirm(flight, id)`
   *
   * @param {Abortable & { key?: Data, crossShard?: boolean, idempotencyKey?: Data }} options
   * @param {[]} extra
   * @returns {Methods<F> & { subscribe: Live<F> }}
   */
  with(options, ...extra) {
    checkOptions('with', options, ['key', 'crossShard', 'idempotencyKey', 'signal'], extra);
    const { idempotencyKey: once, ...rest } = options;
    const client = once === undefined ? this.#client : this.#client.withIdempotencyKey(once);
    const subscribe = methods((name, args) => client.subscribe(this.#name, name, args, rest));
    return methods((name, args) => client.call(this.#name, name, args, rest), { subscribe });
  }

  /**
   * The read-only functions as live queries. To pass a signal, use `with({ signal }).subscribe`.
   *
   * Example: `for await (const board of seats.subscribe.byDay(day)) render(board)`
   *
   * @returns {Live<F>}
   */
  get subscribe() {
    return this.with({}).subscribe;
  }

  /**
   * Calls a function; see {@link Client.call}.
   *
   * @template {keyof F & string} N
   * @param {N} name
   * @param {Parameters<F[N]>} args
   * @param {Abortable & { key?: Data, crossShard?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<ReturnType<F[N]>>}
   */
  call(name, args, options = {}, ...extra) {
    return this.#client.call(this.#name, name, args, options, ...extra);
  }

  /**
   * Runs a read-only function; see {@link Client.query}.
   *
   * @template {keyof F & string} N
   * @param {N} name
   * @param {Parameters<F[N]>} args
   * @param {Abortable & { key?: Data, at?: ReadAt, crossShard?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<ReturnType<F[N]>>}
   */
  query(name, args, options = {}, ...extra) {
    return this.#client.query(this.#name, name, args, options, ...extra);
  }
}

/**
 * Returns a proxy on which every name that `target` lacks is a method that calls `run`.
 *
 * @param {(name: string, args: any) => unknown} run
 * @param {any} target
 * @returns {any}
 */
function methods(run, target = {}) {
  return new Proxy(target, {
    get(_, name) {
      // `await` and `JSON.stringify` look for these two names.
      if (typeof name === 'string' && !(name in target) && name !== 'then' && name !== 'toJSON') {
        return (/** @type {unknown[]} */ ...args) => run(name, args);
      }
      // Private fields are not accessible through a proxy.
      const member = target[name];
      return typeof member === 'function' && name !== 'constructor' ? member.bind(target) : member;
    },
  });
}
