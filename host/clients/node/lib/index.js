/**
 * Aspen, a distributed key-value store that you program with WebAssembly functions.
 *
 * ```js
 * import { connect } from 'aspen';
 * const client = await connect('.aspen');
 * await client.put('greeting', 'hello');
 * String((await client.get('greeting'))?.value); // hello
 * ```
 *
 * `await open('data')` gives the same client with the store inside of this process.
 *
 * @module
 */
import { setMaxListeners } from 'node:events';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { types } from 'node:util';

import { binary, bytes, checkNoMore, checkOptions, limitOf, pathOf, startOf, wrong } from './arguments.js';
import { Closed, FunctionError, NotFound, Refused, toError } from './errors.js';
import { camel, decodeResult, encodeArguments } from './values.js';

export {
  AccessDenied, AspenError, Changed, Closed, Compacted, Conflict, FunctionError, FunctionFault, InvalidRequest, NotFound,
  OpenError, OutcomeUnknown, Refused, Unreachable,
} from './errors.js';

/** The Rust half. */
const native = load();

function load() {
  try {
    return createRequire(import.meta.url)('./aspen.node');
  } catch (cause) {
    throw new Error('the Rust half of the package does not load: `npm install` in the directory of the package builds it', { cause });
  }
}

/**
 * Bytes; a string stands for its UTF-8.
 *
 * @typedef {string | Uint8Array | ArrayBuffer} Text
 */

/**
 * @typedef {object} Waiting
 * @property {AbortSignal | null | undefined} [signal] Stops the operation. What was sent may still be applied.
 */

/**
 * A value with its numbers.
 *
 * @typedef {object} Record
 * @property {Buffer} value The value; empty in a scan with `keysOnly`.
 * @property {number} version Writes to the key since it was created: 1, 2, ...
 * @property {number} createRevision The revision of the shard that created the key.
 * @property {number} modRevision The revision of the shard that last wrote the key.
 * @property {string} [lease] The lease with which the key ends, such as `7:2`.
 */

/** @typedef {{ key: Buffer, record: Record }} Item */

/**
 * A write that is durable on a majority.
 *
 * @typedef {object} Written
 * @property {number} version
 * @property {number} revision The revision of the key's shard.
 */

/**
 * The change of one key.
 *
 * @typedef {object} Change
 * @property {Buffer} key
 * @property {Record} [before] The record before; not there if the key did not exist, or if it was not asked for.
 * @property {Record} [after] The record after; not there if the key was removed.
 */

/**
 * Everything that a call would do.
 *
 * @typedef {object} DryRun
 * @property {any} value What the function returned.
 * @property {{ key: Buffer, version: number }[]} reads The keys that the function read; version 0 if a key does not exist.
 * @property {{ key: Buffer, value?: Buffer }[]} writes The keys that the function wrote; without a value if it removed the key,
 *   or changed only its time to live.
 * @property {string[]} log The lines that the function logged.
 */

/**
 * The changes of one commit on one shard.
 *
 * @typedef {object} ChangeSet
 * @property {number} shard
 * @property {number} revision
 * @property {number} timeMs The commit time, in milliseconds since 1970.
 * @property {Change[]} changes
 * @property {string} token Another watch goes on after this, within the retention of changes: `start: token`.
 */

/**
 * Runs an operation of the Rust half.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {(abort: any) => Promise<any>} work
 * @returns {Promise<any>}
 */
async function run(signal, work) {
  signal?.throwIfAborted();
  // One signal may end any number of operations.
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
 * Waits for `work`, or until the signal ends the wait.
 *
 * @template T
 * @param {AbortSignal | null | undefined} signal
 * @param {Promise<T>} work
 * @returns {Promise<T>}
 */
async function unlessAborted(signal, work) {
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
 * Closes a scan or a watch of the Rust half when the signal aborts, even if nobody is waiting for it.
 *
 * @param {AbortSignal | null | undefined} signal
 * @param {any} stream
 * @returns {() => void} Closes the stream now.
 */
function closeOnAbort(signal, stream) {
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

/** Finds the text of a ticket: itself, a file, or a directory with a file `ticket`. @param {string} ticket */
function read(ticket) {
  // A directory may be called `aspen1` too.
  if (ticket.trimStart().startsWith('aspen1') && !existsSync(ticket)) return ticket;
  return readFileSync(statSync(ticket).isDirectory() ? join(ticket, 'ticket') : ticket, 'utf8');
}

/**
 * Connects to a cluster.
 *
 * @param {string | URL} [ticket] The directory of `aspen dev` or of a node, a ticket's file, or its text.
 * @param {Waiting & { timeoutMs?: number }} [options] `timeoutMs`: the time that an operation may take with all its repeats,
 *   30,000 if none is given.
 * @param {[]} extra
 * @returns {Promise<Client>}
 */
export async function connect(ticket = '.aspen', options = {}, ...extra) {
  const { timeoutMs, signal } = checkOptions('connect', options, ['timeoutMs', 'signal'], extra);
  const text = read(pathOf(ticket, 'ticket'));
  return new Client(await run(signal, (abort) => native.connect(text, timeoutMs, abort)));
}

/**
 * Opens a store in this process, without a server; creates the store if there is none.
 *
 * Writes are durable in the directory, which one process at a time can open. Close the client before you open the directory again.
 *
 * @param {string | URL} directory
 * @param {Waiting & { shards?: number }} [options] `shards`, from 1 to 256, are for a store that is created: each writes and runs
 *   functions on a thread of its own. 1 if none are given.
 * @param {[]} extra
 * @returns {Promise<Client>}
 */
export async function open(directory, options = {}, ...extra) {
  const { shards = 1, signal } = checkOptions('open', options, ['shards', 'signal'], extra);
  const path = pathOf(directory, 'directory');
  if (!(Number.isInteger(shards) && shards >= 1 && shards <= 256)) throw new RangeError(`a store has 1 to 256 shards, not ${shards}`);
  return new Client(await run(signal, (abort) => native.open(path, shards, abort)));
}

/**
 * A client of a cluster, or of a store in this process.
 *
 * Keys and values are bytes; a string stands for its UTF-8. Every operation ends within the client's time limit, in a result or
 * an error, and a write is applied once, however often it has to be sent. An unknown option, an option of another type and an
 * extra argument are a `TypeError`.
 */
export class Client {
  /** @type {any} */
  #inner;
  /** The functions of components that were called, by name. @type {Map<string, import('./values.js').Signature[]>} */
  #functions = new Map();

  /**
   * Use {@link connect} or {@link open}.
   *
   * @param {unknown} inner
   */
  constructor(inner) {
    this.#inner = inner;
  }

  /** Ends the connection, and closes the store if that is in this process. Requests in progress fail. @returns {Promise<void>} */
  close() {
    return run(undefined, () => this.#inner.close());
  }

  /** Closes the client at the end of `await using`. */
  [Symbol.asyncDispose]() {
    return this.close();
  }

  /**
   * Returns the record of a key; `undefined` if it does not exist. Linearizable.
   *
   * @param {Text} key
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<Record | undefined>}
   */
  async get(key, options = {}, ...extra) {
    const { signal } = checkOptions('get', options, ['signal'], extra);
    return (await run(signal, (abort) => this.#inner.get(bytes(key), abort))) ?? undefined;
  }

  /**
   * Writes a key; for `ttlMs` milliseconds, or as long as a lease, if one is given.
   *
   * @param {Text} key
   * @param {Text} value
   * @param {Waiting & { ttlMs?: number, lease?: string }} [options]
   * @param {[]} extra
   * @returns {Promise<Written>}
   */
  async put(key, value, options = {}, ...extra) {
    const { ttlMs, lease, signal } = checkOptions('put', options, ['ttlMs', 'lease', 'signal'], extra);
    return run(signal, (abort) => this.#inner.put(bytes(key), bytes(value), ttlMs, lease, abort));
  }

  /**
   * Removes a key. Returns false if it did not exist.
   *
   * @param {Text} key
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<boolean>}
   */
  async delete(key, options = {}, ...extra) {
    const { signal } = checkOptions('delete', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.delete(bytes(key), abort));
  }

  /**
   * Removes all keys that begin with `prefix`, in steps, and returns their number.
   *
   * @param {Text} prefix
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async deletePrefix(prefix, options = {}, ...extra) {
    const { signal } = checkOptions('deletePrefix', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.deletePrefix(bytes(prefix), abort));
  }

  /**
   * Gives the keys that begin with `prefix`, in order; at most `limit`, all if 0 or `Infinity`.
   *
   * @param {Text} [prefix]
   * @param {Waiting & { limit?: number, reverse?: boolean, keysOnly?: boolean, snapshot?: boolean }} [options] `snapshot`: the
   *   whole scan is of one moment on all shards.
   * @param {[]} extra
   * @returns {AsyncGenerator<Item, void, void>}
   */
  async *scan(prefix = '', options = {}, ...extra) {
    const { limit = 0, reverse = false, keysOnly = false, snapshot = false, signal } =
      checkOptions('scan', options, ['limit', 'reverse', 'keysOnly', 'snapshot', 'signal'], extra);
    const how = { limit: limitOf(limit), reverse, keysOnly, snapshot };
    const scan = await run(signal, (abort) => this.#inner.scan(bytes(prefix), how, abort));
    const close = closeOnAbort(signal, scan);
    try {
      for (;;) {
        const page = await run(signal, (abort) => scan.nextPage(abort));
        signal?.throwIfAborted();
        if (page === null) return;
        for (const item of page) {
          yield item;
          signal?.throwIfAborted();
        }
      }
    } finally {
      close();
    }
  }

  /**
   * Watches the keys that begin with `prefix`: gives every change as it is committed, without a gap or a repeat.
   *
   * @param {Text} [prefix]
   * @param {Waiting & { start?: string | number | Date, before?: boolean }} [options] `start`: `'start'` for all changes that are kept,
   *   a `Date`, milliseconds since 1970, or the token of a change set of this prefix; without it changes from now on.
   *   `before`: give the records before the changes too. `signal` also closes the watch.
   * @param {[]} extra
   * @returns {Promise<Watch>}
   */
  async watch(prefix = '', options = {}, ...extra) {
    const { start, before = false, signal } = checkOptions('watch', options, ['start', 'before', 'signal'], extra);
    const place = startOf(start);
    const watch = await run(signal, (abort) => this.#inner.watch(bytes(prefix), place, before, abort));
    return new Watch(watch, signal);
  }

  /**
   * Begins a transaction in one chain.
   *
   * `await client.transaction().read('stock', seen).write('stock', '6').commit()` writes if `stock` is as it was `seen`.
   * For a transaction as a function, see {@link Client.transact}.
   *
   * @param {[]} extra
   */
  transaction(...extra) {
    checkNoMore('transaction', extra);
    return new Chain(this.#inner.transaction());
  }

  /**
   * Runs `work` until it commits without a conflict, and returns what it returned.
   *
   * `work` may run several times. It should only read and write through its transaction. An error that it throws ends the
   * transaction, and nothing is written.
   *
   * @template T
   * @param {(transaction: Transaction) => Promise<T>} work
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<T>}
   */
  async transact(work, options = {}, ...extra) {
    const { signal } = checkOptions('transact', options, ['signal'], extra);
    // The body of a generator would not run, and the transaction would commit without its writes.
    if (typeof work !== 'function' || types.isGeneratorFunction(work)) wrong(work, 'an async function', 'work');
    const attempts = this.#inner.attempts();
    for (;;) {
      const inner = await run(signal, (abort) => attempts.begin(abort));
      const transaction = new Transaction(inner, signal);
      /** @type {T} */
      let value;
      try {
        value = await unlessAborted(signal, work(transaction));
      } catch (error) {
        signal?.throwIfAborted();
        // What it read may have changed meanwhile: then the error means nothing.
        if (await run(signal, (abort) => attempts.end(inner, true, abort))) throw error;
        continue;
      } finally {
        transaction.end();
      }
      if (await run(signal, (abort) => attempts.end(inner, false, abort))) return value;
    }
  }

  /**
   * Returns a component whose functions have types: `aspen client-gen --lang typescript` writes them.
   *
   * @template {Functions} F
   * @param {string} name
   * @param {[]} extra
   * @returns {Component<F>}
   */
  component(name, ...extra) {
    checkNoMore('component', extra);
    return new Component(this, name);
  }

  /**
   * Calls a function, exactly once, on the shard of `key`. Returns what the function returned, of a `result` the good case; the
   * other one is a {@link FunctionError}.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Waiting & { key: Text, across?: boolean }} options `across`: the function may touch keys of any shard.
   * @param {[]} extra
   * @returns {Promise<any>}
   */
  async call(component, name, args, options, ...extra) {
    const { key, across = false, signal } = checkOptions('call', options, ['key', 'across', 'signal'], extra);
    return this.#call(component, name, args, { key, kind: across ? 'across' : 'call' }, signal);
  }

  /**
   * Runs a function that only reads.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Waiting & { key: Text, maxAgeMs?: number }} options `maxAgeMs`: any replica may answer whose state is not older.
   * @param {[]} extra
   * @returns {Promise<any>}
   */
  async query(component, name, args, options, ...extra) {
    const { key, maxAgeMs, signal } = checkOptions('query', options, ['key', 'maxAgeMs', 'signal'], extra);
    return this.#call(component, name, args, { key, kind: 'query', maxAgeMs }, signal);
  }

  /**
   * Returns what {@link Client.call} would return now, or throws as it would, and all that the function would do. Nothing changes.
   *
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {Waiting & { key: Text }} options
   * @param {[]} extra
   * @returns {Promise<DryRun>}
   */
  async dryRun(component, name, args, options, ...extra) {
    const { key, signal } = checkOptions('dryRun', options, ['key', 'signal'], extra);
    return this.#call(component, name, args, { key, kind: 'dry-run' }, signal);
  }

  /**
   * @param {string} component
   * @param {string} name
   * @param {readonly unknown[]} args
   * @param {{ key: Text, kind: string, maxAgeMs?: number | undefined }} how
   * @param {AbortSignal | null | undefined} signal
   */
  async #call(component, name, args, { key, kind, maxAgeMs }, signal) {
    const target = bytes(key ?? wrong(key, 'string or Uint8Array', 'key'));
    const is = (/** @type {{ name: string }} */ it) => it.name === name || camel(it.name) === name;
    if (!this.#functions.get(component)?.some(is)) await this.functions(component, { signal });
    const signature = this.#functions.get(component)?.find(is);
    if (signature === undefined) throw new NotFound(`${component} has no function ${name}`);
    const what = { component, function: signature.name, key: target, args: encodeArguments(signature, args) };
    const called = run(signal, (abort) => this.#inner.call({ ...what, kind, maxAgeMs }, abort));
    const { isError, value, did } = await called.catch((error) => {
      // The name may mean another component by now, with other types.
      if (error instanceof Refused || error instanceof NotFound) this.#functions.delete(component);
      throw error;
    });
    const type = signature.result?.Result ? signature.result.Result[isError ? 1 : 0] : signature.result;
    const returned = value && decodeResult(value, type);
    if (isError) throw new FunctionError(`${component} ${signature.name} returned an error`, returned);
    return did ? { value: returned, ...did } : returned;
  }

  /**
   * Returns the functions of a component with their types, and forgets those that were known before.
   *
   * @param {string} component
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<string[]>}
   */
  async functions(component, options = {}, ...extra) {
    const { signal } = checkOptions('functions', options, ['signal'], extra);
    const { texts, signatures } = await run(signal, (abort) => this.#inner.describe(component, abort));
    this.#functions.set(component, JSON.parse(signatures));
    return texts;
  }

  /**
   * Uploads a component, lets `name` point to it, and returns its hash.
   *
   * @param {string} name
   * @param {Uint8Array | ArrayBuffer} component
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<string>}
   */
  async upload(name, component, options = {}, ...extra) {
    const { signal } = checkOptions('upload', options, ['signal'], extra);
    const code = binary(component) ?? wrong(component, 'Uint8Array', 'component');
    const hash = await run(signal, (abort) => this.#inner.upload(name, code, abort));
    this.#functions.delete(name);
    return hash;
  }

  /**
   * Grants a lease of `ttlMs` milliseconds for keys of the shard of `key`, and returns its name, such as `7:2`.
   *
   * @param {Text} key
   * @param {number} ttlMs
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<string>}
   */
  async grantLease(key, ttlMs, options = {}, ...extra) {
    const { signal } = checkOptions('grantLease', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.grantLease(bytes(key), ttlMs, abort));
  }

  /**
   * Lets a lease run its whole time again.
   *
   * @param {string} lease
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<void>}
   */
  async keepAlive(lease, options = {}, ...extra) {
    const { signal } = checkOptions('keepAlive', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.keepAlive(lease, abort));
  }

  /**
   * Ends a lease, removes its keys, and returns their number.
   *
   * @param {string} lease
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async revokeLease(lease, options = {}, ...extra) {
    const { signal } = checkOptions('revokeLease', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.revokeLease(lease, abort));
  }
}

/**
 * The functions of a component, by name.
 *
 * @typedef {{ [name: string]: (...args: any[]) => unknown }} Functions
 */

/**
 * A component whose functions have types: a call with wrong arguments does not pass the compiler.
 *
 * @template {Functions} F
 */
export class Component {
  #client;
  #name;

  /**
   * Use {@link Client.component}.
   *
   * @param {Client} client
   * @param {string} name
   */
  constructor(client, name) {
    this.#client = client;
    this.#name = name;
  }

  /**
   * Calls a function, as {@link Client.call}.
   *
   * @template {keyof F & string} N
   * @param {N} name
   * @param {Parameters<F[N]>} args
   * @param {Waiting & { key: Text, across?: boolean }} options
   * @param {[]} extra
   * @returns {Promise<ReturnType<F[N]>>}
   */
  call(name, args, options, ...extra) {
    return this.#client.call(this.#name, name, args, options, ...extra);
  }

  /**
   * Runs a function that only reads, as {@link Client.query}.
   *
   * @template {keyof F & string} N
   * @param {N} name
   * @param {Parameters<F[N]>} args
   * @param {Waiting & { key: Text, maxAgeMs?: number }} options
   * @param {[]} extra
   * @returns {Promise<ReturnType<F[N]>>}
   */
  query(name, args, options, ...extra) {
    return this.#client.query(this.#name, name, args, options, ...extra);
  }
}

/**
 * The changes of keys as they are committed, until the watch is closed: no gap and no repeat.
 *
 * Leaving `for await` closes the watch, and so do its signal and garbage collection.
 *
 * @implements {AsyncIterableIterator<ChangeSet, void, void>}
 */
export class Watch {
  /** @type {any} */
  #inner;
  #signal;
  #close;
  #isClosed = false;

  /**
   * Use {@link Client.watch}.
   *
   * @param {unknown} inner
   * @param {AbortSignal | null} [signal]
   */
  constructor(inner, signal) {
    this.#inner = inner;
    this.#signal = signal;
    this.#close = closeOnAbort(signal, inner);
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /**
   * Waits for the next change set.
   *
   * @returns {Promise<IteratorResult<ChangeSet, void>>}
   */
  async next() {
    const value = await run(undefined, () => this.#inner.nextSet());
    if (!this.#isClosed) this.#signal?.throwIfAborted();
    return value === null ? { done: true, value: undefined } : { done: false, value };
  }

  /**
   * Closes the watch when `for await` is left.
   *
   * @returns {Promise<IteratorResult<ChangeSet, void>>}
   */
  async return() {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Stops the watch and ends its iteration, even one that is waiting. @returns {Promise<void>} */
  async close() {
    this.#isClosed = true;
    this.#close();
  }

  /** Closes the watch at the end of `await using`. */
  [Symbol.asyncDispose]() {
    return this.close();
  }
}

/** A transaction in one chain: expectations and writes, which {@link Chain.commit} sends as one step. */
export class Chain {
  /** @type {any} */
  #inner;

  /**
   * Use {@link Client.transaction}.
   *
   * @param {unknown} inner
   */
  constructor(inner) {
    this.#inner = inner;
  }

  /**
   * Expects that a key was not written since `get` returned this; a number is the key's version, `undefined` no key.
   *
   * @param {Text} key
   * @param {Record | number | undefined} expected
   * @param {[]} extra
   */
  read(key, expected, ...extra) {
    checkNoMore('read', extra);
    const number = typeof expected === 'object' ? expected?.modRevision : expected;
    if (expected !== undefined && !(Number.isSafeInteger(number) && Number(number) >= 0)) {
      throw new TypeError('expected a record, a version or undefined');
    }
    const [version, modRevision] = typeof expected === 'object' ? [undefined, number] : [number, undefined];
    return this.#add(() => this.#inner.read(bytes(key), version, modRevision));
  }

  /**
   * Writes a key, as {@link Client.put} does.
   *
   * @param {Text} key
   * @param {Text} value
   * @param {{ ttlMs?: number, lease?: string }} [options]
   * @param {[]} extra
   */
  write(key, value, options = {}, ...extra) {
    const { ttlMs, lease } = checkOptions('write', options, ['ttlMs', 'lease'], extra);
    return this.#add(() => this.#inner.write(bytes(key), bytes(value), ttlMs, lease));
  }

  /**
   * Removes a key, if it exists.
   *
   * @param {Text} key
   * @param {[]} extra
   */
  delete(key, ...extra) {
    checkNoMore('delete', extra);
    return this.#add(() => this.#inner.delete(bytes(key)));
  }

  /** @param {() => void} part */
  #add(part) {
    try {
      part();
    } catch (error) {
      throw toError(/** @type {any} */ (error));
    }
    return this;
  }

  /**
   * Does all writes if all expectations hold, and returns the revision; else nothing, and throws a `Conflict`.
   *
   * @param {Waiting} [options]
   * @param {[]} extra
   * @returns {Promise<number>}
   */
  async commit(options = {}, ...extra) {
    const { signal } = checkOptions('commit', options, ['signal'], extra);
    return run(signal, (abort) => this.#inner.commit(abort));
  }
}

/** One attempt at a transaction: reads that see one view of each shard, and writes that wait for the commit. */
export class Transaction {
  /** @type {any} */
  #inner;
  /** @type {AbortSignal | null | undefined} */
  #signal;

  /**
   * Use {@link Client.transact}.
   *
   * @param {unknown} inner
   * @param {AbortSignal | null} [signal]
   */
  constructor(inner, signal) {
    this.#inner = inner;
    this.#signal = signal;
  }

  /** Lets everything that comes later fail. @internal */
  end() {
    this.#inner = new Proxy({}, {
      get() {
        throw new Closed('the transaction is over: is an `await` missing in its function?');
      },
    });
  }

  /**
   * Returns the value of a key as the transaction sees it.
   *
   * @param {Text} key
   * @param {[]} extra
   * @returns {Promise<Buffer | undefined>}
   */
  async get(key, ...extra) {
    checkNoMore('get', extra);
    return (await run(this.#signal, (abort) => this.#inner.get(bytes(key), abort))) ?? undefined;
  }

  /**
   * Returns the keys that begin with `prefix`, with their values; at most `limit`, all if 0 or `Infinity`.
   *
   * @param {Text} [prefix]
   * @param {number} [limit]
   * @param {[]} extra
   * @returns {Promise<{ key: Buffer, value: Buffer }[]>}
   */
  async scan(prefix = '', limit = 0, ...extra) {
    checkNoMore('scan', extra);
    return run(this.#signal, (abort) => this.#inner.scan(bytes(prefix), limitOf(limit), abort));
  }

  /**
   * Writes a key when the transaction commits.
   *
   * @param {Text} key
   * @param {Text} value
   * @param {[]} extra
   */
  set(key, value, ...extra) {
    checkNoMore('set', extra);
    this.#inner.set(bytes(key), bytes(value));
  }

  /**
   * Removes a key when the transaction commits.
   *
   * @param {Text} key
   * @param {[]} extra
   */
  delete(key, ...extra) {
    checkNoMore('delete', extra);
    this.#inner.delete(bytes(key));
  }
}
