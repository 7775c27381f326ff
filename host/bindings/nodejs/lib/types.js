/**
 * Argument and result types. This module contains no runtime code.
 *
 * @module
 */

/**
 * A key or a value. A string is encoded as UTF-8.
 *
 * @typedef {string | Uint8Array | ArrayBuffer} Data
 */

/**
 * A key prefix, or the range from `start` (inclusive) to `end` (exclusive; unbounded if omitted).
 *
 * @typedef {Data | { start: Data, end?: Data }} Keys
 */

/**
 * The state to read: a consistent snapshot of all shards, a point in time, a revision of a single
 * shard, or the state of any replica that is at most `maxAgeMs` old. The default is the latest.
 *
 * @typedef {'snapshot' | Date | { revision: number } | { maxAgeMs: number }} ReadAt
 */

/**
 * A key's expected record or version. `undefined` means that the key does not exist.
 *
 * @typedef {Record | number | undefined} Expected
 */

/**
 * @typedef {object} Abortable
 * @property {AbortSignal | null | undefined} [signal] Cancels the operation. A write that was
 *   already sent may still be applied.
 */

/** @typedef {Abortable & { limit?: number, keysOnly?: boolean, at?: ReadAt }} ScanOptions */

/**
 * @typedef {object} WatchOptions
 * @property {string | number | Date | { revision: number }} [start] `'start'` (the oldest retained
 *   change), a time, a revision, or a token from a watch on the same range. The default is now.
 * @property {boolean} [before] Includes the previous record with each change.
 * @property {AbortSignal | null | undefined} [signal] Closes the stream.
 */

/**
 * A value with its metadata.
 *
 * @typedef {object} Record
 * @property {Buffer} value The value; empty in a scan with `keysOnly`.
 * @property {number} version The number of writes since the key was created, starting at 1.
 * @property {number} createRevision The shard revision at which the key was created.
 * @property {number} modRevision The shard revision at which the key was last modified.
 * @property {string} [lease] The ID of the lease that the key is attached to, such as `7:2`.
 */

/** @typedef {{ key: Buffer, record: Record }} Item */

/**
 * @typedef {object} ScanPage
 * @property {Item[]} items
 * @property {number} [revision] The read revision, if the range is on a single shard.
 * @property {string} [next] A token that resumes after the last item; absent on the last page.
 */

/**
 * A write that is durable on a quorum.
 *
 * @typedef {object} Written
 * @property {number} version
 * @property {number} revision The revision of the key's shard.
 */

/**
 * A change to one key.
 *
 * @typedef {object} Change
 * @property {Buffer} key
 * @property {Record} [before] The previous record, if it existed and `before` was requested.
 * @property {Record} [after] The new record; absent if the key was deleted.
 */

/**
 * The changes made by one commit on one shard.
 *
 * @typedef {object} ChangeSet
 * @property {number} shard
 * @property {number} revision
 * @property {number} timeMs The commit time, in Unix milliseconds.
 * @property {Change[]} changes
 */

/**
 * The result and effects that a call would have.
 *
 * @typedef {object} DryRun
 * @property {any} value The return value.
 * @property {{ key: Buffer, version?: number }[]} reads A missing key has no version.
 * @property {{ key: Buffer, value?: Buffer }[]} writes A deletion or a TTL change has no value.
 * @property {{ name: Buffer, timer?: Timer }[]} timers A cancellation has no timer.
 * @property {string[]} log The function's log lines.
 */

/**
 * A one-time or recurring function call.
 *
 * @typedef {object} Timer
 * @property {string} component
 * @property {Buffer} name
 * @property {string} function
 * @property {'pending' | 'failed' | 'paused'} state
 * @property {string} [error] Why the last run wrote nothing, if it failed.
 * @property {number} dueMs The due time, in Unix milliseconds.
 * @property {number} [everyMs] The interval between runs; absent for a one-time call.
 * @property {number} runs The number of runs so far.
 */

/**
 * A component's functions, by name.
 *
 * @typedef {{ [name: string]: (...args: any[]) => unknown }} Exports
 */

/**
 * Bounds on a field of a table: greater than, at least, less than, and at most.
 *
 * @template T
 * @typedef {{ gt?: T, gte?: T, lt?: T, lte?: T }} Range
 */

/**
 * Any of several values for a field of a table, like SQL's `IN`. The rows are merged in the order
 * of the fields that follow. A selection may have up to 10,000 combinations of values.
 *
 * @template T
 * @typedef {{ in: readonly NonNullable<T>[] }} AnyOf
 */

/**
 * Values for the leading fields `K` of a primary key or an index. They start with the tag, except
 * in a global or table-wide index, whose fields are given as `{ allTags: K }`. The value for a list
 * is one of its elements. Each may be an {@link AnyOf}, and the last may be a {@link Range} unless
 * it is for the tag.
 *
 * @template K
 * @typedef {K extends { allTags: infer Fields }
 *   ? Readonly<LaterConditions<Fields>>
 *   : K extends [infer First, ...infer Rest]
 *     ? readonly [NonNullable<First> | AnyOf<First>, ...LaterConditions<Rest>]
 *     : readonly unknown[]} Conditions
 */

/**
 * @template K
 * @typedef {K extends [infer Next, ...infer Rest]
 *   ? [] | [Range<Next>] | [Next | AnyOf<Next>, ...LaterConditions<Rest>]
 *   : []} LaterConditions
 */

/**
 * The number of rows in some groups, and the sum of a field over them.
 *
 * The sum is a bigint, the text of a decimal, or `undefined` for a count.
 *
 * @typedef {{ count: number, sum: any }} Total
 */

/**
 * One group of a count or sum. The key has the tag, unless the index is global or table-wide, and
 * the fields of the index.
 *
 * @template K
 * @typedef {Total & { key: K extends { allTags: infer Fields } ? Fields : K }} Group
 */

/**
 * An insert, update or delete.
 *
 * @template R
 * @typedef {object} RowChange
 * @property {Buffer} key The key under which the row is stored.
 * @property {number} shard
 * @property {number} revision
 * @property {R | undefined} before The previous row, unless it was not retained or has another
 *   version.
 * @property {R | undefined} after The new row; `undefined` for a delete.
 * @property {string} token The watch's token after this change.
 */

export {};
