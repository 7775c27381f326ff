#!/usr/bin/env python3
"""Compares puts on 256 connections: a base build, this build, and the batching prototype.

The prototype is not part of this repository. `extend.patch` adds a redb log, change log files,
deadlines and an optional IPv6 socket to it. Apply the patch with `patch -p1`, and build with
`cargo build --release`. See docs/design/batching.md for the results. Needs `ulimit -n 4096`.
"""

import argparse
import os
import re
import statistics
import subprocess
import tempfile

# Aspen's threads, SQLite with a record cache, and a client's keep-alive interval.
ORIGINAL = dict(WORKERS=2, CLIENT_WORKERS=1, APPLY=1, SQLITE=2, CHANGES=0, ALIVE=3000)
EXTENDED = dict(ORIGINAL, REDB=1, CHANGES=2, DEADLINE=1)
SECONDS = 5

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("base", help="aspen-load of the base build")
parser.add_argument("now", help="aspen-load of this build")
parser.add_argument("prototype", help="the binary of the extended prototype")
parser.add_argument("--rounds", type=int, default=7)
options = parser.parse_args()

with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
    load = ["put", "--connections", "256", "--seconds", str(SECONDS)]
    prototype = [options.prototype, f"{directory}/data"]
    runs = {
        "base": ([options.base, *load], {}),
        "this build": ([options.now, *load], {}),
        "extended prototype": ([*prototype, "put:256/256"], EXTENDED),
        "QUIC echo": ([*prototype, "echo:256/256"], ORIGINAL),
    }
    rates = {name: [] for name in runs}
    for _ in range(options.rounds):
        for name, (command, settings) in runs.items():
            settings = {**os.environ, **settings, "SECONDS_EACH": SECONDS}
            environment = {key: str(value) for key, value in settings.items()}
            output = subprocess.check_output(command, env=environment, text=True)
            rates[name].append(int(re.search(r"(\d+)/s", output)[1]))
        print({name: results[-1] for name, results in rates.items()}, flush=True)

for name, results in rates.items():
    ratios = [rate / base for rate, base in zip(results, rates["base"])]
    print(
        f"{name:<20} {statistics.median(results):>6.0f}/s {statistics.median(ratios):.2f}x",
        f"({min(ratios):.2f} to {max(ratios):.2f})")
