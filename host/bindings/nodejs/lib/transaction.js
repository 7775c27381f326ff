/**
 * Builder transactions and callback transactions.
 *
 * @module
 */
import { types } from 'node:util';

import {
  bytes,
  checkNoMore,
  checkOptions,
  expectationOf,
  limitOf,
  natural,
  rangeOf,
  typeError,
} from './arguments.js';
import { Closed } from './errors.js';
import { run, toError, unlessAborted } from './native.js';
import { dumpResult, loadResult } from './results.js';

/** @import { Abortable, Data, Expected, Keys } from './types.js' */

/** Collects expectations and writes, and commits them atomically. */
export class TransactionBuilder {
  /** @type {any} */
  #inner;

  /** Use `client.transaction()` instead. @param {unknown} inner */
  constructor(inner) {
    this.#inner = inner;
  }

  /** Returns the native builder. @internal @param {TransactionBuilder} builder */
  static unwrap(builder) {
    return builder.#inner;
  }

  /**
   * Requires a key to match a record from `get`, a version, or `undefined` (absent).
   *
   * @param {Data} key
   * @param {Expected} expected
   * @param {[]} extra
   */
  expect(key, expected, ...extra) {
    checkNoMore('expect', extra);
    return this.#add(() => this.#inner.expect(expectationOf(key, expected)));
  }

  /**
   * Requires that a key does not exist.
   *
   * @param {Data} key
   * @param {[]} extra
   */
  expectAbsent(key, ...extra) {
    checkNoMore('expectAbsent', extra);
    return this.expect(key, undefined);
  }

  /**
   * Requires that a single-shard range has not changed after revision `since`.
   *
   * @param {Keys} keys
   * @param {number} since
   * @param {[]} extra
   */
  expectUnchanged(keys, since, ...extra) {
    checkNoMore('expectUnchanged', extra);
    return this.#add(() => this.#inner.expectUnchanged(rangeOf(keys), natural(since, 'since')));
  }

  /**
   * Writes a key. The key expires after `ttlMs` or with `lease`, if either is given.
   *
   * @param {Data} key
   * @param {Data} value
   * @param {{ ttlMs?: number, lease?: string }} [options]
   * @param {[]} extra
   */
  put(key, value, options = {}, ...extra) {
    const { ttlMs, lease } = checkOptions('put', options, ['ttlMs', 'lease'], extra);
    return this.#add(() => this.#inner.put(bytes(key), bytes(value), ttlMs, lease));
  }

  /**
   * Deletes a key if it exists.
   *
   * @param {Data} key
   * @param {[]} extra
   */
  delete(key, ...extra) {
    checkNoMore('delete', extra);
    return this.#add(() => this.#inner.delete(bytes(key)));
  }

  /** @param {() => void} step */
  #add(step) {
    try {
      step();
    } catch (error) {
      throw toError(/** @type {any} */ (error));
    }
    return this;
  }

  /**
   * Commits and returns the revision. Throws `Conflict` if an expectation fails.
   *
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async commit(options = {}, ...extra) {
    const { signal } = checkOptions('commit', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.commit(abort));
  }
}

/** One transaction attempt. Reads are consistent per shard; writes are buffered until commit. */
export class Transaction {
  /** @type {any} */
  #inner;
  /** @type {AbortSignal | null | undefined} */
  #signal;

  /**
   * Use `client.transact()` instead.
   *
   * @param {unknown} inner
   * @param {AbortSignal | null} [signal]
   */
  constructor(inner, signal) {
    this.#inner = inner;
    this.#signal = signal;
  }

  /** Rejects any further use. @internal */
  end() {
    this.#inner = new Proxy(
      {},
      {
        get() {
          throw new Closed('the transaction has already finished; check for a missing `await`');
        },
      },
    );
  }

  /**
   * Returns a key's value, taking this transaction's writes into account.
   *
   * @param {Data} key
   * @param {[]} extra
   * @returns {Promise<Buffer | undefined>}
   */
  async get(key, ...extra) {
    checkNoMore('get', extra);
    return (await run(this.#signal, (abort) => this.#inner.get(bytes(key), abort))) ?? undefined;
  }

  /**
   * Returns up to `limit` key-value pairs from a range.
   *
   * @param {Keys} [keys]
   * @param {number} [limit]
   * @param {[]} extra
   * @returns {Promise<{ key: Buffer, value: Buffer }[]>}
   */
  async scan(keys = '', limit = undefined, ...extra) {
    checkNoMore('scan', extra);
    return run(this.#signal, (abort) => this.#inner.scan(rangeOf(keys), limitOf(limit), abort));
  }

  /**
   * Writes a key when the transaction commits.
   *
   * @param {Data} key
   * @param {Data} value
   * @param {[]} extra
   */
  put(key, value, ...extra) {
    checkNoMore('put', extra);
    this.#inner.put(bytes(key), bytes(value));
  }

  /**
   * Deletes a key when the transaction commits.
   *
   * @param {Data} key
   * @param {[]} extra
   */
  delete(key, ...extra) {
    checkNoMore('delete', extra);
    this.#inner.delete(bytes(key));
  }
}

/**
 * Runs `work` until an attempt commits, or fails with valid reads.
 *
 * @internal
 * @param {any} attempts
 * @param {(transaction: Transaction) => Promise<any>} work
 * @param {AbortSignal | null | undefined} signal
 * @param {Buffer} [args] Identifies a request that has an idempotency key.
 */
export async function transact(attempts, work, signal, args) {
  // A generator's body would not run, so an empty transaction would commit.
  if (typeof work !== 'function' || types.isGeneratorFunction(work))
    typeError(work, 'an async function', 'work');
  for (;;) {
    const inner = await run(signal, (abort) => attempts.begin(abort));
    const transaction = new Transaction(inner, signal);
    /** @type {{ value?: any, error?: unknown }} */
    let ended;
    try {
      ended = { value: await unlessAborted(signal, work(transaction)) };
    } catch (error) {
      signal?.throwIfAborted();
      ended = { error };
    } finally {
      transaction.end();
    }
    const hasFailed = 'error' in ended;
    const json = args && !hasFailed ? dumpResult(ended.value) : undefined;
    const [isDone, first] = args
      ? await run(signal, (abort) => attempts.endOnce(inner, args, json, abort))
      : [await run(signal, (abort) => attempts.end(inner, hasFailed, abort))];
    // Retry if the reads were invalidated, which may also have caused an error.
    if (!isDone) continue;
    if (typeof first === 'string') return loadResult(first);
    if (hasFailed) throw ended.error;
    return ended.value;
  }
}
