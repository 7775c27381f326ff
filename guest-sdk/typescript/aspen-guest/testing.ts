// A shard in memory, to test functions with `npm test`, without a node.
//
// Has the rules of a real call. The function sees its own writes. Its return applies them at one new revision, whatever it
// throws discards them. The limits on keys, values and writes hold. All keys of a call have one tag, for keys of other tags
// may live on other shards. Leaves out fuel and memory: for those run the component on a node.
//
// `test.mjs` puts the functions at the end of this file in the place of a node's.
import type { Entry, Page, Versioned } from 'aspen:function/store@0.1.1';

const KEY_BYTES_MAX = 1024;
const VALUE_BYTES_MAX = 1 << 20;
const WRITES_MAX = 1024;
const WRITES_BYTES_MAX = 4 << 20;
const KEYS_ASKED_MAX = 1024;
const PAGE_ENTRIES_MAX = 1000;
const PAGE_BYTES = 1 << 20;
const LOG_LINES_MAX = 64;
const LOG_LINE_BYTES_MAX = 256;

/** A node would end the call here. */
export class CallEnded extends Error {}

/** A key as text of one letter for each byte, which sorts as the bytes do. */
type Letters = string;

let running: Harness | undefined;

/** A shard in memory. At first it is empty: revision 0, time 0, seed 0, an all-zero caller. */
export class Harness {
  revision = 0n;
  timeMs = 0n;
  seed = 0n;
  caller = new Uint8Array(32);
  principal: string | undefined;
  roles: string[] = [];
  /** The lines that the last call logged. */
  log: string[] = [];
  readonly #isAcross: boolean;
  readonly #records = new Map<Letters, Versioned>();
  #writes = new Map<Letters, Uint8Array | undefined>();
  #firstKey: Letters | undefined;
  #ended: CallEnded | undefined;

  /** With `across` calls may use keys of any tag, as a call with `--across` does. */
  constructor({ across = false } = {}) {
    this.#isAcross = across;
  }

  /** Calls a function as a node does, and applies its writes unless it throws. */
  call<Args extends unknown[], Result>(work: (...args: Args) => Result, ...args: Args): Result {
    if (running) throw new Error('a function cannot call another one through the harness');
    this.log = [];
    this.#writes.clear();
    this.#firstKey = this.#ended = undefined;
    running = this;
    try {
      const result = work(...args);
      // As on a node, a function cannot catch the end of its call.
      if (this.#ended) throw this.#ended;
      this.#commit();
      return result;
    } catch (error) {
      throw this.#ended ?? error;
    } finally {
      this.#writes.clear();
      running = undefined;
    }
  }

  /** Writes a key in a commit of its own. */
  put(key: string | Uint8Array, value: string | Uint8Array): void {
    this.call(put, Buffer.from(key), Buffer.from(value));
  }

  /** Returns the value of a key. */
  get(key: string | Uint8Array): Uint8Array | undefined {
    return this.getVersioned(key)?.value;
  }

  /** Returns the value of a key with its history. */
  getVersioned(key: string | Uint8Array): Versioned | undefined {
    return this.#records.get(letters(Buffer.from(key)));
  }

  /** Returns all keys that begin with `prefix`, in order. */
  scan(prefix: string | Uint8Array = ''): Entry[] {
    const begin = letters(Buffer.from(prefix));
    const found = [...this.#records].filter(([key]) => key.startsWith(begin)).sort(byKey);
    return found.map(([key, item]) => ({ key: bytes(key), item }));
  }

  #commit(): void {
    if (this.#writes.size === 0) return;
    const changed = [...this.#writes.keys()].map((key) => [key, this.seen(key)] as const);
    for (const [key, record] of changed) {
      if (record) this.#records.set(key, record);
      else this.#records.delete(key);
    }
    this.revision += 1n;
  }

  /** @internal Ends the running call. */
  end(why: string): never {
    this.#ended = new CallEnded(why);
    throw this.#ended;
  }

  /** @internal Notes that the running call uses a key. */
  touch(key: Letters): void {
    this.#firstKey ??= key;
    if (this.#isAcross || tag(key) === tag(this.#firstKey)) return;
    const [one, other] = [key, this.#firstKey].map((it) => JSON.stringify(it));
    this.end(
      `key ${one} has another tag than ${other}, which the call used before: they may live on different shards. ` +
        'Give both one {tag}, or test calls across shards: new Harness({ across: true })',
    );
  }

  /** @internal Returns a key as the running call sees it. */
  seen(key: Letters): Versioned | undefined {
    const stored = this.#records.get(key);
    if (!this.#writes.has(key)) return stored;
    const value = this.#writes.get(key);
    if (!value) return undefined;
    const modRevision = this.revision + 1n;
    const { version, createRevision } = stored ?? { version: 0n, createRevision: modRevision };
    return { value, version: version + 1n, createRevision, modRevision };
  }

  /** @internal Returns all keys that the running call may see. */
  keys(): Letters[] {
    return [...new Set([...this.#records.keys(), ...this.#writes.keys()])].sort();
  }

  /** @internal Adds a write to the running call. */
  write(key: Letters, value: Uint8Array | undefined): void {
    if (value || this.#records.has(key)) this.#writes.set(key, value);
    // Nothing was stored before this call: there is nothing left to write.
    else this.#writes.delete(key);
    const sizes = [...this.#writes].map(([key, value]) => key.length + (value?.length ?? 0));
    if (sizes.length > WRITES_MAX) this.end(`a call writes at most ${WRITES_MAX} keys`);
    const size = sizes.reduce((sum, size) => sum + size, 0);
    if (size > WRITES_BYTES_MAX) this.end(`a call writes at most ${WRITES_BYTES_MAX} bytes`);
  }
}

function shard(): Harness {
  if (!running) throw new Error('store and context work inside of Harness.call');
  return running;
}

function letters(key: Uint8Array): Letters {
  return Buffer.from(key).toString('latin1');
}

function bytes(key: Letters): Uint8Array {
  return Uint8Array.from(Buffer.from(key, 'latin1'));
}

function byKey([one]: [Letters, unknown], [other]: [Letters, unknown]): number {
  return one < other ? -1 : 1;
}

/** Returns the part of a key that decides its shard: the first braced part that is not empty, or the whole key. */
function tag(key: Letters): Letters {
  const begin = key.indexOf('{') + 1;
  const end = begin ? key.indexOf('}', begin) : -1;
  return end > begin ? key.slice(begin, end) : key;
}

/** Returns a key that the running call uses. */
function used(key: Uint8Array): Letters {
  if (!(key instanceof Uint8Array)) shard().end('a key is a Uint8Array');
  if (key.length < 1 || key.length > KEY_BYTES_MAX) {
    shard().end(`key is ${key.length} bytes, allowed are 1 to ${KEY_BYTES_MAX}`);
  }
  shard().touch(letters(key));
  return letters(key);
}

// What a node gives to a function, on the shard of the call that runs.

export function get(key: Uint8Array): Versioned | undefined {
  return shard().seen(used(key));
}

export function getMany(keys: Uint8Array[]): (Versioned | undefined)[] {
  if (keys.length > KEYS_ASKED_MAX) shard().end(`at most ${KEYS_ASKED_MAX} keys are read at once`);
  return keys.map(get);
}

export function exists(key: Uint8Array): boolean {
  return get(key) !== undefined;
}

export function scan(start: Uint8Array, end: Uint8Array | undefined, reverse: boolean, limit: number): Page {
  const page: Page = { entries: [], more: false };
  const [first, beyond] = [letters(start), end && letters(end)];
  const keys = shard().keys().filter((key) => key >= first && (beyond === undefined || key < beyond));
  let size = 0;
  for (const key of reverse ? keys.reverse() : keys) {
    const item = shard().seen(key);
    if (!item) continue;
    if (page.entries.length === Math.min(limit, PAGE_ENTRIES_MAX) || size > PAGE_BYTES) {
      page.more = true;
      break;
    }
    size += key.length + item.value.length;
    shard().touch(key);
    page.entries.push({ key: bytes(key), item });
  }
  return page;
}

export function put(key: Uint8Array, value: Uint8Array): void {
  const name = used(key);
  if (!(value instanceof Uint8Array)) shard().end('a value is a Uint8Array');
  if (value.length > VALUE_BYTES_MAX) shard().end(`value is ${value.length} bytes, limit is ${VALUE_BYTES_MAX}`);
  shard().write(name, Uint8Array.from(value));
}

function remove(key: Uint8Array): boolean {
  const existed = exists(key);
  shard().write(letters(key), undefined);
  return existed;
}

export { remove as delete };

export const revision = (): bigint => shard().revision + 1n;
export const timeMs = (): bigint => shard().timeMs;
export const seed = (): bigint => shard().seed;
export const caller = (): Uint8Array => shard().caller;
export const principal = (): string | undefined => shard().principal;
export const roles = (): string[] => [...shard().roles].sort();

export function log(line: string): void {
  const lines = shard().log;
  const kept = Buffer.from(line).subarray(0, LOG_LINE_BYTES_MAX);
  if (lines.length < LOG_LINES_MAX) lines.push(new TextDecoder().decode(kept, { stream: true }));
}
