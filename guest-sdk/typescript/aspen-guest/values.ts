// Checks that the encoders share: UTF-8, plain objects, and error messages with the path of a
// value.
//
// Guarantees that text is never altered. TextEncoder alone replaces an unpaired surrogate, and
// TextDecoder alone replaces invalid bytes and drops a leading byte order mark.
import { native } from './native.ts';

/** Returns the UTF-8 bytes of a string. Throws if it has an unpaired surrogate. */
export function toUtf8(text: string): Uint8Array {
  const bytes = native.toUtf8(text);
  if (bytes) return bytes;
  if (!text.isWellFormed()) throw new TypeError('string has an unpaired surrogate');
  return new TextEncoder().encode(text);
}

/** Returns the string that `bytes` encode. Throws if they are not UTF-8. */
export function fromUtf8(bytes: Uint8Array): string {
  const text = native.fromUtf8(bytes, true);
  return text ?? new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
}

/** Returns true for an object literal, whose string-keyed fields are all of its state. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (typeof value !== 'object' || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  if (prototype !== Object.prototype && prototype !== null) return false;
  return Object.getOwnPropertySymbols(value).length === 0;
}

/** Names a value in an error message: `300`, `-2n`, `a string`, `an instance of Map`. */
function describe(value: unknown): string {
  switch (typeof value) {
    case 'bigint':
      return `${value}n`;
    case 'string':
      return value.isWellFormed() ? 'a string' : 'a string with an unpaired surrogate';
    case 'function':
    case 'symbol':
      return `a ${typeof value}`;
    case 'object':
      return value === null ? 'null' : `an instance of ${value.constructor?.name ?? 'Object'}`;
    default:
      return String(value);
  }
}

/** A value that does not fit: `value.items[2] is NaN; JSON cannot represent it`. */
export class Refusal extends TypeError {
  #path: (string | number)[] = [];
  readonly #problem: string;

  constructor(problem: string) {
    super(problem);
    this.#problem = problem;
  }

  prepend(step: string | number): void {
    this.#path.unshift(step);
    const steps = this.#path.map((step) => (typeof step === 'number' ? `[${step}]` : `.${step}`));
    this.message = `${steps.join('').slice(1)} ${this.#problem}`;
  }
}

/** Throws a TypeError about a value. Without `name`, the callers add its path with `within`. */
export function refuse(value: unknown, reason: string, name?: string): never {
  const refusal = new Refusal(`is ${describe(value)}; ${reason}`);
  throw name === undefined ? refusal : within(refusal, name);
}

/**
 * Returns the error, with a field name or an index in front of its path. The path is built while
 * the stack unwinds, because tracking it on the way down would double the fuel of each conversion.
 */
export function within(error: unknown, step: string | number): unknown {
  if (error instanceof Refusal) error.prepend(step);
  return error;
}

/** Returns `convert(value)`. Error messages refer to the value as `name`. */
export function named<Result>(
  name: string,
  convert: (value: unknown) => Result,
  value: unknown,
): Result {
  try {
    return convert(value);
  } catch (error) {
    throw within(error, name);
  }
}

/** Checks a time or a duration for the host. */
export function milliseconds(value: number, name: string): number {
  if (!Number.isSafeInteger(value) || value < 0)
    refuse(value, 'expected a non-negative integer', name);
  return value;
}
