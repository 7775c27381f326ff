"""load.py TICKET PID SECONDS call|query ALIAS FUNCTION ARGUMENTS_AS_JSON

Repeats a call, and prints the CPU time that the process PID has used per call, in microseconds.
"""

import asyncio
import json
import sys
import time

import aspen

IN_FLIGHT = 16

ticket, pid, seconds, kind, alias, function, arguments = sys.argv[1:]
# The clock that counts the CPU time of all threads of a process; see clock_getcpuclockid(3).
CLOCK = (~int(pid) << 3) | 2


async def repeat(client, end):
    count, values = 0, json.loads(arguments)
    while time.monotonic() < end:
        await getattr(client, kind)(alias, function, *values)
        count += 1
    return count


async def micros_per_call(client, seconds):
    before, end = time.clock_gettime(CLOCK), time.monotonic() + seconds
    counts = await asyncio.gather(*(repeat(client, end) for _ in range(IN_FLIGHT)))
    return 1e6 * (time.clock_gettime(CLOCK) - before) / sum(counts)


async def main():
    async with await aspen.connect_async(ticket) as client:
        await micros_per_call(client, float(seconds) / 5)  # Warms up.
        print(await micros_per_call(client, float(seconds)))


asyncio.run(main())
