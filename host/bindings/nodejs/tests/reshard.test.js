// Changes the shard count of the cluster in ASPEN_CONNECT, with the binary in ASPEN.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { test } from 'node:test';

import * as aspen from 'aspen';

const KEYS = Array.from({ length: 8 }, (_, number) => `reshard/${number}`);

test('a client and its watch continue through reshards', async (t) => {
  const client = await aspen.connect(process.env.ASPEN_CONNECT ?? '');
  t.after(() => client.close());
  const watch = await client.watch('reshard/');
  let rounds = 0;
  for (const shards of ['5', '2']) {
    const job = spawn(process.env.ASPEN ?? '', ['cluster', 'reshard', shards]);
    let status = null;
    while (status === null) {
      status = job.exitCode ?? job.signalCode;
      rounds += 1;
      for (const { version } of await Promise.all(KEYS.map((key) => client.put(key, 'x'))))
        assert.equal(version, rounds);
      const found = [];
      for await (const { key } of client.scan('reshard/')) found.push(String(key));
      assert.deepEqual(found, KEYS);
    }
    assert.equal(status, 0);
  }
  const versions = new Map();
  for (let left = rounds * KEYS.length; left > 0; left--) {
    const { key, after } = (await watch.next()).value?.changes[0] ?? assert.fail();
    versions.set(String(key), (versions.get(String(key)) ?? 0) + 1);
    assert.equal(after?.version, versions.get(String(key)));
  }
});
