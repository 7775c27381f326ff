// Adds the globals that QuickJS lacks, and replaces those that it implements incompletely.
//
// The build evaluates this module before any other, so a library that keeps a reference to
// `Math.random` or `crypto.getRandomValues` gets the replacement. Guarantees that each replacement
// returns what Node.js would, with the entry as its clock and random source, or throws.
import { native } from './native.ts';
import { randomFill, randomFloat } from './random.ts';
import { TextDecoder, TextEncoder } from './text.ts';

/** Printable ASCII in the order of the CLDR root collation. Case only breaks ties. */
const COLLATION =
  '\t\n\v\f\r _-,;:!?.\'"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz';

/** Maximum depth to which `console.log` prints nested values, as in Node.js. */
const INSPECT_DEPTH_MAX = 2;

/** The frames that an error records. Those of the SDK and of packages are not reported. */
const STACK_FRAMES_MAX = 40;

define(globalThis, 'self', globalThis);
define(globalThis, 'TextEncoder', TextEncoder);
define(globalThis, 'TextDecoder', TextDecoder);
(Error as any).stackTraceLimit = STACK_FRAMES_MAX;
installClock();
installRandom();
installConsole();
installLocale();
// The engine's own version would lose an exception. This one reports it as an unhandled rejection.
define(globalThis, 'queueMicrotask', (task: () => void) => {
  void Promise.resolve().then(() => task());
});
for (const name of ['setTimeout', 'setInterval', 'fetch']) {
  define(globalThis, name, () => {
    throw new Error(`${name} is not available: a function has no timers and no network`);
  });
}

/** Formats a value for the call log. */
export function inspect(value: unknown, depth = 0): string {
  if (typeof value === 'string') return depth === 0 ? value : JSON.stringify(value);
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value === 'function') return `[Function ${value.name}]`;
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Error || value instanceof RegExp) return String(value);
  if (value instanceof Date) return value.toJSON() ?? 'Invalid Date';
  if (depth > INSPECT_DEPTH_MAX) return '...';
  const inner = (part: unknown) => inspect(part, depth + 1);
  if (
    Array.isArray(value) ||
    value instanceof Set ||
    value instanceof Map ||
    ArrayBuffer.isView(value)
  ) {
    const name = Array.isArray(value) ? '' : `${value.constructor.name} `;
    return `${name}[${Array.from(value as Iterable<unknown>, inner).join(', ')}]`;
  }
  return `{${Object.entries(value)
    .map(([name, field]) => `${name}: ${inner(field)}`)
    .join(', ')}}`;
}

/** The engine's `Date` has the time of the entry, which does not advance during a call. */
function installClock(): void {
  const { now } = Date;
  define(globalThis, 'performance', {
    now: () => 0,
    get timeOrigin() {
      return now();
    },
  });
}

function installRandom(): void {
  const getRandomValues = <Integers extends ArrayBufferView>(array: Integers): Integers => {
    // A pool or a prefix that is drawn at build time would give every call the same ids.
    if (!native.isInCall()) throw new Error('crypto has no random source at the top level of a module');
    const isFloats = array instanceof Float32Array || array instanceof Float64Array;
    if (!ArrayBuffer.isView(array) || isFloats)
      throw new TypeError('expected an array of integers');
    randomFill(new Uint8Array(array.buffer, array.byteOffset, array.byteLength));
    return array;
  };
  define(Math, 'random', randomFloat);
  define(globalThis, 'crypto', { getRandomValues });
  define(crypto, 'randomUUID', () => {
    // Version 4 of RFC 9562.
    const bytes = getRandomValues(new Uint8Array(16));
    bytes[6] = (bytes[6]! & 0x0f) | 0x40;
    bytes[8] = (bytes[8]! & 0x3f) | 0x80;
    const hex = (start: number, end: number) =>
      bytes
        .subarray(start, end)
        .reduce((text, byte) => text + (256 + byte).toString(16).slice(1), '');
    return [hex(0, 4), hex(4, 6), hex(6, 8), hex(8, 10), hex(10, 16)].join('-');
  });
}

function installConsole(): void {
  const print = (...args: unknown[]) => {
    if (!native.isInCall()) return;
    let first = args.length === 0 ? '' : inspect(args.shift());
    if (args.length > 0 && first.includes('%')) {
      first = first.replace(/%[sdifoOj%]/g, (specifier) => {
        if (specifier === '%%') return '%';
        return args.length > 0 ? inspect(args.shift()) : specifier;
      });
    }
    native.log([first, ...args.map((arg) => inspect(arg))].join(' '));
  };
  define(globalThis, 'console', {});
  for (const name of ['log', 'info', 'warn', 'error', 'debug', 'trace', 'dir', 'table', 'group']) {
    define(console, name, print);
  }
  for (const name of ['groupEnd', 'time', 'timeEnd', 'count']) define(console, name, () => {});
  define(console, 'assert', (holds: unknown, ...args: unknown[]) => {
    if (!holds) print('Assertion failed', ...args);
  });
}

/** The engine has no ICU data, and its own versions of these methods ignore locales and options. */
function installLocale(): void {
  const unavailable = (what: string, remedy: string): never => {
    throw new Error(`${what} is not available: a function has no locale data; ${remedy}`);
  };
  for (const name of ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString']) {
    define(Date.prototype, name, () => unavailable(name, 'use toISOString or the getUTC methods'));
  }
  for (const prototype of [Number.prototype, BigInt.prototype]) {
    define(prototype, 'toLocaleString', () =>
      unavailable('toLocaleString', 'use toString or toFixed'),
    );
  }
  for (const plain of ['toLowerCase', 'toUpperCase'] as const) {
    const name = plain.replace('to', 'toLocale');
    define(String.prototype, name, function (this: string, locale: unknown) {
      return isEnglish(locale)
        ? this[plain]()
        : unavailable(`${name} with this locale`, `use ${plain}`);
    });
  }
  const ranks = Array.from({ length: 128 }, (_, code) =>
    COLLATION.indexOf(String.fromCharCode(code).toLowerCase()),
  );
  define(
    String.prototype,
    'localeCompare',
    function (this: string, that: unknown, locale: unknown, options?: object) {
      const [one, other] = [String(this), String(that)];
      if (!isEnglish(locale) || Object.keys(options ?? {}).length > 0) {
        unavailable('localeCompare with this locale or with options', 'compare with < and >');
      }
      if (/[^\t-\r -~]/.test(one + other))
        unavailable('localeCompare of non-ASCII text', 'compare with < and >');
      let byCase = 0;
      for (let at = 0; at < one.length && at < other.length; at += 1) {
        const left = one.charCodeAt(at);
        const right = other.charCodeAt(at);
        if (ranks[left] !== ranks[right]) return Math.sign(ranks[left]! - ranks[right]!);
        // Lowercase sorts first, and has the greater code.
        byCase ||= right - left;
      }
      return Math.sign(one.length - other.length || byCase);
    },
  );
}

function isEnglish(locale: unknown): boolean {
  return locale === undefined || locale === 'en' || locale === 'en-US' || locale === 'en-GB';
}

function define(target: object, name: string, value: unknown): void {
  Object.defineProperty(target, name, { value, writable: true, configurable: true });
}
