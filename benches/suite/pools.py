"""Measures connection pools: every store gets equal connections, each with one request in flight.

The sides take turns, and a ratio is the median over the rounds. Results on emulated cores
(`emulator.py`) are labeled as such. Aspen has its default settings unless a label names an option.
"""

import contextlib
import json
import os
import statistics
import subprocess
import time
from argparse import Namespace
from collections import Counter, defaultdict
from pathlib import Path

import peers
import revisions
import stores
import tpcc
from emulator import Emulator
from system import ROOT, Failure, log, run

KEYS = 10_000
SCALE = dict(warehouses=8, percent=10)
EMULATED_CORES = 8
# The thread that applies a shard's entries in order.
SERIAL_THREAD = "aspen-apply"


def compare(options, directory):
    if unknown := set(options.parts) - set(PARTS):
        raise Failure(f"unknown part {min(unknown)}; use {', '.join(PARTS)}")
    peers.install_peers(options)
    if options.base:
        options.base_tree = revisions.check_out(options.base)
        options.base_build = revisions.build(options.base_tree, directory / "base.wasm")
    # PostgreSQL may run as another user.
    directory.chmod(0o711)
    results = defaultdict(lambda: defaultdict(list))
    for part in options.parts or PARTS:
        PARTS[part](Session(options, directory / part, results))
    report(results)


def one_node(session):
    with session.stores(replicas=1) as sides:
        session.turns("one node", sides, ("transfer", "query"), (1, 16))


def three_nodes(session):
    with session.stores(replicas=3, variants=[["--lease-reads"]]) as sides:
        session.turns("three nodes", sides, ("get",), (1, 16))


def real_tpcc(session):
    with session.stores(replicas=1, is_tpcc=True) as sides:
        session.turns(f"{len(os.sched_getaffinity(0))} cores", sides, ("tpcc",), (16, 64))


def emulated(session):
    emulator = Emulator(session.directory, EMULATED_CORES)
    name = f"{EMULATED_CORES} emulated cores"
    with session.stores(replicas=1, is_tpcc=True, emulator=emulator) as sides:
        session.turns(name, sides, ("tpcc", "transfer"), (16, 64), emulator)


PARTS = {"one-node": one_node, "three-nodes": three_nodes, "tpcc": real_tpcc, "emulated": emulated}


class Session:
    """The stores and the measurements of one part."""

    def __init__(self, options, directory, results):
        directory.mkdir(mode=0o711)
        self.options, self.directory, self.results = options, directory, results

    @contextlib.contextmanager
    def stores(self, replicas, is_tpcc=False, variants=(), emulator=None):
        """Yields the loaded stores by label. Each variant is a list of options for Aspen's nodes."""
        options = self.options
        builds = [("Aspen", options.aspen, options.load, [])]
        for words in variants:
            builds.append((" ".join(["Aspen", *words]), options.aspen, options.load, words))
        if options.base:
            builds.append(("base", options.base_build.aspen, options.base_build.load, []))
        files = tpcc.generate(Namespace(**SCALE), self.directory) if is_tpcc else None

        with contextlib.ExitStack() as stack:
            sides = {}
            for number, (label, aspen, load, words) in enumerate(builds):
                source = options.base_tree if label == "base" else ROOT
                bank = self.directory / f"bank-{number}.wasm"
                run(aspen, "build", source / "examples/bank", "-o", bank)
                built = Namespace(aspen=aspen, load=load, bank=bank, shards=None)
                store = tpcc.Aspen(self.directory / str(number), built, replicas, KEYS)
                store.node_options, store.example = words, source / "examples/tpcc"
                sides[label] = stack.enter_context(store)
            postgres = tpcc.Postgres(self.directory / "postgres", options, replicas, KEYS)
            sides[postgres.NAME] = stack.enter_context(postgres)

            for label, store in sides.items():
                log(f"loading {label}")
                store.variables = emulator.server if emulator else {}
                if is_tpcc:
                    store.populate(files)
                else:
                    store.start()
                store.fill()
            os.sync()
            for store in sides.values() if is_tpcc else ():
                # The first transactions read everything from the disk.
                measure(store, "tpcc", 8, 2, None)
            yield sides

    def turns(self, name, sides, operations, pools, emulator=None):
        cases = [(operation, pool) for operation in operations for pool in pools]
        for number in range(self.options.rounds):
            log(f"{name}: round {number + 1} of {self.options.rounds}")
            for operation, pool in cases:
                case = self.results[f"{name}, {operation}, connections: {pool}"]
                seconds = self.options.seconds * (3 if operation == "tpcc" else 1)
                for label, store in sides.items():
                    # A query's counterpart is a get.
                    is_get = operation == "query" and isinstance(store, stores.Postgres)
                    tpcc.wait_until_idle(sides.values())
                    load = "get" if is_get else operation
                    case[label].append(measure(store, load, pool, seconds, emulator))


def measure(store, operation, connections, seconds, emulator):
    """Runs a load for `seconds` of real time, after a warm-up at full speed."""
    factor = emulator.factor if emulator else 1
    seconds *= 2 if emulator else 1
    warm_up = 0.4 + (0.025 * connections if operation == "tpcc" else 0)
    store.turns += 1
    settings = dict(SCALE, mix="standard") if operation == "tpcc" else {}
    words = store.command(
        operation, connections=connections, in_flight=connections, seed=store.turns,
        warm_up=warm_up, seconds=seconds / factor, **settings)
    variables = dict(store.environment()) | (emulator.client if emulator else {})
    load = subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE, env=variables)
    try:
        time.sleep(max(connected_at(load) + warm_up - 0.03 - time.monotonic(), 0))
        with emulator.slow_time() if emulator else contextlib.nullcontext():
            time.sleep(0.03 * factor)
            begun, before = time.monotonic(), thread_times(store)
            time.sleep(0.85 * seconds)
            elapsed, spent = (time.monotonic() - begun) / factor, thread_times(store) - before
            output = load.communicate(timeout=120)[0]
    finally:
        load.kill()
    if load.returncode:
        raise Failure(f"{operation} failed on {store.NAME}")

    result = json.loads(output)
    # TPC-C reports latencies for each kind of transaction.
    latency = result.get("functions", {}).get("new-order", result)
    count = result["rate"] * elapsed
    serial = sum(micros for (_, name), micros in spent.items() if name == SERIAL_THREAD)
    return dict(
        rate=result["rate"], p50=latency["p50_ms"], p99=latency["p99_ms"],
        cpu=spent.total() / count, serial=serial / count)


def connected_at(load):
    """Returns when a load generator opened its last connection, which starts its warm-up."""
    files, opened = 0, time.monotonic()
    while time.monotonic() < opened + 0.25:
        if (count := len(os.listdir(f"/proc/{load.pid}/fd"))) > files:
            files, opened = count, time.monotonic()
        time.sleep(0.005)
    return opened


def thread_times(store):
    """Returns the CPU time of each of the servers' threads in microseconds, by ID and name."""
    processes = [process.pid for process in store.processes.values()]
    for pid in list(processes):
        processes += Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    times = Counter()
    for pid in processes:
        # A process or a thread may have exited.
        with contextlib.suppress(OSError):
            for task in Path(f"/proc/{pid}/task").iterdir():
                name = (task / "comm").read_text().strip()
                times[task.name, name] = int((task / "schedstat").read_text().split()[0]) / 1e3
    return times


def report(results):
    columns = ("per second", "p50 ms", "p99 ms", "CPU us", "serial us", "PostgreSQL", "base")
    print(f"{'median; the last two are ratios':34}", *(f"{column:>10}" for column in columns))
    for name, sides in results.items():
        print(name)
        for label, rounds in sides.items():
            median = {key: statistics.median(it[key] for it in rounds) for key in rounds[0]}
            row = [f"{median['rate']:,.0f}", f"{median['p50']:.3f}", f"{median['p99']:.2f}"]
            row += [f"{median['cpu']:.0f}", f"{median['serial']:.0f}" if median["serial"] else "-"]
            for other in ("PostgreSQL", "base"):
                pairs = list(zip(rounds, sides.get(other, ())))
                ratios = [own["rate"] / theirs["rate"] for own, theirs in pairs]
                row.append(f"{statistics.median(ratios):.2f}" if ratios else "-")
            print(f"  {label:32}", *(f"{cell:>10}" for cell in row))
