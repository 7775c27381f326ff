"""Compares calls through `aspen gateway` with PostgreSQL, using the same pgbench script on both.

The sides take turns, and a ratio is the median over the rounds. Each has one replica and its default
settings, and is reached by TCP on loopback.
"""

import os
import statistics
from argparse import Namespace
from collections import defaultdict

import peers
import pgbench
import pools
import tpcc
from system import ROOT, log, run

ACCOUNTS = 10_000
CONNECTIONS = (1, 16, 64)
PAYER = f"\\set payer random(0, {ACCOUNTS - 1})\n"
SCRIPTS = {
    "transfer": PAYER + f"\\set payee (:payer + random(1, {ACCOUNTS - 1})) % {ACCOUNTS}\n"
    "CALL bank.transfer(:payer, :payee, 1);\n",
    # The load generator's query has a routing key too. Without one, it would take a snapshot.
    "query": PAYER + "SELECT * FROM bank.balance(:payer, routing_key => :payer);\n",
    "ping": "SELECT 1;\n",
}
# The share of the transactions whose latency pgbench logs.
SAMPLED = 0.2


class Gateway(pgbench.Gateway):
    NAME = "Aspen gateway"

    def fill(self):
        super().fill()
        self.start_gateway()
        # The names of the load generator's accounts have leading zeros, which pgbench cannot write.
        self.sql("".join(f"CALL bank.open('{number}', 1000000);\n" for number in range(ACCOUNTS)))


class Postgres(pgbench.Postgres):
    def fill(self):
        self.sql(f"INSERT INTO account SELECT generate_series(0, {ACCOUNTS - 1}), 1000000")
        self.sql("CREATE SCHEMA bank; ALTER PROCEDURE transfer SET SCHEMA bank")
        self.sql("VACUUM ANALYZE account")


def compare(options, directory):
    peers.install_servers(options)
    bank = directory / "bank.wasm"
    run(options.aspen, "build", ROOT / "examples/bank", "-o", bank)
    built = Namespace(**vars(options), bank=bank)
    # PostgreSQL may run as another user.
    directory.chmod(0o711)

    results = defaultdict(list)
    with (
        Gateway(directory / "aspen", built, 1, ACCOUNTS) as aspen,
        Postgres(directory / "postgres", options, 1, ACCOUNTS) as postgres,
    ):
        sides = (aspen, postgres)
        for store in sides:
            log(f"loading {store.NAME}")
            store.start()
            store.fill()
        os.sync()

        cases = [(store, "transfer", count) for count in CONNECTIONS for store in sides]
        for number in range(options.rounds):
            log(f"round {number + 1} of {options.rounds}")
            for store, script, count in [*cases, (postgres, "ping", 1), (aspen, "query", 1)]:
                tpcc.wait_until_idle(sides)
                results[store.NAME, script, count].append(measure(store, script, count))
            for operation in ("query", "transfer"):
                tpcc.wait_until_idle(sides)
                native = pools.measure(aspen, operation, 1, options.seconds, None)
                results["native", operation, 1].append(native)
    report(results)


def measure(store, script, connections):
    """Adds the gateway's CPU time per transaction to the results of pgbench."""
    before = pools.thread_times(store)
    result = pgbench.measure(store, [SCRIPTS[script]], connections, SAMPLED)
    spent = pools.thread_times(store) - before
    own = sum(micros for (thread, _), micros in spent.items() if thread == gateway_thread(store))
    cpu = own / (result["rate"] * store.options.seconds)
    return dict(rate=result["rate"], p50=result["p50_ms"], p99=result["p99_ms"], cpu=cpu)


def gateway_thread(store):
    """Returns the ID of the gateway's only busy thread, as text."""
    return str(store.processes["gateway"].pid) if isinstance(store, Gateway) else None


def report(results):
    def median(rounds, key):
        return statistics.median(measured[key] for measured in rounds)

    columns = ("per second", "p50 ms", "p99 ms", "gateway us", "ratio")
    print(f"{'transfers, median':32}", *(f"{column:>10}" for column in columns))
    for count in CONNECTIONS:
        theirs = results[Postgres.NAME, "transfer", count]
        for name in (Gateway.NAME, Postgres.NAME):
            rounds = results[name, "transfer", count]
            pairs = zip(rounds, theirs)
            ratio = statistics.median(own["rate"] / other["rate"] for own, other in pairs)
            row = [f"{median(rounds, 'rate'):,.0f}", f"{median(rounds, 'p50'):.3f}"]
            row += [f"{median(rounds, 'p99'):.2f}", f"{median(rounds, 'cpu'):.0f}", f"{ratio:.2f}"]
            print(f"  {f'{name}, connections: {count}':30}", *(f"{cell:>10}" for cell in row))

    pings = results[Postgres.NAME, "ping", 1]
    print(f"PostgreSQL's SELECT 1: p50 {median(pings, 'p50'):.3f} ms")
    for operation in ("query", "transfer"):
        through, native = results[Gateway.NAME, operation, 1], results["native", operation, 1]
        rounds = zip(through, native, pings)
        added = [(own["p50"] - direct["p50"]) / ping["p50"] for own, direct, ping in rounds]
        print(
            f"one {operation}: p50 {median(through, 'p50'):.3f} ms through the gateway, and "
            f"{median(native, 'p50'):.3f} ms from the Rust client; the difference is "
            f"{statistics.median(added):.2f} times SELECT 1")
