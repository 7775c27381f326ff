/**
 * Function results and live queries.
 *
 * @module
 */
import { FunctionError } from './errors.js';
import { closeOnAbort, run } from './native.js';
import { decodeResult } from './values.js';

/** @import { Signature } from './values.js' */

/** @typedef {{ inner: any, signature: Signature }} Opened */

/**
 * Decodes a native result, and throws the error that the function returned, if any.
 *
 * @param {string} component
 * @param {Signature} signature
 * @param {any} reply
 */
export function resultOf(component, { name, result }, { isError, value, effects }) {
  const type = result?.Result ? result.Result[isError ? 1 : 0] : result;
  const returned = value && decodeResult(value, type);
  if (isError) throw new FunctionError(`${component} ${name} returned an error`, returned);
  return effects ? { value: returned, ...effects } : returned;
}

/**
 * A live query: the current result of a function, and then each new result. A slow reader skips to
 * the latest one. It is closed by `break`, by its signal, or when it is garbage collected.
 *
 * After an error of the function or `Unavailable`, iterate again to continue, or close it.
 *
 * @template T
 * @implements {AsyncIterableIterator<T, void, void>}
 */
export class Subscription {
  #component;
  #open;
  #signal;
  /** @type {Opened | undefined} */
  #opened;
  #close = () => {};
  #isClosed = false;
  #received = 0;
  /** Settles after the latest call to `next`. @type {Promise<unknown>} */
  #queue = Promise.resolve();

  /**
   * Use `client.subscribe()`.
   *
   * @param {string} component
   * @param {AbortSignal | null | undefined} signal
   * @param {() => Promise<Opened>} open
   */
  constructor(component, signal, open) {
    this.#component = component;
    this.#signal = signal;
    this.#open = open;
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /** Waits for the next result. Concurrent calls resolve in order. */
  next() {
    const next = this.#queue.then(() => this.#receive());
    this.#queue = next.catch(() => {});
    return next;
  }

  /** @returns {Promise<IteratorResult<T, void>>} */
  async #receive() {
    if (!this.#opened && !this.#isClosed) {
      this.#opened = await this.#open();
      this.#close = closeOnAbort(this.#signal, this.#opened.inner);
    }
    if (!this.#opened || this.#isClosed) return this.return();
    const { inner, signature } = this.#opened;
    const reply = await run(undefined, () => inner.recv(this.#received++));
    if (!this.#isClosed) this.#signal?.throwIfAborted();
    if (reply === null) return this.return();
    return { done: false, value: resultOf(this.#component, signature, reply) };
  }

  /** Called when a `for await` loop exits early. @returns {Promise<IteratorResult<T, void>>} */
  async return() {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Stops the iteration, including any pending wait. */
  async close() {
    this.#isClosed = true;
    this.#close();
  }

  /** Supports `await using`. */
  [Symbol.asyncDispose]() {
    return this.close();
  }
}
