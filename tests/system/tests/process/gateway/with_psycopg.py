"""The checks of ../gateway.rs with psycopg, which sends BEGIN by default and chooses its own types."""

import uuid
from datetime import date, datetime, timezone
from decimal import Decimal

import psycopg
from psycopg.types.json import Jsonb

NESTED = {"big_number": "18446744073709551615", "price": "0.10", "tags": ["a"]}
SENT = (
    True, -128, 65535, -2**63, 2**64 - 1, 0.5, 1 / 3, Decimal("1E-7"), "é", "it's \\", "dark-blue",
    b"\x00\xff", date(1, 1, 1), datetime(2030, 1, 31, 8, 0, 0, 123456, timezone.utc), uuid.uuid4(),
    NESTED, None)
ADD = "CALL wire.add(%s, %s)"
ONCE = ("CALL wire.add(%s, %s, idempotency_key => %s)", ("cut-counter", 5, "key"))

conn = psycopg.connect()
values = [Jsonb(value) if value is NESTED else value for value in SENT]
for placeholder in ("%s", "%t", "%b"):
    for number in range(7):
        echo = f"CALL wire.echo({', '.join([placeholder] * 17)})"
        received = conn.execute(echo, values, binary=number % 2 == 1).fetchone()
        assert received == SENT, received
assert conn.execute("CALL wire.decimals(%s)", ([1, 2],)).fetchall() == [(1,), (2,)]
print("types ok")
print("rows", len(conn.execute("SELECT * FROM wire.lines(%s, %s, 0)", ("a", 3.0)).fetchall()))
conn.commit()

conn.autocommit = True
try:
    conn.execute(ADD, ("refused", -1))
except psycopg.Error as error:
    print("error", error.sqlstate, error.diag.message_detail)

try:
    with psycopg.connect() as default:
        default.execute(ADD, ("refused", 1))
except psycopg.Error as error:
    print("block", error.sqlstate)

try:
    conn.execute(*ONCE)
except psycopg.OperationalError:
    print("cut failed")
conn = psycopg.connect(autocommit=True)
print("repeat", conn.execute(*ONCE).fetchone()[0])

payloads = []
conn.add_notify_handler(lambda notification: payloads.append(notification.payload))
conn.execute("LISTEN total AS SELECT * FROM wire.total(%s)", ("cut-counter",))
while not payloads:
    conn.execute("SELECT 1")
print("listen", payloads[0])

try:
    conn.cursor().executemany(ADD, [("refused", 1)] * 1000)
except psycopg.Error as error:
    print("batch", error.sqlstate)
