// The fields of a table, and the conversion of an object to the array of values that the host takes.
//
// The engine decodes the rows that are read. Out of scope: checking scalars, which the host does
// for far less fuel.
import { native } from './native.ts';
import { encodeRow } from './record.ts';
import { type Type, asStored, checkedAt, hasFields, innerOf, memberOf } from './types.ts';
import { refuseInherited, snakeCase } from './types.ts';
import { Refusal, refuse, within } from './values.ts';

/** A conversion. It is `undefined` if values need none, which saves a function call per field. */
type Convert = ((value: any) => unknown) | undefined;

/** The type of a field, a parameter or a result whose values are `Value`. */
export class Column<Value = unknown> {
  /** Exists only for type inference. */
  declare readonly value: Value;
  readonly type: Type;
  readonly write: Convert;

  constructor(type: Type, write?: Convert) {
    this.type = type;
    this.write = write;
  }

  /** Sets the value of the field in new rows that are written without it. */
  default(value: Value): Defaulted<Value> {
    return { value, column: this };
  }

  /** Names a record, a variant, an enum or flags in the WIT, and so in generated clients. */
  named(name: string): Column<Value> {
    return new Column({ ...this.type, name }, this.write);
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
  /** The type of a row. Its fields are stored in snake case, as in the other SDKs. */
  readonly type: Type;
  readonly #layout;
  readonly #fields: Fields;
  /** The default of each field, as the host receives it, or null. */
  readonly #defaults: unknown[];

  constructor(fields: Fields) {
    const all = Object.values(fields);
    this.names = Object.keys(fields);
    this.columns = all.map((field) => (field instanceof Column ? field : field.column));
    this.#defaults = all.map((field) =>
      field instanceof Column ? null : convert(field.column.write, field.value),
    );
    this.#fields = fields;

    if (this.names.includes('__proto__')) throw new TypeError('a field cannot be named __proto__');
    for (const [name, field] of Object.entries(fields))
      if (name in Object.prototype && !(field instanceof Column)) refuseInherited(name);
    if (new Set(this.names.map(snakeCase)).size < this.names.length)
      throw new TypeError(`two of the fields ${this.names.join(', ')} are the same in snake case`);
    const member = (name: string, at: number) =>
      memberOf(name, this.columns[at]!.type, snakeCase(name));
    this.type = { kind: 'row', members: this.names.map(member) };
    this.#layout = native.compile(this.type);
  }

  /** Returns the type of a record with these fields. */
  toRecord(): Column<any> {
    const { members } = this.type;
    return new Column({ kind: 'record', members }, (object) => {
      const values = this.write(object, false);
      return Object.fromEntries(members.map(({ stored }, at) => [stored, values[at]]));
    });
  }

  /** Returns the fields as a schema lists them. */
  schema(renamed?: Map<string, unknown>, sqlTypes?: Map<string, unknown>): object[] {
    return this.type.members.map(({ key, stored, type }, at) => ({
      name: stored,
      type: schemaOf(type!),
      default: defaultOf(type!, this.#defaults[at]),
      renamed_from: renamed?.has(key) ? [snakeCase(renamed.get(key))] : undefined,
      sql_type: sqlTypes?.get(key),
    }));
  }

  /** Returns a migrated row as it will be read: with its defaults, and without other fields. */
  complete(row: any, positions = [...this.names.keys()]): any {
    const entries = positions.map((at) => {
      const name = this.names[at]!;
      const { type } = this.columns[at]!;
      const isOption = type.kind === 'option';
      const preset = isOption && name in row ? undefined : this.#fields[name]!.value;
      // This also copies the value, so rows do not share a mutable default.
      return [name, asStored(type, checkedAt(name, type, row[name] ?? preset))];
    });
    return Object.fromEntries(entries);
  }

  encode(row: unknown, hasDefaults: boolean): Uint8Array {
    const values = this.write(row, hasDefaults);
    return native.encodeRow(this.#layout, values) ?? encodeRow(values, this.names);
  }

  /** `known` lists the properties that are certainly not misspelled fields. */
  write(row: any, hasDefaults: boolean, known = this.names): unknown[] {
    if (typeof row !== 'object' || row === null) refuse(row, 'expected an object');
    const { names, columns } = this;
    const values = [];
    for (let at = 0; at < names.length; at += 1) {
      const value = row[names[at]!];
      if (value === undefined) {
        const usesDefault = this.#isOmitted(row, at, known) && hasDefaults;
        values[at] = usesDefault ? this.#defaults[at] : null;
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

  /** Returns false for a field that is `undefined` because it is an empty option. */
  #isOmitted(row: object, at: number, known: string[]): boolean {
    const name = this.names[at]!;
    if (name in row) return this.columns[at]!.type.kind !== 'option';
    if (!hasFields(row)) refuse(row, 'expected an object with fields');
    // As in a WIT record, an omitted field together with a surplus one suggests a typo.
    for (const key in row) {
      if (!known.includes(key)) throw new Refusal(`has the unknown field ${key} and no ${name}`);
    }
    return true;
  }
}

/**
 * Throws if a migration's result lacks a field, at any depth, in which the old value has something.
 * The type check accepts the omission of an option or a default, which would erase that.
 */
export function checkNothingOmitted(type: Type, value: any, old: any, path: string): void {
  if (typeof value !== 'object' || typeof old !== 'object' || !value || !old) return;
  switch (type.kind) {
    case 'option':
      return checkNothingOmitted(innerOf(type), value, old, path);
    case 'variant': {
      const payload = type.members.find(({ key }) => key === value.tag)?.type;
      if (payload && value.tag === old.tag) checkNothingOmitted(payload, value.val, old.val, path);
      return;
    }
    case 'list':
    case 'map':
    case 'tuple':
      // If the migration has added or removed items, they no longer correspond.
      if (value.length !== old.length && type.kind !== 'map') return;
      for (const key of Object.keys(value)) {
        const item = type.kind === 'tuple' ? type.members[Number(key)]!.type! : innerOf(type);
        const inner = type.kind === 'map' ? innerOf(item) : item;
        checkNothingOmitted(inner, value[key], old[key], `${path}[${key}]`);
      }
      return;
    case 'record':
      for (const { key, type: field } of type.members) {
        if (key in value) {
          checkNothingOmitted(field!, value[key], old[key], `${path}.${key}`);
        } else if (old[key] !== undefined) {
          const remedy = `return its old value, or ${key}: undefined to discard that`;
          throw new Refusal(`would lose a value: migrate has omitted ${path}.${key}; ${remedy}`);
        }
      }
  }
}

/** Applies a conversion, if there is one. */
export function convert(conversion: Convert, value: unknown): unknown {
  return conversion ? conversion(value) : value;
}

/** Returns a type in the notation of a schema. */
function schemaOf(type: Type): unknown {
  const { kind, members } = type;
  const types = members.map((member) => member.type && schemaOf(member.type));
  switch (kind) {
    case 'decimal':
      return { decimal: type.digits ?? null };
    case 'option':
    case 'list':
      return { [kind]: types.at(-1) };
    case 'map':
      return { map: schemaOf(innerOf(innerOf(type))) };
    case 'tuple':
      return { tuple: types };
    case 'enum':
    case 'flags':
      return { [kind]: members.map(({ stored }) => stored) };
    case 'record':
    case 'variant':
      return { [kind]: Object.fromEntries(members.map(({ stored }, at) => [stored, types[at]])) };
    default:
      return kind;
  }
}

/** Returns a default as a schema states it. A timestamp is RFC 3339 text. */
function defaultOf(type: Type, value: unknown): unknown {
  const { kind } = type.kind === 'option' ? innerOf(type) : type;
  if (typeof value !== 'bigint' || kind !== 'timestamp') return toJson(value);
  const micros = ((value % 1000n) + 1000n) % 1000n;
  const text = new Date(Number((value - micros) / 1000n)).toISOString();
  return text.replace('Z', `${String(micros).padStart(3, '0')}Z`);
}

/** Returns a default in the notation of a schema. The host refuses nonempty collections. */
function toJson(value: unknown): unknown {
  if (value instanceof Uint8Array)
    return Array.from(value, (byte) => byte.toString(16).padStart(2, '0')).join('');
  if (typeof value !== 'bigint' && typeof value !== 'number') return value ?? undefined;
  if (Object.is(value, -0)) return '-0';
  return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
}
