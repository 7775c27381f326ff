"""Checks that a row has one form in Python, and stores results for second.mjs."""

import math
import os
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from unittest import TestCase
from uuid import UUID

import aspen

TEAM = UUID(int=255)
ROW = {
    "team": TEAM, "id": 2**53 + 1, "title": "t", "status": "in-review", "digest": b"\1\2",
    "votes": [("ann", 2)], "weight": 2.0**31, "unit_price": Decimal("-19.90"),
    "opened_at": datetime(1969, 1, 2, 3, 4, 5, 6, timezone.utc), "review": aspen.Err("no"),
}  # fmt: skip

with aspen.connect(os.environ["ASPEN_CONNECT"]) as client:
    table = client.table("ticket")
    local = ROW["opened_at"].astimezone(timezone(timedelta(hours=9)))
    with table.watch(TEAM) as watch:
        client.call("forms", "save-later", ROW | {"weight": 0.0, "opened_at": local}, 2**31)
        forms = [next(watch).after]
    client.call("forms", "save", table.get(TEAM, ROW["id"]))
    forms += [client.query("forms", "load", TEAM, ROW["id"])]
    forms += [next(table.scan(TEAM, ROW["status"], index="by_status"))]

    def once(key, result):
        keyed = client.with_idempotency_key(key)
        return keyed.transact_once("order", lambda it: (it.put(key, "x"), result)[1])

    forms += [once("row", ROW), once("row", None)]
    assert list(map(repr, forms)) == [repr(ROW)] * 5, forms
    once("scalars", [7, math.inf, {"$integer": "1"}, *ROW.values()])

    day = client.query("forms", "next-day", date(2028, 2, 28))
    assert [day, once("day", day), once("day", None)] == [date(2028, 2, 29)] * 3
    with TestCase().assertRaisesRegex(TypeError, "datetime"):
        client.query("forms", "next-day", datetime(2028, 2, 28))

    for field, value in [
        ("unit_price", 0.1),
        ("unit_price", Decimal("0." + "3" * 29)),
        ("opened_at", datetime(2030, 1, 1)),
    ]:
        with TestCase().assertRaisesRegex((TypeError, ValueError), field.replace("_", ".")):
            client.call("forms", "save", ROW | {field: value})
