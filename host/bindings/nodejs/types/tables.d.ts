/** @import { Abortable, Conditions, Group, ReadAt, RowChange } from './types.js' */
/** @import { Total, WatchOptions } from './types.js' */
/**
 * The rows of a table, in the order of an index or of the primary key.
 *
 * @template R The row type.
 * @template K The types of the fields that it selects by, as a tuple.
 */
export class Index<R, K> {
    /** Use {@link Table.index}. @param {unknown} inner @param {string} [name] */
    constructor(inner: unknown, name?: string);
    /** @protected @type {any} */
    protected inner: any;
    /**
     * Iterates over the selected rows. The first `skip` are omitted, and only their keys are read.
     *
     * @param {Conditions<K> | []} [conditions]
     * @param {Abortable & { limit?: number, skip?: number, reverse?: boolean,
     *   at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {AsyncGenerator<R, void, void>}
     */
    scan(conditions?: Conditions<K> | [], options?: Abortable & {
        limit?: number;
        skip?: number;
        reverse?: boolean;
        at?: ReadAt;
    }): AsyncGenerator<R, void, void>;
    /**
     * Counts up to `limit` selected rows in one snapshot, by reading only their keys.
     *
     * @param {Conditions<K> | []} [conditions]
     * @param {Abortable & { limit?: number, at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    count(conditions?: Conditions<K> | [], options?: Abortable & {
        limit?: number;
        at?: ReadAt;
    }): Promise<number>;
    /**
     * Returns whether any row is selected.
     *
     * @param {Conditions<K> | []} [conditions]
     * @param {Abortable & { at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<boolean>}
     */
    exists(conditions?: Conditions<K> | [], options?: Abortable & {
        at?: ReadAt;
    }): Promise<boolean>;
    #private;
}
/**
 * Reads and watches the rows of a table. Use `client.table(name)` or a generated client.
 *
 * @template [R=any] The row type.
 * @template [K=unknown[]] The types of the primary key, as a tuple.
 * @template [I={ [name: string]: unknown[] }] The same for each index.
 * @template [T={ [name: string]: unknown[] }] The same for each count and sum.
 * @extends {Index<R, K>}
 */
export class Table<R = any, K = unknown[], I = {
    [name: string]: unknown[];
}, T = {
    [name: string]: unknown[];
}> extends Index<R, K> {
    /** Use {@link Table.index}. @param {unknown} inner @param {string} [name] */
    constructor(inner: unknown, name?: string);
    /**
     * Returns the row with a primary key, or `undefined` if there is none.
     *
     * @param {Readonly<K>} key
     * @param {Abortable & { at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<R | undefined>}
     */
    get(key: Readonly<K>, options?: Abortable & {
        at?: ReadAt;
    }): Promise<R | undefined>;
    /**
     * Returns a secondary index.
     *
     * @template {keyof I & string} N
     * @param {N} name
     * @param {[]} extra
     * @returns {Index<R, I[N]>}
     */
    index<N extends keyof I & string>(name: N): Index<R, I[N]>;
    /**
     * Returns the count or sum `name` over the selected groups.
     *
     * @template {keyof T & string} N
     * @param {N} name
     * @param {Conditions<T[N]> | []} [conditions]
     * @param {Abortable & { at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<Total>}
     */
    total<N extends keyof T & string>(name: N, conditions?: Conditions<T[N]> | [], options?: Abortable & {
        at?: ReadAt;
    }): Promise<Total>;
    /**
     * Returns up to 10,000 selected groups of the count or sum `name`, in its order.
     *
     * @template {keyof T & string} N
     * @param {N} name
     * @param {Conditions<T[N]> | []} [conditions]
     * @param {Abortable & { at?: ReadAt }} [options]
     * @param {[]} extra
     * @returns {Promise<Group<T[N]>[]>}
     */
    groups<N extends keyof T & string>(name: N, conditions?: Conditions<T[N]> | [], options?: Abortable & {
        at?: ReadAt;
    }): Promise<Group<T[N]>[]>;
    /**
     * Watches a range of the primary key.
     *
     * @param {Conditions<K> | []} [conditions]
     * @param {Omit<WatchOptions, 'before'>} [options]
     * @param {[]} extra
     * @returns {Promise<RowWatch<R>>}
     */
    watch(conditions?: Conditions<K> | [], options?: Omit<WatchOptions, "before">): Promise<RowWatch<R>>;
}
/**
 * An iterator over inserts, updates and deletes.
 *
 * @template R
 * @extends {Feed<RowChange<R>>}
 */
export class RowWatch<R> extends Feed<RowChange<R>> {
    /** Pass this as `start` to resume. A revision that was received in part is delivered again. */
    get token(): string;
}
import type { Conditions } from './types.js';
import type { Abortable } from './types.js';
import type { ReadAt } from './types.js';
import type { Total } from './types.js';
import type { Group } from './types.js';
import type { WatchOptions } from './types.js';
import type { RowChange } from './types.js';
import { Feed } from './streams.js';
