"""Measures the default shard count, and a reshard under load.

Guarantees that the run fails if a call fails, or if the tables do not reflect exactly the
acknowledged transactions.
"""

import contextlib
import os
import signal
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor

import stores
import tpcc
from system import Failure, log

TERMINALS = 64
# The load generator's default warm-up.
WARM_UP_SECONDS = 1
PARTS = ("defaults", "reshard")


class Cluster(tpcc.Aspen):
    @contextlib.contextmanager
    def loaded(self, warehouses, terminals, mix="standard"):
        """Runs a mix during the block. Yields a clock that indexes the timeline."""
        stop = self.directory / "stop"
        stop.unlink(missing_ok=True)
        self.turns += 1
        with ThreadPoolExecutor(1) as pool:
            started = time.monotonic() + WARM_UP_SECONDS
            load = pool.submit(
                self.load, "tpcc", mix=mix, warehouses=warehouses, seed=self.turns,
                percent=self.options.percent, in_flight=terminals, seconds=86_400, stop_file=stop)
            try:
                time.sleep(WARM_UP_SECONDS)
                yield lambda: int(time.monotonic() - started)
            finally:
                stop.touch()
            result = load.result()
        # The last second is incomplete.
        self.timeline = result["timeline"][:-1]
        for name, function in result["functions"].items():
            self.commits[name.removeprefix("remote-")] += function["commits"]

    def period(self, start, end):
        seconds = self.timeline[start:end]
        rate = round(sum(it[0] for it in seconds) / len(seconds))
        return dict(seconds=len(seconds), rate=rate, max_ms=max(it[1] for it in seconds))

    def reshard(self, shards):
        log(f"resharding to {shards}")
        self.cli("cluster", "reshard", shards)
        self.shards = shards


def measure(options, directory):
    if unknown := set(options.parts) - set(PARTS):
        raise Failure(f"unknown part {min(unknown)}; use {', '.join(PARTS)}")
    if len({bool(it) for it in (options.base_aspen, options.base_load, options.base_build)}) > 1:
        raise Failure("--base-aspen, --base-load and --base-build must be given together")
    parts = dict(zip(PARTS, (defaults, reshard)))
    return {name: parts[name](options, directory) for name in options.parts or PARTS}


def defaults(options, directory):
    """Measures puts and gets on three nodes that were started without options."""
    builds = [(options.build, options)]
    if options.base_aspen:
        base = Namespace(aspen=options.base_aspen, load=options.base_load)
        builds.append((options.base_build, base))
    results = {name: dict(build=name, put=[], get=[]) for name, _ in builds}
    for number in range(options.rounds):
        for name, built in builds[::-1] if number % 2 else builds:
            with stores.Aspen(directory / "store", built, 3, 10_000) as store:
                results[name]["shards"] = store.start(None)[1]["shards"]
                store.load("fill-keys")
                os.sync()
                for it in ("put", "get"):
                    results[name][it].append(store.load(it, connections=4)["rate"])
                    log(f"{name}: {results[name][it][-1]:,} {it}s per second")
                store.audit("keys", "put")
    return list(results.values())


def reshard(options, directory):
    """Grows three nodes from 2 to 8 shards under load, and then kills a leader."""
    options = Namespace(**vars(options) | dict(shards=2))
    files = tpcc.generate(options, directory / "reshard")
    with Cluster(directory / "aspen", options, 3, 2) as cluster:
        cluster.start(options.shards)
        log("loading the tables")
        rows = cluster.import_tables(files)
        tpcc.wait_until_idle([cluster])
        with cluster.loaded(options.warehouses, TERMINALS) as clock:
            time.sleep(options.seconds)
            started = clock()
            cluster.reshard(8)
            ended = clock() + 1
            time.sleep(options.seconds + 1)
            killed = clock()
            leader = max(cluster.cli("status"), key=lambda row: row["applied"])["leader"]
            log(f"killing node {leader}")
            cluster.stop(leader, signal.SIGKILL)
            time.sleep(10)
        cluster.start_node(leader)
        tpcc.audit(cluster)
        bounds = dict(before=(0, started), during=(started, ended), after=(ended, killed))
        periods = {name: cluster.period(*it) for name, it in bounds.items()}
        periods["failover"] = cluster.period(killed, None)
        log(periods)
        return dict(warehouses=options.warehouses, percent=options.percent, rows=rows,
                    terminals=TERMINALS, periods=periods, timeline=cluster.timeline)
