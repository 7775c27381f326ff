// Finds the promises that nobody awaits. The engine would ignore their rejection, and the call
// would commit.
//
// The engine has no `unhandledrejection` event. But `await`, `then` and the combinators all read
// the `constructor` of a promise (ECMA-262, PromiseResolve and SpeciesConstructor), so a getter
// sees each use. build.mjs passes the promise of each async function to `aspenTrack`. Out of scope:
// `new Promise`, and the async functions of packages.
import { isInCall } from './entry.ts';

const unobserved = new Set<unknown>();
const { then } = Promise.prototype;

function track<Value>(promise: Value): Value {
  if (isInCall()) unobserved.add(promise);
  return promise;
}

Object.defineProperty(globalThis, 'aspenTrack', { value: track });
Object.defineProperty(Promise.prototype, 'constructor', {
  configurable: true,
  get() {
    unobserved.delete(this);
    return Promise;
  },
  set(value) {
    Object.defineProperty(this, 'constructor', { value, writable: true, configurable: true });
  },
});
for (const [owner, names] of [
  [Promise.prototype, ['then']],
  [Promise, ['reject', 'all', 'any', 'race']],
] as [any, string[]][]) {
  for (const name of names) {
    const native = owner[name];
    owner[name] = function (this: unknown, ...args: unknown[]) {
      return track(native.apply(this, args));
    };
  }
}

/** Returns a promise that nobody has awaited, if there is one. Awaiting it observes it. */
export function nextUnobserved(): unknown {
  if (unobserved.size === 0) return undefined;
  const [first] = unobserved;
  unobserved.delete(first);
  return first;
}

/** Exempts the promise of the call itself: whatever follows it settles only after the call. */
export function untracked<Value>(promise: Promise<Value>): Promise<Value> {
  return Object.assign(promise, { then });
}
