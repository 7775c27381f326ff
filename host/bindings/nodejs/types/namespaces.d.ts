/** @import { Abortable, Data, Timer } from './types.js' */
/** @import { Signature } from './values.js' */
/** Manages components. */
export class Functions {
    /** Use `client.functions` instead. @param {unknown} inner */
    constructor(inner: unknown);
    /**
     * Uploads a component, points `alias` to it, and returns its hash. The options confirm effects
     * that would otherwise prevent the deployment, as the flags of `aspen upload` do. Removing a
     * function or changing its signature needs `allowBreaking`. An interrupted upload either
     * completes or changes nothing.
     *
     * @param {string} alias
     * @param {Uint8Array | ArrayBuffer} component
     * @param {Abortable & { allowBreaking?: boolean, allowDataLoss?: boolean,
     *   allowFailingTimers?: boolean }} [options]
     * @param {[]} extra
     * @returns {Promise<string>}
     */
    upload(alias: string, component: Uint8Array | ArrayBuffer, options?: Abortable & {
        allowBreaking?: boolean;
        allowDataLoss?: boolean;
        allowFailingTimers?: boolean;
    }): Promise<string>;
    /**
     * Returns a component's function signatures in WIT syntax, and refreshes their cache.
     *
     * @param {string} component
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<string[]>}
     */
    describe(component: string, options?: Abortable): Promise<string[]>;
    /**
     * Looks up a function's signature, encodes its arguments, and passes both to `send`.
     *
     * @internal
     * @param {{ component: string, name: string, args: readonly unknown[], key?: Data }} call
     * @param {AbortSignal | null | undefined} signal
     * @param {(target: object, signature: Signature) => Promise<any>} send
     */
    invoke({ component, name, args, key }: {
        component: string;
        name: string;
        args: readonly unknown[];
        key?: Data;
    }, signal: AbortSignal | null | undefined, send: (target: object, signature: Signature) => Promise<any>): Promise<any>;
    #private;
}
/** Manages timers, which call functions later. Requires the `deploy` permission for the alias. */
export class Timers {
    /**
     * @internal
     * @param {any} inner
     * @param {Functions} functions
     */
    constructor(inner: any, functions: Functions);
    /**
     * Creates or replaces a timer, and returns its due time in Unix milliseconds.
     *
     * `name` is also the call's routing key. `first` is a delay in milliseconds or a time. The call
     * repeats if `everyMs` (at least 1000) is given.
     *
     * @param {string} component
     * @param {Data} name
     * @param {string} target The function to call.
     * @param {readonly unknown[]} args
     * @param {Abortable & { first?: number | Date, everyMs?: number }} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    set(component: string, name: Data, target: string, args: readonly unknown[], options?: Abortable & {
        first?: number | Date;
        everyMs?: number;
    }): Promise<number>;
    /**
     * Deletes a timer. Returns whether it existed.
     *
     * @param {string} component
     * @param {Data} name
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<boolean>}
     */
    cancel(component: string, name: Data, options?: Abortable): Promise<boolean>;
    /**
     * Makes a failed timer fire again. Returns false if there is no such failed timer.
     *
     * @param {string} component
     * @param {Data} name
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<boolean>}
     */
    retry(component: string, name: Data, options?: Abortable): Promise<boolean>;
    /**
     * Returns up to `limit` timers (default: 1000), sorted by component and name.
     *
     * @param {Abortable & { component?: string, failed?: boolean, limit?: number }} [options]
     * @param {[]} extra
     * @returns {Promise<Timer[]>}
     */
    list(options?: Abortable & {
        component?: string;
        failed?: boolean;
        limit?: number;
    }): Promise<Timer[]>;
    #private;
}
/** Manages leases. */
export class Leases {
    /** Use `client.leases` instead. @param {unknown} inner */
    constructor(inner: unknown);
    /**
     * Grants a lease on the shard that owns `key` and returns its ID, such as `7:2`.
     *
     * @param {Data} key
     * @param {number} ttlMs
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<string>}
     */
    grant(key: Data, ttlMs: number, options?: Abortable): Promise<string>;
    /**
     * Renews a lease for its full TTL.
     *
     * @param {string} lease
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<void>}
     */
    keepAlive(lease: string, options?: Abortable): Promise<void>;
    /**
     * Revokes a lease and deletes its keys. Returns the number of keys deleted.
     *
     * @param {string} lease
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    revoke(lease: string, options?: Abortable): Promise<number>;
    /**
     * Returns the milliseconds until a key expires, or `undefined` if it is absent or permanent.
     *
     * @param {Data} key
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<number | undefined>}
     */
    timeLeft(key: Data, options?: Abortable): Promise<number | undefined>;
    #private;
}
import type { Abortable } from './types.js';
import type { Data } from './types.js';
import type { Signature } from './values.js';
import type { Timer } from './types.js';
