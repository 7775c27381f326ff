"""The checks of ../gateway.rs with a pool of asyncpg, which uses only the binary format."""

import asyncio
import uuid
from datetime import date, datetime, timezone
from decimal import Decimal

import asyncpg

SENT = (
    True, -128, 65535, -2**63, 2**64 - 1, 0.5, 1 / 3, Decimal("-1000.10"), "é", "it's \\",
    "dark-blue", b"\x00\xff", date(1, 1, 2), datetime(2030, 1, 31, 8, 0, 0, 123456, timezone.utc),
    uuid.uuid4(), '{"big_number":"18446744073709551615","price":"0.10","tags":["a"]}', None)
ADD = "CALL wire.add($1, $2)"
ONCE = ("CALL wire.add($1, $2, idempotency_key => $3)", "cut-counter", 5, "key")


async def main():
    pool = await asyncpg.create_pool(min_size=2, max_size=4)
    echo = f"CALL wire.echo({', '.join(f'${number}' for number in range(1, 18))})"
    for received in await asyncio.gather(*(pool.fetchrow(echo, *SENT) for _ in range(7))):
        assert tuple(received) == SENT, received
    print("types ok")
    print("rows", len(await pool.fetch("SELECT * FROM wire.lines($1, $2, 0)", "a", 3)))

    try:
        await pool.execute(ADD, "refused", -1)
    except asyncpg.PostgresError as error:
        print("error", error.sqlstate, error.detail)

    try:
        async with pool.acquire() as conn, conn.transaction():
            await conn.execute(ADD, "refused", 1)
    except asyncpg.PostgresError as error:
        print("block", error.sqlstate)

    try:
        await pool.fetchval(*ONCE)
    except (asyncpg.PostgresError, asyncpg.InterfaceError, OSError):
        print("cut failed")
    print("repeat", await pool.fetchval(*ONCE))

    payloads = asyncio.Queue()
    conn = await asyncpg.connect()
    await conn.add_listener("wire.total('cut-counter')", lambda *all: payloads.put_nowait(all[-1]))
    print("listen", await asyncio.wait_for(payloads.get(), 60))

    try:
        await pool.executemany(ADD, [("refused", 1)] * 1000)
    except asyncpg.PostgresError as error:
        print("batch", error.sqlstate)


asyncio.run(main())
