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
export function connect(ticket?: string | URL, options?: Abortable & {
    timeoutMs?: number;
}): Promise<Client>;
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
export function open(directory: string | URL, options?: Abortable & {
    shards?: number;
}): Promise<Client>;
export { Client } from "./client.js";
export * from "./component.js";
export * from "./errors.js";
export * from "./types.js";
export { Subscription } from "./subscription.js";
import type { Abortable } from './types.js';
import { Client } from './client.js';
export { Functions, Leases, Timers } from "./namespaces.js";
export { Consumer, Watch } from "./streams.js";
export { Index, RowWatch, Table } from "./tables.js";
export { Transaction, TransactionBuilder } from "./transaction.js";
