// The wrapper that the build puts around each exported function.
//
// Guarantees that a result which does not fit its type faults, as does a rejected promise that
// nobody awaits, and that every uncaught exception is logged with its stack. A thrown value that is
// not an Error is the `err` of a function that returns a `result`. So is the message of a
// TableError, if the `err` is a string.
import { Declared } from './functions.ts';
import { inspect } from './globals.ts';
import { native } from './native.ts';
import { type SourceLines, framesOf } from './stack.mjs';
import { MIGRATE, TableError, migrateRows, schemas } from './tables.ts';
import { type Signature, type Tagged, type Type, checkedAt, innerOf } from './types.ts';
import { refuse } from './values.ts';

/** The source of each line of the bundle. build.mjs appends this constant to it. */
declare const ASPEN_SOURCE_LINES: SourceLines;

/** A call has 64 log lines; these leave most of them to the function. */
const FRAMES_MAX = 10;
const CAUSES_MAX = 4;

type Work = (...args: any[]) => unknown;

/**
 * Returns the wrappers for the engine, and their description for the build. `written` has the
 * functions of a hand-written WIT world. Without it, those that `app` declares are exported.
 */
export function exportAll(app: Record<string, unknown>, written?: Signature[]) {
  const exported: [Signature, Work][] = [];
  for (const [key, value] of Object.entries(app)) {
    if (!(value instanceof Declared)) continue;
    if (written) throw new Error(`${key} is declared in TypeScript: remove the directory wit`);
    exported.push([value.signature(key), value.handler]);
  }
  for (const signature of written ?? []) {
    const work = app[signature.key];
    if (typeof work !== 'function') throw new Error(`app.ts exports no function ${signature.key}`);
    checkParameterOrder(signature, work as Work);
    exported.push([signature, work as Work]);
  }
  if (exported.length === 0)
    throw new Error('app.ts exports no function; declare one with mutation or query');

  const functions = exported.map(([signature]) => signature);
  const hasMigration = schemas.some((schema) => schema.previous);
  if (hasMigration) exported.push([MIGRATE, migrateRows]);
  return {
    functions: exported.map(([signature, work]) => wrap(signature, work)),
    description: JSON.stringify({ functions, hasMigration, tables: schemas }),
  };
}

/** The type checker accepts two parameters of one type in either order. */
function checkParameterOrder({ key, params }: Signature, work: Work): void {
  const list = /^[^(=]*\(([^()[\]{}]*)\)/.exec(`${work}`)?.[1] ?? '';
  // The bundler appends `$1` to a name that it has to change.
  const names = list.split(',').map((param) => /^\s*_?([^\s=$]*)/.exec(param)![1]);
  const expected = params.members.map((param) => param.key);
  for (const [at, name] of names.entries()) {
    if (name !== expected[at] && expected.includes(name!))
      throw new Error(`${key} takes (${names.join(', ')}), but in WIT (${expected.join(', ')})`);
  }
}

/** Returns the function that the engine calls. If it throws, the call faults. */
function wrap({ params, result }: Signature, work: Work): () => void {
  const paramsLayout = native.compile(params);
  const resultLayout = result && native.compile(result);
  const isDeclared = params.kind === 'record';
  const [ok, err] = result?.kind === 'result' ? result.members : [];
  // A function with WIT may also return `{ tag: 'err', val }`, unless that could be its `ok` value.
  const mayReturnResult = !isDeclared && !hasTag(ok?.type ?? null);

  function run(): unknown {
    const args: any = native.takeArguments(paramsLayout);
    let val;
    try {
      const returned: any = isDeclared ? work(args) : work(...args);
      // The engine waits only for native promises.
      const isThenable = typeof returned?.then === 'function';
      val = native.settle(isThenable ? Promise.resolve(returned) : returned);
    } catch (caught) {
      const isMessage = caught instanceof TableError && err?.type?.kind === 'string';
      const thrown = isMessage ? caught.message : caught;
      if (!err || thrown instanceof Error) throw thrown;
      return { tag: 'err', val: err.type ? thrown : undefined };
    }
    if (val instanceof Promise) throw new Error('the function awaits a promise that never settles');
    if (!ok) return val;
    const tag = mayReturnResult && (val as Tagged | undefined)?.tag;
    if (tag === 'ok' || tag === 'err') return val;
    // TypeScript lets a handler that should return nothing return any value.
    return { tag: 'ok', val: isDeclared && !ok.type ? undefined : val };
  }

  function deliver(outcome: unknown): void {
    const isErr = (outcome as Tagged | undefined)?.tag === 'err';
    if (resultLayout === null) {
      if (isErr) refuse(outcome, 'the function has no WIT result', 'result');
    } else if (!native.setResult(resultLayout, outcome)) {
      const usual = checkedAt('result', result!, outcome);
      if (!native.setResult(resultLayout, usual)) throw new Error('the result cannot be converted');
    }
    // An `err` commits nothing, so other failures can be ignored.
    const rejections = err && isErr ? undefined : native.unhandledRejections();
    if (rejections) {
      const [cause] = rejections;
      throw new Error(`unhandled promise rejection: ${inspect(cause)}`, { cause });
    }
  }

  return () => {
    try {
      deliver(run());
    } catch (error) {
      report(error);
      throw error;
    }
  };
}

/** Returns true if a value of the type can have a field `tag` that is `ok` or `err`. */
function hasTag(type: Type | null): boolean {
  switch (type?.kind) {
    case 'option':
      return hasTag(innerOf(type));
    case 'record':
      return type.members.some(({ key }) => key === 'tag');
    case 'variant':
    case 'result':
      return type.members.some(({ key }) => key === 'ok' || key === 'err');
    default:
      return false;
  }
}

/** Logs an exception's stack and causes, followed by the message reported to the caller. */
function report(error: unknown): void {
  if (!(error instanceof Error)) return native.log(`failed: uncaught ${oneLine(error)}`);
  const frames = framesOf(error.stack, ASPEN_SOURCE_LINES);
  for (const { name, place } of frames.slice(0, FRAMES_MAX)) native.log(`at ${name} (${place})`);
  let cause = error.cause;
  for (let count = 0; cause !== undefined && count < CAUSES_MAX; count += 1) {
    native.log(`caused by ${oneLine(cause)}`);
    cause = cause instanceof Error ? cause.cause : undefined;
  }
  const own = frames.find(({ place }) => !place.startsWith('node_modules/'));
  native.log(`failed: ${own ? `${own.place}: ` : ''}${oneLine(error)}`);
}

function oneLine(value: unknown): string {
  return inspect(value).replace(/\s+/g, ' ');
}
