#!/usr/bin/env python3
"""Runs a command at half CPU speed: `benches/half_speed.py .ci/run`.

A real-time process on each core consumes nearly half of every 4 ms. Disks and timers are
unaffected. Requires Linux and real-time scheduling privileges. Returns the command's exit code.
"""

import os
import subprocess
import sys
import time

PERIOD_NS = 4_000_000
# under half, to allow for context switches; calibrated with md5sum
TAKEN_NS = 1_850_000


def take_half(core, parent):
    os.sched_setaffinity(0, {core})
    while os.getppid() == parent:
        while (phase := time.monotonic_ns() % PERIOD_NS) < TAKEN_NS:
            pass
        time.sleep((PERIOD_NS - phase) / 1e9)


if len(sys.argv) < 2:
    sys.exit(__doc__)
parent = os.getpid()
os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
for core in os.sched_getaffinity(0):
    if os.fork() == 0:
        try:
            take_half(core, parent)
        finally:
            os._exit(0)
os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
sys.exit(subprocess.call(sys.argv[1:]))
