/**
 * Encodes the arguments of a function. Options at the end may be omitted.
 *
 * @param {Signature} signature
 * @param {readonly unknown[]} values
 * @returns {Buffer}
 */
export function encodeArguments({ name, params }: Signature, values: readonly unknown[]): Buffer;
/**
 * Decodes the result of a function.
 *
 * @param {Buffer} bytes
 * @param {Type | undefined} type
 * @returns {any}
 */
export function decodeResult(bytes: Buffer, type: Type | undefined): any;
/**
 * Converts the name of a field or function to camel case: `unit-price` becomes `unitPrice`.
 *
 * @param {string} name
 */
export function camel(name: string): string;
/** Converts names to camel case, unless two would collide. @param {string[]} names */
export function camels(names: string[]): string[];
/**
 * A type as serialized by serde: `"U8"`, `{ "List": "U8" }`.
 */
export type Type = any;
/**
 * A type as serialized by serde: `"U8"`, `{ "List": "U8" }`.
 */
export type Field = {
    name: string;
    ty: Type;
};
/**
 * A type as serialized by serde: `"U8"`, `{ "List": "U8" }`.
 */
export type Signature = {
    name: string;
    params: Field[];
    result: Type | null;
};
