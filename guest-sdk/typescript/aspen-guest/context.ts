// Call metadata from the log entry: revision, timestamp, random seed and caller.
//
// Every replica sees the same values. In tests, they are set on the `Harness`.
import { native } from './native.ts';
import { randomFloat } from './random.ts';

/** Returns the revision that this call's writes will have. Faults in a cross-shard call. */
export function revision(): bigint {
  return native.revision();
}

/** Returns the leader-assigned timestamp in Unix milliseconds. It never decreases. */
export function timeMs(): number {
  return native.timeMs();
}

/** Returns `timeMs` as a timestamp: microseconds since 1970 in UTC. */
export function now(): bigint {
  return BigInt(native.timeMs()) * 1000n;
}

/** Returns the 64-bit random seed that the leader generated for this log entry. */
export function seed(): bigint {
  return native.seed();
}

/**
 * Returns the call's random number generator, for libraries that accept one. It shares its sequence
 * with `Math.random`. The seed is stored in the log entry, so do not use it for secrets.
 */
export function random(): () => number {
  return randomFloat;
}

/** Returns the caller's 32-byte ed25519 public key, or all zeros for an in-process call. */
export function caller(): Uint8Array {
  return native.caller();
}

/** Returns the caller's principal name, if the caller is in the access list. */
export function principal(): string | undefined {
  return native.principal();
}

/** Returns the caller's roles, sorted by name. */
export function roles(): string[] {
  return native.roles();
}

/**
 * Writes a line to the call log.
 *
 * A node keeps the first 64 lines of each call and truncates them to 256 bytes.
 */
export function log(line: string): void {
  native.log(`${line}`);
}
