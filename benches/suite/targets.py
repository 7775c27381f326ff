"""Checks the performance targets that are relative to another store.

`aspen-bench path` and `transfers` check those that are relative to an earlier commit. A missed
target is printed and is not an error.
"""

import os
import statistics

from peers import install
from stores import Aspen, Etcd, Valkey
from system import log

KEYS = 10_000
# The expected variation between identical runs, as in benches/src/path.rs.
TOLERANCE = 0.15


def watch_latency(store):
    return store.load("watch-key")["p50_ms"]


def transfer_rate(store):
    store.fill()
    os.sync()
    rate = store.load("transfer", connections=4, seconds=store.options.seconds)["rate"]
    store.audit("accounts", "transfer")
    return rate


# The name, unit, measurement, other store, replicas, and bound on the ratio to that store.
ROWS = [
    ("put until one watcher has it", "p50, ms", watch_latency, Etcd, 3, "<=", 1.5),
    ("transfer, one node", "op/s", transfer_rate, Valkey, 1, ">=", 1),
]


def check(options, directory):
    install(options, directory)
    for name, unit, measure, peer, replicas, relation, bound in ROWS:
        results, versions = {peer: [], Aspen: []}, {}
        for kind in [peer, Aspen] * options.rounds:
            with kind(directory / "store", options, replicas, KEYS) as store:
                versions[kind], _ = store.start()
                results[kind].append(measure(store))
            log(f"{name}, {kind.NAME}: {results[kind][-1]} ({unit})")
        base, now = map(statistics.median, results.values())
        shortfall = (now / base / bound - 1) * (1 if relation == "<=" else -1)
        verdict = "MISSED" if shortfall > TOLERANCE else f"met within {TOLERANCE:.0%}"
        title, target = f"{name}; {peer.NAME} {versions[peer]}", f"{relation} {bound}x"
        print(
            f"{title:<43} {unit:<7} {base:>7} {now:>7} {now / base:5.2f}x  {target:<9}",
            "met" if shortfall <= 0 else verdict)
