/**
 * Table reads. Out of scope: keys, indexes and schema checks, which the native module handles.
 *
 * @module
 */
import { binary, checkNoMore, checkOptions, isObject, limitOf } from './arguments.js';
import { natural, readAtOf, startOf, typeError } from './arguments.js';
import { run } from './native.js';
import { Feed, paginate } from './streams.js';
import { camels } from './values.js';

/** @import { Abortable, Conditions, Group, ReadAt, RowChange } from './types.js' */
/** @import { Total, WatchOptions } from './types.js' */

/**
 * The rows of a table, in the order of an index or of the primary key.
 *
 * @template R The row type.
 * @template K The types of the fields that it selects by, as a tuple.
 */
export class Index {
  /** @protected @type {any} */
  inner;
  #name;

  /** Use {@link Table.index}. @param {unknown} inner @param {string} [name] */
  constructor(inner, name) {
    this.inner = inner;
    this.#name = name;
  }

  /**
   * Iterates over the selected rows. The first `skip` are omitted, and only their keys are read.
   *
   * @param {Conditions<K> | []} [conditions]
   * @param {Abortable & { limit?: number, skip?: number, reverse?: boolean,
   *   at?: ReadAt }} [options]
   * @param {[]} extra
   * @returns {AsyncGenerator<R, void, void>}
   */
  async *scan(conditions = [], options = {}, ...extra) {
    checkOptions('scan', options, ['limit', 'skip', 'reverse', 'at', 'signal'], extra);
    const { limit, skip = 0, reverse, at, signal } = options;
    const selection = {
      ...selectionOf(conditions, this.#name),
      limit: limitOf(limit),
      skip: natural(skip, 'skip', 2 ** 32 - 1),
      reverse,
    };
    for await (const row of paginate(signal, () => this.inner.scan(selection, readAtOf(at)))) {
      yield fromNative(row.value);
    }
  }

  /**
   * Counts up to `limit` selected rows in one snapshot, by reading only their keys.
   *
   * @param {Conditions<K> | []} [conditions]
   * @param {Abortable & { limit?: number, at?: ReadAt }} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async count(conditions = [], options = {}, ...extra) {
    const { limit, at, signal } = checkOptions('count', options, ['limit', 'at', 'signal'], extra);
    const selection = { ...selectionOf(conditions, this.#name), limit: limitOf(limit) };
    return run(signal, (abort) => this.inner.count(selection, readAtOf(at), abort));
  }

  /**
   * Returns whether any row is selected.
   *
   * @param {Conditions<K> | []} [conditions]
   * @param {Abortable & { at?: ReadAt }} [options]
   * @param {[]} extra
   * @returns {Promise<boolean>}
   */
  async exists(conditions = [], options = {}, ...extra) {
    const { at, signal } = checkOptions('exists', options, ['at', 'signal'], extra);
    return (await this.count(conditions, { limit: 1, at, signal })) > 0;
  }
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
export class Table extends Index {
  /**
   * Returns the row with a primary key, or `undefined` if there is none.
   *
   * @param {Readonly<K>} key
   * @param {Abortable & { at?: ReadAt }} [options]
   * @param {[]} extra
   * @returns {Promise<R | undefined>}
   */
  async get(key, options = {}, ...extra) {
    const { at, signal } = checkOptions('get', options, ['at', 'signal'], extra);
    const values = Array.isArray(key) ? key.map(scalar) : typeError(key, 'an array', 'key');
    return fromNative(await run(signal, (abort) => this.inner.get(values, readAtOf(at), abort)));
  }

  /**
   * Returns a secondary index.
   *
   * @template {keyof I & string} N
   * @param {N} name
   * @param {[]} extra
   * @returns {Index<R, I[N]>}
   */
  index(name, ...extra) {
    checkNoMore('index', extra);
    if (typeof name !== 'string') typeError(name, 'string', 'name');
    return new Index(this.inner, name);
  }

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
  async total(name, conditions = [], options = {}, ...extra) {
    const { at, signal } = checkOptions('total', options, ['at', 'signal'], extra);
    const [count, sum] = await run(signal, (abort) =>
      this.inner.total(selectionOf(conditions, name), readAtOf(at), abort),
    );
    return { count, sum: sum ?? undefined };
  }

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
  async groups(name, conditions = [], options = {}, ...extra) {
    const { at, signal } = checkOptions('groups', options, ['at', 'signal'], extra);
    const groups = await run(signal, (abort) =>
      this.inner.groups(selectionOf(conditions, name), readAtOf(at), abort),
    );
    return fromNative(groups);
  }

  /**
   * Watches a range of the primary key.
   *
   * @param {Conditions<K> | []} [conditions]
   * @param {Omit<WatchOptions, 'before'>} [options]
   * @param {[]} extra
   * @returns {Promise<RowWatch<R>>}
   */
  async watch(conditions = [], options = {}, ...extra) {
    const { start, signal } = checkOptions('watch', options, ['start', 'signal'], extra);
    const inner = await run(signal, (abort) =>
      this.inner.watch(selectionOf(conditions), startOf(start), abort),
    );
    return new RowWatch(inner, signal);
  }
}

/**
 * An iterator over inserts, updates and deletes.
 *
 * @template R
 * @extends {Feed<RowChange<R>>}
 */
export class RowWatch extends Feed {
  /** Pass this as `start` to resume. A revision that was received in part is delivered again. */
  get token() {
    return this.position;
  }

  /** Waits for the next change. @returns {Promise<IteratorResult<RowChange<R>, void>>} */
  async next() {
    const next = await super.next();
    if (!next.done) {
      next.value.before = fromNative(next.value.before);
      next.value.after = fromNative(next.value.after);
    }
    return next;
  }
}

/** @param {unknown} conditions @param {string} [index] */
function selectionOf(conditions, index) {
  if (!Array.isArray(conditions)) return typeError(conditions, 'an array', 'conditions');
  const [equal, names] = [[...conditions], ['gt', 'gte', 'lt', 'lte']];
  const last = equal.at(-1);
  const isRange = isObject(last) && !('in' in last);
  const range = isRange ? checkOptions('range', equal.pop(), names, []) : {};
  return { index, equal: equal.map(condition), bounds: names.map((name) => scalar(range[name])) };
}

/** Converts a value, or `{ in: values }`. @param {unknown} value */
function condition(value) {
  if (!isObject(value) || !('in' in value)) return { values: [scalar(value)], isAnyOf: false };
  const values = checkOptions('condition', value, ['in'], []).in;
  if (!Array.isArray(values)) return typeError(values, 'an array', 'in');
  return { values: Array.from(values, scalar), isAnyOf: true };
}

/** Checks the value of a key or index field. @param {unknown} value */
function scalar(value) {
  if (value === undefined || value === null) return null;
  if (value instanceof Date) return value.toISOString();
  if (typeof value === 'string' && !value.isWellFormed())
    throw new TypeError('string contains an unpaired surrogate');
  if (['string', 'number', 'bigint', 'boolean'].includes(typeof value)) return value;
  return binary(value) ?? typeError(value, 'string, number, bigint, boolean or Uint8Array');
}

/** Converts a `JsDatum` of `src/records.rs`. @param {any} datum @returns {any} */
function fromNative(datum) {
  if (Array.isArray(datum)) return datum.map(({ value }) => fromNative(value));
  if (!isObject(datum)) return datum ?? undefined;
  const entries = /** @type {[string, unknown][]} */ (datum.entries);
  const names = camels(entries.map(([name]) => name));
  return Object.fromEntries(entries.map(([, value], at) => [names[at], fromNative(value)]));
}
