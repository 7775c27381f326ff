/** @import { Abortable, Data, Schedule } from './types.js' */
/** @import { Signature } from './values.js' */
/** Manages components and schedules. */
export class Functions {
    /** Use `client.functions` instead. @param {unknown} inner */
    constructor(inner: unknown);
    /**
     * Uploads a component, points `alias` to it, and returns its hash.
     *
     * @param {string} alias
     * @param {Uint8Array | ArrayBuffer} component
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<string>}
     */
    upload(alias: string, component: Uint8Array | ArrayBuffer, options?: Abortable): Promise<string>;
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
     * Schedules a call and returns the time of its first run, in Unix milliseconds.
     *
     * `first` is a delay in milliseconds or a time. The call repeats if `everyMs` (at least 1000) is
     * given. Replaces any schedule with the same name on the shard that owns `key`.
     *
     * @param {string} scheduleName
     * @param {string} component
     * @param {string} name
     * @param {readonly unknown[]} args
     * @param {Abortable & { key: Data, first?: number | Date, everyMs?: number }} options
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    schedule(scheduleName: string, component: string, name: string, args: readonly unknown[], options: Abortable & {
        key: Data;
        first?: number | Date;
        everyMs?: number;
    }): Promise<number>;
    /**
     * Cancels a schedule on the shard that owns `key`. Returns whether it existed.
     *
     * @param {string} name
     * @param {Data} key
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<boolean>}
     */
    unschedule(name: string, key: Data, options?: Abortable): Promise<boolean>;
    /**
     * Returns all schedules, sorted by name.
     *
     * @param {Abortable} [options]
     * @param {[]} extra
     * @returns {Promise<Schedule[]>}
     */
    schedules(options?: Abortable): Promise<Schedule[]>;
    /**
     * Looks up a function's signature, encodes its arguments, and passes both to `send`.
     *
     * @internal
     * @param {{ component: string, name: string, args: readonly unknown[], key: Data }} call
     * @param {AbortSignal | null | undefined} signal
     * @param {(target: object, signature: Signature) => Promise<any>} send
     */
    invoke({ component, name, args, key }: {
        component: string;
        name: string;
        args: readonly unknown[];
        key: Data;
    }, signal: AbortSignal | null | undefined, send: (target: object, signature: Signature) => Promise<any>): Promise<any>;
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
    #private;
}
import type { Abortable } from './types.js';
import type { Data } from './types.js';
import type { Schedule } from './types.js';
import type { Signature } from './values.js';
