/**
 * Connects to a cluster.
 *
 * @param {string | URL} [ticket] The directory of `aspen dev` or of a node, a ticket's file, or its text.
 * @param {Waiting & { timeoutMs?: number }} [options] `timeoutMs`: the time that an operation may take with all its repeats,
 *   30,000 if none is given.
 * @param {[]} extra
 * @returns {Promise<Client>}
 */
export function connect(ticket?: string | URL, options?: Waiting & {
    timeoutMs?: number;
}): Promise<Client>;
/**
 * Opens a store in this process, without a server; creates the store if there is none.
 *
 * Writes are durable in the directory, which one process at a time can open. Close the client before you open the directory again.
 *
 * @param {string | URL} directory
 * @param {Waiting & { shards?: number }} [options] `shards`, from 1 to 256, are for a store that is created: each writes and runs
 *   functions on a thread of its own. 1 if none are given.
 * @param {[]} extra
 * @returns {Promise<Client>}
 */
export function open(directory: string | URL, options?: Waiting & {
    shards?: number;
}): Promise<Client>;
/**
 * A client of a cluster, or of a store in this process.
 *
 * Keys and values are bytes; a string stands for its UTF-8. Every operation ends within the client's time limit, in a result or
 * an error, and a write is applied once, however often it has to be sent. An unknown option, an option of another type and an
 * extra argument are a `TypeError`.
 */
export class Client {
    /**
     * Use {@link connect} or {@link open}.
     *
     * @param {unknown} inner
     */
    constructor(inner: unknown);
    /** Ends the connection, and closes the store if that is in this process. Requests in progress fail. @returns {Promise<void>} */
    close(): Promise<void>;
    /**
     * Returns the record of a key; `undefined` if it does not exist. Linearizable.
     *
     * @param {Text} key
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<Record | undefined>}
     */
    get(key: Text, options?: Waiting): Promise<Record | undefined>;
    /**
     * Writes a key; for `ttlMs` milliseconds, or as long as a lease, if one is given.
     *
     * @param {Text} key
     * @param {Text} value
     * @param {Waiting & { ttlMs?: number, lease?: string }} [options]
     * @param {[]} extra
     * @returns {Promise<Written>}
     */
    put(key: Text, value: Text, options?: Waiting & {
        ttlMs?: number;
        lease?: string;
    }): Promise<Written>;
    /**
     * Removes a key. Returns false if it did not exist.
     *
     * @param {Text} key
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<boolean>}
     */
    delete(key: Text, options?: Waiting): Promise<boolean>;
    /**
     * Removes all keys that begin with `prefix`, in steps, and returns their number.
     *
     * @param {Text} prefix
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    deletePrefix(prefix: Text, options?: Waiting): Promise<number>;
    /**
     * Gives the keys that begin with `prefix`, in order; at most `limit`, all if 0 or `Infinity`.
     *
     * @param {Text} [prefix]
     * @param {Waiting & { limit?: number, reverse?: boolean, keysOnly?: boolean, snapshot?: boolean }} [options] `snapshot`: the
     *   whole scan is of one moment on all shards.
     * @param {[]} extra
     * @returns {AsyncGenerator<Item, void, void>}
     */
    scan(prefix?: Text, options?: Waiting & {
        limit?: number;
        reverse?: boolean;
        keysOnly?: boolean;
        snapshot?: boolean;
    }): AsyncGenerator<Item, void, void>;
    /**
     * Watches the keys that begin with `prefix`: gives every change as it is committed, without a gap or a repeat.
     *
     * @param {Text} [prefix]
     * @param {Waiting & { start?: string | number | Date, before?: boolean }} [options] `start`: `'start'` for all changes that are kept,
     *   a `Date`, milliseconds since 1970, or the token of a change set of this prefix; without it changes from now on.
     *   `before`: give the records before the changes too. `signal` also closes the watch.
     * @param {[]} extra
     * @returns {Promise<Watch>}
     */
    watch(prefix?: Text, options?: Waiting & {
        start?: string | number | Date;
        before?: boolean;
    }): Promise<Watch>;
    /**
     * Begins a transaction in one chain.
     *
     * `await client.transaction().read('stock', seen).write('stock', '6').commit()` writes if `stock` is as it was `seen`.
     * For a transaction as a function, see {@link Client.transact}.
     *
     * @param {[]} extra
     */
    transaction(): Chain;
    /**
     * Runs `work` until it commits without a conflict, and returns what it returned.
     *
     * `work` may run several times. It should only read and write through its transaction. An error that it throws ends the
     * transaction, and nothing is written.
     *
     * @template T
     * @param {(transaction: Transaction) => Promise<T>} work
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<T>}
     */
    transact<T>(work: (transaction: Transaction) => Promise<T>, options?: Waiting): Promise<T>;
    /**
     * Returns a component whose functions have types: `aspen client-gen --lang typescript` writes them.
     *
     * @template {Functions} F
     * @param {string} name
     * @param {[]} extra
     * @returns {Component<F>}
     */
    component<F extends Functions>(name: string): Component<F>;
    /**
     * Calls a function, exactly once, on the shard of `key`. Returns what the function returned, of a `result` the good case; the
     * other one is a {@link FunctionError}.
     *
     * @param {string} component
     * @param {string} name
     * @param {readonly unknown[]} args
     * @param {Waiting & { key: Text, across?: boolean }} options `across`: the function may touch keys of any shard.
     * @param {[]} extra
     * @returns {Promise<any>}
     */
    call(component: string, name: string, args: readonly unknown[], options: Waiting & {
        key: Text;
        across?: boolean;
    }): Promise<any>;
    /**
     * Runs a function that only reads.
     *
     * @param {string} component
     * @param {string} name
     * @param {readonly unknown[]} args
     * @param {Waiting & { key: Text, maxAgeMs?: number }} options `maxAgeMs`: any replica may answer whose state is not older.
     * @param {[]} extra
     * @returns {Promise<any>}
     */
    query(component: string, name: string, args: readonly unknown[], options: Waiting & {
        key: Text;
        maxAgeMs?: number;
    }): Promise<any>;
    /**
     * Returns what {@link Client.call} would return now, or throws as it would, and all that the function would do. Nothing changes.
     *
     * @param {string} component
     * @param {string} name
     * @param {readonly unknown[]} args
     * @param {Waiting & { key: Text }} options
     * @param {[]} extra
     * @returns {Promise<DryRun>}
     */
    dryRun(component: string, name: string, args: readonly unknown[], options: Waiting & {
        key: Text;
    }): Promise<DryRun>;
    /**
     * Returns the functions of a component with their types, and forgets those that were known before.
     *
     * @param {string} component
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<string[]>}
     */
    functions(component: string, options?: Waiting): Promise<string[]>;
    /**
     * Uploads a component, lets `name` point to it, and returns its hash.
     *
     * @param {string} name
     * @param {Uint8Array | ArrayBuffer} component
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<string>}
     */
    upload(name: string, component: Uint8Array | ArrayBuffer, options?: Waiting): Promise<string>;
    /**
     * Grants a lease of `ttlMs` milliseconds for keys of the shard of `key`, and returns its name, such as `7:2`.
     *
     * @param {Text} key
     * @param {number} ttlMs
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<string>}
     */
    grantLease(key: Text, ttlMs: number, options?: Waiting): Promise<string>;
    /**
     * Lets a lease run its whole time again.
     *
     * @param {string} lease
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<void>}
     */
    keepAlive(lease: string, options?: Waiting): Promise<void>;
    /**
     * Ends a lease, removes its keys, and returns their number.
     *
     * @param {string} lease
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    revokeLease(lease: string, options?: Waiting): Promise<number>;
    /** Closes the client at the end of `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
    #private;
}
/**
 * The functions of a component, by name.
 *
 * @typedef {{ [name: string]: (...args: any[]) => unknown }} Functions
 */
/**
 * A component whose functions have types: a call with wrong arguments does not pass the compiler.
 *
 * @template {Functions} F
 */
export class Component<F extends Functions> {
    /**
     * Use {@link Client.component}.
     *
     * @param {Client} client
     * @param {string} name
     */
    constructor(client: Client, name: string);
    /**
     * Calls a function, as {@link Client.call}.
     *
     * @template {keyof F & string} N
     * @param {N} name
     * @param {Parameters<F[N]>} args
     * @param {Waiting & { key: Text, across?: boolean }} options
     * @param {[]} extra
     * @returns {Promise<ReturnType<F[N]>>}
     */
    call<N extends keyof F & string>(name: N, args: Parameters<F[N]>, options: Waiting & {
        key: Text;
        across?: boolean;
    }): Promise<ReturnType<F[N]>>;
    /**
     * Runs a function that only reads, as {@link Client.query}.
     *
     * @template {keyof F & string} N
     * @param {N} name
     * @param {Parameters<F[N]>} args
     * @param {Waiting & { key: Text, maxAgeMs?: number }} options
     * @param {[]} extra
     * @returns {Promise<ReturnType<F[N]>>}
     */
    query<N extends keyof F & string>(name: N, args: Parameters<F[N]>, options: Waiting & {
        key: Text;
        maxAgeMs?: number;
    }): Promise<ReturnType<F[N]>>;
    #private;
}
/**
 * The changes of keys as they are committed, until the watch is closed: no gap and no repeat.
 *
 * Leaving `for await` closes the watch, and so do its signal and garbage collection.
 *
 * @implements {AsyncIterableIterator<ChangeSet, void, void>}
 */
export class Watch implements AsyncIterableIterator<ChangeSet, void, void> {
    /**
     * Use {@link Client.watch}.
     *
     * @param {unknown} inner
     * @param {AbortSignal | null} [signal]
     */
    constructor(inner: unknown, signal?: AbortSignal | null);
    /**
     * Waits for the next change set.
     *
     * @returns {Promise<IteratorResult<ChangeSet, void>>}
     */
    next(): Promise<IteratorResult<ChangeSet, void>>;
    /**
     * Closes the watch when `for await` is left.
     *
     * @returns {Promise<IteratorResult<ChangeSet, void>>}
     */
    return(): Promise<IteratorResult<ChangeSet, void>>;
    /** Stops the watch and ends its iteration, even one that is waiting. @returns {Promise<void>} */
    close(): Promise<void>;
    [Symbol.asyncIterator](): this;
    /** Closes the watch at the end of `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
    #private;
}
/** A transaction in one chain: expectations and writes, which {@link Chain.commit} sends as one step. */
export class Chain {
    /**
     * Use {@link Client.transaction}.
     *
     * @param {unknown} inner
     */
    constructor(inner: unknown);
    /**
     * Expects that a key was not written since `get` returned this; a number is the key's version, `undefined` no key.
     *
     * @param {Text} key
     * @param {Record | number | undefined} expected
     * @param {[]} extra
     */
    read(key: Text, expected: Record | number | undefined): this;
    /**
     * Writes a key, as {@link Client.put} does.
     *
     * @param {Text} key
     * @param {Text} value
     * @param {{ ttlMs?: number, lease?: string }} [options]
     * @param {[]} extra
     */
    write(key: Text, value: Text, options?: {
        ttlMs?: number;
        lease?: string;
    }): this;
    /**
     * Removes a key, if it exists.
     *
     * @param {Text} key
     * @param {[]} extra
     */
    delete(key: Text): this;
    /**
     * Does all writes if all expectations hold, and returns the revision; else nothing, and throws a `Conflict`.
     *
     * @param {Waiting} [options]
     * @param {[]} extra
     * @returns {Promise<number>}
     */
    commit(options?: Waiting): Promise<number>;
    #private;
}
/** One attempt at a transaction: reads that see one view of each shard, and writes that wait for the commit. */
export class Transaction {
    /**
     * Use {@link Client.transact}.
     *
     * @param {unknown} inner
     * @param {AbortSignal | null} [signal]
     */
    constructor(inner: unknown, signal?: AbortSignal | null);
    /** Lets everything that comes later fail. @internal */
    end(): void;
    /**
     * Returns the value of a key as the transaction sees it.
     *
     * @param {Text} key
     * @param {[]} extra
     * @returns {Promise<Buffer | undefined>}
     */
    get(key: Text): Promise<Buffer | undefined>;
    /**
     * Returns the keys that begin with `prefix`, with their values; at most `limit`, all if 0 or `Infinity`.
     *
     * @param {Text} [prefix]
     * @param {number} [limit]
     * @param {[]} extra
     * @returns {Promise<{ key: Buffer, value: Buffer }[]>}
     */
    scan(prefix?: Text, limit?: number): Promise<{
        key: Buffer;
        value: Buffer;
    }[]>;
    /**
     * Writes a key when the transaction commits.
     *
     * @param {Text} key
     * @param {Text} value
     * @param {[]} extra
     */
    set(key: Text, value: Text): void;
    /**
     * Removes a key when the transaction commits.
     *
     * @param {Text} key
     * @param {[]} extra
     */
    delete(key: Text): void;
    #private;
}
/**
 * Bytes; a string stands for its UTF-8.
 */
export type Text = string | Uint8Array | ArrayBuffer;
export type Waiting = {
    /**
     * Stops the operation. What was sent may still be applied.
     */
    signal?: AbortSignal | null | undefined;
};
/**
 * A value with its numbers.
 */
export type Record = {
    /**
     * The value; empty in a scan with `keysOnly`.
     */
    value: Buffer;
    /**
     * Writes to the key since it was created: 1, 2, ...
     */
    version: number;
    /**
     * The revision of the shard that created the key.
     */
    createRevision: number;
    /**
     * The revision of the shard that last wrote the key.
     */
    modRevision: number;
    /**
     * The lease with which the key ends, such as `7:2`.
     */
    lease?: string | undefined;
};
export type Item = {
    key: Buffer;
    record: Record;
};
/**
 * A write that is durable on a majority.
 */
export type Written = {
    version: number;
    /**
     * The revision of the key's shard.
     */
    revision: number;
};
/**
 * The change of one key.
 */
export type Change = {
    key: Buffer;
    /**
     * The record before; not there if the key did not exist, or if it was not asked for.
     */
    before?: Record | undefined;
    /**
     * The record after; not there if the key was removed.
     */
    after?: Record | undefined;
};
/**
 * Everything that a call would do.
 */
export type DryRun = {
    /**
     * What the function returned.
     */
    value: any;
    /**
     * The keys that the function read; version 0 if a key does not exist.
     */
    reads: {
        key: Buffer;
        version: number;
    }[];
    /**
     * The keys that the function wrote; without a value if it removed the key,
     * or changed only its time to live.
     */
    writes: {
        key: Buffer;
        value?: Buffer;
    }[];
    /**
     * The lines that the function logged.
     */
    log: string[];
};
/**
 * The changes of one commit on one shard.
 */
export type ChangeSet = {
    shard: number;
    revision: number;
    /**
     * The commit time, in milliseconds since 1970.
     */
    timeMs: number;
    changes: Change[];
    /**
     * Another watch goes on after this, within the retention of changes: `start: token`.
     */
    token: string;
};
/**
 * The functions of a component, by name.
 */
export type Functions = {
    [name: string]: (...args: any[]) => unknown;
};
export { AccessDenied, AspenError, Changed, Closed, Compacted, Conflict, FunctionError, FunctionFault, InvalidRequest, NotFound, OpenError, OutcomeUnknown, Refused, Unreachable } from "./errors.js";
