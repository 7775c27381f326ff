/**
 * A key or a value. A string is encoded as UTF-8.
 */
export type Data = string | Uint8Array | ArrayBuffer;
/**
 * A key prefix, or the range from `start` (inclusive) to `end` (exclusive; unbounded if omitted).
 */
export type Keys = Data | {
    start: Data;
    end?: Data;
};
/**
 * The state to read: a consistent snapshot of all shards, a point in time, a revision of a single
 * shard, or the state of any replica that is at most `maxAgeMs` old. The default is the latest.
 */
export type ReadAt = "snapshot" | Date | {
    revision: number;
} | {
    maxAgeMs: number;
};
/**
 * A key's expected record or version. `undefined` means that the key does not exist.
 */
export type Expected = Record | number | undefined;
export type Abortable = {
    /**
     * Cancels the operation. A write that was
     * already sent may still be applied.
     */
    signal?: AbortSignal | null | undefined;
};
export type ScanOptions = Abortable & {
    limit?: number;
    keysOnly?: boolean;
    at?: ReadAt;
};
export type WatchOptions = {
    /**
     * `'start'` (the oldest retained
     * change), a time, a revision, or a token from a watch on the same range. The default is now.
     */
    start?: string | number | Date | {
        revision: number;
    } | undefined;
    /**
     * Includes the previous record with each change.
     */
    before?: boolean | undefined;
    /**
     * Closes the stream.
     */
    signal?: AbortSignal | null | undefined;
};
/**
 * A value with its metadata.
 */
export type Record = {
    /**
     * The value; empty in a scan with `keysOnly`.
     */
    value: Buffer;
    /**
     * The number of writes since the key was created, starting at 1.
     */
    version: number;
    /**
     * The shard revision at which the key was created.
     */
    createRevision: number;
    /**
     * The shard revision at which the key was last modified.
     */
    modRevision: number;
    /**
     * The ID of the lease that the key is attached to, such as `7:2`.
     */
    lease?: string | undefined;
};
export type Item = {
    key: Buffer;
    record: Record;
};
export type ScanPage = {
    items: Item[];
    /**
     * The read revision, if the range is on a single shard.
     */
    revision?: number | undefined;
    /**
     * A token that resumes after the last item; absent on the last page.
     */
    next?: string | undefined;
};
/**
 * A write that is durable on a quorum.
 */
export type Written = {
    version: number;
    /**
     * The revision of the key's shard.
     */
    revision: number;
};
/**
 * A change to one key.
 */
export type Change = {
    key: Buffer;
    /**
     * The previous record, if it existed and `before` was requested.
     */
    before?: Record | undefined;
    /**
     * The new record; absent if the key was deleted.
     */
    after?: Record | undefined;
};
/**
 * The changes made by one commit on one shard.
 */
export type ChangeSet = {
    shard: number;
    revision: number;
    /**
     * The commit time, in Unix milliseconds.
     */
    timeMs: number;
    changes: Change[];
};
/**
 * The result and effects that a call would have.
 */
export type DryRun = {
    /**
     * The return value.
     */
    value: any;
    /**
     * A missing key has no version.
     */
    reads: {
        key: Buffer;
        version?: number;
    }[];
    /**
     * A deletion or a TTL change has no value.
     */
    writes: {
        key: Buffer;
        value?: Buffer;
    }[];
    /**
     * A cancellation has no timer.
     */
    timers: {
        name: Buffer;
        timer?: Timer;
    }[];
    /**
     * The function's log lines.
     */
    log: string[];
};
/**
 * A one-time or recurring function call.
 */
export type Timer = {
    component: string;
    name: Buffer;
    function: string;
    state: "pending" | "failed" | "paused";
    /**
     * Why the last run wrote nothing, if it failed.
     */
    error?: string | undefined;
    /**
     * The due time, in Unix milliseconds.
     */
    dueMs: number;
    /**
     * The interval between runs; absent for a one-time call.
     */
    everyMs?: number | undefined;
    /**
     * The number of runs so far.
     */
    runs: number;
};
/**
 * A component's functions, by name.
 */
export type Exports = {
    [name: string]: (...args: any[]) => unknown;
};
/**
 * Bounds on a field of a table: greater than, at least, less than, and at most.
 */
export type Range<T> = {
    gt?: T;
    gte?: T;
    lt?: T;
    lte?: T;
};
/**
 * Any of several values for a field of a table, like SQL's `IN`. The rows are merged in the order
 * of the fields that follow. A selection may have up to 10,000 combinations of values.
 */
export type AnyOf<T> = {
    in: readonly NonNullable<T>[];
};
/**
 * Values for the leading fields `K` of a primary key or an index. They start with the tag, except
 * in a global or table-wide index, whose fields are given as `{ allTags: K }`. The value for a list
 * is one of its elements. Each may be an {@link AnyOf}, and the last may be a {@link Range} unless
 * it is for the tag.
 */
export type Conditions<K> = K extends {
    allTags: infer Fields;
} ? Readonly<LaterConditions<Fields>> : K extends [infer First, ...infer Rest] ? readonly [NonNullable<First> | AnyOf<First>, ...LaterConditions<Rest>] : readonly unknown[];
export type LaterConditions<K> = K extends [infer Next, ...infer Rest] ? [] | [Range<Next>] | [Next | AnyOf<Next>, ...LaterConditions<Rest>] : [];
/**
 * The number of rows in some groups, and the sum of a field over them.
 *
 * The sum is a bigint, the text of a decimal, or `undefined` for a count.
 */
export type Total = {
    count: number;
    sum: any;
};
/**
 * One group of a count or sum. The key has the tag, unless the index is global or table-wide, and
 * the fields of the index.
 */
export type Group<K> = Total & {
    key: K extends {
        allTags: infer Fields;
    } ? Fields : K;
};
/**
 * An insert, update or delete.
 */
export type RowChange<R> = {
    /**
     * The key under which the row is stored.
     */
    key: Buffer;
    shard: number;
    revision: number;
    /**
     * The previous row, unless it was not retained or has another
     * version.
     */
    before: R | undefined;
    /**
     * The new row; `undefined` for a delete.
     */
    after: R | undefined;
    /**
     * The watch's token after this change.
     */
    token: string;
};
