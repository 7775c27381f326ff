"""Uses one client and one watch while the shard count changes. Takes the `aspen` binary."""

import os
import subprocess
import sys

import aspen

KEYS = [f"reshard/{number}".encode() for number in range(8)]

with aspen.connect(os.environ["ASPEN_CONNECT"]) as client, client.watch("reshard/") as watch:
    rounds = 0
    for shards in ["5", "2"]:
        job = subprocess.Popen([sys.argv[1], "cluster", "reshard", shards])
        status = None
        while status is None:
            status = job.poll()
            rounds += 1
            assert [client.put(key, "x").version for key in KEYS] == [rounds] * len(KEYS)
            assert [item.key for item in client.scan("reshard/")] == KEYS
        assert status == 0
    versions = dict.fromkeys(KEYS, 0)
    for _ in range(rounds * len(KEYS)):
        [change] = next(watch).changes
        versions[change.key] += 1
        assert change.after and change.after.version == versions[change.key]
