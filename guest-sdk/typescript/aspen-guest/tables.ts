// Typed tables with indexes, which the host maintains.
//
// The types of rows, keys and selections are inferred from the declaration. A rejected operation
// throws a `TableError` and writes nothing. Out of scope: key layout, index maintenance and schema
// checks, which are the host's work.
import { type Layout, native } from './native.ts';
import { encodeItem, encodeRow } from './record.ts';
import { type Column, type Defaulted, type Fields, RowCodec, type Shape } from './rows.ts';
import { checkNothingOmitted, convert } from './rows.ts';
import { type Signature, type Type, innerOf, memberOf, optionOf } from './types.ts';
import { snakeCase, typeOf } from './types.ts';
import { Refusal, isPlain, named, refuse, within } from './values.ts';

/** The numbers of the operations of `aspen:function/tables`. */
const [GET, INSERT, UPDATE, UPSERT, DELETE, SCAN, TOTAL, NEXT_ID, GET_MANY] = [
  0, 1, 2, 3, 4, 5, 6, 7, 8,
];
const [COUNT, GROUPS, DELETE_MANY, PATCH] = [9, 10, 11, 12];

/** The outputs that do not depend on the table. Counts and sums are read as their digits. */
const BOOLEAN = native.compile(typeOf('bool'));
const NUMBER = native.compile(typeOf('u32'));
const ID = native.compile(typeOf('u64'));
const COUNT_ONLY = native.compile(typeOf('tuple', typeOf('u32')));
const COUNT_AND_SUM = native.compile(typeOf('tuple', typeOf('decimal'), typeOf('decimal')));
const TABLE_NAME = native.compile(typeOf('tuple', typeOf('string')));

/** Pages start small, because a loop that writes discards the rest of each page. */
const PAGE_FIRST = 4;
const PAGE_MAX = 256;

/** The host takes this cursor to precede all rows. */
const START_CURSOR = [0];

/** The most keys or rows that the host reads in one operation. */
const KEYS_MAX = 1000;

/** The number of a table's fields whose projections are compiled at build time. */
const PREPARED_FIELDS_MAX = 32;

const declared = new Map<string, Source>();

/** @internal The schemas of the tables that have been declared. */
export const schemas: { name: string; previous?: object; [part: string]: unknown }[] = [];

/** @internal The export through which an upload runs the migration functions. */
export const MIGRATE: Signature = {
  key: 'aspenMigrate',
  name: 'aspen-migrate',
  params: typeOf('tuple', typeOf('bytes')),
  result: {
    kind: 'result',
    members: [memberOf('ok', typeOf('bytes')), memberOf('err', typeOf('string'))],
  },
};

/** The number of iterators so far. */
let iterators = 0n;

/**
 * Declares a table. Call it at the top level of a module.
 *
 * The result is a `Table` with one more method per index, which has the name of the index. Such a
 * method takes the tag, unless the index is global or table-wide, and then values for any number of
 * the index's leading fields. `{ in: [...] }` can take the place of each. It returns a `Select`, or
 * `Groups` for a count or sum.
 */
export function table<
  F extends Fields,
  Tag extends keyof F,
  const Key extends readonly (keyof F)[] = [],
  const Indexes extends Record<string, Index<keyof F>> = {},
  Old extends Fields = {},
>(name: string, declaration: Declaration<F, Tag, Key, Indexes, Old>): Typed<F, Tag, Key, Indexes> {
  if (native.isInCall()) throw new Error(`declare table ${name} at the top level of a module`);
  if (declared.has(name)) throw new Error(`two tables are named ${name}`);
  const { fields, tag, key = [], indexes = {}, version = 1, previous, migrate } = declaration;
  if (!previous !== !migrate) throw new TypeError(`table ${name} needs both previous and migrate`);
  const renamed = new Map(Object.entries(declaration.renamedFrom ?? {}));
  const sqlTypes = new Map(Object.entries(declaration.sqlTypes ?? {}));
  for (const field of [...renamed.keys(), ...sqlTypes.keys()])
    if (!Object.hasOwn(fields, field)) throw new TypeError(`table ${name} has no field ${field}`);
  const source = new Source(name, fields, renamed, previous, migrate);
  const result: any = new Table(source);
  const indexSchemas = Object.entries<Index<unknown>>(indexes).map(([index, options]) => {
    if (index in result) throw new TypeError(`index ${index} of ${name} has the name of a method`);
    const stored = snakeCase(index);
    source.indexNames.set(stored, index);
    if (options.count || options.sum) {
      const tags = options.global || options.tableWide ? [] : [tag];
      const by = [...tags, ...(options.count ?? options.by ?? [])] as string[];
      const aggregate = source.aggregate(by, options.sum as string | undefined);
      result[index] = (...equal: unknown[]) =>
        new Groups(aggregate, [stored, withNulls(equal), null, null]);
    } else {
      result[index] = (...equal: unknown[]) => new Select(queryOf(source, stored, equal));
    }
    return indexSchema(index, options);
  });
  declared.set(name, source);
  schemas.push({
    name,
    version,
    fields: source.codec.schema(renamed, sqlTypes),
    key: [tag, ...key].map(snakeCase),
    replicated: declaration.replicated,
    indexes: indexSchemas,
    previous: source.previous && { export: MIGRATE.name, fields: source.previous.schema() },
  });
  return result;
}

/** The schema of a table. Fields and indexes are stored under their names in snake case. */
export interface Declaration<F extends Fields, Tag, Key, Indexes, Old extends Fields> {
  /** The type of each field, from `t`. */
  fields: F;
  /** The first field of the primary key, which selects the shard: a string, integer or UUID. */
  tag: Tag;
  /** The remaining fields of the primary key. */
  key?: Key;
  /** Keep a copy on every shard, which calls with any tag can read. */
  replicated?: boolean;
  /** The indexes, counts and sums, by name. */
  indexes?: Indexes;
  /** For each renamed field, its name in earlier releases. */
  renamedFrom?: NoInfer<{ [Name in keyof F]?: string }>;
  /** For strings and timestamps, the type that SQL queries see, such as `'time'`. */
  sqlTypes?: NoInfer<{ [Name in keyof F]?: string }>;
  /** The version of the row type, by default 1. Only a migration increments it. */
  version?: number;
  /** The fields of the preceding version that `migrate` reads. */
  previous?: Old;
  /** Converts a row of the preceding version. The result must depend only on that row. */
  migrate?: NoInfer<(old: Shape<Old>) => Shape<F, Defaulted>>;
}

/** An index, a count or a sum. It has exactly one of `index`, `unique`, `count` and `sum`. */
export interface Index<Field> {
  /** The fields of an index. If one is a list, a row has an entry for each of its elements. */
  index?: readonly Field[];
  /** The fields of a unique index. Rows in which one of them is `undefined` never conflict. */
  unique?: readonly Field[];
  /** The fields by which rows are grouped and counted. `[]` counts the rows of each tag. */
  count?: readonly Field[];
  /** The integer or decimal field to sum. */
  sum?: Field;
  /** The fields by which a sum is grouped. */
  by?: readonly Field[];
  /** The numbers, dates, timestamps and enums that sort in descending order. */
  descending?: readonly Field[];
  /** Partition the entries by their first field instead of by the row's tag. */
  global?: boolean;
  /** Order the entries across all tags. Reading needs all shards, but writing a row does not. */
  tableWide?: boolean;
}

/**
 * Several values for one field of a selection, like SQL's `IN`. The rows of all values are merged
 * in the order of the fields that follow. A selection may have up to 10,000 combinations of values.
 */
export interface AnyOf<Value> {
  in: readonly Value[];
}

/** New values for some fields. `undefined` leaves a field unchanged; `null` empties an option. */
export type Changes<Row> = {
  [Name in keyof Row]?: Row[Name] | undefined | (undefined extends Row[Name] ? null : never);
};

/** The primary key or the unique index that a row violates. */
export interface Constraint {
  table: string;
  /** The name of the unique index, or `undefined` for the primary key. */
  index: string | undefined;
  /** The fields of the index or of the primary key. */
  fields: string[];
}

/** The type of a table's rows: `RowOf<typeof bookings>`. */
export type RowOf<T extends { row: Column }> = T['row']['value'];

declare const partial: unique symbol;

/** Some fields of a row. It cannot be written back, which would erase the other options. */
export type Projected<Row, Name extends keyof Row> = Pick<Row, Name> &
  ([keyof Row] extends [Name] ? unknown : { readonly [partial]?: 'only some fields were read' });

type Whole<Row> = Row & { readonly [partial]?: never };

/**
 * A rejected operation. If it is not caught, the call's writes are discarded: a function whose
 * error type is `string` returns the message as its error, and any other function faults.
 */
export class TableError extends Error {
  override name = 'TableError';
  /**
   * `invalid` if a value does not match the schema or exceeds a limit, `duplicate` if a primary key
   * or unique index has the values already, and `not-found` if the row to update does not exist.
   */
  readonly kind: 'invalid' | 'duplicate' | 'not-found';
  /** The violated constraint, if the kind is `duplicate`. */
  readonly constraint: Constraint | undefined;

  constructor(kind: TableError['kind'], message: string, constraint?: Constraint) {
    super(message);
    this.kind = kind;
    this.constraint = constraint;
  }
}

/** A declared table. `Key` starts with the tag. A `NewRow` may omit fields that have defaults. */
export class Table<Row, NewRow, Key extends unknown[]> {
  /** The type of a row, for a function's parameters and results: `t.list(bookings.row)`. */
  readonly row: Column<Row>;
  readonly #source: Source;

  constructor(source: Source) {
    this.row = source.codec.toRecord().named(source.name);
    this.#source = source;
  }

  /** Returns the row with this primary key. Changing the object does not change the table. */
  get(...key: Key): Row | undefined {
    const source = this.#source;
    return source.execute(GET, key, source.rowLayout);
  }

  /** Returns the row, or `undefined`, for each primary key. */
  getMany(keys: readonly Readonly<Key>[]): (Row | undefined)[] {
    return this.#source.getMany(keys);
  }

  /** Like `getMany`, but reads only these fields of each row. */
  getFields<Name extends keyof Row>(
    keys: readonly Readonly<Key>[],
    ...fields: Name[]
  ): (Projected<Row, Name> | undefined)[] {
    return this.#source.getMany(keys, this.#source.positions(fields));
  }

  /** Adds a row. Throws `duplicate` if its primary key exists. */
  insert(row: NewRow): void {
    this.#source.write(INSERT, row);
  }

  /**
   * Replaces the row with the same primary key. Throws `not-found` if there is none. Defaults do
   * not apply: an omitted option is empty, and any other omitted field is `invalid`.
   */
  update(row: Whole<Row>): void {
    this.#source.write(UPDATE, row);
  }

  /**
   * Sets some fields of the row with this primary key, without reading it. Throws `not-found` if
   * there is none. The fields of the primary key cannot change.
   */
  patch(...keyAndChanges: [...key: Key, changes: Changes<Row>]): void {
    this.#source.patch(keyAndChanges.slice(0, -1), keyAndChanges.at(-1));
  }

  /** Adds a row, or replaces the row with the same primary key. */
  upsert(row: Whole<NewRow>): void {
    this.#source.write(UPSERT, row);
  }

  /** Deletes the row with this primary key. Returns true if it existed. */
  delete(...key: Key): boolean {
    this.#source.writes += 1;
    return this.#source.execute(DELETE, key, BOOLEAN);
  }

  /** Returns the next number of the tag's sequence: 1, 2, 3, ... */
  nextId(tag: Key[0]): bigint {
    return this.#source.execute(NEXT_ID, [tag], ID);
  }

  /** Selects the rows whose primary key starts with these values, in the order of that key. */
  scan<Equal extends Prefix<Key>>(...equal: Equal): Select<Row, Next<Key, Equal>> {
    return new Select(queryOf(this.#source, null, equal));
  }

  /** @internal Returns the name of the table, and the input of `insert` for each row. */
  encodeInserts(rows: NewRow[]): [string, Uint8Array[]] {
    const { name, codec } = this.#source;
    return [name, rows.map((row) => named(name, () => codec.encode(row, true), row))];
  }
}

/** At most one lower and one upper bound. A field that is `undefined` is outside any bound. */
export interface Bounds<Value> {
  gt?: Value;
  gte?: Value;
  lt?: Value;
  lte?: Value;
}

/**
 * An immutable, iterable selection of rows, in the order of the index and then of the primary key.
 *
 * Rows are fetched on demand and each costs fuel, so use `limit` on data that grows. An iterator
 * visits each row that was selected when it started, once and with its current values, unless the
 * call has since deleted it or moved it out of the selection.
 *
 * As in SQL, the cursor, `skip` and `limit` apply in this order and in the final direction,
 * whichever method comes first. Reading throws `invalid` if a range is reversed, if a cursor is
 * from another selection, or if an index on a list is read without a value for it.
 */
export class Select<Row, Field = never> {
  readonly #query: Query;

  constructor(query: Query) {
    this.#query = query;
  }

  /** Selects the rows in which the next field is within bounds. */
  range(bounds: Bounds<Field>): Select<Row> {
    const [lower, upper] = rangeOf(bounds, this.#query.lower ?? this.#query.upper);
    return new Select({ ...this.#query, lower, upper });
  }

  /** Reads only these fields of each row, which costs less fuel. */
  fields<Name extends keyof Row>(...fields: Name[]): Select<Projected<Row, Name>, Field> {
    return new Select({ ...this.#query, positions: this.#query.source.positions(fields) });
  }

  /** Reverses the order. */
  reverse(): Select<Row, Field> {
    return new Select({ ...this.#query, reverse: !this.#query.reverse });
  }

  /** Skips the rows up to and including a cursor, if there is one. */
  after(cursor: Uint8Array | undefined): Select<Row, Field> {
    return new Select({ ...this.#query, cursor });
  }

  /** Skips rows. The host steps over their keys without reading them; a cursor is cheaper still. */
  skip(count: number): Select<Row, Field> {
    return new Select({ ...this.#query, skip: this.#query.skip + checkedCount(count, 'skip') });
  }

  /** Selects at most this many rows. */
  limit(count: number): Select<Row, Field> {
    const limit = Math.min(this.#query.limit, checkedCount(count, 'limit'));
    return new Select({ ...this.#query, limit });
  }

  /** Returns the number of rows, at the cost of their keys. A `count` index is cheaper for many. */
  count(): number {
    return this.#execute(COUNT, this.#query.limit);
  }

  /** Returns true if there is a row, without reading it. */
  exists(): boolean {
    return this.#execute(COUNT, Math.min(this.#query.limit, 1)) > 0;
  }

  /** Deletes the rows, and returns their number. */
  delete(): number {
    this.#query.source.writes += 1;
    return this.#execute(DELETE_MANY, this.#query.limit);
  }

  /** Returns the first row. */
  first(): Row | undefined {
    return new Scan<Row>(this.#query).read(1);
  }

  /** Returns all rows. */
  toArray(): Row[] {
    return new Scan<Row>(this.#query).readRows(Infinity);
  }

  /**
   * Returns up to `limit` rows, and a cursor for `after` if more rows follow. The cursor is valid
   * in later calls with the same index and direction.
   */
  page(limit: number): { rows: Row[]; cursor: Uint8Array | undefined } {
    if (limit === 0) return { rows: [], cursor: this.#cursorBeforeFirstRow() };
    const scan = new Scan<Row>(this.#query);
    const rows = scan.readRows(checkedCount(limit, 'limit'));
    return { rows, cursor: scan.more ? scan.cursor : undefined };
  }

  [Symbol.iterator](): Iterator<Row, undefined> {
    return new Scan<Row>(this.#query, (iterators += 1n)).rows();
  }

  #cursorBeforeFirstRow(): Uint8Array | undefined {
    const { cursor, skip } = this.#query;
    if (!this.exists()) return undefined;
    if (skip === 0) return cursor ?? Uint8Array.from(START_CURSOR);
    // This is the cursor of the last row that is skipped.
    return new Select({ ...this.#query, skip: skip - 1, limit: Infinity }).page(1).cursor;
  }

  #execute(operation: number, limit: number): number {
    const { source, index, equal, lower, upper, reverse, cursor, skip } = this.#query;
    const rows = limit === Infinity ? null : BigInt(limit);
    const input = [index, equal, lower, upper, reverse, rows, cursor ?? null, BigInt(skip)];
    return source.execute(operation, input, NUMBER);
  }
}

/** One group of a count or sum. */
export interface Group<Key, Sum> {
  /** The tag, unless the index is global or table-wide, and the fields of the index. */
  key: Key;
  /** The number of rows. */
  count: number;
  /** The exact sum, or `undefined` in a count. */
  sum: Sum;
}

/** A selection of the groups of a count or sum. Reading it scans the groups, not the rows. */
export class Groups<Field = never, Sum = bigint, Key = unknown> {
  readonly #aggregate: Aggregate;
  readonly #input: GroupsInput;

  constructor(aggregate: Aggregate, input: GroupsInput) {
    this.#aggregate = aggregate;
    this.#input = input;
  }

  /** Selects the groups in which the next field is within bounds. */
  range(bounds: Bounds<Field>): Groups<never, Sum, Key> {
    const [index, equal, lower, upper] = this.#input;
    return new Groups(this.#aggregate, [index, equal, ...rangeOf(bounds, lower ?? upper)]);
  }

  /** Returns the number of rows in the selected groups. */
  count(): number {
    return this.#aggregate.source.execute(TOTAL, this.#input, COUNT_ONLY)[0];
  }

  /** Returns the exact sum over the selected groups. Throws if the index is a count. */
  sum(): Sum {
    const { source, toSum } = this.#aggregate;
    if (!toSum) throw new TypeError(`${this.#input[0]} is a count; declare it with sum instead`);
    return toSum(source.execute(TOTAL, this.#input, COUNT_AND_SUM)[1]) as Sum;
  }

  /** Returns the selected groups that have rows, in the order of the index: at most 10,000. */
  groups(): Group<Key, Sum>[] {
    const { source, toSum, groups } = this.#aggregate;
    const found = source.execute(GROUPS, this.#input, groups);
    for (const group of found) {
      group.count = Number(group.count);
      group.sum = toSum?.(group.sum);
    }
    return found;
  }
}

/** @internal Converts `[table, [ROW...]]` of the previous version to `[ROW...]`. */
export function migrateRows(input: Uint8Array): Uint8Array {
  const [name] = native.decodeRows(TABLE_NAME, input);
  const source = declared.get(name);
  if (!source?.previous) throw `table ${name} has no migration function`;
  const batch = typeOf('tuple', typeOf('string'), typeOf('list', source.previous.type));
  const [, rows] = native.decodeRows(native.compile(batch), input);
  try {
    return encodeItem(rows.map((old: unknown) => source.migrate(old).values));
  } catch (error) {
    throw within(error, name);
  }
}

/** A table with the methods for its indexes. */
type Typed<F extends Fields, Tag, Key extends Names, Indexes> = {
  readonly [Name in keyof Indexes]: Selector<
    Shape<F>,
    Indexes[Name],
    [...(Indexes[Name] extends Tagless ? [] : [Tag]), ...By<Indexes[Name]>]
  >;
} & Table<Shape<F>, Shape<F, Defaulted>, ValuesOf<F, [Tag, ...Key]>>;

type Tagless = { global: true } | { tableWide: true };

/** The method for an index whose selections have the fields `List`. */
type Selector<Row, Options, List extends unknown[]> = <
  Equal extends Arguments<Options, Elements<Row, List>>,
>(
  ...equal: Equal
) => Options extends { count: unknown } | { sum: unknown }
  ? Groups<
      Next<Elements<Row, List>, Equal>,
      Options extends { sum: infer Summed } ? SumOf<Row[Summed & keyof Row]> : undefined,
      { [Name in List[number] & keyof Row]: Element<Row[Name]> }
    >
  : Select<Row, Next<Elements<Row, List>, Equal>>;

type Arguments<Options, Values> = Options extends { tableWide: true }
  ? [] | Prefix<Values, never>
  : Options extends { global: true }
    ? [] | Prefix<Values>
    : Prefix<Values>;

/** The values by which fields are selected. */
type Elements<Row, List extends unknown[]> = {
  [At in keyof List]: Element<Row[List[At] & keyof Row]>;
};

type Element<Value> = NonNullable<Value> extends (infer Item)[] ? Item : Value;

/** The sum of a decimal is a decimal. */
type SumOf<Value> = string extends Value ? string : bigint;

type Names = readonly unknown[];

/** The names of the fields of an index. */
type By<Options, Found = Options[keyof Options & ('index' | 'unique' | 'count' | 'by')]> =
  [Found] extends [never] ? [] : Extract<Found, Names>;

type ValuesOf<F extends Fields, List extends unknown[]> = {
  [At in keyof List]: F[List[At] & keyof F]['value'];
};

/** The nonempty prefixes of a tuple. The first value selects the shard, so it must be present. */
type Prefix<Values, Absent = undefined> = Values extends [infer First, ...infer Rest]
  ? [Match<First, Absent>] | [Match<First, Absent>, ...Prefix<Rest, never>]
  : never;

type Match<Value, Absent> = Exclude<Value, Absent> | AnyOf<NonNullable<Value>>;

/** The type of the value that follows a prefix. */
type Next<Values extends unknown[], Equal extends unknown[]> = NonNullable<Values[Equal['length']]>;

type Bound = [value: unknown, inclusive: boolean] | null;

interface Query {
  source: Source;
  index: string | null;
  equal: unknown[];
  lower: Bound;
  upper: Bound;
  reverse: boolean;
  skip: number;
  limit: number;
  /** The positions of the fields to read, unless all are wanted. */
  positions?: number[];
  cursor?: Uint8Array | undefined;
}

/** How the outputs of a count or sum are read. */
interface Aggregate {
  source: Source;
  toSum: ((digits: any) => unknown) | undefined;
  groups: Layout;
}

/** The input of a total. A page often has one per row, and an array costs less than a query. */
type GroupsInput = [index: string, equal: unknown[], lower: Bound, upper: Bound];

/** The layouts of the outputs that have several rows. */
interface ListLayouts {
  /** `[more, CURSORS, [ROW...]]` */
  page: Layout;
  /** A ROW or null for each key. */
  many: Layout;
}

/** The untyped operations on one table. */
class Source {
  readonly name: string;
  readonly codec: RowCodec;
  readonly previous: RowCodec | undefined;
  /** The layout of a ROW or null. */
  readonly rowLayout: Layout;
  /** The number of row writes so far, by which a scan detects that its page may be stale. */
  writes = 0;
  /** The declared name of each index, by its stored name. */
  readonly indexNames = new Map<string, string>();
  readonly #migrate: ((old: any) => unknown) | undefined;
  /** The former name of each renamed field. */
  readonly #renamed: Map<string, unknown>;
  /** The fields of both versions. `{ ...old }` may carry fields that the new version drops. */
  readonly #known: string[];
  /** The layouts for all fields, and for each list of positions that has been read. */
  readonly #layouts = new Map<string | undefined, ListLayouts>();

  constructor(
    name: string,
    fields: Fields,
    renamed: Map<string, unknown>,
    previous?: Fields,
    migrate?: (old: any) => unknown,
  ) {
    this.name = name;
    this.#renamed = renamed;
    this.codec = new RowCodec(fields);
    this.previous = previous && new RowCodec(previous);
    this.#migrate = migrate;
    this.#known = Object.keys({ ...fields, ...previous });
    this.rowLayout = native.compile(optionOf(this.#rowType()));
    // A call would spend more on compiling a layout than on reading 20 rows.
    this.layouts();
    for (const at of this.codec.names.slice(0, PREPARED_FIELDS_MAX).keys()) this.layouts([at]);
  }

  /** Returns the layouts for the fields at `positions`, or else for all fields. */
  layouts(positions?: number[]): ListLayouts {
    const key = positions?.join();
    if (!this.#layouts.has(key)) {
      const row = this.#rowType(positions);
      const page = typeOf('tuple', typeOf('bool'), typeOf('bytes'), typeOf('list', row));
      const many = typeOf('list', optionOf(row));
      this.#layouts.set(key, { page: native.compile(page), many: native.compile(many) });
    }
    return this.#layouts.get(key)!;
  }

  #rowType(positions?: number[]): Type {
    const { members } = this.codec.type;
    return {
      kind: 'row',
      members: positions?.map((at) => members[at]!) ?? members,
      previous: this.previous?.type,
      migrate: (old) => this.codec.complete(this.migrate(old).row, positions),
    };
  }

  /** Describes a count or sum whose groups have the fields `by`. */
  aggregate(by: string[], summed: string | undefined): Aggregate {
    const { members } = this.codec.type;
    const key = this.positions(by).map((at) => {
      const member = members[at]!;
      const required = requiredOf(member.type!);
      return required.kind === 'list' ? { ...member, type: innerOf(required) } : member;
    });
    const parts = [
      memberOf('key', { kind: 'row', members: key }),
      memberOf('count', typeOf('decimal')),
      memberOf('sum', typeOf('decimal')),
    ];
    const sum = summed && requiredOf(members[this.positions([summed])[0]!]!.type!);
    return {
      source: this,
      toSum: sum ? (sum.kind === 'decimal' ? String : BigInt) : undefined,
      groups: native.compile(typeOf('list', { kind: 'row', members: parts })),
    };
  }

  positions(fields: PropertyKey[]): number[] {
    return fields.map((field) => {
      const at = this.codec.names.indexOf(field as string);
      if (at < 0) throw new TypeError(`table ${this.name} has no field ${String(field)}`);
      return at;
    });
  }

  getMany(keys: readonly unknown[], positions?: number[]): any[] {
    let rows: any[] = [];
    while (rows.length < keys.length) {
      const batch = keys.slice(rows.length, rows.length + KEYS_MAX);
      const input = [batch, positions?.map(BigInt) ?? null];
      rows = rows.concat(this.execute(GET_MANY, input, this.layouts(positions).many));
    }
    return rows;
  }

  migrate(old: any): { row: unknown; values: unknown[] } {
    const row: any = this.#migrate!(old);
    try {
      const values = this.codec.write(row, true, this.#known);
      // The type check accepts the omission of an option or a default, which would erase a value.
      for (const { key: name, type } of this.codec.type.members) {
        const former = this.#renamed.get(name) as string | undefined;
        const source = [name, former].find((field) => field && old[field] !== undefined);
        if (!source) continue;
        if (name in row) {
          checkNothingOmitted(type!, row[name], old[source], name);
        } else {
          const remedy = `return ${name}: old.${source}, or ${name}: undefined to discard the value`;
          throw new Refusal(`would lose a value: migrate has omitted ${name}; ${remedy}`);
        }
      }
      return { row, values };
    } catch (error) {
      throw this.#tableError(error);
    }
  }

  write(operation: number, row: unknown): void {
    this.writes += 1;
    try {
      native.execute(this.name, operation, this.codec.encode(row, operation !== UPDATE), undefined);
    } catch (error) {
      throw this.#tableError(error);
    }
  }

  patch(key: unknown[], changes: any): void {
    this.writes += 1;
    const names = [];
    const positions = [];
    const values = [];
    try {
      if (!isPlain(changes)) refuse(changes, 'expected an object with the fields to change');
      for (const name of Object.keys(changes)) {
        const at = this.codec.names.indexOf(name);
        if (at < 0) refuse(changes, `it has the unknown field ${name}`);
        if (changes[name] === undefined) continue;
        names.push(name);
        positions.push(BigInt(at));
        try {
          values.push(convert(this.codec.columns[at]!.write, changes[name]));
        } catch (error) {
          throw within(error, name);
        }
      }
      const input = [key, positions, values];
      const encoded = native.encodeItem(input);
      // If a value cannot be encoded, this throws an error that names its field.
      if (!encoded) encodeRow(values, names);
      native.execute(this.name, PATCH, encoded ?? encodeItem(input), undefined);
    } catch (error) {
      throw this.#tableError(error);
    }
  }

  execute(operation: number, input: unknown[], output: Layout): any {
    try {
      return native.execute(this.name, operation, input, output);
    } catch (error) {
      // The engine leaves unusual and invalid values to the SDK's encoder.
      if (error !== null) throw this.#tableError(error);
    }
    try {
      return native.execute(this.name, operation, encodeItem(input), output);
    } catch (error) {
      throw this.#tableError(error);
    }
  }

  /** Converts the refusal of a value, or the host's rejection of an operation. */
  #tableError(error: any): unknown {
    if (error?.rejected === 'duplicate') {
      const { members } = this.codec.type;
      const declared = (name: string) => members.find(({ stored }) => stored === name)?.key ?? name;
      const index = this.indexNames.get(error.index) ?? error.index;
      const constraint = { table: this.name, index, fields: error.fields.map(declared) };
      return new TableError('duplicate', error.message, constraint);
    }
    if (error?.rejected) return new TableError(error.rejected, error.message);
    if (!(error instanceof Refusal)) return error;
    error.prepend(this.name);
    return new TableError('invalid', error.message);
  }
}

/** A position in a selection. */
class Scan<Row> {
  /** False if no rows follow the current page. */
  more = true;
  readonly #query: Query;
  /** The position before the current page. */
  #start: Uint8Array | undefined;
  #rows: Row[] = [];
  #cursors: Uint8Array | undefined;
  /** The number of rows of the page that have been read. */
  #count = 0;
  /** The size of the next page. */
  #limit: number;
  /** The number of rows between the start and the page. */
  #skip: number;
  /** The number of rows that may be read, counting from the start of the page. */
  #remaining: number;
  #writes: number;
  /** The number by which the host recognizes the pages of one iteration. */
  readonly #iterator: bigint | null;

  constructor(query: Query, iterator: bigint | null = null) {
    this.#iterator = iterator;
    this.#query = query;
    this.#start = query.cursor;
    this.#writes = query.source.writes;
    this.#limit = query.limit === Infinity ? PAGE_FIRST : query.limit;
    this.#skip = query.skip;
    this.#remaining = query.limit;
  }

  get cursor(): Uint8Array | undefined {
    if (this.#count === 0) return this.#start;
    const all = this.#cursors!;
    const offsets = new DataView(all.buffer);
    const offsetAt = (index: number) => offsets.getUint32(4 * index, true);
    return all.slice(offsetAt(this.#count - 1), offsetAt(this.#count));
  }

  *rows(): Generator<Row, undefined> {
    const { source } = this.#query;
    for (let first = this.read(); first; first = this.read()) {
      yield first;
      // Local variables are much faster than fields.
      const rows = this.#rows;
      const writes = this.#writes;
      let count = this.#count;
      while (count < rows.length && source.writes === writes) yield rows[count++]!;
      this.#count = count;
    }
  }

  /** Returns the next row. `limit` is the size of the next page, if one is needed. */
  read(limit?: number): Row | undefined {
    if (this.#writes !== this.#query.source.writes) this.#fetch(limit ?? 1);
    else if (this.#count === this.#rows.length && this.more) this.#fetch(limit ?? this.#limit);
    return this.#count < this.#rows.length ? this.#rows[this.#count++] : undefined;
  }

  /** Returns up to `limit` rows from the start. */
  readRows(limit: number): Row[] {
    let rows: Row[] = [];
    while (rows.length < limit && this.more) {
      this.#fetch(Math.min(limit - rows.length, KEYS_MAX));
      this.#count = this.#rows.length;
      rows = rows.length === 0 ? this.#rows : rows.concat(this.#rows);
    }
    return rows;
  }

  #fetch(wanted: number): void {
    const { source, index, equal, lower, upper, reverse, positions } = this.#query;
    const { cursor } = this;
    if (this.#count > 0) this.#skip = 0;
    this.#remaining -= this.#count;
    this.#start = cursor;
    this.#count = 0;
    this.#writes = source.writes;
    const limit = Math.min(wanted, this.#remaining);
    if (limit === 0) {
      this.more = false;
      this.#rows = [];
      return;
    }

    const input: unknown[] = [index, equal, lower, upper, reverse, BigInt(limit), cursor ?? null];
    input.push(this.#iterator, positions?.map(BigInt) ?? null, BigInt(this.#skip));
    const page = source.execute(SCAN, input, source.layouts(positions).page);
    this.#cursors = page[1];
    this.#rows = page[2];
    this.more = page[0] && this.#rows.length < this.#remaining;
    this.#limit = Math.min(4 * limit, PAGE_MAX);
  }
}

/** Returns the type inside an option, or the type itself. */
function requiredOf(type: Type): Type {
  return type.kind === 'option' ? innerOf(type) : type;
}

function checkedCount(count: number, name: string): number {
  if (!Number.isSafeInteger(count) || count < 0)
    refuse(count, 'expected a non-negative integer', name);
  return count;
}

function withNulls(equal: unknown[]): unknown[] {
  for (let at = 0; at < equal.length; at += 1) equal[at] ??= null;
  return equal;
}

function queryOf(source: Source, index: string | null, values: unknown[]): Query {
  const equal = withNulls(values);
  const limit = Infinity;
  return { source, index, equal, lower: null, upper: null, reverse: false, skip: 0, limit };
}

function rangeOf(bounds: Bounds<unknown>, earlier: Bound): [lower: Bound, upper: Bound] {
  const { gt, gte, lt, lte, ...unknown } = bounds;
  for (const name in unknown) throw new TypeError(`unknown bound ${name}; use gt, gte, lt or lte`);
  if (earlier) throw new TypeError('the selection already has a range');
  return [bound(gt, gte), bound(lt, lte)];
}

function bound(exclusive: unknown, inclusive: unknown): Bound {
  if (exclusive === undefined) return inclusive === undefined ? null : [inclusive, true];
  if (inclusive !== undefined) throw new TypeError('a range has at most one bound on each side');
  return [exclusive, false];
}

function indexSchema(name: string, options: Index<unknown>): object {
  const { index, unique, count, sum, by, descending, global, tableWide, ...unknown } = options;
  for (const option in unknown) throw new TypeError(`index ${name}: unknown option ${option}`);
  if ([index, unique, count, sum].filter(Boolean).length !== 1)
    throw new TypeError(`index ${name} needs exactly one of index, unique, count and sum`);
  if (by && !sum) throw new TypeError(`index ${name}: only a sum has the option by`);
  const kind = sum ? { sum: snakeCase(sum) } : index ? 'index' : unique ? 'unique' : 'count';
  const fields = (index ?? unique ?? count ?? by ?? []).map(snakeCase);
  const order = { descending: descending?.map(snakeCase), global, table_wide: tableWide };
  return { name: snakeCase(name), kind, fields, ...order };
}
