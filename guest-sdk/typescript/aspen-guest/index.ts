// The TypeScript SDK for Aspen functions.
//
// A function runs inside the replicated state machine, next to the data. `store` reads and writes
// keys; `context` provides the timestamp, random seed and caller. Throwing a plain value, as in
// `throw 'overflow'`, discards the call's writes and returns the value to the caller as an error.
// Throwing an `Error` faults the call.
export * as context from './context.ts';
export { Key, parts } from './keys.ts';
export type { Part } from './keys.ts';
export * as store from './store.ts';
