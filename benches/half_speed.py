#!/usr/bin/env python3
"""Runs a command as on a machine of half the speed: `benches/half_speed.py .ci/run`.

A real-time process on each core takes nearly half of every 4 ms, all at the same moment. Disks and sleeps keep their speed.
Needs Linux and the right to schedule in real time, which root has. Exits as the command does.
"""

import os
import subprocess
import sys
import time

PERIOD_NS = 4_000_000
# Less than half, for the switches cost too: with this, md5sum on all cores takes twice as long.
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
