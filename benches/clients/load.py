"""Measures throughput with 256 operations in flight: load.py TICKET SECONDS put|call"""

import asyncio
import sys
import time

import aspen


async def main(ticket: str, seconds: float, what: str) -> None:
    async with await aspen.connect_async(ticket) as client:
        done, end, value = 0, time.monotonic() + seconds, b"v" * 100

        async def work(begin: int) -> None:
            nonlocal done
            number = begin * 7919
            while time.monotonic() < end:
                number += 1
                if what == "put":
                    await client.put(f"key-{number % 100_000:012}", value)
                else:
                    account, other = f"{number % 10_000:08}", f"{(number + 1) % 10_000:08}"
                    await client.call("bank", "transfer", account, other, 1, key="account")
                done += 1

        await asyncio.gather(*map(work, range(256)))
        print(done / seconds)


asyncio.run(main(sys.argv[1], float(sys.argv[2]), sys.argv[3]))
