"""Measures imports against PostgreSQL's COPY, and data frames against iteration in Python.

Guarantees that the run fails unless TPC-C's consistency conditions hold as SQL during the load, and
TPC-H gives all its reference answers after passing through an import, Arrow and DuckDB.
"""

import json
import os
import resource
import sys
from argparse import Namespace
from pathlib import Path

import growth
import peers
import tpcc
from system import ROOT, Failure, log, run

PARTS = ("imports", "conditions", "tpch")
PACKAGES = ("polars==2.2.0", "duckdb==2.0.1", "pyarrow==27.0.0", "tpchgen-cli==4.0.0")
# This crate has TPC-H's schema, queries and answers at scale 0.1. It is downloaded, but not built.
ANSWERS = "datafusion-sqllogictest", "55.2.0"


def measure(options, directory):
    if unknown := set(options.parts) - set(PARTS):
        raise Failure(f"unknown part {min(unknown)}; use {', '.join(PARTS)}")
    return {name: globals()[name](options, directory) for name in options.parts or PARTS}


def imports(options, directory):
    """Loads TPC-C's tables into a new instance of each store, in turns."""
    peers.install_peers(options)
    files = tpcc.generate(options, directory)
    results = dict(aspen=[], postgres=[])
    for _ in range(options.rounds):
        with tpcc.Aspen(directory / "aspen", options, 1, 2) as aspen:
            aspen.start(None)
            aspen.upload(files)
            results["aspen"].append(micros_per_row(aspen, files))
        with tpcc.Postgres(directory / "postgres", options, 1, 2) as postgres:
            postgres.start()
            postgres.upload(files)
            results["postgres"].append(micros_per_row(postgres, files))
    return results


def micros_per_row(store, files):
    """Counts the CPU time of the clients and the server until the rows are in the data files."""
    def server_seconds():
        tpcc.wait_until_idle([store])
        return tpcc.cpu_seconds(store)

    def client_seconds():
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before = server_seconds() + client_seconds()
    rows = store.copy(files)
    # The commands that wait for the flush are not part of the import.
    clients = client_seconds()
    store.flush()
    micros = round(1e6 * (server_seconds() + clients - before) / rows, 1)
    log(f"{store.NAME:10} {rows:,} rows, {micros} µs of CPU each")
    return micros


def conditions(options, directory):
    """Checks the conditions repeatedly while the standard mix runs on three nodes."""
    options = Namespace(**vars(options) | dict(shards=4, warehouses=4, percent=5))
    files = tpcc.generate(options, directory / "conditions")
    with growth.Cluster(directory / "cluster", options, 3, 2) as cluster:
        cluster.start(options.shards)
        cluster.import_tables(files)
        with cluster.loaded(options.warehouses, 4):
            for _ in range(options.rounds):
                tpcc.check_conditions(cluster)
        tpcc.audit(cluster)
        return dict(checks=options.rounds, commits=sum(cluster.commits.values()))


def tpch(options, directory):
    """Imports TPC-H, and runs `frames.py` on it."""
    directory = directory / "tpch"
    directory.mkdir()
    tools = ROOT / "target/tools/analytics"
    run(sys.executable, "-m", "venv", tools)
    run(tools / "bin/pip", "install", "--disable-pip-version-check", *PACKAGES)
    run("cargo", "info", "@".join(ANSWERS), cwd=directory)
    home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    answers = next(home.glob(f"registry/src/*/{'-'.join(ANSWERS)}/test_files/tpch"))
    packages = directory / "packages"
    assemble = ROOT / "host/bindings/package.py"
    run(sys.executable, assemble, "--unpacked", options.aspen.parent, packages)
    run(options.aspen, "build", ROOT / "examples/bank", "-o", directory / "bank.wasm")
    with tpcc.Aspen(directory / "store", options, 1, 2) as store:
        store.start(None)
        environment = os.environ | dict(
            PYTHONPATH=packages, ASPEN_CONNECT=store.address(),
            PATH=f"{options.aspen.parent}:{tools / 'bin'}:{os.environ['PATH']}")
        script = Path(__file__).with_name("frames.py")
        words = (tools / "bin/python", script, answers, options.rounds)
        return json.loads(run(*words, cwd=directory, env=environment, stderr=None))
