// The imports of a function, as componentize-js gives them: see wit/deps/aspen-function/aspen.wit.

declare module 'aspen:function/store@0.1.0' {
  /** A value and its history. */
  export interface Versioned {
    value: Uint8Array;
    /** The number of writes to the key since it was created: 1, 2, 3, ... */
    version: bigint;
    /** The revision that created the key. */
    createRevision: bigint;
    /** The revision that last wrote it; for this call's own writes the revision they will have. */
    modRevision: bigint;
  }
  /** A key of a page, with its value. */
  export interface Entry {
    key: Uint8Array;
    item: Versioned;
  }
  /** One page of a scan. */
  export interface Page {
    /** In order of keys, or against it. */
    entries: Entry[];
    /** The page was full before the range ended: scan on from the last key. */
    more: boolean;
  }
  export function get(key: Uint8Array): Versioned | undefined;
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
