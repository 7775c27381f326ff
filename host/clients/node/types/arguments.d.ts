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
 * @param {string} wanted
 * @param {string} [name] The argument or the option.
 * @returns {never}
 */
export function wrong(value: unknown, wanted: string, name?: string): never;
/** Returns a view of binary data; `undefined` for any other value. @param {unknown} value */
export function binary(value: unknown): Buffer<ArrayBufferLike> | undefined;
/** Returns the bytes of a key or a value. @param {unknown} text */
export function bytes(text: unknown): Buffer<ArrayBufferLike>;
/** Returns a path that is given as a string or a `file:` URL. @param {unknown} value @param {string} name */
export function pathOf(value: unknown, name: string): string;
/** Returns the limit of a scan; 0 means none. @param {unknown} limit */
export function limitOf(limit: unknown): number;
/** Returns the start of a watch as text. @param {unknown} start */
export function startOf(start: unknown): string | undefined;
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
/** Refuses arguments after the last parameter of a method. @param {string} method @param {unknown[]} extra */
export function checkNoMore(method: string, extra: unknown[]): void;
