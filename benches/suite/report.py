"""Measures everything on the performance page, in one run.

Guarantees that all parts use the same binaries, and that Aspen has its default settings unless a
result's label says otherwise. An interrupted run can resume after its last complete part.
"""

import json
import tempfile
import time
from argparse import Namespace
from pathlib import Path

import applications
import peers
import scaling
import sql
from system import ROOT, Failure, describe, log

CHECKPOINT = ROOT / "target/performance.partial.json"

# Each part's function, its settings, and the settings that `--quick` replaces. `seconds` is the
# duration of one measurement.
PARTS = {
    "tpcc": (applications.orders, dict(seconds=4, warehouses=4, percent=100), dict(percent=1)),
    "forum": (applications.reads, dict(seconds=2, threads=5000), {}),
    "transfers": (applications.transfers, dict(seconds=1.5, keys=10_000), {}),
    "peers": (peers.measure, dict(seconds=1.5, keys=100_000), dict(keys=1000, seconds=0.3)),
    "scaling": (
        scaling.measure, dict(seconds=24, warehouses=32, percent=1, quota=0.4),
        dict(seconds=6, warehouses=2)),
    "sql": (sql.measure, dict(scale=0.1), dict(scale=0.01)),
}
QUICK = dict(rounds=1, seconds=1)


def measure(options):
    """Returns the description of the run, and the settings and results of each selected part."""
    if unknown := set(options.parts) - set(PARTS):
        raise Failure(f"unknown part {min(unknown)}; use {', '.join(PARTS)}")
    names = options.parts or list(PARTS)
    if "scaling" in names:
        # Fail now, and not after most of an hour.
        scaling.check_prerequisites(options)
    peers.install_peers(options)

    results = describe(options) | dict(quick=options.quick, minutes=0, parts={})
    if options.resume:
        results = resumed(results)
    for name in names:
        if name in results["parts"]:
            continue
        log(f"=== {name}")
        started = time.monotonic()
        results["parts"][name] = measure_part(name, options)
        results["minutes"] = round(results["minutes"] + (time.monotonic() - started) / 60, 1)
        CHECKPOINT.parent.mkdir(exist_ok=True)
        CHECKPOINT.write_text(json.dumps(results))
    return results


def measure_part(name, options):
    function, full, quick = PARTS[name]
    settings = dict(rounds=options.rounds) | full
    if options.quick:
        settings |= QUICK | quick
    with tempfile.TemporaryDirectory(prefix="aspen-bench-", dir=options.data) as directory:
        # PostgreSQL may run as another user.
        Path(directory).chmod(0o711)
        return settings | function(Namespace(**vars(options) | settings), Path(directory))


def resumed(current):
    if not CHECKPOINT.exists():
        raise Failure("there is no run to resume; omit --resume")
    saved = json.loads(CHECKPOINT.read_text())
    for field in ("sha256", "cpu", "quick"):
        if saved[field] != current[field]:
            raise Failure("the saved run had another binary, machine or --quick; omit --resume")
    return saved
