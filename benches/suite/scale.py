"""Measures three nodes whose data exceeds their memory, and a small database on the same setup.

Guarantees that the run fails if an operation fails, a node exits, the data fits in memory, the
replicas differ, or any key has a wrong value or version at the end.
"""

import contextlib
import shutil
import signal
import time

from peers import ZIPF
from stores import Aspen, expect
from system import Cgroup, Failure, log, proc_field

SMALL_KEYS = 100_000
# Three nodes, each with its state, write-ahead logs, two snapshots and the Raft log.
DISK_BYTES_PER_KEY = 2000
WAIT_SECONDS = 1800


def measure(options, directory):
    needed, limit = options.keys * DISK_BYTES_PER_KEY, options.memory << 20
    if shutil.disk_usage(directory).free < needed:
        raise Failure(f"{options.data} needs {needed / 1e9:.0f} GB of free space; pass --data")
    results = dict(
        memory_limit=limit, shards=options.shards, keys=options.keys, small_keys=SMALL_KEYS)
    with contextlib.ExitStack() as stack:
        cgroups = {it: stack.enter_context(Cgroup(options.cgroup, it, limit)) for it in range(1, 5)}
        with Aspen(directory / "small", options, 3, SMALL_KEYS) as cluster:
            cluster.start(options.shards, cgroups)
            results["small"] = exercise(cluster, options.seconds / 12, 0)
        with Aspen(directory / "large", options, 3, options.keys) as cluster:
            cluster.start(options.shards, cgroups)
            results["large"] = exercise(cluster, options.seconds, limit)
    return results


def exercise(cluster, put_seconds, state_bytes_min):
    times, loads, peaks = {}, {}, []

    @contextlib.contextmanager
    def timed(name):
        log(f"{cluster.keys:,} keys: {name}")
        begun = time.monotonic()
        yield
        times[name] = round(time.monotonic() - begun, 2)
        log(f"  {times[name]} s")
        record_peak()

    def record_peak():
        cluster.check_running()
        status = (f"{process.pid}/status" for process in cluster.processes.values())
        peaks.append(max(int(proc_field(file, "VmHWM")) for file in status) << 10)
        log(f"  peak resident memory {peaks[-1] >> 20} MiB")

    def settle():
        cluster.wait("all replicas to catch up", cluster.is_settled, WAIT_SECONDS)

    with timed("load the keys in order"):
        cluster.load("fill-keys")
        settle()
    if (state := state_bytes(cluster)) < state_bytes_min:
        raise Failure(f"{state >> 20} MiB of data fits in memory; lower --memory or raise --keys")
    # The first node starts as the leader of every shard, and each transfer begins a term.
    cluster.wait("the leaders to be balanced", lambda: are_leaders_balanced(cluster))
    terms = total_terms(cluster)
    for operation, seconds in (("get", cluster.options.seconds / 18), ("put", put_seconds)):
        for pattern, zipf in (("skewed", ZIPF), ("uniform", 0)):
            name = f"{operation}, {pattern}"
            log(f"{cluster.keys:,} keys: {name}, for {seconds:.0f} s")
            before = written_bytes(cluster)
            result = cluster.load(operation, zipf=zipf, seconds=seconds, seed=len(loads))
            written = round((written_bytes(cluster) - before) / (result["rate"] * seconds))
            loads[name] = result | {"seconds": seconds, "written_bytes": written}
            log("  {rate:,}/s  p99 {p99_ms:.0f} ms  slowest {max_ms:.0f} ms".format(**result))
            log(f"  node 1 wrote {written:,} bytes per operation")
    record_peak()
    charged = max(cluster.cgroups[node].usage() for node in cluster.processes)
    settle()
    elections = total_terms(cluster) - terms
    disks = cluster.wait("the status", lambda: cluster.cli("status", "--disk"))
    cluster.stop(2, signal.SIGKILL)
    with timed("restart after `kill -9`"):
        cluster.start_node(2)
        settle()
    with timed("graceful shutdown"):
        expect("the exit status", cluster.stop(2, signal.SIGTERM), 0)
    with timed("restart after a graceful shutdown"):
        cluster.start_node(2)
        settle()
    cluster.stop(3, signal.SIGKILL)
    shutil.rmtree(cluster.directory / "3")
    with timed("replace a lost node"):
        cluster.start_node(4, "--join", cluster.address(), "--replace", 3)
        settle()
    with timed("`aspen cluster verify`"):
        equal = [shard["equal"] for shard in cluster.cli("cluster", "verify")]
        expect("equal replicas", equal, [True] * cluster.shards)
    with timed("scan and check every key"):
        cluster.audit("keys", "put")
    sizes = {
        "database files after loading": state,
        "disk space after the puts": max(
            it["log_file"] + it["snapshots"] + it["state_files"] for it in disks),
        "peak resident memory": max(peaks),
        "memory with page cache, after the puts": charged,
    }
    return {"loads": loads, "times": times, "sizes": sizes, "elections": elections}


def state_bytes(cluster):
    """Returns the size of one node's SQLite databases, without any logs or snapshots."""
    return sum(file.stat().st_size for file in cluster.directory.glob("1/shard-*/state-*.db"))


def written_bytes(cluster):
    """Returns the bytes that the first node has sent to the disk."""
    return int(proc_field(f"{cluster.processes[1].pid}/io", "write_bytes"))


def are_leaders_balanced(cluster):
    leaders = {row["shard"]: row["leader"] for row in cluster.cli("status")}
    counts = [list(leaders.values()).count(node) for node in cluster.processes]
    return sum(counts) == cluster.shards and max(counts) - min(counts) <= 1


def total_terms(cluster):
    rows = cluster.wait("the status", lambda: cluster.cli("status"))
    return sum({row["shard"]: row["term"] for row in rows}.values())
