/**
 * True for an object that keeps its data in properties, unlike an array, a `Map` or a `Promise`.
 *
 * @param {unknown} value
 * @returns {value is { [name: string]: unknown }}
 */
export function isObject(value: unknown): value is {
    [name: string]: unknown;
};
/**
 * @param {unknown} value
 * @param {string} expected
 * @param {string} [name] The argument or the option.
 * @returns {never}
 */
export function typeError(value: unknown, expected: string, name?: string): never;
/** Returns a view of binary data; `undefined` for any other value. @param {unknown} value */
export function binary(value: unknown): Buffer<ArrayBufferLike> | undefined;
/** Returns the bytes of a key or a value. @param {unknown} text */
export function bytes(text: unknown): Buffer<ArrayBufferLike>;
/**
 * Returns a path that is given as a string or a `file:` URL.
 *
 * @param {unknown} value
 * @param {string} name
 */
export function pathOf(value: unknown, name: string): string;
/** @param {unknown} value @param {string} name */
export function natural(value: unknown, name: string, max?: number): number;
/** @param {unknown} limit */
export function limitOf(limit: unknown): number | undefined;
/** Converts a prefix or a range. @param {unknown} keys */
export function rangeOf(keys: unknown): {
    start: Buffer<ArrayBufferLike>;
    isPrefix: boolean;
    end?: undefined;
} | {
    start: Buffer<ArrayBufferLike>;
    end: Buffer<ArrayBufferLike> | undefined;
    isPrefix: boolean;
};
/** Returns a read mode and its operand. @param {unknown} at */
export function readAtOf(at: unknown): {
    mode: string;
    operand: number;
};
/** Formats the start position of a watch. @param {unknown} start */
export function startOf(start: unknown): string | undefined;
/** @param {unknown} key @param {import('./types.js').Expected} expected */
export function expectationOf(key: unknown, expected: import("./types.js").Expected): {
    [x: string]: number | Buffer<ArrayBufferLike> | undefined;
    key: Buffer<ArrayBufferLike>;
};
/**
 * Checks the options of a method, and that no argument follows them. An option that is `undefined`
 * counts as absent.
 *
 * @template {object} T
 * @param {string} method
 * @param {T} options
 * @param {(keyof T & string)[]} known
 * @param {unknown[]} extra
 * @returns {T}
 */
export function checkOptions<T extends object>(method: string, options: T, known: (keyof T & string)[], extra: unknown[]): T;
/** Rejects extra arguments. @param {string} method @param {unknown[]} extra */
export function checkNoMore(method: string, extra: unknown[]): void;
