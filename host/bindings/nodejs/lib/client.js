/**
 * The client and its data operations.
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
  rangeOf,
  readAtOf,
  startOf,
  typeError,
} from './arguments.js';
import { Component } from './component.js';
import { Functions, Leases, Timers } from './namespaces.js';
import { run, toError } from './native.js';
import { Consumer, Watch, paginate } from './streams.js';
import { Subscription, resultOf } from './subscription.js';
import { Table } from './tables.js';
import { Transaction, TransactionBuilder, transact } from './transaction.js';

/** @import { Methods } from './component.js' */
/** @import { Abortable, ChangeSet, Data, DryRun, Expected, Exports, Item } from './types.js' */
/** @import { Keys, ReadAt, Record, ScanOptions, ScanPage } from './types.js' */
/** @import { WatchOptions, Written } from './types.js' */

/**
 * A client for a cluster or an embedded store.
 *
 * Requests are retried until the client's timeout, and a retry never applies a write twice. Reads
 * are linearizable by default. An unknown option, an option of the wrong type or an extra argument
 * causes a `TypeError`.
 */
export class Client {
  /** @type {any} */
  #inner;

  /** Use `connect()` or `open()` instead. @param {unknown} inner @param {Functions} [functions] */
  constructor(inner, functions = new Functions(inner)) {
    this.#inner = inner;
    /** @readonly */
    this.functions = functions;
    /** @readonly */
    this.leases = new Leases(inner);
    /** @readonly */
    this.timers = new Timers(inner, this.functions);
  }

  /** Closes the connection or the embedded store. In-flight requests fail. */
  async close() {
    await run(undefined, () => this.#inner.close());
  }

  /** Supports `await using`. */
  [Symbol.asyncDispose]() {
    return this.close();
  }

  /**
   * Returns a client on the same connection, for one call or transaction. Within `retentionMs`
   * (default 24 hours), a repeat with the same key returns the first outcome, and a request with
   * other arguments throws `IdempotencyMismatch`.
   *
   * @param {Data} key
   * @param {{ retentionMs?: number }} [options]
   * @param {[]} extra
   * @returns {Client}
   */
  withIdempotencyKey(key, options = {}, ...extra) {
    const { retentionMs } = checkOptions('withIdempotencyKey', options, ['retentionMs'], extra);
    try {
      return new Client(this.#inner.withIdempotencyKey(bytes(key), retentionMs), this.functions);
    } catch (error) {
      throw toError(error);
    }
  }

  /**
   * Returns a key's record, or `undefined` if the key does not exist.
   *
   * @param {Data} key
   * @param {Abortable & { at?: ReadAt }} [options]
   * @param {[]} extra
   * @returns {Promise<Record | undefined>}
   */
  async get(key, options = {}, ...extra) {
    const { at, signal } = checkOptions('get', options, ['at', 'signal'], extra);
    const record = await run(signal, (abort) => this.#inner.get(bytes(key), readAtOf(at), abort));
    return record ?? undefined;
  }

  /**
   * Reads several keys atomically and returns their records in the same order.
   *
   * @param {readonly Data[]} keys
   * @param {Abortable & { at?: ReadAt }} [options]
   * @param {[]} extra
   * @returns {Promise<(Record | undefined)[]>}
   */
  async getMany(keys, options = {}, ...extra) {
    const { at, signal } = checkOptions('getMany', options, ['at', 'signal'], extra);
    if (!Array.isArray(keys)) typeError(keys, 'an array', 'keys');
    /** @type {(Record | null)[]} */
    const records = await run(signal, (abort) =>
      this.#inner.getMany(keys.map(bytes), readAtOf(at), abort),
    );
    return records.map((record) => record ?? undefined);
  }

  /**
   * Writes a key. The key expires after `ttlMs` or with `lease`, if either is given.
   *
   * @param {Data} key
   * @param {Data} value
   * @param {Abortable & { ttlMs?: number, lease?: string }} [options]
   * @param {[]} extra
   * @returns {Promise<Written>}
   */
  async put(key, value, options = {}, ...extra) {
    checkOptions('put', options, ['ttlMs', 'lease', 'signal'], extra);
    const { ttlMs, lease, signal } = options;
    return run(signal, (abort) => this.#inner.put(bytes(key), bytes(value), ttlMs, lease, abort));
  }

  /**
   * Deletes a key. Returns false if it did not exist.
   *
   * @param {Data} key
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<boolean>}
   */
  async delete(key, options = {}, ...extra) {
    const { signal } = checkOptions('delete', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.delete(bytes(key), abort));
  }

  /**
   * Deletes a range in batches, not atomically. Returns the number of keys deleted.
   *
   * @param {Keys} keys
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async deleteRange(keys, options = {}, ...extra) {
    const { signal } = checkOptions('deleteRange', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.deleteRange(rangeOf(keys), abort));
  }

  /**
   * Iterates over a range in key order. `at: 'snapshot'` reads one consistent snapshot.
   *
   * @param {Keys} [keys]
   * @param {ScanOptions & { reverse?: boolean }} [options]
   * @param {[]} extra
   * @returns {AsyncGenerator<Item, void, void>}
   */
  async *scan(keys = '', options = {}, ...extra) {
    checkOptions('scan', options, ['limit', 'reverse', 'keysOnly', 'at', 'signal'], extra);
    const scan = scanOf(keys, options);
    yield* paginate(options.signal, (abort) => this.#inner.scan(scan, abort));
  }

  /**
   * Like {@link Client.scan}, but resumes from a token, which supplies the range and direction.
   *
   * @param {string} token
   * @param {ScanOptions} [options]
   * @param {[]} extra
   * @returns {AsyncGenerator<Item, void, void>}
   */
  async *resumeScan(token, options = {}, ...extra) {
    checkOptions('resumeScan', options, ['limit', 'keysOnly', 'at', 'signal'], extra);
    const scan = resumedScanOf(token, options);
    yield* paginate(options.signal, (abort) => this.#inner.scan(scan, abort));
  }

  /**
   * Returns the first page of a range, with a continuation token that any client can use.
   *
   * @param {Keys} [keys]
   * @param {ScanOptions & { reverse?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<ScanPage>}
   */
  async scanPage(keys = '', options = {}, ...extra) {
    checkOptions('scanPage', options, ['limit', 'reverse', 'keysOnly', 'at', 'signal'], extra);
    const scan = scanOf(keys, options);
    return run(options.signal, (abort) => this.#inner.scanPage(scan, abort));
  }

  /**
   * Returns the page that follows a continuation token.
   *
   * @param {string} token
   * @param {ScanOptions} [options]
   * @param {[]} extra
   * @returns {Promise<ScanPage>}
   */
  async resumeScanPage(token, options = {}, ...extra) {
    checkOptions('resumeScanPage', options, ['limit', 'keysOnly', 'at', 'signal'], extra);
    const scan = resumedScanOf(token, options);
    return run(options.signal, (abort) => this.#inner.scanPage(scan, abort));
  }

  /**
   * Iterates over a key's retained changes, oldest first.
   *
   * @param {Data} key
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {AsyncGenerator<ChangeSet, void, void>}
   */
  async *versions(key, options = {}, ...extra) {
    const { signal } = checkOptions('versions', options, ['signal'], extra);
    yield* paginate(signal, (abort) => this.#inner.versions(bytes(key), abort));
  }

  /**
   * Watches a range for changes.
   *
   * @param {Keys} [keys]
   * @param {WatchOptions} [options]
   * @param {[]} extra
   * @returns {Promise<Watch>}
   */
  async watch(keys = '', options = {}, ...extra) {
    checkOptions('watch', options, ['start', 'before', 'signal'], extra);
    const { start, before = false, signal } = options;
    const inner = await run(signal, (abort) =>
      this.#inner.watch(rangeOf(keys), startOf(start), before, abort),
    );
    return new Watch(inner, signal);
  }

  /**
   * Returns a snapshot of a range, and a watch for every change after that snapshot.
   *
   * @param {Keys} [keys]
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<{ items: Item[], watch: Watch }>}
   */
  async scanAndWatch(keys = '', options = {}, ...extra) {
    const { signal } = checkOptions('scanAndWatch', options, ['signal'], extra);
    const [items, inner] = await run(signal, (abort) =>
      this.#inner.scanAndWatch(rangeOf(keys), abort),
    );
    return { items, watch: new Watch(inner, signal) };
  }

  /**
   * Returns a worker for the consumer `name`.
   *
   * A new consumer begins at `start`; an existing one resumes from its cursor. If the worker
   * crashes or its signal aborts, another takes over after `takeoverTimeoutMs` (default 10,000).
   *
   * @param {string} name
   * @param {Keys} [keys]
   * @param {WatchOptions & { takeoverTimeoutMs?: number }} [options]
   * @param {[]} extra
   * @returns {Promise<Consumer>}
   */
  async consumer(name, keys = '', options = {}, ...extra) {
    checkOptions('consumer', options, ['start', 'before', 'takeoverTimeoutMs', 'signal'], extra);
    const { start, before = false, takeoverTimeoutMs, signal } = options;
    const settings = { start: startOf(start), before, takeoverMs: takeoverTimeoutMs };
    const inner = await run(signal, (abort) =>
      this.#inner.consumer(name, rangeOf(keys), settings, abort),
    );
    return new Consumer(inner, signal);
  }

  /**
   * Returns a handle that reads a table's rows. Generated clients pass `schema`, the JSON of the
   * version and fields that they expect.
   *
   * @param {string} name
   * @param {{ schema?: string }} [options]
   * @param {[]} extra
   * @returns {Table<any, any, any, any>}
   */
  table(name, options = {}, ...extra) {
    const { schema } = checkOptions('table', options, ['schema'], extra);
    try {
      return new Table(this.#inner.table(name, schema));
    } catch (error) {
      throw toError(error);
    }
  }

  /**
   * Starts building a transaction. To use a callback instead, see {@link Client.transact}.
   *
   * Example: `await client.transaction().expect('stock', seen).put('stock', '6').commit()`
   *
   * @param {[]} extra
   */
  transaction(...extra) {
    checkNoMore('transaction', extra);
    return new TransactionBuilder(this.#inner.transaction());
  }

  /**
   * Runs `work` in a transaction, retrying on conflicts, and returns its result.
   *
   * `work` may run several times, so it should have no side effects outside the transaction. If it
   * throws, the transaction is aborted.
   *
   * @template T
   * @param {(transaction: Transaction) => Promise<T>} work
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<T>}
   */
  async transact(work, options = {}, ...extra) {
    const { signal } = checkOptions('transact', options, ['signal'], extra);
    return transact(this.#inner.attempts(), work, signal);
  }

  /**
   * Like {@link Client.transact}, for a client with an idempotency key. `args` identifies the
   * request. The result of `work` is stored. A repeat runs `work`, discards its writes and
   * its result or error, and returns the stored result.
   *
   * @template T
   * @param {Data} args
   * @param {(transaction: Transaction) => Promise<T>} work
   * @param {Abortable} [options]
   * @param {[]} extra
   * @returns {Promise<T>}
   */
  async transactOnce(args, work, options = {}, ...extra) {
    const { signal } = checkOptions('transactOnce', options, ['signal'], extra);
    return transact(this.#inner.attempts(), work, signal, bytes(args));
  }

  /**
   * Returns an object with a method for each function: `await seats.confirm(flight, id)`.
   * Generate `F` with `aspen function client-gen --lang typescript`.
   *
   * @template {Exports} F
   * @param {string} name
   * @param {[]} extra
   * @returns {Component<F> & Methods<F>}
   */
  component(name, ...extra) {
    checkNoMore('component', extra);
    return /** @type {any} */ (new Component(this, name));
  }

  /**
   * Calls a function exactly once, routed as it declares. A function without a declaration runs on
   * the shard that owns `key`, and can access any shard with `crossShard`.
   * Throws `FunctionError` if the function returns an error.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Abortable & { key?: Data, crossShard?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<any>}
   */
  async call(component, name, args, options = {}, ...extra) {
    checkOptions('call', options, ['key', 'crossShard', 'signal'], extra);
    const { key, crossShard, signal } = options;
    return this.#call({ component, name, args, key }, crossShard ? 'cross-shard' : 'call', signal);
  }

  /**
   * Calls a function if every expectation holds, and throws `Conflict` otherwise. `expect` is a
   * `Map` or an array of pairs; its keys must be on the call's shard.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Abortable & { key?: Data, expect: [Data, Expected][] | Map<Data, Expected> }} options
   * @param {[]} extra
   * @returns {Promise<any>}
   */
  async callIf(component, name, args, options, ...extra) {
    checkOptions('callIf', options, ['key', 'expect', 'signal'], extra);
    const { key, expect, signal } = options;
    // `Array.from` would treat a plain object as empty, and the call would be unconditional.
    if (!Array.isArray(expect) && !types.isMap(expect))
      typeError(expect, 'an array or Map', 'expect');
    const expected = Array.from(expect, (pair) =>
      Array.isArray(pair) ? expectationOf(pair[0], pair[1]) : typeError(pair, 'a pair', 'expect'),
    );
    return this.#call({ component, name, args, key }, 'call', signal, undefined, expected);
  }

  /**
   * Runs a read-only function, routed as in {@link Client.call}. A cross-shard query reads one
   * snapshot of all shards.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Abortable & { key?: Data, at?: ReadAt, crossShard?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<any>}
   */
  async query(component, name, args, options = {}, ...extra) {
    checkOptions('query', options, ['key', 'at', 'crossShard', 'signal'], extra);
    const { key, at, crossShard, signal } = options;
    const kind = crossShard ? 'cross-shard-query' : 'query';
    return this.#call({ component, name, args, key }, kind, signal, at);
  }

  /**
   * Runs {@link Client.query} as a live query, which yields each new result.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Abortable & { key?: Data, crossShard?: boolean }} [options]
   * @param {[]} extra
   * @returns {Subscription<any>}
   */
  subscribe(component, name, args, options = {}, ...extra) {
    checkOptions('subscribe', options, ['key', 'crossShard', 'signal'], extra);
    const { key, crossShard = false, signal } = options;
    return new Subscription(component, signal, () =>
      this.functions.invoke({ component, name, args, key }, signal, async (target, signature) => ({
        inner: await run(signal, () => this.#inner.subscribe(target, crossShard)),
        signature,
      })),
    );
  }

  /**
   * Returns the result and effects that {@link Client.call} would have, without applying them.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Abortable & { key?: Data, crossShard?: boolean }} [options]
   * @param {[]} extra
   * @returns {Promise<DryRun>}
   */
  async dryRun(component, name, args, options = {}, ...extra) {
    checkOptions('dryRun', options, ['key', 'crossShard', 'signal'], extra);
    const { key, crossShard, signal } = options;
    const kind = crossShard ? 'cross-shard-dry-run' : 'dry-run';
    return this.#call({ component, name, args, key }, kind, signal);
  }

  /**
   * @param {{ component: string, name: string, args: readonly unknown[], key?: Data }} call
   * @param {string} kind
   * @param {AbortSignal | null | undefined} signal
   * @param {ReadAt} [at]
   * @param {object[]} [expected]
   */
  #call(call, kind, signal, at, expected = []) {
    return this.functions.invoke(call, signal, async (target, signature) => {
      const reply = await run(signal, (abort) =>
        this.#inner.call(target, kind, readAtOf(at), expected, abort),
      );
      return resultOf(call.component, signature, reply);
    });
  }
}

/** @param {Keys} keys @param {ScanOptions & { reverse?: boolean }} options */
function scanOf(keys, { limit, reverse = false, keysOnly = false, at }) {
  return { range: rangeOf(keys), limit: limitOf(limit), reverse, keysOnly, at: readAtOf(at) };
}

/** @param {unknown} token @param {ScanOptions} options */
function resumedScanOf(token, options) {
  // The last page has no token. Accepting its `undefined` would scan the whole store.
  if (typeof token !== 'string') typeError(token, 'string', 'token');
  return { ...scanOf('', options), token };
}
