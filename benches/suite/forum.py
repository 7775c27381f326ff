"""Compares the CPU time of the reads of `examples/forum` with PostgreSQL's.

Both stores have the same rows and one request in flight, and take turns. PostgreSQL runs one
prepared statement per request. Guarantees that the run fails unless all return the same rows.
"""

import contextlib
import json
import os
import re
import statistics
import sys
from collections import defaultdict

import peers
import stores
import tpcc
from stores import expect
from system import ROOT, log, run

EXAMPLE = ROOT / "examples/forum"
TABLES = ("member", "board", "thread", "post", "vote", "subscription")
GUESTS = ("rust", "typescript")
# The members who have subscriptions. Each request is for one of them.
READERS = 100
# For each read, its function and the arguments after the reader.
READS = {
    "newest threads": ("newest-threads", dict(offset=0)),
    "at offset 4,000": ("newest-threads", dict(offset=4000)),
    "feed": ("feed", {}),
}
# The number of counts that `board-votes` reads.
LOCAL_READS = 1000


class Aspen(stores.Aspen):
    def populate(self, files, shards):
        self.start(shards)
        for guest in GUESTS[::-1]:
            self.cli("--timeout", "10m", "upload", files / f"{guest}.wasm", "--name", guest)
        for table in TABLES:
            self.cli("table", "import", table, files / f"{table}.csv")
        self.packages = files / "packages"

    def rows(self, guest, function, arguments):
        value = self.query(0, guest, function, [[1, *arguments.values()]])["last"]
        if function == "feed":
            names = ("board", "thread", "id", "author")
            return [[str(post[name]) for name in names] for post in value]
        rows = []
        for thread in value["threads"]:
            has_voted = "t" if thread["has_voted"] else "f"
            row = (thread["board"], thread["id"], thread["author"], thread["votes"], has_voted)
            rows.append([*map(str, row), str(value["total"])])
        return rows

    def repeat(self, seconds, guest, function, calls):
        """Returns the number of requests, and the seconds that they took."""
        result = self.query(seconds, guest, function, calls)
        return result["count"], result["seconds"]

    def query(self, seconds, guest, function, calls):
        words = (self.address(), seconds, guest, function, json.dumps(calls))
        environment = os.environ | dict(PYTHONPATH=self.packages)
        script = ROOT / "benches/forum_load.py"
        return json.loads(run(sys.executable, script, *words, env=environment))


class Postgres(stores.Postgres):
    def populate(self, files):
        self.start()
        self.sql((EXAMPLE / "postgres/schema.sql").read_text())
        for table in TABLES:
            self.sql(f"COPY {table} FROM '{files}/{table}.csv' (FORMAT csv, HEADER match)")
        self.sql("VACUUM ANALYZE")
        self.sql("CHECKPOINT")

    def rows(self, function, arguments):
        statement = (EXAMPLE / f"postgres/{function}.sql").read_text()
        for name, value in (dict(reader=1) | arguments).items():
            statement = statement.replace(f":{name}", str(value))
        columns = (0, 1, 2, 3) if function == "feed" else (0, 1, 5, 6, 7, 8)
        lines = self.sql(statement).splitlines()
        return [[line.split("|")[at] for at in columns] for line in lines]

    def repeat(self, seconds, function, arguments):
        statement = (EXAMPLE / f"postgres/{function}.sql").read_text()
        # With a constant offset, the server keeps one plan.
        for name, value in arguments.items():
            statement = statement.replace(f":{name}", str(value))
        script = self.directory / "script.sql"
        script.write_text(f"\\set reader random(1, {READERS})\n{statement}")
        words = ("-n", "-M", "prepared", "-T", seconds, "-f", script, self.address())
        output = self.tool("pgbench", *words)
        count = int(re.search(r"actually processed: (\d+)", output)[1])
        return count, count / float(re.search(r"tps = ([\d.]+)", output)[1])


def compare(options, directory):
    peers.install_servers(options)
    files = prepare(options, directory)
    with contextlib.ExitStack() as stack:
        log("loading PostgreSQL")
        postgres = stack.enter_context(Postgres(directory / "postgres", options, 1, 0))
        postgres.populate(files)
        clusters = {}
        for shards in options.shards or (1, 4):
            log(f"loading Aspen, shards: {shards}")
            cluster = Aspen(directory / f"aspen-{shards}", options, options.replicas, 0)
            clusters[shards] = stack.enter_context(cluster)
            cluster.populate(files, shards)
        for cluster in clusters.values():
            for name, read in READS.items():
                for guest in GUESTS:
                    expect(f"{name} in {guest}", cluster.rows(guest, *read), postgres.rows(*read))

        tpcc.wait_until_idle([postgres, *clusters.values()])
        results = defaultdict(lambda: defaultdict(list))
        for number in range(options.rounds):
            log(f"round {number + 1} of {options.rounds}")
            for name, side, store, request in turns(postgres, clusters):
                results[name][side].append(measure(store, options.seconds, request))
    report(results)


def prepare(options, directory):
    """Returns a directory with the rows, the components and the Python client."""
    files = directory / "files"
    run(sys.executable, EXAMPLE / "populate.py", files)
    run(EXAMPLE / "build.sh", files / "typescript.wasm", env=os.environ | dict(ASPEN=options.aspen))
    run(options.aspen, "build", EXAMPLE / "rust", "-o", files / "rust.wasm")
    package = ROOT / "host/bindings/package.py"
    run(sys.executable, package, "--unpacked", options.aspen.parent, files / "packages")
    return files


def turns(postgres, clusters):
    """Yields each measurement of a round. The first of each name is the others' reference."""
    for name, (function, arguments) in READS.items():
        yield name, "PostgreSQL", postgres, (function, arguments)
        calls = [[reader, *arguments.values()] for reader in range(1, READERS + 1)]
        for shards, cluster in clusters.items():
            for guest in GUESTS:
                yield name, f"{guest}, shards: {shards}", cluster, (guest, function, calls)
    for shards, cluster in clusters.items():
        name = f"{LOCAL_READS:,} local reads, shards: {shards}"
        calls = [["board1", LOCAL_READS]]
        yield name, "plain query", cluster, ("rust", "board-votes", calls)
        yield name, "cross-shard query", cluster, ("rust", "board-votes-cross-shard", calls)


def measure(store, seconds, request):
    """Returns the servers' CPU time and the mean latency per request, in microseconds."""
    before = tpcc.cpu_seconds(store)
    count, took = store.repeat(seconds, *request)
    return 1e6 * (tpcc.cpu_seconds(store) - before) / count, 1e6 * took / count


def report(results):
    print(f"{'median':34}{'CPU (us)':>10}{'ratio':>8}{'latency (us)':>14}")
    for name, sides in results.items():
        print(name)
        reference = next(iter(sides.values()))
        for side, rounds in sides.items():
            cpu, latency = map(statistics.median, zip(*rounds))
            ratio = statistics.median(own[0] / other[0] for own, other in zip(rounds, reference))
            print(f"  {side:32}{cpu:10,.0f}{ratio:8.2f}{latency:14,.0f}")
