"""Compares Aspen with etcd, Valkey and PostgreSQL.

Guarantees that only one store runs at a time, on new data, and that the order changes each round.
"""

import os
import shutil

from stores import Aspen, Etcd, Postgres, Valkey
from system import ROOT, Failure, log, run

PACKAGES = ["etcd=3.4.16", "valkey-server=9.1.0", "postgresql=18.6"]
STORES = [Aspen, Etcd, Valkey, Postgres]
# Puts come last, because a burst of writes slows later reads in etcd.
OPERATIONS = ["get", "transfer", "put"]
# YCSB's exponent.
ZIPF = 0.99
PATTERNS = {"lone": 0, "uniform": 0, "skewed": ZIPF, "connections": 0}


def measure(options, directory):
    log("building examples/bank")
    options.bank = directory / "bank.wasm"
    run(options.aspen, "build", ROOT / "examples/bank", "-o", options.bank)
    servers, runs, trials = {}, [], []
    for number in range(options.rounds):
        first = number % len(STORES)
        for replicas in (3, 1):
            for kind in STORES[first:] + STORES[:first]:
                log(f"round {number + 1} of {options.rounds}: {kind.NAME}, replicas: {replicas}")
                name = {"store": kind.NAME, "replicas": replicas}
                with kind(directory / "store", options, replicas, options.keys) as store:
                    version, settings = store.start()
                    servers[kind, replicas] = {**name, "version": version, "settings": settings}
                    store.fill()
                    os.sync()
                    for operation in OPERATIONS:
                        for pattern in PATTERNS:
                            cell = {**name, "operation": operation, "pattern": pattern}
                            runs.append(measure_cell(store, cell, number, trials))
                    store.audit("accounts", "transfer")
                    # The audit of puts compares versions, which Valkey and PostgreSQL lack.
                    if kind.NAME == "Aspen":
                        store.audit("keys", "put")
    return {"zipf": ZIPF, "servers": list(servers.values()), "runs": runs, "trials": trials}


def measure_cell(store, cell, number, trials):
    """Measures one workload in round `number`. The first round also selects the clients."""
    def load(in_flight, connections, share, seed):
        seconds = store.options.seconds
        # A new connection's first requests open a session or prepare a plan.
        warm_up = 1 if connections > 64 else seconds / 5
        given = {"in_flight": in_flight, "connections": connections, "seed": seed}
        return cell | given | store.load(
            cell["operation"], zipf=PATTERNS[cell["pattern"]], warm_up=warm_up,
            seconds=seconds * share, **given)

    if cell["pattern"] == "lone":
        result = load(1, 1, 1 / 2, number)
    elif cell["pattern"] == "connections":
        result = load(256, 256, 1, 3000 + number)
    else:
        if number == 0:
            trials += [load(*it, 1 / 3, seed) for seed, it in enumerate(store.CLIENTS, 2000)]
        best = max((it for it in trials if cell.items() <= it.items()), key=lambda it: it["rate"])
        result = load(best["in_flight"], best["connections"], 1, 1000 + number)
    log("  {operation:8} {pattern:7} {rate:9,}/s  p50 {p50_ms:.2f} ms".format(**result))
    return result


def install_servers(options):
    if not options.peers:
        prefix = ROOT / "target/tools/peers"
        options.peers = prefix / "bin"
        if not all(any(prefix.glob(f"conda-meta/{it.replace('=', '-')}-*")) for it in PACKAGES):
            if not shutil.which("micromamba"):
                raise Failure("install micromamba, or pass the other stores' binaries with --peers")
            log(f"installing {', '.join(PACKAGES)}")
            run("micromamba", "create", "--yes", "-p", prefix, "-c", "conda-forge", *PACKAGES)


def install_peers(options):
    install_servers(options)
    if not options.peer_load:
        build = ("build", "--release", "--locked", "--target-dir", ROOT / "target/peers")
        run("cargo", *build, cwd=ROOT / "benches/peers", stderr=None)
        options.peer_load = ROOT / "target/peers/release/peer-load"
