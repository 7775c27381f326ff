/**
 * Asynchronous iterators: scans, key histories, watches and consumers.
 *
 * @module
 */
import { checkOptions, typeError } from './arguments.js';
import { closeOnAbort, run } from './native.js';
import { TransactionBuilder } from './transaction.js';

/** @import { Abortable, ChangeSet } from './types.js' */

/**
 * Opens a paginated native stream and yields its items.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {(abort: any) => Promise<any>} open
 * @returns {AsyncGenerator<any, void, void>}
 */
export async function* paginate(signal, open) {
  const stream = await run(signal, open);
  const close = closeOnAbort(signal, stream);
  try {
    for (;;) {
      const page = await run(signal, (abort) => stream.nextPage(abort));
      signal?.throwIfAborted();
      if (page === null) return;
      for (const item of page) {
        yield item;
        signal?.throwIfAborted();
      }
    }
  } finally {
    close();
  }
}

/**
 * An iterator over change sets. It is closed when its `for await` loop exits, its signal aborts,
 * or it is garbage collected.
 *
 * @template T
 * @implements {AsyncIterableIterator<T, void, void>}
 */
export class Feed {
  /** @protected @type {any} */
  inner;
  /** The number of change sets returned so far. @protected */
  received = 0;
  /** The resume token of a watch. @protected @type {string} */
  position;
  #signal;
  #close;
  #isClosed = false;
  /** Settles after the latest call to `next`. @type {Promise<unknown>} */
  #queue = Promise.resolve();

  /** @param {unknown} inner @param {AbortSignal | null} [signal] */
  constructor(inner, signal) {
    this.inner = inner;
    this.position = this.inner.startToken();
    this.#signal = signal;
    this.#close = closeOnAbort(signal, inner);
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /** Waits for the next change set. Concurrent calls resolve in order. */
  next() {
    const next = this.#queue.then(() => this.#receive());
    this.#queue = next.catch(() => {});
    return next;
  }

  /** @returns {Promise<IteratorResult<T, void>>} */
  async #receive() {
    const value = await run(undefined, () => this.inner.recv(this.received));
    if (!this.#isClosed) this.#signal?.throwIfAborted();
    if (value === null) return { done: true, value: undefined };
    this.received += 1;
    this.position = value.token;
    return { done: false, value };
  }

  /** Called when a `for await` loop exits early. @returns {Promise<IteratorResult<T, void>>} */
  async return() {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Stops the iteration, including any pending wait. A consumer also releases its lease. */
  async close() {
    this.#isClosed = true;
    await this.inner.release();
    this.#close();
  }

  /** Supports `await using`. */
  [Symbol.asyncDispose]() {
    return this.close();
  }
}

/**
 * An iterator over committed changes, without gaps or duplicates. To resume after a change set,
 * pass its `token` as the `start` of a new watch.
 *
 * @extends {Feed<ChangeSet & { token: string }>}
 */
export class Watch extends Feed {
  /** The position after the changes received so far. Pass it as `start` to resume. */
  get token() {
    return this.position;
  }
}

/**
 * An iterator over changes, with a durable cursor for exactly-once processing. Among workers with
 * the same name, one receives changes while the others stand by.
 *
 * @extends {Feed<ChangeSet>}
 */
export class Consumer extends Feed {
  /**
   * Atomically commits `effects` and acknowledges all change sets received so far. Returns the
   * revision. Do not call this while `next()` is pending.
   *
   * After a `Conflict`, the change sets are delivered again. Throws `FailedPrecondition` if another
   * worker took over.
   *
   * @param {TransactionBuilder} [effects]
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async commit(effects = undefined, options = {}, ...extra) {
    const { signal } = checkOptions('commit', options, ['signal'], extra);
    if (effects !== undefined && !(effects instanceof TransactionBuilder)) {
      typeError(effects, 'TransactionBuilder', 'effects');
    }
    const builder = effects && TransactionBuilder.unwrap(effects);
    return run(signal, (abort) => this.inner.commit(builder, this.received, abort));
  }
}
