// Functions for Aspen, in TypeScript.
//
// A function runs inside the replicated state machine, next to the data. `store` has the keys of
// its shard, `context` has the timestamp, the seed and the caller. `throw 'why'` refuses: nothing
// is written, and the caller gets the text. An Error ends the call as a fault.
export * as context from './context.ts';
export { Key, parts } from './keys.ts';
export type { Part } from './keys.ts';
export * as store from './store.ts';
