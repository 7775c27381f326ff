/** @import { Abortable, ChangeSet } from './types.js' */
/**
 * Opens a paginated native stream and yields its items.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {(abort: any) => Promise<any>} open
 * @returns {AsyncGenerator<any, void, void>}
 */
export function paginate(signal: AbortSignal | null | undefined, open: (abort: any) => Promise<any>): AsyncGenerator<any, void, void>;
/**
 * An iterator over change sets. It is closed when its `for await` loop exits, its signal aborts,
 * or it is garbage collected.
 *
 * @template T
 * @implements {AsyncIterableIterator<T, void, void>}
 */
export class Feed<T> implements AsyncIterableIterator<T, void, void> {
    /** @param {unknown} inner @param {AbortSignal | null} [signal] */
    constructor(inner: unknown, signal?: AbortSignal | null);
    /** @protected @type {any} */
    protected inner: any;
    /** The number of change sets returned so far. @protected */
    protected received: number;
    /** The resume token of a watch. @protected @type {string} */
    protected position: string;
    /** Waits for the next change set. Concurrent calls resolve in order. */
    next(): Promise<IteratorResult<T, void>>;
    /** Called when a `for await` loop exits early. @returns {Promise<IteratorResult<T, void>>} */
    return(): Promise<IteratorResult<T, void>>;
    /** Stops the iteration, including any pending wait. A consumer also releases its lease. */
    close(): Promise<void>;
    [Symbol.asyncIterator](): this;
    /** Supports `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
    #private;
}
/**
 * An iterator over committed changes, without gaps or duplicates. To resume after a change set,
 * pass its `token` as the `start` of a new watch.
 *
 * @extends {Feed<ChangeSet & { token: string }>}
 */
export class Watch extends Feed<ChangeSet & {
    token: string;
}> {
    /** @param {unknown} inner @param {AbortSignal | null} [signal] */
    constructor(inner: unknown, signal?: AbortSignal | null);
    /** The position after the changes received so far. Pass it as `start` to resume. */
    get token(): string;
}
/**
 * An iterator over changes, with a durable cursor for exactly-once processing. Among workers with
 * the same name, one receives changes while the others stand by.
 *
 * @extends {Feed<ChangeSet>}
 */
export class Consumer extends Feed<ChangeSet> {
    /** @param {unknown} inner @param {AbortSignal | null} [signal] */
    constructor(inner: unknown, signal?: AbortSignal | null);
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
    commit(effects?: TransactionBuilder, options?: Abortable): Promise<number>;
}
import type { ChangeSet } from './types.js';
import { TransactionBuilder } from './transaction.js';
import type { Abortable } from './types.js';
