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
 * `await open('data')` returns the same client for an embedded store.
 *
 * @module
 */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { checkOptions, pathOf } from './arguments.js';
import { Client } from './client.js';
import { embeddedLibrary, native, run } from './native.js';

export { Client } from './client.js';
export * from './component.js';
export * from './errors.js';
export { Functions, Leases, Timers } from './namespaces.js';
export { Consumer, Watch } from './streams.js';
export { Subscription } from './subscription.js';
export { Index, RowWatch, Table } from './tables.js';
export { Transaction, TransactionBuilder } from './transaction.js';
export * from './types.js';

/** @import { Abortable } from './types.js' */

/** Resolves a ticket string, a ticket file, or a data directory. @param {string} ticket */
function read(ticket) {
  // A directory name can also start with `aspen1`.
  if (ticket.trimStart().startsWith('aspen1') && !existsSync(ticket)) return ticket;
  try {
    return readFileSync(statSync(ticket).isDirectory() ? join(ticket, 'ticket') : ticket, 'utf8');
  } catch (error) {
    const hint = "; expected a ticket, a ticket file or a node's data directory";
    if (error instanceof Error) error.message += hint;
    throw error;
  }
}

const defaultTicket = () => process.env.ASPEN_CONNECT || '.aspen';

/**
 * Connects to a cluster.
 *
 * @param {string | URL} [ticket] A ticket string, a ticket file, or a node's data directory.
 *   The default is the environment variable `ASPEN_CONNECT`, or else `.aspen`.
 * @param {Abortable & { timeoutMs?: number }} [options] `timeoutMs` limits each operation,
 *   including retries; the default is 30,000.
 * @param {[]} extra
 * @returns {Promise<Client>}
 */
export async function connect(ticket = defaultTicket(), options = {}, ...extra) {
  const { timeoutMs, signal } = checkOptions('connect', options, ['timeoutMs', 'signal'], extra);
  const text = read(pathOf(ticket, 'ticket'));
  return new Client(await run(signal, (abort) => native.connect(text, timeoutMs, abort)));
}

/**
 * Opens an embedded store, creating it if necessary. Only one client can have it open at a time.
 * Requires the `aspen-embedded` package.
 *
 * @param {string | URL} directory
 * @param {Abortable & { shards?: number }} [options] `shards` (1 to 256, default 1) sets the shard
 *   count of a new store; shards apply writes and run functions in parallel.
 * @param {[]} extra
 * @returns {Promise<Client>}
 */
export async function open(directory, options = {}, ...extra) {
  const { shards = 1, signal } = checkOptions('open', options, ['shards', 'signal'], extra);
  const path = pathOf(directory, 'directory');
  if (!(Number.isInteger(shards) && shards >= 1 && shards <= 256))
    throw new RangeError(`shards is ${shards}; it must be an integer from 1 to 256`);
  const library = embeddedLibrary();
  return new Client(await run(signal, (abort) => native.open(library, path, shards, abort)));
}
