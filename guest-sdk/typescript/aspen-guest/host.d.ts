// Host imports as exposed by componentize-js. See wit/deps/aspen-function/aspen.wit.

declare module 'aspen:function/store@0.1.0' {
  /** A value with its version and revisions. */
  export interface Versioned {
    value: Uint8Array;
    /** The number of writes to the key since it was created: 1, 2, 3, ... */
    version: bigint;
    /** The revision that created the key. */
    createRevision: bigint;
    /** The revision that last modified the key, or the pending revision if this call wrote it. */
    modRevision: bigint;
  }
  /** A key-value pair returned by a scan. */
  export interface Entry {
    key: Uint8Array;
    item: Versioned;
  }
  /** One page of a scan. */
  export interface Page {
    /** The entries in key order, or in descending order for a reverse scan. */
    entries: Entry[];
    /** True if the page filled up before the end of the range. Resume after the last key. */
    more: boolean;
  }
  export function get(key: Uint8Array): Versioned | undefined;
  export function getValue(key: Uint8Array): Uint8Array | undefined;
  export function getMany(keys: Uint8Array[]): (Versioned | undefined)[];
  export function exists(key: Uint8Array): boolean;
  export function scan(
    start: Uint8Array,
    end: Uint8Array | undefined,
    reverse: boolean,
    limit: number,
  ): Page;
  export function put(key: Uint8Array, value: Uint8Array): void;
  function remove(key: Uint8Array): boolean;
  export { remove as delete };
  export function expire(key: Uint8Array, ttlMs: bigint): boolean;
}

declare module 'aspen:function/timers@0.1.0' {
  export function set(
    name: Uint8Array,
    atMs: bigint,
    everyMs: bigint | undefined,
    target: string,
    args: Uint8Array,
  ): void;
  export function cancel(name: Uint8Array): void;
}

declare module 'aspen:function/tables@0.1.0' {
  export type Write = 'insert' | 'update' | 'upsert';
  export type Operation = Write | 'get' | 'delete' | 'scan' | 'total' | 'next-id' | 'get-many';
  /** Throws an Error whose `payload` is the `table-error`. */
  export function execute(table: string, operation: Operation, input: Uint8Array): Uint8Array;
}

declare module 'aspen:function/context@0.1.0' {
  export function revision(): bigint;
  export function timeMs(): bigint;
  export function seed(): bigint;
  export function caller(): Uint8Array;
  export function principal(): string | undefined;
  export function roles(): string[];
  export function log(line: string): void;
}
