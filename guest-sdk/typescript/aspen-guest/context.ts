// What the log entry gives a call: revision, timestamp, random seed and caller.
//
// Every replica sees the same values. In a test they come from `Harness`.
import * as host from 'aspen:function/context@0.1.0';

import { randomFloat } from './entry.ts';

/** Returns the revision that this call's writes will have. Faults in a cross-shard call. */
export function revision(): bigint {
  return host.revision();
}

/**
 * Returns the entry time: milliseconds since 1970-01-01 UTC, stamped by the leader, never going
 * back.
 */
export function timeMs(): number {
  return Number(host.timeMs());
}

/** Returns a random number of 64 bits that the leader drew for this entry. */
export function seed(): bigint {
  return host.seed();
}

/**
 * Returns the call's random number generator, for libraries that take one. It is the same as
 * `Math.random`: each draw continues one sequence, which is seeded from the entry and is no secret.
 */
export function random(): () => number {
  return randomFloat;
}

/**
 * Returns the caller: an ed25519 public key of 32 bytes; all zero inside the node's own process.
 */
export function caller(): Uint8Array {
  // A copy in this realm: see store.ts.
  return new Uint8Array(host.caller());
}

/**
 * Returns the name that the access list gives the caller; undefined if no access list has the
 * caller.
 */
export function principal(): string | undefined {
  return host.principal();
}

/** Returns the roles of the caller's principal, in order. */
export function roles(): string[] {
  return Array.from(host.roles());
}

/**
 * Logs a line for the operator of this node. A node keeps the first 64 lines of a call, 256 bytes
 * of each.
 */
export function log(line: string): void {
  host.log(line);
}
