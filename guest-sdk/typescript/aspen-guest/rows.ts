// Converts between objects and the arrays of values that `aspen:function/tables` exchanges.
//
// Guarantees that the declared type selects each JavaScript type. Out of scope: checking scalars,
// which the host does for far less fuel. It also stores a whole `number` as an integer if the
// schema says so.
import { encodeRow } from './record.ts';
import { fromUtf8, refuse, toUtf8, within } from './values.ts';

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
  /** The names in the schema, in snake case as in the other SDKs. */
  readonly stored: string[];
  readonly columns: Column[];
  /** Converts the values in a message. It is generated, because a loop would cost more fuel. */
  readonly read: (values: unknown[]) => any;
  readonly #fields: Fields;
  /** The default of each field, as the host receives it, or null. */
  readonly #defaults: unknown[];

  constructor(fields: Fields, isNested = false) {
    const all = Object.values(fields);
    this.names = Object.keys(fields);
    this.columns = all.map((field) => (field instanceof Column ? field : field.column));
    this.#defaults = all.map((field) =>
      field instanceof Column ? null : convert(field.column.write, field.value),
    );
    this.#fields = fields;
    this.stored = this.names.map(snakeCase);
    // A nested record is stored in the order of the bytes of its names.
    const keys = this.stored.map((name) => String.fromCharCode(...toUtf8(name)));
    if (new Set(keys).size < keys.length)
      throw new TypeError(`two of the fields ${this.names.join(', ')} are the same in snake case`);
    const order = isNested ? [...keys].sort() : keys;
    const properties = this.names.map((name, at) => {
      const value = `values[${order.indexOf(keys[at]!)}]`;
      const key = name === '__proto__' ? '["__proto__"]' : JSON.stringify(name);
      return `${key}: ${this.columns[at]!.read ? `read${at}(${value})` : value}`;
    });
    const readers = all.map((_, at) => `read${at}`);
    const build = new Function(...readers, `return (values) => ({ ${properties.join()} })`);
    this.read = build(...this.columns.map(({ read }) => read));
  }

  /** Returns the fields as a schema lists them. */
  schema(renamed?: Map<string, unknown>): object[] {
    return this.names.map((name, at) => ({
      name: this.stored[at],
      type: this.columns[at]!.type,
      default: defaultOf(this.columns[at]!, this.#defaults[at]),
      renamed_from: renamed?.has(name) ? [snakeCase(renamed.get(name))] : undefined,
    }));
  }

  /** Like `read`, for the values of the fields at `positions`. */
  readSome(values: unknown[], positions: number[]): any {
    const row: Record<string, unknown> = {};
    for (let index = 0; index < positions.length; index += 1) {
      const at = positions[index]!;
      const { read } = this.columns[at]!;
      row[this.names[at]!] = read ? read(values[index]) : values[index];
    }
    return row;
  }

  /** Returns a migrated row as it will be read: with its defaults, and without other fields. */
  complete(row: any, positions = [...this.names.keys()]): any {
    const entries = positions.map((at) => {
      const name = this.names[at]!;
      const { type } = this.columns[at]!;
      const isOption = typeof type === 'object' && 'option' in type;
      const given = row[name] ?? undefined;
      const preset: any = isOption && name in row ? undefined : this.#fields[name]!.value;
      // Rows must not share a mutable default.
      const copy = typeof preset === 'object' ? (preset.slice?.() ?? { ...preset }) : preset;
      const isWide = /^(\{"option":)?"[su]64"/.test(JSON.stringify(type));
      return [name, isWide && given !== undefined ? BigInt(given) : (given ?? copy)];
    });
    return Object.fromEntries(entries);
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
    return this.#defaults[at];
  }
}

/** Returns a default as a schema states it. A timestamp is RFC 3339 text. */
function defaultOf({ type }: Column, value: unknown): unknown {
  if (typeof value !== 'bigint' || !JSON.stringify(type).includes('"timestamp"'))
    return toJson(value);
  const micros = ((value % 1000n) + 1000n) % 1000n;
  const text = new Date(Number((value - micros) / 1000n)).toISOString();
  return text.replace('Z', `${String(micros).padStart(3, '0')}Z`);
}

/** The message from the host that is being converted. Byte strings refer to it. */
let message: Uint8Array;

/** Parses a message from the host, and passes its JSON to `read`, which may convert its rows. */
export function receive<Result>(bytes: Uint8Array, read: (json: any) => Result): Result {
  const outer = message;
  message = bytes;
  try {
    return read(JSON.parse(fromUtf8(bytes.subarray(offsetAt(bytes, 0)))));
  } finally {
    message = outer;
  }
}

/** Converts a byte string in the current message. */
export function readBytes(span: [start: number, end: number]): Uint8Array {
  return new Uint8Array(message.subarray(span[0], span[1]));
}

/** Returns an element of an array of little-endian 32-bit offsets. */
export function offsetAt(bytes: Uint8Array, index: number): number {
  const at = 4 * index;
  return bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24);
}

/** Returns the stored name of a field: `unitPrice` is `unit_price`. */
export function snakeCase(name: unknown): string {
  const boundary = /(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])/g;
  return String(name).replace(boundary, '_').toLowerCase();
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
