"""Compares three applications on Aspen and on PostgreSQL, at equal numbers of connections.

Each connection has one request in flight, as in an application's pool. The sides take turns, in an
order that changes each round. Guarantees that the run fails if a request fails, if the stores
return different rows, or if their data does not reflect exactly the acknowledged writes.
"""

import contextlib
import os
from argparse import Namespace
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import forum
import stores
import tpcc
from system import ROOT, log, run

CONNECTIONS = (1, 4, 16, 64)
REPLICAS = (3, 1)
WARM_UP_SECONDS = 0.5
# With this many shards, seven of eight transfers cross shards.
MANY_SHARDS = 8
BANKS = {"TypeScript": "bank-js", "Python": "bank-py"}


@dataclass
class Side:
    """One curve of a plot."""

    label: str
    store: stores.Store
    # Takes the number of connections. Returns `rate`, `p50_ms` and `p99_ms`.
    measure: Callable
    # Runs before each turn, and is not measured.
    prepare: Callable = lambda: None


def orders(options, directory):
    """Measures the standard mix of `examples/tpcc`, and the import of its tables."""
    files = tpcc.generate(options, directory)
    options = Namespace(**vars(options), shards=None)
    runs, imports = [], []
    for replicas in REPLICAS:
        with (
            tpcc.Aspen(directory / "aspen", options, replicas, 2) as aspen,
            tpcc.Postgres(directory / "postgres", options, replicas, 2) as postgres,
        ):
            for store in (aspen, postgres):
                log(f"loading {store.NAME}, replicas: {replicas}")
                imports.append(dict(store=store.NAME, replicas=replicas) | store.populate(files))
                # The first transactions read everything from the disk.
                new_orders(store, 16)
            runs += take_turns(options, [
                Side("Aspen, Rust", aspen, partial(new_orders, aspen)),
                Side("PostgreSQL", postgres, partial(new_orders, postgres)),
            ])
            tpcc.audit(aspen)
            tpcc.audit(postgres)
    return dict(runs=runs, imports=imports)


def new_orders(store, connections):
    """Returns the rate of all transactions, and the latency of a local New-Order."""
    clients = (connections, connections)
    result = tpcc.drive(store, "standard", clients, 1, warm_up=WARM_UP_SECONDS)
    return result["functions"]["new-order"] | dict(rate=result["rate"])


def reads(options, directory):
    """Measures the reads of `examples/forum`, with pgbench as the client of both stores."""
    files = forum.prepare(options, directory)
    runs = []
    for replicas in REPLICAS:
        with (
            forum.Aspen(directory / "aspen", options, replicas, 0) as aspen,
            forum.Postgres(directory / "postgres", options, replicas, 0) as postgres,
        ):
            for store in (aspen, postgres):
                log(f"loading {store.NAME}, replicas: {replicas}")
                store.populate(files)
            forum.compare_rows(aspen, postgres)

            sides = []
            for language in forum.LANGUAGES:
                sides.append(Side(f"Aspen, {language}", aspen, partial(aspen.read, language)))
            sides.append(Side("PostgreSQL", postgres, postgres.read))
            for side in sides:
                # Fill the caches.
                side.measure(4)
            runs += take_turns(options, sides)
    return dict(runs=runs)


def transfers(options, directory):
    """Measures `examples/bank` in each language. All three use the same keys and values."""
    log("building the banks")
    components = {"Rust": directory / "bank.wasm"}
    run(options.aspen, "build", ROOT / "examples/bank", "-o", components["Rust"])
    for language, example in BANKS.items():
        components[language] = directory / f"{example}.wasm"
        environment = os.environ | dict(ASPEN=options.aspen)
        run(ROOT / "examples" / example / "build.sh", components[language], env=environment)
    options = Namespace(**vars(options) | dict(bank=components["Rust"]))

    runs = []
    for replicas in REPLICAS:
        with contextlib.ExitStack() as stack:
            aspen, sharded, postgres = (
                stack.enter_context(kind(directory / name, options, replicas, options.keys))
                for kind, name in (
                    (stores.Aspen, "aspen"), (stores.Aspen, "sharded"),
                    (stores.Postgres, "postgres")))
            aspen.start()
            sharded.start(MANY_SHARDS)
            postgres.start()
            for store in (aspen, sharded, postgres):
                store.fill()

            sides = []
            for language, component in components.items():
                deploy = partial(deploy_bank, aspen, component)
                sides.append(Side(f"Aspen, {language}", aspen, partial(transfer, aspen), deploy))
            label = f"Aspen, Rust, {MANY_SHARDS} shards"
            sides.append(Side(label, sharded, partial(transfer, sharded)))
            sides.append(Side("PostgreSQL", postgres, partial(transfer, postgres)))
            runs += take_turns(options, sides)
            for store in (aspen, sharded, postgres):
                store.audit("accounts", "transfer")
    return dict(runs=runs)


def deploy_bank(store, component):
    # The banks differ in the functions that are not measured.
    store.cli("--timeout", "10m", "upload", component, "--name", "bank", "--allow-breaking")


def transfer(store, connections):
    store.turns += 1
    return store.load(
        "transfer", connections=connections, in_flight=connections, seed=store.turns,
        warm_up=WARM_UP_SECONDS, seconds=store.options.seconds)


def take_turns(options, sides):
    """Returns one result for each round, side and number of connections."""
    os.sync()
    runs = []
    for number in range(options.rounds):
        log(f"round {number + 1} of {options.rounds}")
        for side in sides[::-1] if number % 2 else sides:
            side.prepare()
            tpcc.wait_until_idle({other.store for other in sides})
            for connections in CONNECTIONS:
                result = side.measure(connections)
                measured = {field: result[field] for field in ("rate", "p50_ms", "p99_ms")}
                case = dict(side=side.label, replicas=side.store.replicas, connections=connections)
                runs.append(case | measured)
                log("  {side:22} {connections:2}: {rate:7,.0f}/s, p99 {p99_ms:.2f} ms".format(
                    **runs[-1]))
    return runs
