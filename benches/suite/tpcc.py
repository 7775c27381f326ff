"""Compares Aspen with PostgreSQL on the workload derived from TPC-C (`examples/tpcc`).

Both stores are loaded once and then take turns; a turn starts when both are idle. A run fails unless
the consistency conditions hold at its end, and the tables have exactly the acknowledged orders and
payments.
"""

import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import peers
import stores
from stores import expect
from system import ROOT, Failure, log, run

EXAMPLE = ROOT / "examples/tpcc"
TABLES = "warehouse district customer history new_order orders order_line item stock".split()


class Aspen(stores.Aspen):
    CLIENTS = [(16, 1), (64, 1), (256, 1)]
    # The source of the functions.
    example = EXAMPLE

    def populate(self, files):
        """Starts and loads the store. Returns its version, its rows and their size on one node."""
        version, _ = self.start(self.options.shards)
        rows = self.import_tables(files)
        self.flush()
        self.stop(1, signal.SIGTERM)
        size = sum(it.stat().st_size for it in self.directory.glob("1/**/state*.db*"))
        self.start_node(1)
        self.wait("the restart", self.is_settled)
        return version, rows, size

    def flush(self):
        def is_flushed():
            # Each poll costs the server a handshake, which would count as part of an import.
            time.sleep(3)
            return self.memtable_bytes() < 2**20

        self.wait("the memtables to be flushed", is_flushed, 600)

    def memtable_bytes(self):
        metrics = run(self.options.aspen, "--connect", self.address(), "cluster", "metrics")
        return sum(float(it.split()[-1]) for it in metrics.splitlines() if '"memtables"' in it)

    def import_tables(self, files):
        self.upload(files)
        return self.copy(files)

    def upload(self, files):
        run(self.options.aspen, "build", self.example, "-o", files / "tpcc.wasm")
        self.cli("upload", files / "tpcc.wasm", "--name", "tpcc")

    def copy(self, files):
        return sum(self.cli("table", "import", it, files / f"{it}.csv")["written"] for it in TABLES)

    def sql(self, text):
        """Returns the rows without a header, like `psql`."""
        output = run(self.options.aspen, "--connect", self.address(), "sql", "--csv", input=text)
        return output.partition("\n")[2]

    def kill_leader(self):
        """Kills and restarts the leader of the busiest shard."""
        time.sleep(self.options.seconds / 3)
        node = max(self.cli("status"), key=lambda row: row["applied"])["leader"]
        log(f"killing node {node}")
        self.stop(node, signal.SIGKILL)
        time.sleep(self.options.seconds / 6)
        self.start_node(node)


class Postgres(stores.Postgres):
    CLIENTS = [(4, 4), (8, 4), (8, 8), (16, 16), (32, 32)]

    def populate(self, files):
        version, _ = self.start()
        self.upload(files)
        rows = self.copy(files)
        self.sql("VACUUM ANALYZE")
        self.flush()
        size = self.sql("SELECT " + " + ".join(f"pg_total_relation_size('{it}')" for it in TABLES))
        return version, rows, int(size)

    def upload(self, _):
        self.sql((ROOT / "benches/peers/tpcc.sql").read_text())

    def copy(self, files):
        copy = "COPY {0} FROM '{1}/{0}.csv' (FORMAT csv, HEADER match)"
        return sum(int(self.sql(copy.format(table, files)).split()[-1]) for table in TABLES)

    def flush(self):
        self.sql("CHECKPOINT")


def measure(options, directory):
    if options.kill and options.replicas < 3:
        raise Failure("--kill requires --replicas 3")
    peers.install_peers(options)
    files = generate(options, directory)
    with (
        Aspen(directory / "aspen", options, options.replicas, 2) as aspen,
        Postgres(directory / "postgres", options, options.replicas, 2) as postgres,
    ):
        results = {}
        for store in (aspen, postgres):
            log(f"loading {store.NAME}")
            version, rows, size = store.populate(files)
            log(f"  {rows:,} rows, {size / rows:.0f} bytes each")
            results[store] = dict(store=store.NAME, version=version, rows=rows, bytes=size, runs=[])
        for store, result in results.items():
            result["trials"] = [turn(results, store, options.mix, it, 0.3) for it in store.CLIENTS]
            result["clients"] = max(result["trials"], key=lambda it: it["rate"])["clients"]
        for _ in range(options.rounds):
            for mix, share in ((options.mix, 1), ("stock-level", 0.2)):
                for store, result in results.items():
                    result["runs"].append(turn(results, store, mix, result["clients"], share))
        if options.kill:
            with ThreadPoolExecutor() as pool:
                killed = pool.submit(aspen.kill_leader)
                drive(aspen, options.mix, results[aspen]["clients"], 1)
                killed.result()
        for store in results:
            audit(store)
    settings = ("warehouses", "percent", "replicas", "mix", "rounds")
    measured = dict(shards=aspen.shards, stores=list(results.values()))
    return {it: getattr(options, it) for it in settings} | measured


def generate(options, directory):
    """Returns a directory with the initial population as CSV files."""
    log("generating the population")
    scale = ("--warehouses", options.warehouses, "--percent", options.percent)
    run(sys.executable, EXAMPLE / "populate.py", directory / "population", *scale)
    return directory / "population"


def turn(both, store, mix, clients, share):
    """Runs one store, and counts its CPU time until it is idle again."""
    wait_until_idle(both)
    before = cpu_seconds(store)
    result = drive(store, mix, clients, share)
    wait_until_idle([store])
    commits = sum(it["commits"] for it in result["functions"].values())
    cpu_ms = round(1000 * (cpu_seconds(store) - before) / commits, 3)
    log(f"{store.NAME:10} {mix:11} {clients[0]:3} terminals {result['rate']:6,}/s {cpu_ms} ms CPU")
    return result | dict(mix=mix, clients=clients, cpu_ms=cpu_ms)


def drive(store, mix, clients, share):
    options = store.options
    store.turns += 1
    result = store.load(
        "tpcc", mix=mix, warehouses=options.warehouses, percent=options.percent, seed=store.turns,
        in_flight=clients[0], connections=clients[1], seconds=options.seconds * share)
    for name, function in result["functions"].items():
        store.commits[name.removeprefix("remote-")] += function["commits"]
    return result


def audit(store):
    log(f"checking {store.NAME}")
    initial = 300 * store.options.percent * store.options.warehouses
    for table, function in (("orders", "new-order"), ("history", "payment")):
        rows = int(store.sql(f"select count(*) from {table}"))
        expect(f"rows in {table}", rows, initial + store.commits[function])
    check_conditions(store)


def check_conditions(store):
    statements = (EXAMPLE / "check.sql").read_text().split(";")[:-1]
    for number, statement in enumerate(statements, 1):
        expect(f"violations of condition {number}", store.sql(statement)[:200], "")
    log(f"  {len(statements)} consistency conditions hold")


def cpu_seconds(store):
    """Returns the CPU time of the servers and of their past and present children (see proc(5))."""
    servers, ticks = {it.pid for it in store.processes.values()}, 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if servers & {int(stat.parent.name), int(fields[1])}:
            ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def wait_until_idle(all_stores):
    for _ in range(120):
        before = sum(map(cpu_seconds, all_stores))
        time.sleep(0.5)
        if sum(map(cpu_seconds, all_stores)) - before < 0.05:
            return
