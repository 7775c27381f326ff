"""Measures one node on a slow disk, its restarts and its memory, optionally against a baseline.

The builds take turns in each step. A run fails unless the keys reflect exactly the acknowledged
puts. Requires a C compiler and dynamically linked servers.
"""

import contextlib
import copy
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from stores import Aspen, expect
from system import Failure, log, proc_field, run
from tpcc import wait_until_idle

MANY_SHARDS = 64
# While the file `slow` exists, reading a page or a WAL frame takes 1 ms, as on a network disk.
SLOW_READS = """#include <unistd.h>
#include <sys/syscall.h>
ssize_t pread64(int fd, void *to, size_t n, off_t at) {
    if (n >= 4096 && n <= 4120 && !access("slow", F_OK)) usleep(1000);
    return syscall(SYS_pread64, fd, to, n, at);
}"""


class Node(Aspen):
    def __init__(self, directory, options, shards):
        super().__init__(directory, options, 1, options.keys)
        self.shards, self.results, self.peak = shards, {}, 0
        # A baseline without a budget gets about as much memory for its caches and memtables.
        has_budget = "--memory" in run(options.aspen, "node", "--help")
        self.flags = (
            f"--memory {options.memory}MiB" if has_budget
            else f"--cache-size {options.memory // 8}MiB")

    def record(self, name, value):
        self.results[name] = round(value, 2)
        log(f"{self.directory.name:8} {name}: {self.results[name]:,}")

    @contextlib.contextmanager
    def timed(self, name):
        begun = time.monotonic()
        yield
        self.record(f"{name}, s", time.monotonic() - begun)

    def record_peak(self):
        self.check_running()
        peak = int(proc_field(f"{self.processes[1].pid}/status", "VmHWM")) >> 10
        if peak > self.peak:
            self.peak = peak
            shards = f"{self.shards} shard{'s' * (self.shards > 1)}"
            self.record(f"peak resident memory with {shards}, MiB", peak)

    def launch(self, *words, preload=""):
        node = (self.options.aspen, "node", "--data", 1, *self.flags.split(), *words)
        self.spawn(1, "env", f"LD_PRELOAD={preload}", *node)
        self.wait("the node", lambda: "ready 1/" in self.output(1), 600)

    def restart(self, preload=""):
        self.launch(preload=preload)
        self.wait("a get", lambda: self.cli("get", "key-000000000001"))

    def repeat(self, operation, count, seed):
        self.load(operation, rate=max(count, 1), seconds=1, warm_up=0, seed=seed)


def measure(options, directory):
    baseline = (options.base_aspen, options.base_load, options.base_build)
    if any(baseline) and not all(baseline):
        raise Failure("a baseline needs --base-aspen, --base-load and --base-build")
    run("cc", "-shared", "-fPIC", "-o", directory / "slow.so", "-xc", "-", input=SLOW_READS)
    builds = {"current": options}
    if options.base_aspen:
        base = builds["baseline"] = copy.copy(options)
        base.aspen, base.load, base.build = baseline
    with contextlib.ExitStack() as stack:
        nodes = {it: stack.enter_context(Node(directory / it, builds[it], 1)) for it in builds}
        take_turns(nodes.values(), fill, update, crash, shut_down, slow_disk, audit)
    with Node(directory / "sharded", options, MANY_SHARDS) as sharded:
        take_turns([sharded], fill, update)
    nodes["current"].results |= sharded.results
    results = {name: {"flags": it.flags, "results": it.results} for name, it in nodes.items()}
    return results | {"base_build": options.base_build}


def take_turns(nodes, *steps):
    for step in steps:
        for node in nodes:
            log(f"{node.directory.name:8} starting {step.__name__}")
            step(node)
            wait_until_idle([node])
            node.record_peak()


def fill(node):
    node.launch("--init", "--shards", node.shards, "--replicas", 1)
    node.load("fill-keys")


def update(node):
    node.repeat("get", node.keys // 30, 1)
    node.repeat("put", node.keys // 6, 2)


def crash(node):
    node.repeat("put", node.keys // 30, 3)  # Crash with unflushed writes.
    node.record_peak()
    node.stop(1, signal.SIGKILL)
    with node.timed("from `kill -9` to serving"):
        node.restart()


def shut_down(node):
    with node.timed("graceful shutdown"):
        expect("the exit status", node.stop(1, signal.SIGTERM), 0)
    with node.timed("from a graceful shutdown to serving"):
        node.restart(preload=node.directory.parent / "slow.so")


def slow_disk(node):
    seconds, cached = node.options.seconds, dict(keys=2, in_flight=1)
    node.repeat("put", node.keys // 250, 4)  # Fill SQLite's caches.
    node.load("put", seconds=0.5, warm_up=0, **cached)
    (node.directory / "slow").touch()
    node.record("slow disk: puts per second", node.load("put", seconds=seconds, seed=5)["rate"])
    with ThreadPoolExecutor() as pool:
        beside = pool.submit(node.load, "get", seconds=seconds, **cached)
        gets = node.load("get", seconds=seconds, seed=6, connections=4)
    node.record("slow disk: gets per second", gets["rate"])
    node.record("slow disk: p99 of a cached key during the gets, ms", beside.result()["p99_ms"])
    (node.directory / "slow").unlink()


def audit(node):
    node.audit("keys", "put")
