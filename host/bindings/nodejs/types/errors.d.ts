/**
 * Errors: one subclass of {@link AspenError} for each error kind.
 *
 * Only {@link OutcomeUnknown} can follow a write that was applied. An argument that cannot be
 * converted causes a `TypeError` or a `RangeError`.
 *
 * @module
 */
/** The base class of all Aspen errors. */
export class AspenError extends Error {
    /** @param {string} message */
    constructor(message: string);
}
/** An argument is invalid or exceeds a limit. */
export class InvalidArgument extends AspenError {
}
/** The cluster could not be reached in time. Nothing was written, so a retry is safe. */
export class Unavailable extends AspenError {
}
/** The alias, component, function or lease does not exist. */
export class NotFound extends AspenError {
}
/** The write may or may not have been applied. Repeat it only with its idempotency key. */
export class OutcomeUnknown extends AspenError {
}
/** The client is not authenticated or does not have the required permission. */
export class PermissionDenied extends AspenError {
}
/** A quota, budget or capacity limit was exceeded. */
export class ResourceExhausted extends AspenError {
}
/** The requested history is no longer retained. Restart from a new scan. */
export class Compacted extends AspenError {
}
/** The idempotency key was already used with different arguments. */
export class IdempotencyMismatch extends AspenError {
}
/** The operation is not possible in the current state; for example, the store is in use. */
export class FailedPrecondition extends AspenError {
}
/** The client, transaction or consumer is closed. */
export class Closed extends AspenError {
}
/** An unexpected error that indicates a bug or a version mismatch. */
export class Internal extends AspenError {
}
/** Keys have changed since they were read. Nothing was written. */
export class Conflict extends AspenError {
    /**
     * @param {string} message
     * @param {Buffer[]} keys
     */
    constructor(message: string, keys: Buffer[]);
    /** The conflicting keys, if known. */
    keys: Buffer<ArrayBufferLike>[];
}
/** The function returned an error. Nothing was written. */
export class FunctionError extends AspenError {
    /**
     * @param {string} message
     * @param {any} value
     */
    constructor(message: string, value: any);
    /** The error value that the function returned. */
    value: any;
}
/** The function panicked or exceeded a limit, such as its fuel. Nothing was written. */
export class FunctionFault extends AspenError {
    /**
     * @param {string} message
     * @param {string[]} log
     */
    constructor(message: string, log: string[]);
    /** The function's log lines. The last line gives the cause. */
    log: string[];
}
