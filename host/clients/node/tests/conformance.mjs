// Runs tests/clients/cases.json, whose path is in ASPEN_CASES: the same steps as the clients in Rust and Python.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import * as aspen from 'aspen';

const client = await aspen.connect(process.env.ASPEN_CONNECT, { timeoutMs: 60_000 });

/** The text of a value; null if there is none. @param {Buffer | undefined} value */
const text = (value) => (value === undefined ? null : String(value));

/** The operations by their names in the cases. */
class Steps {
  lease = '';
  /** @type {aspen.Watch | undefined} */
  watched;

  /** @param {[string, any[]]} step @returns {Promise<any>} */
  async run([name, args]) {
    return /** @type {any} */ (this)[name](...args);
  }

  /** @param {string} key */
  async get(key) {
    return text((await client.get(key))?.value);
  }

  /** @param {string} key @param {string} value */
  async put(key, value) {
    return (await client.put(key, value)).version;
  }

  /** @param {string} key */
  delete(key) {
    return client.delete(key);
  }

  /** @param {string} prefix */
  deletePrefix(prefix) {
    return client.deletePrefix(prefix);
  }

  /** @param {string} prefix @param {number} limit @param {boolean} reverse */
  async scan(prefix, limit, reverse) {
    const found = [];
    for await (const { key, record } of client.scan(prefix, { limit, reverse })) found.push([text(key), text(record.value)]);
    return found;
  }

  /** @param {[string, string, string][]} operations */
  async transact(operations) {
    let runs = 0;
    const read = await client.transact(async (transaction) => {
      runs += 1;
      const read = [];
      for (const [name, key, value] of operations) {
        if (name === 'get') read.push(text(await transaction.get(key)));
        else if (name === 'set') transaction.set(key, value);
        else if (name === 'delete') transaction.delete(key);
        else if (runs === 1) await client.put(key, value);
      }
      return read;
    });
    return { runs, read };
  }

  /** @param {string} key @param {number} ttlMs */
  async grant(key, ttlMs) {
    this.lease = await client.grantLease(key, ttlMs);
  }

  /** @param {string} key @param {string} value */
  async putLeased(key, value) {
    return (await client.put(key, value, { lease: this.lease })).version;
  }

  keepAlive() {
    return client.keepAlive(this.lease);
  }

  revoke() {
    return client.revokeLease(this.lease);
  }

  /** @param {string} component @param {string} name @param {unknown[]} args @param {string} key @param {boolean} across */
  async call(component, name, args, key, across) {
    return plain(await client.call(component, name, args, { key, across }));
  }

  /** @param {string} component @param {string} name @param {unknown[]} args @param {string} key */
  async query(component, name, args, key) {
    return plain(await client.query(component, name, args, { key }));
  }

  /** @param {string} prefix */
  async watch(prefix) {
    this.watched = await client.watch(prefix);
  }

  async next() {
    const set = (await this.watched?.next())?.value;
    return set?.changes.map(({ key, after }) => [text(key), text(after?.value)]);
  }

  /** @param {[string, any[]]} step */
  async fails(step) {
    return this.run(step).then(() => null, (error) => (error instanceof aspen.AspenError ? error.name : String(error)));
  }
}

/** JSON has neither a bigint nor undefined. @param {unknown} value */
function plain(value) {
  return typeof value === 'bigint' ? Number(value) : (value ?? null);
}

const cases = JSON.parse(readFileSync(process.env.ASPEN_CASES ?? '', 'utf8'));
assert.ok(cases.length > 0);
for (const { name, steps } of cases) {
  const run = new Steps();
  for (const [operation, args, wanted] of steps) {
    const found = await run.run([operation, args]);
    if (wanted !== '*') assert.deepEqual(found, wanted, `${name}: ${operation} ${JSON.stringify(args)} gave ${JSON.stringify(found)}`);
  }
}
await client.close();
