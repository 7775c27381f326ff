/** @import { Signature } from './values.js' */
/** @typedef {{ inner: any, signature: Signature }} Opened */
/**
 * Decodes a native result, and throws the error that the function returned, if any.
 *
 * @param {string} component
 * @param {Signature} signature
 * @param {any} reply
 */
export function resultOf(component: string, { name, result }: Signature, { isError, value, effects }: any): any;
/**
 * A live query: the current result of a function, and then each new result. A slow reader skips to
 * the latest one. It is closed by `break`, by its signal, or when it is garbage collected.
 *
 * After an error of the function or `Unavailable`, iterate again to continue, or close it.
 *
 * @template T
 * @implements {AsyncIterableIterator<T, void, void>}
 */
export class Subscription<T> implements AsyncIterableIterator<T, void, void> {
    /**
     * Use `client.subscribe()`.
     *
     * @param {string} component
     * @param {AbortSignal | null | undefined} signal
     * @param {() => Promise<Opened>} open
     */
    constructor(component: string, signal: AbortSignal | null | undefined, open: () => Promise<Opened>);
    /** Waits for the next result. Concurrent calls resolve in order. */
    next(): Promise<IteratorResult<T, void>>;
    /** Called when a `for await` loop exits early. @returns {Promise<IteratorResult<T, void>>} */
    return(): Promise<IteratorResult<T, void>>;
    /** Stops the iteration, including any pending wait. */
    close(): Promise<void>;
    [Symbol.asyncIterator](): this;
    /** Supports `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
    #private;
}
export type Opened = {
    inner: any;
    signature: Signature;
};
import type { Signature } from './values.js';
