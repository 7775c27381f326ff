// A shard for tests. Each call runs the built component in the engine of `aspen test`, with the
// fuel, memory and tag rules of a node.
//
// The harness keeps the keys, the time and the caller, and sends them with each call; Aspen's
// docs/design/aspen-test.md describes the protocol. Out of scope: replication and access control.
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';

import type { Declared } from './functions.ts';
import { decodeJson, encodeJson } from './json.ts';
import { type Bytes, toBytes } from './keys.ts';
import { decodeRecord, encodeRecord } from './record.ts';
import type { Entry, Versioned } from './store.ts';
import type { Table } from './tables.ts';
import { type Signature, type Tagged, type Type, checked, checkedAt, innerOf } from './types.ts';
import { named } from './values.ts';

/** The function returned its `err`. Nothing was written. */
export class Aborted extends Error {
  override name = 'Aborted';
  /** The value of the `err`. */
  readonly error: unknown;

  constructor(error: unknown) {
    super(typeof error === 'string' ? error : 'the function returned an error', { cause: error });
    this.error = error;
  }
}

/** The call threw an `Error`, ran out of fuel or exceeded a limit. Nothing was written. */
export class Faulted extends Error {
  override name = 'Faulted';
  /** The call log, including the stack trace of any exception. */
  readonly log: string[];

  constructor(message: string, log: string[]) {
    super(message);
    this.log = log;
  }
}

/** The prefix of the records in which the engine keeps TTLs and timers, in hex. */
const RESERVED = 'ff'.repeat(12);

type Args<Work> =
  Work extends Declared<infer Named, any>
    ? {} extends Named
      ? [args?: Named]
      : [args: Named]
    : Work extends (...args: infer Args) => unknown
      ? Args
      : never;
type Returned<Work> =
  Work extends Declared<any, infer Result>
    ? Result
    : Work extends (...args: never) => infer Result
      ? Awaited<Result>
      : never;
type Untyped = Record<string, (...args: unknown[]) => unknown>;

/**
 * An empty shard at revision 0 and time 0. `App` gives the calls their types:
 *
 *     import type * as app from './app.ts';
 *     const shard = new Harness<typeof app>();
 *     assert.equal(await shard.call('add', { name: 'hits', amount: 2n }), 2n);
 */
export class Harness<App = Untyped> {
  /** The revision of the last commit. */
  revision = 0n;
  /** The time of the next call, in milliseconds since 1970-01-01 UTC. */
  timeMs = 0;
  /** The random seed for the next call. It is incremented after each call. */
  seed = 0n;
  /** The caller's public key. */
  caller: Uint8Array = new Uint8Array(32);
  /** The caller's principal name. */
  principal: string | undefined;
  /** The caller's roles. */
  roles: string[] = [];
  /** The lines that the last call logged. */
  log: string[] = [];
  /** The fuel that the last call used. */
  fuel = 0;
  readonly #crossShard: boolean;
  readonly #records = new Map<string, WireRecord>();
  #last: Promise<unknown> = Promise.resolve();

  /** With `crossShard`, calls may use keys of any tag, as calls with `--cross-shard` do. */
  constructor({ crossShard = false, ...unknown }: { crossShard?: boolean } = {}) {
    for (const name in unknown) throw new TypeError(`unknown option ${name}`);
    this.#crossShard = crossShard;
  }

  /**
   * Calls an exported function and commits its writes. A declared function takes an object, like its
   * handler. Calls run in the order in which they are made. Rejects with `Aborted` or `Faulted`.
   */
  call<Name extends keyof App & string>(
    name: Name,
    ...args: Args<App[Name]>
  ): Promise<Returned<App[Name]>> {
    const result = this.#last.then(() => this.#call(name, args));
    this.#last = result.catch(() => {});
    // Return a separate promise, so that an unawaited rejection fails the test.
    return result.then((value) => value as Returned<App[Name]>);
  }

  /**
   * Advances the time. Keys expire and timers fire in order, each at its due time. Rejects with
   * `Faulted` if a timer's call faults or returns an error.
   */
  async advance(ms: number): Promise<void> {
    const done = this.#last.then(async () => {
      const until = this.timeMs + ms;
      for (;;) {
        const response = await this.#request({ op: 'advance', until_ms: `${until}` });
        this.timeMs = Number(response.time_ms ?? until);
        if (!response.time_ms) return;
        this.#apply(response);
      }
    });
    this.#last = done.catch(() => {});
    await done;
  }

  /**
   * Adds rows to a table and its indexes, and commits them as one revision. The rows may have any
   * tags. Rejects, and adds nothing, if a row is invalid or a duplicate.
   */
  async insert<NewRow>(table: Table<any, NewRow, any>, ...rows: NoInfer<NewRow>[]): Promise<void> {
    const [name, inputs] = table.encodeInserts(rows);
    const done = this.#last.then(async () => {
      this.#apply(await this.#request({ op: 'insert', table: name, rows: inputs.map(toHex) }));
    });
    this.#last = done.catch(() => {});
    await done;
  }

  /** Returns the time at which a timer is next due, if it exists. */
  timerDue(name: Bytes): number | undefined {
    const key = fromHex(`${RESERVED}01${toHex(toBytes(name))}`);
    return this.getJson<{ due_ms: number }>(key)?.due_ms;
  }

  /** Writes a key and commits it as a new revision. */
  put(key: Bytes, value: Bytes): void {
    const [name, bytes] = [toHex(toBytes(key)), toHex(toBytes(value, 'value'))];
    const old = this.#records.get(name);
    this.revision += 1n;
    this.#records.set(name, {
      key: name,
      value: bytes,
      version: `${BigInt(old?.version ?? 0) + 1n}`,
      create_revision: old?.create_revision ?? `${this.revision}`,
      mod_revision: `${this.revision}`,
    });
  }

  /** Writes a value in the record format, as `store.putAs` does. */
  putAs(key: Bytes, value: unknown): void {
    this.put(key, encodeRecord(value));
  }

  /** Writes a value as JSON, as `store.putJson` does. */
  putJson(key: Bytes, value: unknown): void {
    this.put(key, encodeJson(value));
  }

  /** Returns the value of a key. */
  get(key: Bytes): Uint8Array | undefined {
    return this.getVersioned(key)?.value;
  }

  /** Returns a value in the record format, as `store.getAs` does. */
  getAs<T = unknown>(key: Bytes): T | undefined {
    const value = this.get(key);
    return value && (decodeRecord(value) as T);
  }

  /** Reads a JSON value, as `store.getJson` does. */
  getJson<T = unknown>(key: Bytes): T | undefined {
    const value = this.get(key);
    return value && (decodeJson(value) as T);
  }

  /** Returns the value of a key with its version and revisions. */
  getVersioned(key: Bytes): Versioned | undefined {
    const record = this.#records.get(toHex(toBytes(key)));
    return (
      record && {
        value: fromHex(record.value),
        version: BigInt(record.version),
        createRevision: BigInt(record.create_revision),
        modRevision: BigInt(record.mod_revision),
      }
    );
  }

  /** Returns all keys that begin with `prefix`, in order. */
  scan(prefix: Bytes = ''): Entry[] {
    const start = toHex(toBytes(prefix));
    const keys = [...this.#records.keys()].filter((key) => key.startsWith(start) && key < RESERVED);
    keys.sort();
    return keys.map(fromHex).map((key) => ({ key, item: this.getVersioned(key)! }));
  }

  #request(message: object): Promise<CallResponse> {
    return request({
      ...message,
      records: [...this.#records.values()],
      revision: `${this.revision}`,
      time_ms: `${this.timeMs}`,
      seed: `${this.seed}`,
      caller: toHex(this.caller),
      principal: this.principal ?? null,
      roles: this.roles,
      cross_shard: this.#crossShard,
    });
  }

  #apply(response: CallResponse): void {
    this.seed = BigInt.asUintN(64, this.seed + 1n);
    this.log = response.log;
    this.fuel = response.fuel;
    this.revision = BigInt(response.revision);
    for (const record of response.written) this.#records.set(record.key, record);
    for (const key of response.deleted) this.#records.delete(key);
    if (response.fault !== null) throw new Faulted(response.fault, response.log);
  }

  async #call(name: string, args: unknown[]): Promise<unknown> {
    signatures ??= JSON.parse(readFileSync('build/functions.json', 'utf8')).functions;
    const signature = signatures!.find(({ key }) => key === name);
    if (!signature) throw new TypeError(`the component exports no function ${name}`);
    const { params, result } = signature;
    const values = params.kind === 'record' ? byName(params, args) : byPosition(params, args);
    const response = await this.#request({
      op: 'call',
      function: signature.name,
      args: params.members.map(({ type }, at) => toWire(type!, values[at])),
    });
    this.#apply(response);
    if (result === null) return undefined;
    const value = fromWire(result, response.result);
    if (result.kind !== 'result') return value;
    const { tag, val } = value as Tagged;
    if (tag === 'err') throw new Aborted(val);
    return val;
  }
}

type WireRecord = Record<'key' | 'value' | 'version' | 'create_revision' | 'mod_revision', string>;

interface CallResponse {
  result: unknown;
  time_ms?: string | null;
  fault: string | null;
  fuel: number;
  log: string[];
  revision: string;
  written: WireRecord[];
  deleted: string[];
}

let signatures: Signature[] | undefined;

function byName(params: Type, [args = {}, ...surplus]: unknown[]): unknown[] {
  if (surplus.length > 0) throw new TypeError('a declared function takes one object');
  const object: any = named('args', (value) => checked(params, value), args);
  return params.members.map(({ key }) => object[key]);
}

function byPosition({ members }: Type, args: unknown[]): unknown[] {
  if (args.length > members.length)
    throw new TypeError(`the function takes ${members.length} arguments`);
  return members.map(({ name, type }, at) => checkedAt(name, type!, args[at]));
}

async function request<Response>(message: object): Promise<Response> {
  const path = process.env.ASPEN_TEST_SOCKET;
  if (!path) throw new Error('Harness needs the engine: run the tests with `aspen test`');
  const socket = connect(path).setEncoding('utf8');
  socket.write(`${JSON.stringify(message)}\n`);
  let line = '';
  // Leaving the loop closes the socket.
  for await (const chunk of socket) {
    line += chunk;
    if (!line.endsWith('\n')) continue;
    const response = JSON.parse(line);
    if (response.refused) throw new Error(response.refused);
    return response;
  }
  throw new Error('`aspen test` closed the connection without a response');
}

// In both conversions the type says which shape the value has.

function toWire(type: Type, value: any): unknown {
  const { kind, members } = type;
  switch (kind) {
    case 'bool':
      return value;
    case 'f32':
    case 'f64': {
      const bytes = Buffer.alloc(8);
      bytes.writeDoubleBE(kind === 'f32' ? Math.fround(value) : value);
      return toHex(bytes);
    }
    case 'bytes':
      return toHex(value);
    case 'list':
      if (innerOf(type).kind === 'u8') return toHex(value);
      return value.map((item: unknown) => toWire(innerOf(type), item));
    case 'map':
      return Object.entries(value).map((entry) => toWire(innerOf(type), entry));
    case 'tuple':
      return members.map(({ type }, at) => toWire(type!, value[at]));
    case 'record':
      return Object.fromEntries(members.map((it) => [it.name, toWire(it.type!, value[it.key])]));
    case 'enum':
      return members.find(({ key }) => key === value)!.name;
    case 'flags':
      return members.filter(({ key }) => value[key]).map(({ name }) => name);
    case 'option':
      if (value === undefined) return { tag: 'none' };
      return { tag: 'some', val: toWire(innerOf(type), value) };
    case 'nested-option':
    case 'variant':
    case 'result': {
      const { name, type } = members.find(({ key }) => key === value.tag)!;
      return type ? { tag: name, val: toWire(type, value.val) } : { tag: name };
    }
    default:
      return `${value}`;
  }
}

function fromWire(type: Type, value: any): unknown {
  const { kind, members } = type;
  switch (kind) {
    case 'u8':
    case 'u16':
    case 'u32':
    case 's8':
    case 's16':
    case 's32':
      return Number(value);
    case 'u64':
    case 's64':
    case 'timestamp':
      return BigInt(value);
    case 'f32':
    case 'f64':
      return Buffer.from(value, 'hex').readDoubleBE();
    case 'bytes':
      return fromHex(value);
    case 'list':
      if (innerOf(type).kind === 'u8') return [...fromHex(value)];
      return value.map((item: unknown) => fromWire(innerOf(type), item));
    case 'map':
      return Object.fromEntries(value.map((entry: unknown) => fromWire(innerOf(type), entry)));
    case 'tuple':
      return members.map(({ type }, at) => fromWire(type!, value[at]));
    case 'record':
      return Object.fromEntries(members.map((it) => [it.key, fromWire(it.type!, value[it.name])]));
    case 'enum':
      return members.find(({ name }) => name === value)!.key;
    case 'flags':
      return Object.fromEntries(members.map(({ key, name }) => [key, value.includes(name)]));
    case 'option':
      return value.tag === 'none' ? undefined : fromWire(innerOf(type), value.val);
    case 'nested-option':
    case 'variant':
    case 'result': {
      const { key, type } = members.find(({ name }) => name === value.tag)!;
      return type ? { tag: key, val: fromWire(type, value.val) } : { tag: key };
    }
    default:
      return value;
  }
}

function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

function fromHex(hex: string): Uint8Array {
  return new Uint8Array(Buffer.from(hex, 'hex'));
}
