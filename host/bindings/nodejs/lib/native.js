/**
 * Loads the native module and runs its operations, translating errors and abort signals.
 *
 * @module
 */
import { setMaxListeners } from 'node:events';
import { createRequire } from 'node:module';

import * as errors from './errors.js';

// Bundlers do not follow this function. In a bundle it resolves from the output file, and a
// CommonJS bundle has no `import.meta`.
const requireAtRunTime = createRequire(import.meta.url ?? __filename);

// Minifiers rename classes, and an error takes its name from its class.
for (const [value, kind] of Object.entries(errors)) Object.defineProperty(kind, 'name', { value });

export const native = load();

function load() {
  const path = locate('aspen', 'aspen.node');
  if (!path)
    throw new Error(
      "cannot find Aspen's native module; install the aspen package from a release tarball, or " +
        'copy node_modules/aspen/lib/aspen.node next to your bundle',
    );
  try {
    return requireAtRunTime(path);
  } catch (cause) {
    const platform = `${process.platform}-${process.arch}`;
    throw new Error(`cannot load ${path}; install the aspen package for ${platform}`, { cause });
  }
}

/** Returns the path of the embedded store's library. */
export function embeddedLibrary() {
  const path = locate('aspen-embedded', 'libaspen_embedded.so');
  if (path) return path;
  throw new errors.FailedPrecondition(
    'the embedded store requires the aspen-embedded package; install its tarball from the same ' +
      'release as this client (npm install ./aspen-embedded-*.tgz), or copy its ' +
      'libaspen_embedded.so next to your bundle',
  );
}

/**
 * Finds a native library next to this file, which may be a bundle, or else in its package.
 *
 * @param {string} packageName
 * @param {string} file
 */
function locate(packageName, file) {
  for (const directory of ['.', packageName]) {
    try {
      return requireAtRunTime.resolve(`${directory}/${file}`);
    } catch (error) {
      if (/** @type {any} */ (error).code !== 'MODULE_NOT_FOUND') throw error;
    }
  }
  return undefined;
}

/**
 * Converts a native error, whose message is a JSON object, to the class named after its kind.
 *
 * @param {any} error
 * @returns {Error}
 */
export function toError(error) {
  // Node-API uses these codes for an argument of the wrong type.
  const isArgument = /^(InvalidArg|.*Expected)$/.test(error?.code);
  if (isArgument) return new TypeError(error.message, { cause: error });
  // `instanceof Error` would fail under Jest, where native errors come from another realm.
  if (typeof error?.message !== 'string' || !error.message.startsWith('{')) return error;
  /** @type {{ kind: keyof typeof errors, message: string, keys: number[][], log: string[] }} */
  const { kind, message, keys, log } = JSON.parse(error.message);
  if (kind === 'Conflict')
    return new errors.Conflict(
      message,
      keys.map((key) => Buffer.from(key)),
    );
  if (kind === 'FunctionFault') return new errors.FunctionFault(message, log);
  return new errors[kind](message, undefined);
}

/**
 * Runs a native operation.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {(abort: any) => Promise<any>} work
 * @returns {Promise<any>}
 */
export async function run(signal, work) {
  signal?.throwIfAborted();
  // Any number of operations can share one signal.
  if (signal) setMaxListeners(0, signal);
  const abort = signal ? new native.Abort() : undefined;
  const stop = () => abort.abort();
  signal?.addEventListener('abort', stop);
  try {
    return await work(abort);
  } catch (error) {
    throw signal?.aborted ? signal.reason : toError(error);
  } finally {
    signal?.removeEventListener('abort', stop);
  }
}

/**
 * Waits for `work`, or rejects when the signal aborts.
 *
 * @template T
 * @param {AbortSignal | null | undefined} signal
 * @param {Promise<T>} work
 * @returns {Promise<T>}
 */
export async function unlessAborted(signal, work) {
  if (!signal) return work;
  const done = new AbortController();
  const aborted = new Promise((_, reject) => {
    if (signal.aborted) reject(signal.reason);
    signal.addEventListener('abort', () => reject(signal.reason), { signal: done.signal });
  });
  try {
    return await Promise.race([work, aborted]);
  } finally {
    done.abort();
  }
}

/**
 * Closes a native stream when the signal aborts, even if no read is pending.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {any} stream
 * @returns {() => void} Closes the stream now.
 */
export function closeOnAbort(signal, stream) {
  // A long-lived signal must not keep an abandoned stream from being collected.
  const weak = new WeakRef(stream);
  const close = () => {
    signal?.removeEventListener('abort', close);
    weak.deref()?.close();
  };
  if (signal?.aborted) close();
  else signal?.addEventListener('abort', close);
  return close;
}
