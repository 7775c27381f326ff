"""The benchmark driver: compares Aspen with other stores or with another revision.

It also generates the published pages. The load comes from aspen-load, benches/peers and pgbench;
this only controls processes. Requires Linux.
"""

import argparse
import json
import signal
import sys
import tempfile
import time
from pathlib import Path

import gateway
import languages
import pages
import pools
import report
import revisions
import scale
import soak
from system import RELEASE, ROOT, Failure, describe, log

# The long runs, whose results are in the sizing guide.
LONG_RUNS = {"scale": scale, "soak": soak}
# The comparisons that only print their results.
COMPARISONS = {"run": revisions, "languages": languages, "pools": pools, "gateway": gateway}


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
        ("--aspen", path, RELEASE / "aspen", "the server, beside aspen-sql"),
        ("--load", path, RELEASE / "aspen-load", "Aspen's load generator"),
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
    cgroup = ("--cgroup", path, None, "parent of the nodes' cgroups [default: this process's]")
    page = command(
        "report", "measure everything on the performance page, in less than an hour",
        *common, *comparison, rounds[0], cgroup)
    page.add_argument(
        "--resume", action="store_true", help="keep the parts that the previous run completed")
    page.add_argument(
        "--quick", action="store_true", help="try the command on little data, and write no page")
    page.add_argument(
        "parts", nargs="*", metavar="PART",
        help=f"print only these results, and write no page: {', '.join(report.PARTS)}")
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
        ("--aspen", path, RELEASE / "aspen", "the server, beside its libraries"),
        ("--base", str, None, "the Git revision to compare with"),
        ("--base-aspen", path, None, "the server of that revision [default: build it]"),
    ).add_argument(
        "guests", nargs="*", metavar="GUEST", help=f"{', '.join(languages.GUESTS)}; all by default")
    command(
        "pools", "compare Aspen with PostgreSQL at equal connections, on real and emulated cores",
        data, rounds[0], *comparison,
        ("--seconds", positive(float), 1, "duration of a measurement; TPC-C takes three times that"),
        ("--aspen", path, RELEASE / "aspen", "the server"),
        ("--load", path, RELEASE / "aspen-load", "Aspen's load generator"),
        ("--base", str, None, "the Git revision to compare with"),
    ).add_argument(
        "parts", nargs="*", metavar="PART", help=f"{', '.join(pools.PARTS)}; all by default")
    command(
        "gateway", "compare pgbench through the gateway with pgbench on PostgreSQL",
        data, comparison[0],
        ("--rounds", positive(int), 5, "number of rounds"),
        ("--seconds", positive(int), 3, "duration of a measurement"),
        ("--aspen", path, RELEASE / "aspen", "the server"),
        ("--load", path, RELEASE / "aspen-load", "Aspen's load generator"),
    )
    command(
        "scale", "measure three nodes that have more data than memory", *common,
        ("--keys", positive(int), 20_000_000, "number of keys"),
        ("--memory", positive(int), 2048, "each node's memory in MiB, including the page cache"),
        ("--shards", positive(int), 8, "number of shards"),
        ("--seconds", positive(float), 180, "duration of a put workload on the large database"),
        cgroup,
    )
    command(
        "soak", "run TPC-C on three nodes with little memory, a crash and a replacement", *common,
        ("--seconds", positive(float), 1800, "duration of the load"),
        ("--warehouses", positive(int), 9, "number of warehouses"),
        ("--percent", positive(int), 100, "share of the specified customers and items"),
        ("--memory", positive(int), 384, "each node's memory in MiB, including the page cache"),
        ("--shards", positive(int), 8, "number of shards"),
        cgroup,
    )
    command("render", "generate the pages again from the saved results")
    command("check", "fail if a page differs from the saved results")
    return parser.parse_args()


def measure_long_run(options):
    results, started = describe(options), time.monotonic()
    with tempfile.TemporaryDirectory(prefix="aspen-bench-", dir=options.data) as directory:
        results.update(LONG_RUNS[options.command].measure(options, Path(directory)))
    results["minutes"] = round((time.monotonic() - started) / 60, 1)
    return results


def save(options, name, results):
    write(pages.results_file(options.output, name), json.dumps(results, indent=1) + "\n")


def write(path, text):
    log(f"writing {path}")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def main():
    options = parse()
    if comparison := COMPARISONS.get(options.command):
        with tempfile.TemporaryDirectory(prefix="aspen-bench-", dir=options.data) as directory:
            comparison.compare(options, Path(directory))
        return

    if options.command in LONG_RUNS:
        save(options, options.command, measure_long_run(options))
    elif options.command == "report":
        results = report.measure(options)
        if options.parts or options.quick:
            # The page shows only complete runs.
            print(pages.paragraphs(pages.performance(results)))
            return
        save(options, "performance", results)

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
