/** @import { Client } from './client.js' */
/** @import { Subscription } from './subscription.js' */
/** @import { Abortable, Data, Exports, ReadAt } from './types.js' */
/**
 * One asynchronous method for each function in `F`.
 *
 * @template {Exports} F
 * @typedef {{ [N in keyof F]: (...args: Parameters<F[N]>) => Promise<ReturnType<F[N]>> }} Methods
 */
/**
 * One live query for each function in `F`.
 *
 * @template {Exports} F
 * @typedef {{ [N in keyof F]: (...args: Parameters<F[N]>) => Subscription<ReturnType<F[N]>> }} Live
 */
/**
 * A component whose functions are methods, checked by the TypeScript compiler. Use
 * {@link Component.call} for a function that is named `then` or like a member of this class.
 *
 * @template {Exports} F
 */
export class Component<F extends Exports> {
    /**
     * Use {@link Client.component}.
     *
     * @param {Client} client
     * @param {string} name
     */
    constructor(client: Client, name: string);
    /**
     * Returns the functions with the options of {@link Client.call}, or with an idempotency key.
     *
     * Example: `await seats.with({ signal }).confirm(flight, id)`
     *
     * @param {Abortable & { key?: Data, crossShard?: boolean, idempotencyKey?: Data }} options
     * @param {[]} extra
     * @returns {Methods<F> & { subscribe: Live<F> }}
     */
    with(options: Abortable & {
        key?: Data;
        crossShard?: boolean;
        idempotencyKey?: Data;
    }): Methods<F> & {
        subscribe: Live<F>;
    };
    /**
     * The read-only functions as live queries. To pass a signal, use `with({ signal }).subscribe`.
     *
     * Example: `for await (const board of seats.subscribe.byDay(day)) render(board)`
     *
     * @returns {Live<F>}
     */
    get subscribe(): Live<F>;
    /**
     * Calls a function; see {@link Client.call}.
     *
     * @template {keyof F & string} N
     * @param {N} name
     * @param {Parameters<F[N]>} args
     * @param {Abortable & { key?: Data, crossShard?: boolean }} [options]
     * @param {[]} extra
     * @returns {Promise<ReturnType<F[N]>>}
     */
    call<N extends keyof F & string>(name: N, args: Parameters<F[N]>, options?: Abortable & {
        key?: Data;
        crossShard?: boolean;
    }): Promise<ReturnType<F[N]>>;
    /**
     * Runs a read-only function; see {@link Client.query}.
     *
     * @template {keyof F & string} N
     * @param {N} name
     * @param {Parameters<F[N]>} args
     * @param {Abortable & { key?: Data, at?: ReadAt, crossShard?: boolean }} [options]
     * @param {[]} extra
     * @returns {Promise<ReturnType<F[N]>>}
     */
    query<N extends keyof F & string>(name: N, args: Parameters<F[N]>, options?: Abortable & {
        key?: Data;
        at?: ReadAt;
        crossShard?: boolean;
    }): Promise<ReturnType<F[N]>>;
    #private;
}
/**
 * One asynchronous method for each function in `F`.
 */
export type Methods<F extends Exports> = { [N in keyof F]: (...args: Parameters<F[N]>) => Promise<ReturnType<F[N]>>; };
/**
 * One live query for each function in `F`.
 */
export type Live<F extends Exports> = { [N in keyof F]: (...args: Parameters<F[N]>) => Subscription<ReturnType<F[N]>>; };
import type { Exports } from './types.js';
import type { Abortable } from './types.js';
import type { Data } from './types.js';
import type { ReadAt } from './types.js';
import type { Client } from './client.js';
import type { Subscription } from './subscription.js';
