// The random number generator of a call, which is seeded from its log entry.
//
// Guarantees the same values on every replica, and different random numbers in each draw and each
// call. Out of scope: secrets. Anyone who can read the log can compute every draw.
//
// The top level of each module runs once, at build time, when there is no entry. Libraries often
// use Math.random there, so that works: the seed is 0.
import { native } from './native.ts';

/** Whether the state was seeded in a call or at build time, if at all. */
let isSeededInCall: boolean | undefined;
let [s0, s1, s2, s3] = [0, 0, 0, 0];

/** Returns a random number in [0, 1) with 53 random bits. */
export function randomFloat(): number {
  return ((randomWord() >>> 5) * 2 ** 26 + (randomWord() >>> 6)) / 2 ** 53;
}

/** Fills an array with random bytes. */
export function randomFill(bytes: Uint8Array): void {
  let word = 0;
  for (let at = 0; at < bytes.length; at += 1) {
    word = at % 4 === 0 ? randomWord() : word >>> 8;
    bytes[at] = word;
  }
}

/** xoshiro128** (Blackman and Vigna, 2021). It needs no bigint, which costs much more fuel. */
function randomWord(): number {
  if (isSeededInCall !== native.isInCall()) seed();
  const word = Math.imul(rotate(Math.imul(s1, 5), 7), 9);
  const shifted = s1 << 9;
  s2 ^= s0;
  s3 ^= s1;
  s1 ^= s2;
  s0 ^= s3;
  s2 ^= shifted;
  s3 = rotate(s3, 11);
  return word;
}

function seed(): void {
  isSeededInCall = native.isInCall();
  const first = splitMix(isSeededInCall ? native.seed() : 0n);
  const second = splitMix(first ^ BigInt(isSeededInCall ? native.timeMs() : 0));
  // The first output depends only on s1, so s1 must mix in both the seed and the time.
  [s0, s1] = halves(second);
  [s2, s3] = halves(first);
}

/** One step of SplitMix64 (Steele, Lea and Flood, 2014). */
function splitMix(state: bigint): bigint {
  let mixed = BigInt.asUintN(64, state + 0x9e3779b97f4a7c15n);
  mixed = BigInt.asUintN(64, (mixed ^ (mixed >> 30n)) * 0xbf58476d1ce4e5b9n);
  mixed = BigInt.asUintN(64, (mixed ^ (mixed >> 27n)) * 0x94d049bb133111ebn);
  return mixed ^ (mixed >> 31n);
}

function halves(number: bigint): [number, number] {
  return [Number(BigInt.asIntN(32, number)), Number(BigInt.asIntN(32, number >> 32n))];
}

function rotate(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}
