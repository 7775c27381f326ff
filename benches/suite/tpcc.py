"""The workload derived from TPC-C (`examples/tpcc`), on Aspen and on PostgreSQL.

`audit` fails unless the consistency conditions hold, and the tables have exactly the acknowledged
orders and payments.
"""

import os
import resource
import signal
import sys
import time
from pathlib import Path

import stores
from stores import expect
from system import ROOT, log, run

EXAMPLE = ROOT / "examples/tpcc"
TABLES = "warehouse district customer history new_order orders order_line item stock".split()


class Aspen(stores.Aspen):
    # The source of the functions.
    example = EXAMPLE

    def populate(self, files):
        """Starts and loads the store. Returns the cost of the import, and the size on one node."""
        version, _ = self.start(self.options.shards)
        self.upload(files)
        imported = measure_import(self, files)
        self.stop(1, signal.SIGTERM)
        size = sum(it.stat().st_size for it in self.directory.glob("1/**/state*.db*"))
        self.start_node(1)
        self.wait("the restart", self.is_settled)
        return imported | dict(version=version, bytes=size)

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


class Postgres(stores.Postgres):
    def populate(self, files):
        version, _ = self.start()
        self.upload(files)
        imported = measure_import(self, files)
        self.sql("VACUUM ANALYZE")
        self.flush()
        size = self.sql("SELECT " + " + ".join(f"pg_total_relation_size('{it}')" for it in TABLES))
        return imported | dict(version=version, bytes=int(size))

    def upload(self, _):
        self.sql((ROOT / "benches/peers/tpcc.sql").read_text())

    def copy(self, files):
        copy = "COPY {0} FROM '{1}/{0}.csv' (FORMAT csv, HEADER match)"
        return sum(int(self.sql(copy.format(table, files)).split()[-1]) for table in TABLES)

    def flush(self):
        self.sql("CHECKPOINT")


def measure_import(store, files):
    """Counts the CPU time of the clients and the servers until the rows are in the data files."""
    wait_until_idle([store])
    before = cpu_seconds(store) + client_seconds()
    rows = store.copy(files)
    # The commands that wait for the flush are not part of the import.
    clients = client_seconds()
    store.flush()
    wait_until_idle([store])
    return dict(rows=rows, cpu_seconds=round(cpu_seconds(store) + clients - before, 2))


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


def drive(store, mix, clients, share, warm_up=1):
    options = store.options
    store.turns += 1
    result = store.load(
        "tpcc", mix=mix, warehouses=options.warehouses, percent=options.percent, seed=store.turns,
        in_flight=clients[0], connections=clients[1], seconds=options.seconds * share,
        warm_up=warm_up)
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


def client_seconds():
    """Returns the CPU time of the commands that this process has run to their end."""
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def wait_until_idle(all_stores):
    """Waits up to a minute for background work, such as flushes, to end."""
    # Heartbeats never end. They cost each node up to 5% of a core on a slow machine.
    servers = sum(len(store.processes) for store in all_stores)
    idle_cores = max(0.1, 0.05 * servers)
    for _ in range(120):
        before = sum(map(cpu_seconds, all_stores))
        time.sleep(0.5)
        cores = (sum(map(cpu_seconds, all_stores)) - before) / 0.5
        if cores < idle_cores:
            return
    log(f"warning: the servers still use {cores:.2f} cores, which can affect the next result")
