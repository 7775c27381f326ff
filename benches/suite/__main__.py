"""The benchmark driver: compares Aspen with other stores or with another revision.

It also generates the published pages.
The load comes from aspen-load and benches/peers; this only controls processes. Requires Linux.
"""

import argparse
import json
import signal
import sys
import tempfile
import time
from pathlib import Path

import analytics
import forum
import gateway
import growth
import languages
import pages
import peers
import pools
import revisions
import scale
import scaling
import soak
import sql
import storage
import tpcc
import transfers
from system import ROOT, Failure, describe, log

BENCHMARKS = {
    "peers": peers, "scale": scale, "soak": soak, "storage": storage, "tpcc": tpcc,
    "transfers": transfers, "growth": growth, "scaling": scaling, "analytics": analytics,
    "sql": sql,
}


def parse():
    def path(text):
        return Path(text).resolve()

    def positive(kind):
        def number(text):
            if kind(text) <= 0:
                raise argparse.ArgumentTypeError("must be greater than 0")
            return kind(text)
        return number

    def command(name, summary, *options):
        inner = commands.add_parser(name, help=summary, description=summary)
        output = ("--output", path, ROOT, "directory that receives the results and pages")
        for flag, kind, default, text in (*options, output):
            suffix = "" if default is None else " [default: %(default)s]"
            inner.add_argument(flag, type=kind, default=default, help=text + suffix)
        return inner

    parser = argparse.ArgumentParser(prog="benches/suite", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    data = ("--data", path, "/var/tmp", "a directory on the disk to measure")
    common = [
        ("--aspen", path, ROOT / "target/dist/aspen", "the server"),
        ("--load", path, ROOT / "target/dist/aspen-load", "Aspen's load generator"),
        ("--build", str, None, "commit and profile of those binaries; required if either is given"),
        data,
    ]
    rounds = [
        ("--rounds", positive(int), 3, "number of rounds"),
        ("--seconds", positive(float), 5, "duration of a concurrent workload"),
    ]
    comparison = [
        ("--peers", path, None, "directory of the other stores' binaries [default: install them]"),
        ("--peer-load", path, None, "their load generator [default: build it]"),
    ]
    command(
        "peers", "compare Aspen with etcd, Valkey and PostgreSQL", *common, *rounds, *comparison,
        ("--bank", path, None, "the component of examples/bank [default: build it]"),
        ("--keys", positive(int), 100_000, "number of keys, and of accounts"),
    )
    command(
        "tpcc", "compare Aspen with PostgreSQL on a workload derived from TPC-C",
        *common, *comparison, rounds[0],
        ("--seconds", positive(float), 30, "duration of a run"),
        ("--warehouses", positive(int), 4, "number of warehouses"),
        ("--percent", positive(int), 100, "share of the specified customers and items"),
        ("--mix", str, "standard", "standard, or local for no remote transactions"),
        ("--replicas", positive(int), 1, "number of nodes of each store"),
        ("--shards", positive(int), None, "number of shards [default: the server's]"),
    ).add_argument("--kill", action="store_true", help="add a run in which a leader is killed")
    command(
        "transfers", "compare Aspen with PostgreSQL on transfers between any two accounts",
        *common, *rounds, *comparison,
        ("--bank", path, None, "the component of examples/bank [default: build it]"),
        ("--keys", positive(int), 10_000, "number of accounts"),
        ("--replicas", positive(int), 3, "number of nodes of each store"),
        ("--shards", positive(int), 8, "number of shards"),
    )
    command(
        "run", "measure the working tree, or compare it with a revision", data, *rounds,
        ("--base", str, None, "the Git revision to compare with"),
        ("--keys", positive(int), 100_000, "number of keys, and of accounts"),
        ("--replicas", positive(int), 3, "number of nodes in a workload"),
        ("--shards", positive(int), 1, "number of shards for put and get"),
    ).add_argument(
        "names", nargs="*", metavar="NAME",
        help=f"a workload ({', '.join(revisions.WORKLOADS)}; all by default), tpcc, or a scenario "
        f"({', '.join(revisions.SCENARIOS)})")
    command(
        "languages", "measure the CPU time of calls in Rust, TypeScript and Python",
        data, rounds[0],
        ("--seconds", positive(float), 1, "duration of a measurement"),
        ("--aspen", path, ROOT / "target/release/aspen", "the server, beside its libraries"),
        ("--base", str, None, "the Git revision to compare with"),
        ("--base-aspen", path, None, "the server of that revision [default: build it]"),
    ).add_argument(
        "guests", nargs="*", metavar="GUEST", help=f"{', '.join(languages.GUESTS)}; all by default")
    command(
        "forum", "compare the CPU time of the forum's reads with PostgreSQL's", data, rounds[0],
        ("--seconds", positive(int), 2, "duration of a measurement"),
        ("--aspen", path, ROOT / "target/release/aspen", "the server, beside its libraries"),
        comparison[0],
        ("--replicas", positive(int), 1, "number of Aspen's nodes"),
    ).add_argument(
        "shards", nargs="*", type=positive(int), metavar="SHARDS", help="1 and 4 by default")
    command(
        "pools", "compare Aspen with PostgreSQL at equal connections, on real and emulated cores",
        data, rounds[0], *comparison,
        ("--seconds", positive(float), 1, "duration of a measurement; TPC-C takes three times that"),
        ("--aspen", path, ROOT / "target/release/aspen", "the server"),
        ("--load", path, ROOT / "target/release/aspen-load", "Aspen's load generator"),
        ("--base", str, None, "the Git revision to compare with"),
    ).add_argument(
        "parts", nargs="*", metavar="PART", help=f"{', '.join(pools.PARTS)}; all by default")
    command(
        "gateway", "compare pgbench through the gateway with pgbench on PostgreSQL",
        data, comparison[0],
        ("--rounds", positive(int), 5, "number of rounds"),
        ("--seconds", positive(int), 3, "duration of a measurement"),
        ("--aspen", path, ROOT / "target/release/aspen", "the server"),
        ("--load", path, ROOT / "target/release/aspen-load", "Aspen's load generator"),
    )
    command(
        "scale", "measure three nodes that have more data than memory", *common,
        ("--keys", positive(int), 20_000_000, "number of keys"),
        ("--memory", positive(int), 2048, "each node's memory in MiB, including the page cache"),
        ("--shards", positive(int), 8, "number of shards"),
        ("--seconds", positive(float), 180, "duration of a put workload on the large database"),
        ("--cgroup", path, None, "parent of the nodes' cgroups [default: this process's cgroup]"),
    )
    command(
        "soak", "run TPC-C on three nodes with little memory, a crash and a replacement", *common,
        ("--seconds", positive(float), 1800, "duration of the load"),
        ("--warehouses", positive(int), 9, "number of warehouses"),
        ("--percent", positive(int), 100, "share of the specified customers and items"),
        ("--memory", positive(int), 384, "each node's memory in MiB, including the page cache"),
        ("--shards", positive(int), 8, "number of shards"),
        ("--cgroup", path, None, "parent of the nodes' cgroups [default: this process's cgroup]"),
    )
    baseline = [
        ("--base-aspen", path, None, "a baseline server to compare with"),
        ("--base-load", path, None, "the baseline's load generator"),
        ("--base-build", str, None, "commit and profile of the baseline"),
    ]
    command(
        "growth", "measure the default shard count, and a reshard under load",
        *common, rounds[0], *baseline,
        ("--seconds", positive(float), 12, "duration of a measurement of TPC-C"),
        ("--warehouses", positive(int), 32, "number of warehouses"),
        ("--percent", positive(int), 1, "share of the specified customers and items"),
    ).add_argument(
        "parts", nargs="*", metavar="PART", help=f"{', '.join(growth.PARTS)}; all by default")
    command(
        "scaling", "grow one cluster from 1 to 4 nodes under TPC-C", *common,
        ("--seconds", positive(float), 60, "duration of a measurement of the standard mix"),
        ("--warehouses", positive(int), 32, "number of warehouses and of terminals per node"),
        ("--percent", positive(int), 1, "share of the specified customers and items"),
        ("--quota", positive(float), 0.4, "cores per node"),
        ("--cgroup", path, None, "parent of the nodes' cgroups [default: this process's cgroup]"),
    )
    command(
        "analytics", "measure imports and data frames, and check TPC-C as SQL and TPC-H in DuckDB",
        *common, *comparison, rounds[0],
        ("--warehouses", positive(int), 1, "number of warehouses to import"),
        ("--percent", positive(int), 100, "share of the specified customers and items"),
    ).add_argument(
        "parts", nargs="*", metavar="PART", help=f"{', '.join(analytics.PARTS)}; all by default")
    command(
        "sql", "compare the CPU time of TPC-H's queries in `aspen sql` with PostgreSQL's",
        ("--aspen", path, ROOT / "target/dist/aspen", "the server, beside aspen-sql"),
        ("--load", path, None, "unused"),
        *common[2:], comparison[0], rounds[0],
        ("--scale", positive(float), 0.1, "TPC-H's scale factor"),
    )
    command(
        "storage", "measure one node on a slow disk, its restarts and its memory",
        *common, rounds[1],
        ("--keys", positive(int), 3_000_000, "number of keys"),
        ("--memory", positive(int), 512, "the node's memory budget in MiB"),
        *baseline,
    )
    command("render", "generate the pages again from the saved results")
    command("check", "fail if a page differs from the saved results")
    return parser.parse_args()


def measure(options):
    results, begun = describe(options), time.monotonic()
    with tempfile.TemporaryDirectory(prefix="aspen-bench-", dir=options.data) as directory:
        benchmark = BENCHMARKS[options.command]
        results.update(benchmark.measure(options, Path(directory)))
    results["minutes"] = round((time.monotonic() - begun) / 60, 1)
    write(pages.results_file(options.output, options.command), json.dumps(results, indent=1) + "\n")


def write(path, text):
    log(f"writing {path}")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def main():
    options = parse()
    actions = {
        "run": revisions.compare, "languages": languages.compare, "forum": forum.compare,
        "pools": pools.compare, "gateway": gateway.compare,
    }
    if action := actions.get(options.command):
        with tempfile.TemporaryDirectory(prefix="aspen-bench-", dir=options.data) as directory:
            action(options, Path(directory))
        return
    if options.command in BENCHMARKS:
        measure(options)
    for name, text in pages.generate(options.output):
        if options.command != "check":
            write(options.output / name, text)
        elif (options.output / name).read_text() != text:
            raise Failure(f"{name} is out of date; run `python3 benches/suite render`")


for stop in (signal.SIGTERM, signal.SIGHUP):
    signal.signal(stop, signal.default_int_handler)
try:
    main()
except (Failure, OSError) as error:
    sys.exit(f"error: {error}")
except KeyboardInterrupt:
    log("interrupted; the servers are stopped and their data is deleted")
    sys.exit(130)
