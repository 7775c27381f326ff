// The wrapper that the build puts around each exported function.
//
// Guarantees that the function sees its arguments as sent, that a result which does not fit its WIT
// type faults, and that every uncaught exception is logged with its stack. A thrown value that is
// not an Error is the `err` of a function that returns a `result`. So is the message of a
// TableError, if the `err` is a string.
import { log } from 'aspen:function/context@0.1.0';

import { beginCall } from './entry.ts';
import { inspect } from './globals.ts';
import { nextUnobserved, untracked } from './promises.ts';
import { TableError } from './tables.ts';
import { named, refuse } from './values.ts';
import { type Signature, type Tagged, type Type, casesOf, checked } from './wit.ts';

/** The source of each line of the bundle: `{ files, lines }`, which build.mjs appends to it. */
declare const ASPEN_SOURCE_LINES: { files: string[]; lines: string };

/** A call has 64 log lines; these leave most of them to the function. */
const FRAMES_MAX = 10;
const CAUSES_MAX = 4;

/** Returns the export of the component for one function of `app.ts`. */
export function wrap(work: (...args: unknown[]) => unknown, signature: Signature) {
  const { name, params, result } = signature;
  if (typeof work !== 'function') throw new TypeError(`the export for ${name} is not a function`);
  const lifts = params.map(({ ty }) => checked(ty, true));
  const lower = result === null ? noResult : checked(result);
  const cases =
    typeof result === 'object' && result && 'Result' in result ? result.Result : undefined;
  // A function may also return `{ tag: 'err', val }`, unless that could be its `ok` value.
  const mayReturnResult = !hasTag(cases?.[0] ?? null);
  const call = async (args: unknown[]) => {
    beginCall();
    try {
      const lifted = lifts.map((lift, index) => lift(args[index]));
      let outcome: unknown;
      try {
        const val = await work(...lifted);
        const tag = mayReturnResult && (val as Tagged | undefined)?.tag;
        outcome = !cases || tag === 'ok' || tag === 'err' ? val : { tag: 'ok', val };
      } catch (caught) {
        const isMessage = caught instanceof TableError && cases?.[1] === 'String';
        const thrown = isMessage ? caught.message : caught;
        // The engine throws this string when it cannot allocate.
        if (!cases || isError(thrown) || thrown === 'out of memory') throw thrown;
        outcome = { tag: 'err', val: cases[1] === null ? undefined : thrown };
      }
      const lowered = named('result', lower, outcome);
      // An `err` commits nothing, so pending promises can be ignored.
      const commits = !cases || (outcome as Tagged).tag === 'ok';
      for (let promise; commits && (promise = nextUnobserved()); ) {
        try {
          await promise;
        } catch (cause) {
          throw new Error(`unhandled promise rejection: ${inspect(cause)}`, { cause });
        }
      }
      return lowered;
    } catch (error) {
      report(error);
      // The bindings turn any exception into an `err` without a payload. They trap on a promise
      // that never settles.
      if (cases?.[1] === null) return new Promise(() => {});
      // Not `error` itself: the bindings would turn an Error with a field `payload` into an `err`.
      throw new Error('the call failed');
    }
  };
  return (...args: unknown[]) => untracked(call(args));
}

/** Drops the value of a function without a result, unless it is meant to abort the call. */
function noResult(value: unknown): void {
  if ((value as Tagged | undefined)?.tag === 'err') refuse(value, 'the function has no WIT result');
}

/** Unlike `instanceof`, also true for an Error of the bindings, which run in another realm. */
function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';
}

/** Returns true if a value of the type can have a field `tag` that is `ok` or `err`. */
function hasTag(type: Type | null): boolean {
  if (type === null || typeof type === 'string') return false;
  if ('Option' in type) return hasTag(type.Option);
  if ('Record' in type) return type.Record.some(({ name }) => name === 'tag');
  return casesOf(type)?.some(([tag]) => tag === 'ok' || tag === 'err') ?? false;
}

/** Logs an exception's stack and causes, followed by the message reported to the caller. */
function report(error: unknown): void {
  const oneLine = (value: unknown) => inspect(value).replace(/\s+/g, ' ');
  if (!isError(error)) return log(`failed: uncaught ${oneLine(error)}`);
  const frames = framesOf(error);
  for (const { name, place } of frames.slice(0, FRAMES_MAX))
    log(`at ${name || '<anonymous>'} (${place})`);
  let cause = error.cause;
  for (let count = 0; cause !== undefined && count < CAUSES_MAX; count += 1) {
    log(`caused by ${oneLine(cause)}`);
    cause = cause instanceof Error ? cause.cause : undefined;
  }
  const own = frames.find(({ place }) => !place.startsWith('node_modules/'));
  log(`failed: ${own ? `${own.place}: ` : ''}${oneLine(error)}`);
}

/** Returns the frames of a stack that are outside of the SDK, by source file and line. */
function framesOf(error: Error): { name: string; place: string }[] {
  const { files, lines } = ASPEN_SOURCE_LINES;
  return String(error.stack ?? '')
    .split('\n', 4 * FRAMES_MAX)
    .flatMap((frame) => {
      const found = /^(.*)@.*\bbundle\.js:(\d+):\d+$/.exec(frame);
      if (!found) return [];
      // Each line of the bundle has 3 base-36 digits for its file and 4 for its line.
      const at = 7 * (Number(found[2]) - 1);
      const file = files[parseInt(lines.slice(at, at + 3), 36)];
      if (!file || file.startsWith('aspen-guest/') || file.startsWith('build/')) return [];
      return [{ name: found[1]!, place: `${file}:${parseInt(lines.slice(at + 3, at + 7), 36)}` }];
    });
}
