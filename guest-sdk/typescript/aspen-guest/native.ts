// The functions of the engine: the host's imports, and the loops that convert values.
//
// They are implemented in Aspen's guest-sdk/typescript/engine. A conversion returns `undefined` or
// false if it declines a value, and the SDK then repeats it in JavaScript, which also explains any
// error. Tests run in Node.js, where every conversion declines and every import throws.
import type { Page, Versioned } from './store.ts';
import type { Type } from './types.ts';

/** A type that the engine has laid out. */
export type Layout = number & { readonly isLayout: true };

interface Native {
  /** Returns false at build time. */
  isInCall(): boolean;
  compile(type: Type): Layout;
  /** Returns the arguments of the current call, as a tuple or a record. */
  takeArguments(params: Layout): unknown;
  setResult(type: Layout, value: unknown): boolean;
  /** Runs all jobs. Unless a promise is still pending, returns its value or throws its reason. */
  settle(value: unknown): unknown;
  /** Returns the reasons of the rejected promises that have no handler, if there are any. */
  unhandledRejections(): unknown[] | undefined;
  encodeItem(value: unknown): Uint8Array | undefined;
  encodeRecord(value: unknown): Uint8Array | undefined;
  encodeRow(row: Layout, values: unknown[]): Uint8Array | undefined;
  decodeRecord(bytes: Uint8Array): unknown;
  /** Decodes values in the row format. This never declines. */
  decodeRows(type: Layout, bytes: Uint8Array): any;
  /** Declines a string with an unpaired surrogate. */
  toUtf8(text: string): Uint8Array | undefined;
  /** Declines invalid UTF-8 if `isFatal` is set, and otherwise replaces it with U+FFFD. */
  fromUtf8(bytes: Uint8Array, isFatal: boolean): string | undefined;

  // See wit/aspen.wit in Aspen's sources.
  get(key: Uint8Array): Versioned | undefined;
  getValue(key: Uint8Array): Uint8Array | undefined;
  getMany(keys: Uint8Array[]): (Versioned | undefined)[];
  exists(key: Uint8Array): boolean;
  scan(start: Uint8Array, end: Uint8Array | undefined, reverse: boolean, limit: number): Page;
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): boolean;
  expire(key: Uint8Array, ttlMs: number): boolean;
  setTimer(
    name: Uint8Array,
    atMs: number,
    everyMs: number | undefined,
    target: string,
    args: Uint8Array,
  ): void;
  cancelTimer(name: Uint8Array): void;
  /**
   * Decodes the output as `output`. Throws `{ rejected, message }` for a `table-error`, and null if
   * the input is an array that `encodeItem` would decline.
   */
  execute(
    table: string,
    operation: number,
    input: Uint8Array | unknown[],
    output: Layout | undefined,
  ): any;
  revision(): bigint;
  timeMs(): number;
  seed(): bigint;
  caller(): Uint8Array;
  principal(): string | undefined;
  roles(): string[];
  log(line: string): void;
}

export const native: Native = (globalThis as any).aspenNative ?? withoutEngine();
delete (globalThis as any).aspenNative;

function withoutEngine(): unknown {
  const declines = /^(isInCall|compile|encode.*|decodeRecord|toUtf8|fromUtf8)$/;
  const unavailable = () => {
    const remedy = 'use Harness.call, or Harness.insert to add rows';
    throw new Error(`tables, store and context work only in the component: ${remedy}`);
  };
  return new Proxy({}, { get: (_, name: string) => (declines.test(name) ? () => {} : unavailable) });
}
