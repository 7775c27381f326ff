// Converts between objects and the arrays of values that `aspen:function/tables` exchanges.
//
// Guarantees that the declared type selects each JavaScript type. Out of scope: checking scalars,
// which the host does for far less fuel. It also stores a whole `number` as an integer if the
// schema says so.
import { decodeItem, encodeItem, encodeRow } from './record.ts';
import { refuse, within } from './values.ts';

/** A conversion. It is `undefined` if values need none, which saves a function call per field. */
type Convert = ((value: any) => unknown) | undefined;

/** The type of a field whose values are `Value`. */
export class Column<Value = unknown> {
  /** Exists only for type inference. */
  declare readonly value: Value;
  /** The type in a schema. */
  readonly type: string | object;
  readonly read: Convert;
  readonly write: Convert;

  constructor(type: string | object, read?: Convert, write?: Convert) {
    this.type = type;
    this.read = read;
    this.write = write;
  }

  /** Sets the value of the field in rows that are written without it. */
  default(value: Value): Defaulted<Value> {
    return { value, column: this };
  }
}

/** A field with a default. It is not a `Column`, so it cannot be nested in another type. */
export type Defaulted<Value = unknown> = { readonly value: Value; readonly column: Column<Value> };

/** The fields of a table, by name. */
export type Fields = Record<string, Column | Defaulted>;

/** An object with the given fields. It may omit options and the fields of the type `Optional`. */
export type Shape<F extends Fields, Optional = never> = Flat<
  { -readonly [Name in Exclude<keyof F, Omissible<F, Optional>>]: F[Name]['value'] } & {
    -readonly [Name in Omissible<F, Optional>]?: F[Name]['value'];
  }
>;

type Omissible<F extends Fields, Optional> = {
  [Name in keyof F]: F[Name] extends Optional
    ? Name
    : undefined extends F[Name]['value']
      ? Name
      : never;
}[keyof F];

type Flat<T> = { [Name in keyof T]: T[Name] } & {};

/** The conversions for the fields of a table or a record. */
export class RowCodec {
  readonly names: string[];
  readonly columns: Column[];
  /** The default of each field, as the host receives it, or null. */
  readonly #defaults: unknown[];

  constructor(fields: Fields) {
    const all = Object.values(fields);
    this.names = Object.keys(fields);
    this.columns = all.map((field) => (field instanceof Column ? field : field.column));
    this.#defaults = all.map((field) =>
      field instanceof Column ? null : convert(field.column.write, field.value),
    );
  }

  /** Returns the fields as a schema lists them. */
  schema(renamed?: Map<string, unknown>): object[] {
    return this.names.map((name, at) => ({
      name,
      type: this.columns[at]!.type,
      default: toJson(this.#defaults[at]),
      renamed_from: renamed?.has(name) ? [renamed.get(name)] : undefined,
    }));
  }

  read(values: unknown[]): any {
    const { names, columns } = this;
    const row: Record<string, unknown> = {};
    for (let at = 0; at < names.length; at += 1) {
      const { read } = columns[at]!;
      row[names[at]!] = read ? read(values[at]) : values[at];
    }
    return row;
  }

  encode(row: unknown): Uint8Array {
    return encodeRow(this.write(row), this.names);
  }

  /** `known` lists the properties that are certainly not misspelled fields. */
  write(row: any, known = this.names): unknown[] {
    if (typeof row !== 'object' || row === null) refuse(row, 'expected an object');
    const { names, columns } = this;
    const values = [];
    for (let at = 0; at < names.length; at += 1) {
      const value = row[names[at]!];
      if (value === undefined) {
        values[at] = this.#missing(row, at, known);
        continue;
      }
      const { write } = columns[at]!;
      try {
        values[at] = write ? write(value) : value;
      } catch (error) {
        throw within(error, names[at]!);
      }
    }
    return values;
  }

  #missing(row: object, at: number, known: string[]): unknown {
    const name = this.names[at]!;
    const { type } = this.columns[at]!;
    if (name in row) {
      // An empty option that was read must stay empty when it is written back.
      if (typeof type === 'object' && 'option' in type) return null;
    } else {
      // As in a WIT record, an omitted field together with a surplus one suggests a typo.
      for (const key in row) {
        if (!known.includes(key)) refuse(row, `it has the unknown field ${key} and no ${name}`);
      }
    }
    const value = this.#defaults[at];
    // Migrated rows must not share a mutable default.
    return typeof value === 'object' && value !== null ? decodeItem(encodeItem(value)) : value;
  }
}

/** Applies a conversion, if there is one. */
export function convert(conversion: Convert, value: unknown): unknown {
  return conversion ? conversion(value) : value;
}

/** Returns a default in the notation of a schema. The host refuses nonempty collections. */
function toJson(value: unknown): unknown {
  if (value instanceof Uint8Array)
    return Array.from(value, (byte) => byte.toString(16).padStart(2, '0')).join('');
  if (typeof value !== 'bigint' && typeof value !== 'number') return value ?? undefined;
  if (Object.is(value, -0)) return '-0';
  return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
}
