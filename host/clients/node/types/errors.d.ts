/**
 * Makes a class of an error that the Rust half throws: its text is an object in JSON.
 *
 * @internal
 * @param {any} error
 * @returns {Error}
 */
export function toError(error: any): Error;
/**
 * What can go wrong. Every error of the cluster is an {@link AspenError}; a value that a function cannot take is a `TypeError`
 * or a `RangeError`.
 *
 * @module
 */
/** An operation did not succeed. */
export class AspenError extends Error {
    /** @param {string} message */
    constructor(message: string);
}
/** No node answered in time. A write may still be applied, once. */
export class Unreachable extends AspenError {
}
/** The store in a directory cannot be opened: it is in use, corrupt, or of another version. */
export class OpenError extends AspenError {
}
/** The session ended during a write, and nobody knows whether it was applied. */
export class OutcomeUnknown extends AspenError {
}
/** The ticket's key lacks a permission, or no node knows the key. */
export class AccessDenied extends AspenError {
}
/** A key, a value or another argument is outside of its limits. Nothing was sent. */
export class InvalidRequest extends AspenError {
}
/** The cluster refused the request. Nothing was written. */
export class Refused extends AspenError {
}
/** There is no such component or function. */
export class NotFound extends AspenError {
}
/** Changes that were asked for are not kept any more: begin with a scan. */
export class Compacted extends AspenError {
}
/** The client is closed, or the transaction is over. A write that was in progress may still have been applied. */
export class Closed extends AspenError {
}
/** Inside of a transaction: what it read has changed. Let it pass, and the transaction runs again. */
export class Changed extends AspenError {
}
/** Keys have changed since they were read. Nothing was written. */
export class Conflict extends AspenError {
    /**
     * @param {string} message
     * @param {Buffer[]} keys
     */
    constructor(message: string, keys: Buffer[]);
    /** The keys. */
    keys: Buffer<ArrayBufferLike>[];
}
/** The function returned its error case. It wrote nothing. */
export class FunctionError extends AspenError {
    /**
     * @param {string} message
     * @param {any} value
     */
    constructor(message: string, value: any);
    /** What the function returned. */
    value: any;
}
/** The function failed: it panicked, or used all its fuel. It wrote nothing. */
export class FunctionFault extends AspenError {
    /**
     * @param {string} message
     * @param {string[]} log
     */
    constructor(message: string, log: string[]);
    /** The lines that the function logged; the last one tells the cause. */
    log: string[];
}
