"""Grows one cluster from 1 to 4 nodes under load, and measures its throughput at each size.

Guarantees that the run fails if a call fails, or if the tables do not reflect exactly the
acknowledged transactions.
"""

import contextlib
import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor

import tpcc
from system import Cgroup, log

NODES = (1, 2, 4)
# The terminals per warehouse in the contended run. The others have one.
CONTENTION = 8
WARM_UP_SECONDS = 2
# The load generator's default warm-up, which precedes its timeline.
LOAD_WARM_UP_SECONDS = 1


class Cluster(tpcc.Aspen):
    @contextlib.contextmanager
    def loaded(self, warehouses, terminals, mix="standard"):
        """Runs a mix during the block. Yields a clock that indexes the timeline."""
        stop = self.directory / "stop"
        stop.unlink(missing_ok=True)
        self.turns += 1
        with ThreadPoolExecutor(1) as pool:
            started = time.monotonic() + LOAD_WARM_UP_SECONDS
            load = pool.submit(
                self.load, "tpcc", mix=mix, warehouses=warehouses, seed=self.turns,
                percent=self.options.percent, in_flight=terminals, seconds=86_400, stop_file=stop)
            try:
                time.sleep(LOAD_WARM_UP_SECONDS)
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


def check_prerequisites(options):
    with Cgroup(options.cgroup, 1, cores=1):
        pass


def measure(options, directory):
    """Doubles the nodes and the shards of one cluster under load, and then doubles the load."""
    each = options.warehouses
    options = Namespace(**vars(options) | dict(warehouses=each * NODES[-1]))
    files, steps, timeline = tpcc.generate(options, directory), [], []
    with contextlib.ExitStack() as stack:
        quota = options.quota
        cgroups = {it: stack.enter_context(Cgroup(options.cgroup, it, cores=quota))
                   for it in range(1, NODES[-1] + 1)}
        cluster = stack.enter_context(Cluster(directory / "aspen", options, 1, 2))
        cluster.start(1)
        log("loading the tables")
        rows = cluster.import_tables(files)
        # The first calls read the tables from the disk, and run before the code is optimized.
        rate(cluster, "standard", each, each)
        tpcc.wait_until_idle([cluster])
        cgroups[1].add(cluster.processes[1].pid)
        cluster.cgroups = cgroups
        for nodes in NODES:
            terminals = each * nodes
            local = rate(cluster, "local", terminals, terminals)
            contended = rate(cluster, "standard", max(1, terminals // CONTENTION), terminals)
            with cluster.loaded(terminals, terminals) as clock:
                time.sleep(WARM_UP_SECONDS)
                started = clock()
                time.sleep(options.seconds)
                ended = clock()
                if nodes < NODES[-1]:
                    for node in range(nodes + 1, 2 * nodes + 1):
                        cluster.start_node(node, "--join", cluster.address())
                    cluster.reshard(2 * nodes)
            step = dict(nodes=nodes, start=len(timeline) + started) | cluster.period(started, ended)
            steps.append(step | dict(local=local, contended=contended))
            log(steps[-1])
            timeline += cluster.timeline
        for cgroup in cgroups.values():
            cgroup.lift()
        tpcc.audit(cluster)
        return dict(contention=CONTENTION, rows=rows, steps=steps, timeline=timeline)


def rate(cluster, mix, warehouses, terminals):
    with cluster.loaded(warehouses, terminals, mix) as clock:
        time.sleep(WARM_UP_SECONDS)
        started = clock()
        time.sleep(cluster.options.seconds / 3)
        ended = clock()
    return cluster.period(started, ended)["rate"]
