/** Returns the path of the embedded store's library. */
export function embeddedLibrary(): string;
/**
 * Converts a native error, whose message is a JSON object, to the class named after its kind.
 *
 * @param {any} error
 * @returns {Error}
 */
export function toError(error: any): Error;
/**
 * Runs a native operation.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {(abort: any) => Promise<any>} work
 * @returns {Promise<any>}
 */
export function run(signal: AbortSignal | null | undefined, work: (abort: any) => Promise<any>): Promise<any>;
/**
 * Waits for `work`, or rejects when the signal aborts.
 *
 * @template T
 * @param {AbortSignal | null | undefined} signal
 * @param {Promise<T>} work
 * @returns {Promise<T>}
 */
export function unlessAborted<T>(signal: AbortSignal | null | undefined, work: Promise<T>): Promise<T>;
/**
 * Closes a native stream when the signal aborts, even if no read is pending.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {any} stream
 * @returns {() => void} Closes the stream now.
 */
export function closeOnAbort(signal: AbortSignal | null | undefined, stream: any): () => void;
export const native: any;
