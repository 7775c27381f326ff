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
    /** Use `connect()` or `open()` instead. @param {unknown} inner @param {Functions} [functions] */
    constructor(inner: unknown, functions?: Functions);
    /** @readonly */
    readonly functions: Functions;
    /** @readonly */
    readonly leases: Leases;
    /** @readonly */
    readonly timers: Timers;
    /** Closes the connection or the embedded store. In-flight requests fail. */
    close(): Promise<void>;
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
    withIdempotencyKey(key: Data, options?: {
        retentionMs?: number;
    }): Client;
    /**
     * Returns a key's record, or `undefined` if the key does not exist.
     *
     * @param {Data} key
     * @param {Abortable & { at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<Record | undefined>}
     */
    get(key: Data, options?: Abortable & {
        at?: ReadAt;
    }): Promise<Record | undefined>;
    /**
     * Reads several keys atomically and returns their records in the same order.
     *
     * @param {readonly Data[]} keys
     * @param {Abortable & { at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<(Record | undefined)[]>}
     */
    getMany(keys: readonly Data[], options?: Abortable & {
        at?: ReadAt;
    }): Promise<(Record | undefined)[]>;
    /**
     * Writes a key. The key expires after `ttlMs` or with `lease`, if either is given.
     *
     * @param {Data} key
     * @param {Data} value
     * @param {Abortable & { ttlMs?: number, lease?: string }} [options]
     * @param {[]} extra
     * @returns {Promise<Written>}
     */
    put(key: Data, value: Data, options?: Abortable & {
        ttlMs?: number;
        lease?: string;
    }): Promise<Written>;
    /**
     * Deletes a key. Returns false if it did not exist.
     *
     * @param {Data} key
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<boolean>}
     */
    delete(key: Data, options?: Abortable): Promise<boolean>;
    /**
     * Deletes a range in batches, not atomically. Returns the number of keys deleted.
     *
     * @param {Keys} keys
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    deleteRange(keys: Keys, options?: Abortable): Promise<number>;
    /**
     * Iterates over a range in key order. `at: 'snapshot'` reads one consistent snapshot.
     *
     * @param {Keys} [keys]
     * @param {ScanOptions & { reverse?: boolean }} [options]
     * @param {[]} extra
     * @returns {AsyncGenerator<Item, void, void>}
     */
    scan(keys?: Keys, options?: ScanOptions & {
        reverse?: boolean;
    }): AsyncGenerator<Item, void, void>;
    /**
     * Like {@link Client.scan}, but resumes from a token, which supplies the range and direction.
     *
     * @param {string} token
     * @param {ScanOptions} [options]
     * @param {[]} extra
     * @returns {AsyncGenerator<Item, void, void>}
     */
    resumeScan(token: string, options?: ScanOptions): AsyncGenerator<Item, void, void>;
    /**
     * Returns the first page of a range, with a continuation token that any client can use.
     *
     * @param {Keys} [keys]
     * @param {ScanOptions & { reverse?: boolean }} [options]
     * @param {[]} extra
     * @returns {Promise<ScanPage>}
     */
    scanPage(keys?: Keys, options?: ScanOptions & {
        reverse?: boolean;
    }): Promise<ScanPage>;
    /**
     * Returns the page that follows a continuation token.
     *
     * @param {string} token
     * @param {ScanOptions} [options]
     * @param {[]} extra
     * @returns {Promise<ScanPage>}
     */
    resumeScanPage(token: string, options?: ScanOptions): Promise<ScanPage>;
    /**
     * Iterates over a key's retained changes, oldest first.
     *
     * @param {Data} key
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {AsyncGenerator<ChangeSet, void, void>}
     */
    versions(key: Data, options?: Abortable): AsyncGenerator<ChangeSet, void, void>;
    /**
     * Watches a range for changes.
     *
     * @param {Keys} [keys]
     * @param {WatchOptions} [options]
     * @param {[]} extra
     * @returns {Promise<Watch>}
     */
    watch(keys?: Keys, options?: WatchOptions): Promise<Watch>;
    /**
     * Returns a snapshot of a range, and a watch for every change after that snapshot.
     *
     * @param {Keys} [keys]
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<{ items: Item[], watch: Watch }>}
     */
    scanAndWatch(keys?: Keys, options?: Abortable): Promise<{
        items: Item[];
        watch: Watch;
    }>;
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
    consumer(name: string, keys?: Keys, options?: WatchOptions & {
        takeoverTimeoutMs?: number;
    }): Promise<Consumer>;
    /**
     * Returns a handle that reads a table's rows. Generated clients pass `schema`, the JSON of the
     * version and fields that they expect.
     *
     * @param {string} name
     * @param {{ schema?: string }} [options]
     * @param {[]} extra
     * @returns {Table<any, any, any, any>}
     */
    table(name: string, options?: {
        schema?: string;
    }): Table<any, any, any, any>;
    /**
     * Starts building a transaction. To use a callback instead, see {@link Client.transact}.
     *
     * Example: `await client.transaction().expect('stock', seen).put('stock', '6').commit()`
     *
     * @param {[]} extra
     */
    transaction(): TransactionBuilder;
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
    transact<T>(work: (transaction: Transaction) => Promise<T>, options?: Abortable): Promise<T>;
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
    transactOnce<T>(args: Data, work: (transaction: Transaction) => Promise<T>, options?: Abortable): Promise<T>;
    /**
     * Returns an object with a method for each function: `await seats.confirm(flight, id)`.
     * Generate `F` with `aspen function client-gen --lang typescript`.
     *
     * @template {Exports} F
     * @param {string} name
     * @param {[]} extra
     * @returns {Component<F> & Methods<F>}
     */
    component<F extends Exports>(name: string): Component<F> & Methods<F>;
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
    call(component: string, name: string, args: readonly unknown[], options?: Abortable & {
        key?: Data;
        crossShard?: boolean;
    }): Promise<any>;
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
    callIf(component: string, name: string, args: readonly unknown[], options: Abortable & {
        key?: Data;
        expect: [Data, Expected][] | Map<Data, Expected>;
    }): Promise<any>;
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
    query(component: string, name: string, args: readonly unknown[], options?: Abortable & {
        key?: Data;
        at?: ReadAt;
        crossShard?: boolean;
    }): Promise<any>;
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
    subscribe(component: string, name: string, args: readonly unknown[], options?: Abortable & {
        key?: Data;
        crossShard?: boolean;
    }): Subscription<any>;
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
    dryRun(component: string, name: string, args: readonly unknown[], options?: Abortable & {
        key?: Data;
        crossShard?: boolean;
    }): Promise<DryRun>;
    /** Supports `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
    #private;
}
import { Functions } from './namespaces.js';
import { Leases } from './namespaces.js';
import { Timers } from './namespaces.js';
import type { Data } from './types.js';
import type { Abortable } from './types.js';
import type { ReadAt } from './types.js';
import type { Record } from './types.js';
import type { Written } from './types.js';
import type { Keys } from './types.js';
import type { ScanOptions } from './types.js';
import type { Item } from './types.js';
import type { ScanPage } from './types.js';
import type { ChangeSet } from './types.js';
import type { WatchOptions } from './types.js';
import { Watch } from './streams.js';
import { Consumer } from './streams.js';
import { Table } from './tables.js';
import { TransactionBuilder } from './transaction.js';
import { Transaction } from './transaction.js';
import type { Exports } from './types.js';
import { Component } from './component.js';
import type { Methods } from './component.js';
import type { Expected } from './types.js';
import { Subscription } from './subscription.js';
import type { DryRun } from './types.js';
