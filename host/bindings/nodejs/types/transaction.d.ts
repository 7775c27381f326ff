/**
 * Runs `work` until an attempt commits, or fails with valid reads.
 *
 * @internal
 * @param {any} attempts
 * @param {(transaction: Transaction) => Promise<any>} work
 * @param {AbortSignal | null | undefined} signal
 * @param {Buffer} [args] Identifies a request that has an idempotency key.
 */
export function transact(attempts: any, work: (transaction: Transaction) => Promise<any>, signal: AbortSignal | null | undefined, args?: Buffer): Promise<any>;
/** @import { Abortable, Data, Expected, Keys } from './types.js' */
/** Collects expectations and writes, and commits them atomically. */
export class TransactionBuilder {
    /** Returns the native builder. @internal @param {TransactionBuilder} builder */
    static unwrap(builder: TransactionBuilder): any;
    /** Use `client.transaction()` instead. @param {unknown} inner */
    constructor(inner: unknown);
    /**
     * Requires a key to match a record from `get`, a version, or `undefined` (absent).
     *
     * @param {Data} key
     * @param {Expected} expected
     * @param {[]} extra
     */
    expect(key: Data, expected: Expected): this;
    /**
     * Requires that a key does not exist.
     *
     * @param {Data} key
     * @param {[]} extra
     */
    expectAbsent(key: Data): this;
    /**
     * Requires that a single-shard range has not changed after revision `since`.
     *
     * @param {Keys} keys
     * @param {number} since
     * @param {[]} extra
     */
    expectUnchanged(keys: Keys, since: number): this;
    /**
     * Writes a key. The key expires after `ttlMs` or with `lease`, if either is given.
     *
     * @param {Data} key
     * @param {Data} value
     * @param {{ ttlMs?: number, lease?: string }} [options]
     * @param {[]} extra
     */
    put(key: Data, value: Data, options?: {
        ttlMs?: number;
        lease?: string;
    }): this;
    /**
     * Deletes a key if it exists.
     *
     * @param {Data} key
     * @param {[]} extra
     */
    delete(key: Data): this;
    /**
     * Commits and returns the revision. Throws `Conflict` if an expectation fails.
     *
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    commit(options?: Abortable): Promise<number>;
    #private;
}
/** One transaction attempt. Reads are consistent per shard; writes are buffered until commit. */
export class Transaction {
    /**
     * Use `client.transact()` instead.
     *
     * @param {unknown} inner
     * @param {AbortSignal | null} [signal]
     */
    constructor(inner: unknown, signal?: AbortSignal | null);
    /** Rejects any further use. @internal */
    end(): void;
    /**
     * Returns a key's value, taking this transaction's writes into account.
     *
     * @param {Data} key
     * @param {[]} extra
     * @returns {Promise<Buffer | undefined>}
     */
    get(key: Data): Promise<Buffer | undefined>;
    /**
     * Returns up to `limit` key-value pairs from a range.
     *
     * @param {Keys} [keys]
     * @param {number} [limit]
     * @param {[]} extra
     * @returns {Promise<{ key: Buffer, value: Buffer }[]>}
     */
    scan(keys?: Keys, limit?: number): Promise<{
        key: Buffer;
        value: Buffer;
    }[]>;
    /**
     * Writes a key when the transaction commits.
     *
     * @param {Data} key
     * @param {Data} value
     * @param {[]} extra
     */
    put(key: Data, value: Data): void;
    /**
     * Deletes a key when the transaction commits.
     *
     * @param {Data} key
     * @param {[]} extra
     */
    delete(key: Data): void;
    #private;
}
import type { Data } from './types.js';
import type { Expected } from './types.js';
import type { Keys } from './types.js';
import type { Abortable } from './types.js';
