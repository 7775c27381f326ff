// TextEncoder and TextDecoder of the WHATWG Encoding Standard, which QuickJS lacks.
//
// Out of scope: encodings other than UTF-8, which are refused.
import { native } from './native.ts';

const LABELS = ['utf-8', 'utf8', 'unicode-1-1-utf-8'];
const NOTHING = new Uint8Array(0);

export class TextEncoder {
  readonly encoding = 'utf-8';

  encode(text = ''): Uint8Array {
    return native.toUtf8(text) ?? native.toUtf8(`${text}`.toWellFormed())!;
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    const bytes = this.encode(text);
    const fitting = bytes.subarray(0, target.length);
    const whole = fitting.subarray(0, completeLength(fitting));
    target.set(whole);
    return { read: native.fromUtf8(whole, false)!.length, written: whole.length };
  }
}

export class TextDecoder {
  readonly encoding = 'utf-8';
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  /** The start of a character that the next chunk completes. */
  #pending: Uint8Array = NOTHING;
  #hasStarted = false;

  constructor(label = 'utf-8', { fatal = false, ignoreBOM = false } = {}) {
    if (!LABELS.includes(`${label}`.trim().toLowerCase()))
      throw new RangeError(`the encoding ${label} is not available: a function has only UTF-8`);
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  decode(input: ArrayBufferView | ArrayBuffer = NOTHING, options?: { stream?: boolean }): string {
    let bytes = bytesOf(input);
    if (this.#pending.length > 0) {
      const joined = new Uint8Array(this.#pending.length + bytes.length);
      joined.set(this.#pending);
      joined.set(bytes, this.#pending.length);
      bytes = joined;
      this.#pending = NOTHING;
    }
    if (options?.stream) {
      const length = completeLength(bytes);
      this.#pending = bytes.slice(length);
      bytes = bytes.subarray(0, length);
    }

    const text = native.fromUtf8(bytes, this.fatal);
    if (text === undefined) throw new TypeError('the bytes are not valid UTF-8');
    const hasMark = !this.ignoreBOM && !this.#hasStarted && text.startsWith('\ufeff');
    this.#hasStarted = Boolean(options?.stream) && (this.#hasStarted || text !== '');
    return hasMark ? text.slice(1) : text;
  }
}

function bytesOf(input: unknown): Uint8Array {
  if (input instanceof Uint8Array) return input;
  if (input instanceof ArrayBuffer) return new Uint8Array(input);
  if (ArrayBuffer.isView(input))
    return new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
  throw new TypeError('expected an ArrayBuffer or a view of one');
}

/** Returns the length of UTF-8 without the last character, if that is incomplete. */
function completeLength(bytes: Uint8Array): number {
  for (let count = 1; count <= Math.min(3, bytes.length); count += 1) {
    // The first byte of a character has one leading 1 for each of its bytes.
    const leadingOnes = Math.clz32(~(bytes[bytes.length - count]! << 24));
    if (leadingOnes !== 1) return leadingOnes > count ? bytes.length - count : bytes.length;
  }
  return bytes.length;
}
