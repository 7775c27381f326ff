"""The training workload for profile-guided optimization (`release/build`).

The compiler optimizes code that does not run here for size, so a feature whose speed matters
belongs here. Guarantees that every node exits normally, which is when it writes its profile.
"""

import json
import os
import resource
import signal

import tpcc
from stores import Aspen, expect
from system import ROOT, log, run

# The replicas, shards and keys of each cluster. The last one's keys exceed the record cache.
CLUSTERS = [(3, 1, 20_000), (3, 8, 20_000), (1, 1, 300_000)]
# Operations in flight, and connections.
CLIENTS = [(1, 1), (200, 1), (200, 100)]
ROWS = 10_000
# A small TPC-C, whose warehouses are on different shards.
TPCC = dict(warehouses=4, percent=5, shards=8)


def train(options, directory):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    # An empty code cache makes Cranelift run.
    os.environ["ASPEN_CACHE_DIR"] = str(directory / "cache")
    options.bank, users = directory / "bank.wasm", directory / "users.wasm"
    for component in (options.bank, users):
        log(f"building examples/{component.stem}")
        run(options.aspen, "build", ROOT / "examples" / component.stem, "-o", component)
    for replicas, shards, keys in CLUSTERS:
        log(f"training; replicas: {replicas}, shards: {shards}, keys: {keys}")
        with Aspen(directory / "store", options, replicas, keys) as store:
            store.start(shards)
            store.fill()
            if shards > 1:
                run_commands(store, users)
            run_loads(store)
            stop(store)
    run_tpcc(options, directory)


def stop(store):
    for node in store.nodes:
        expect(f"the exit code of node {node}", store.stop(node, signal.SIGTERM), 0)


def run_tpcc(options, directory):
    log("training; TPC-C")
    vars(options).update(TPCC)
    files = tpcc.generate(options, directory)
    with tpcc.Aspen(directory / "store", options, 3, 2) as store:
        store.start(options.shards)
        store.import_tables(files)
        for clients in store.CLIENTS[:2]:
            tpcc.drive(store, "standard", clients, 10)
        tpcc.audit(store)
        stop(store)


def run_loads(store):
    for operation in ["put", "get", "transfer", "query"]:
        for in_flight, connections in CLIENTS:
            store.load(
                operation, in_flight=in_flight, connections=connections, warm_up=0,
                seconds=store.options.seconds * store.replicas)
    store.audit("keys", "put")
    store.audit("accounts", "transfer")
    store.load("watch-key")


def run_commands(store, users):
    def aspen(*words, **options):
        connect = ("--connect", store.address())
        return run(store.options.aspen, *connect, *words, cwd=store.directory, **options)

    def row(number):
        profile = {"name": f"User {number}", "email": f"{number}@example.org", "city": "Oslo"}
        return json.dumps({"directory": f"d{number % 50}", "id": 1000 + number, **profile})

    aspen("upload", users, "--name", "users")
    aspen("table", "import", "account", "-", input="\n".join(map(row, range(ROWS))))
    for number in range(20):
        user = f'{{name: "Ada", email: "ada{number}@example.org", city: "Oslo"}}'
        aspen("call", "users", "add", f"d{number}", user)
        aspen("query", "users", "in-city", f"d{number}", "Oslo", 0)
    aspen("table", "check", "account")
    aspen("data", "export")
    aspen("cluster", "verify")
    aspen("backup", "backup")
    aspen("backup", "restore", "backup", "--data", "restored")
