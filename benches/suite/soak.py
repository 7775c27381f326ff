"""Runs TPC-C on three nodes whose data exceeds their memory, with a crash and a node replacement.

Guarantees that the run fails if a call fails, a node exits, a running leader is deposed, the
replicas differ, or the tables do not reflect exactly the acknowledged transactions.
"""

import contextlib
import json
import re
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import tpcc
from scale import WAIT_SECONDS, state_bytes
from stores import expect
from system import Cgroup, Failure, log, proc_field

PERIODS = 30
CLIENTS = (64, 1)
DOWNTIME_SECONDS = 10
ELECTED = re.compile(r"(\S+): the leader is \D*(\d+) term=(\d+)")
TRANSFERRING = re.compile(r"(\S+): transferring leadership")


class Cluster(tpcc.Aspen):
    def __init__(self, directory, options, cgroups):
        super().__init__(directory, options, 3, 2)
        self.cgroups, self.shards = cgroups, options.shards
        self.peak, self.times, self.former_logs = 0, {}, []

    def prepare(self, files):
        """Loads the first node, from which the others then copy the data."""
        self.start_node(1, "--init", "--shards", self.shards)
        rows = self.import_tables(files)
        for node in self.nodes[1:]:
            log(f"adding node {node}")
            self.start_node(node, "--join", self.address())
        self.wait("the replicas", self.is_settled, WAIT_SECONDS)
        return rows

    def record_peak(self):
        for process in list(self.processes.values()):
            with contextlib.suppress(OSError):
                self.peak = max(self.peak, int(proc_field(f"{process.pid}/status", "VmHWM") or 0))

    def kill(self, node):
        log(f"killing node {node}")
        self.record_peak()
        self.stop(node, signal.SIGKILL)
        self.former_logs.append((node, self.output(node)))
        time.sleep(DOWNTIME_SECONDS)

    def crash(self):
        self.kill(2)
        self.recover("restart", 2)

    def replace(self):
        self.kill(3)
        shutil.rmtree(self.directory / "3")
        self.recover("replacement", 4, "--join", self.address(), "--replace", 3)

    def replica_rows(self):
        """Returns the replicas that respond. The command's exit code is 1 while a node is down."""
        words = [self.options.aspen, "--connect", self.address(), "status", "--json"]
        # A failed run deletes the directory, which ends a recovery that is still polling.
        done = subprocess.run(words, cwd=self.directory, capture_output=True, text=True)
        if not done.stdout.startswith("["):
            raise Failure(f"`aspen status` failed\n{done.stdout}{done.stderr}")
        return [it for it in json.loads(done.stdout) if "shard" in it]

    def recover(self, name, node, *words):
        def has_caught_up():
            voters = [{"node": it, "voter": True} for it in sorted(self.processes)]
            rows = [it for it in self.replica_rows() if it["replicas"] == voters]
            return len(rows) == 3 * self.shards and all(
                it["applied"] >= applied[it["shard"]] for it in rows)

        rows = sorted(self.wait("the status", self.replica_rows), key=lambda it: it["applied"])
        applied = {it["shard"]: it["applied"] for it in rows}
        started = time.monotonic()
        self.start_node(node, *words)
        self.wait(f"the {name}", has_caught_up, WAIT_SECONDS)
        self.times[name] = round(time.monotonic() - started, 1)
        log(f"the {name} took {self.times[name]} s")

    def deposed_leaders(self):
        """Returns the shard and term of each leader that was replaced without a transfer."""
        deposed = []
        logs = self.former_logs + [(it, self.output(it)) for it in list(self.processes)]
        if not ELECTED.search(self.output(1)):
            raise Failure("node 1 has logged no leader")
        for node, text in logs:
            leading, known = {}, set()
            for line in text.splitlines():
                if found := TRANSFERRING.search(line):
                    leading.pop(found[1], None)
                elif found := ELECTED.search(line):
                    shard, leader, term = found.groups()
                    if (former := leading.pop(shard, term)) != term:
                        deposed.append((shard, former))
                    # A restarted node first reports the term in which it was killed.
                    if int(leader) == node and (shard in known or node == 1):
                        leading[shard] = term
                    known.add(shard)
        return deposed


def measure(options, directory):
    limit, files = options.memory << 20, tpcc.generate(options, directory)
    with contextlib.ExitStack() as stack:
        cgroups = {it: stack.enter_context(Cgroup(options.cgroup, it, limit)) for it in range(1, 5)}
        pool = stack.enter_context(ThreadPoolExecutor(1))
        cluster = stack.enter_context(Cluster(directory / "aspen", options, cgroups))
        log("loading the tables")
        rows, before = cluster.prepare(files), state_bytes(cluster)
        log(f"{rows:,} rows, {before >> 20:,} MiB on each node")
        if before < limit:
            raise Failure("the data fits in memory; lower --memory or raise --warehouses")
        schedule = {PERIODS // 5: cluster.crash, PERIODS // 2: cluster.replace}
        periods, faults = [], []
        for period in range(PERIODS):
            if faults and faults[0].done():
                faults.pop(0).result()
            if period in schedule:
                faults.append(pool.submit(schedule[period]))
            result = tpcc.drive(cluster, "standard", CLIENTS, 1 / PERIODS)
            slowest = max(it.get("max_ms", 0) for it in result["functions"].values())
            periods.append({"rate": result["rate"], "max_ms": slowest})
            cluster.record_peak()
            log(f"{period + 1}/{PERIODS}: {result['rate']:,}/s, slowest {slowest:,.0f} ms, "
                f"peak resident memory {cluster.peak >> 10} MiB, "
                f"{len(cluster.deposed_leaders())} leaders deposed")
        for fault in faults:
            fault.result()
        expect("deposed leaders", cluster.deposed_leaders(), [])
        log("comparing the replicas")
        equal = [shard["equal"] for shard in cluster.cli("cluster", "verify")]
        expect("equal replicas", equal, [True] * cluster.shards)
        tpcc.audit(cluster)
        cluster.check_running()
        cluster.record_peak()
        return dict(
            seconds=options.seconds,
            warehouses=options.warehouses, shards=options.shards, terminals=CLIENTS[0], rows=rows,
            memory_limit=limit, state_bytes=[before, state_bytes(cluster)], periods=periods,
            peak_bytes=cluster.peak << 10, times=cluster.times, commits=cluster.commits.total())
