"""Measures the working tree, alone or in alternating rounds with another revision.

Guarantees that both sides use the plain release profile, without LTO. Each side uses its own load
generator and examples, because protocols and SDKs change between revisions.
"""

import contextlib
import os
import re
import statistics
from argparse import Namespace
from collections import defaultdict

import tpcc
from stores import Aspen
from system import ROOT, Failure, log, run

WORKLOADS = ["put", "get", "transfer", "query"]
SCENARIOS = [
    "attacks", "backup", "call", "failover", "migration", "shards", "tenants", "transactions",
    "wan",
]
# See benches/src/scenarios/results.rs.
RESULT = re.compile(r"^(.*?) += +(\S+) (.*)$", re.M)


def compare(options, directory):
    names = options.names or WORKLOADS
    if unknown := set(names) - set(known := [*WORKLOADS, "tpcc", *SCENARIOS]):
        raise Failure(f"unknown benchmark {min(unknown)}; use {', '.join(known)}")
    trees = {"base": check_out(options.base)} if options.base else {}
    trees["this tree"] = ROOT
    builds = [(side, build(tree, directory / f"{side}.wasm")) for side, tree in trees.items()]
    results = defaultdict(lambda: defaultdict(list))
    if "tpcc" in names:
        for side, result in measure_tpcc(builds, options, directory):
            results["tpcc (per second)"][side].append(result["rate"])
            results["tpcc (ms of server CPU)"][side].append(result["cpu_ms"])
    for number in range(options.rounds):
        for name in (it for it in names if it != "tpcc"):
            for side, built in builds[::-1] if number % 2 else builds:
                log(f"round {number + 1} of {options.rounds}: {name}, {side}")
                for case, value, unit in measure(name, built, options, directory):
                    results[f"{case} ({unit})"][side].append(float(value))
    print_table(results, list(trees))


def check_out(revision):
    commit = run("git", "rev-parse", "--short=12", f"{revision}^{{commit}}", cwd=ROOT)
    tree = ROOT / "target/base" / commit
    if not tree.exists():
        partial = tree.with_suffix(".partial")
        partial.mkdir(parents=True, exist_ok=True)
        run("sh", "-c", 'git archive "$0" | tar x -C "$1"', commit, partial, cwd=ROOT)
        partial.rename(tree)
    return tree


def build(tree, bank):
    log(f"building {tree}")
    programs = ("--workspace", "--bin", "aspen", "--bin", "aspen-load")
    run("cargo", "build", "--release", "--target-dir", "target", *programs, cwd=tree, stderr=None)
    aspen = tree / "target/release/aspen"
    run(aspen, "build", tree / "examples/bank", "-o", bank)
    return Namespace(aspen=aspen, load=aspen.with_name("aspen-load"), bank=bank)


def measure(name, built, options, directory):
    """Yields the case, value and unit of each result."""
    if name in SCENARIOS:
        yield from RESULT.findall(run(built.load, name, "--seconds", options.seconds, stderr=None))
        return
    with Aspen(directory / "store", built, options.replicas, options.keys) as store:
        # The accounts have no common tag, so calls need a single shard.
        store.start(options.shards if name in ("put", "get") else 1)
        store.fill()
        os.sync()
        result = store.load(name, in_flight=256, seconds=options.seconds)
        yield f"{name}, 256 in flight", result["rate"], "per second"
        yield f"{name}, 256 in flight", result["p99_ms"], "ms p99"
        result = store.load(name, in_flight=1, warm_up=0, seconds=options.seconds / 3)
        yield f"{name}, 1 in flight", result["p50_ms"], "ms p50"
        store.audit("keys", "put")
        store.audit("accounts", "transfer")


def measure_tpcc(builds, options, directory):
    """Yields the side and result of each run. Both sides run this tree's `examples/tpcc`."""
    settings = dict(warehouses=4, percent=100, shards=8, seconds=4 * options.seconds)
    files, stores = tpcc.generate(Namespace(**settings), directory), {}
    with contextlib.ExitStack() as stack:
        for side, built in builds:
            log(f"loading tpcc, {side}")
            store = tpcc.Aspen(directory / side, Namespace(**vars(built), **settings), 1, 2)
            stores[side] = stack.enter_context(store)
            store.populate(files)
        for _ in range(options.rounds):
            for side, store in stores.items():
                yield side, tpcc.turn(stores.values(), store, "standard", (256, 1), 1)


def print_table(results, sides):
    width = max(map(len, results))
    columns = sides + ["ratio"] * (len(sides) - 1)
    print(f"{'median':{width}}", *(f"{column:>12}" for column in columns))
    for name, values in results.items():
        row = [statistics.median(values[side]) if values[side] else None for side in sides]
        if len(sides) == 2:
            row.append(row[1] / row[0] if all(row) else None)
        print(f"{name:{width}}", *(f"{'-':>12}" if it is None else f"{it:12,.2f}" for it in row))
