// The facts that the log entry gives a call: revision, time, chance, caller.
//
// Every replica sees the same. In a native test the values come from `Harness`.
import * as host from 'aspen:function/context@0.1.1';

/** Returns the revision that this call's writes will have. */
export function revision(): bigint {
  return host.revision();
}

/** Returns the entry time: milliseconds since 1970-01-01 UTC, stamped by the leader, never going back. */
export function timeMs(): number {
  return Number(host.timeMs());
}

/** Returns a random number of 64 bits that the leader drew for this entry. Derive all chance from it. */
export function seed(): bigint {
  return host.seed();
}

/**
 * Returns a function as `Math.random`, which begins with `seed`. Nothing drawn is a secret. `Math.random` itself draws the
 * same in every call.
 *
 * The generator is SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", 2014).
 */
export function random(): () => number {
  let state = seed();
  return () => {
    state = BigInt.asUintN(64, state + 0x9e3779b97f4a7c15n);
    let mixed = BigInt.asUintN(64, (state ^ (state >> 30n)) * 0xbf58476d1ce4e5b9n);
    mixed = BigInt.asUintN(64, (mixed ^ (mixed >> 27n)) * 0x94d049bb133111ebn);
    return Number((mixed ^ (mixed >> 31n)) >> 11n) / 2 ** 53;
  };
}

/** Returns the caller: an ed25519 public key of 32 bytes; all zero inside the node's own process. */
export function caller(): Uint8Array {
  return host.caller();
}

/** Returns the name that the access list gives the caller; undefined if no access list has the caller. */
export function principal(): string | undefined {
  return host.principal();
}

/** Returns the roles of the caller's principal, in order. */
export function roles(): string[] {
  return host.roles();
}

/** Logs a line for the operator of this node. A node keeps the first 64 lines of a call, 256 bytes of each. */
export function log(line: string): void {
  host.log(line);
}
