// The TypeScript SDK for Aspen functions.
//
// A function runs inside the replicated state machine, next to the data. `store` reads and writes
// keys; `context` provides the timestamp, random seed and caller. Throwing a plain value, as in
// `throw 'overflow'`, discards the call's writes and returns the value to the caller as an error.
// Throwing an `Error` faults the call. `mutation` and `query` declare a function and `table` declares
// a table, all with the types of `t`.
export * as t from './columns.ts';
export * as context from './context.ts';
export { mutation, query } from './functions.ts';
export type { Declared, Definition } from './functions.ts';
export { Key, parts } from './keys.ts';
export type { Part } from './keys.ts';
export * as store from './store.ts';
export { TableError, table } from './tables.ts';
export type { AnyOf, Bounds, Changes, Constraint, Group, Groups } from './tables.ts';
export type { Projected, RowOf, Select, Table } from './tables.ts';
export * as timers from './timers.ts';
