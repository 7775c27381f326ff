"""Tests table reads against the rows of `tests/src/typed/table_fixture.rs` in ``ASPEN_CONNECT``."""

import asyncio
import os
import unittest
from collections.abc import Iterable
from datetime import datetime, timezone
from decimal import Decimal
from uuid import UUID

import aspen
from aspen import Group, Range, Total, any_of, errors

from tables import (
    AsyncClassTable,
    ClassAt,
    ClassRow_,
    ClassTable,
    MovingTable,
    SampleRow,
    SampleTable,
)

TICKET = os.environ["ASPEN_CONNECT"]


def ids(rows: Iterable[ClassRow_]) -> list[int]:
    return [row["from"] for row in rows]


class Tables(unittest.TestCase):
    def setUp(self) -> None:
        self.client = aspen.connect(TICKET)
        self.addCleanup(self.client.close)
        record = self.client.get("tables/time")
        assert record is not None
        self.time = datetime.fromtimestamp(int(record.value) / 1000, timezone.utc)

    def test_values_follow_the_schema(self) -> None:
        want: SampleRow = {
            "group": "g",
            "id": 2**53 + 1,
            "delta": -(2**63),
            "small": 2**32 - 1,
            "ratio": -0.0,
            "flag": True,
            "note": "é}\0",
            "blob": b"\x00\xff",
            "status": "waiting",
            "labels": [],
            "scores": [("a", -1), ("b", 1)],
            "pair": (255, "x"),
            "place": {"x": 0, "y": 2.0},
            "payment": ("card", 2**53 + 1),
            "price": Decimal("9999999999999999.99"),
            "rate": Decimal("7.9228162514264337593543950335"),
            "paid_at": datetime.max.replace(tzinfo=timezone.utc),
            "token": UUID("0190b5a0-7d7d-7000-8000-0000000000ff"),
            "rights": set(["grant-all", "read"]),
        }
        table = SampleTable(self.client)
        # Unlike equality, `repr` distinguishes 2 from 2.0.
        self.assertEqual(repr(table.get("g", 2**53 + 1)), repr(want))
        self.assertEqual(self.client.table("sample").get("g", 2**53 + 1), want)
        self.assertIsNone(table.get("g", 2**53))
        self.assertEqual(list(table.by_note("é}\0")), [want])
        self.assertEqual(list(table.by_ratio("g", "waiting", Range(gt=-0.5, lt=0.5))), [want])
        first = next(table.scan())
        self.assertEqual((first["note"], first["payment"], first["labels"]), (None, "cash", [""]))
        self.assertEqual(table.deltas("g", True), Total(2, -(2**64)))
        exact = table.by_price("g", want["price"], want["paid_at"], want["token"])
        self.assertEqual(list(exact), [want])
        self.assertEqual(table.prices("g").sum, Decimal("9999999999999999.98"))

    def test_scan_continues_across_pages(self) -> None:
        table = ClassTable(self.client)
        self.assertEqual(ids(table.get_(-1, "2nd")), list(range(1, 300)))
        last = table.get_(-1, "2nd", limit=200, reverse=True)
        self.assertEqual(ids(last), list(range(299, 99, -1)))
        self.assertEqual(ids(table.scan(-1, Range(gt=3, lte=5))), [4, 5])
        self.assertEqual(ids(table.scan(-1, Range(gte=3, lt=5))), [3, 4])

    def test_selection_is_merged_skipped_counted_and_grouped(self) -> None:
        table = ClassTable(self.client)
        self.assertEqual(ids(table.scan(any_of([7, -1]), any_of([9, 3, 500]))), [3, 9])
        cases: list[ClassAt] = ["2nd", 'it\'s "x"']
        both = table.get_(-1, any_of(cases), limit=3)
        self.assertEqual(ids(both), [0, 1, 2])
        self.assertEqual(ids(table.get_(-1, "2nd", skip=200, limit=2)), [201, 202])
        self.assertEqual((table.count(), table.get__count(-1, "2nd")), (300, 299))
        self.assertEqual((table.exists(-1, 299), table.exists(-1, 300)), (True, False))
        groups = table.aspen__groups(-1, Range(gte=1))
        self.assertEqual(groups, [Group((-1, 1), 100, None), Group((-1, 2), 100, None)])
        with self.assertRaisesRegex(TypeError, "iterable of values"):
            any_of("2nd")

    def test_historical_read_sees_deleted_row(self) -> None:
        table = ClassTable(self.client)
        self.assertIsNone(table.get(-1, 300))
        self.assertIsNotNone(table.get(-1, 300, at=self.time))
        self.assertEqual(ids(table.get_(-1, "2nd", limit=1, reverse=True, at=self.time)), [300])
        self.assertEqual([table.aspen_(at=at).count for at in (self.time, None)], [301, 300])

    def test_generated_client_sees_only_its_fields_and_version(self) -> None:
        row = {"self": -1, "from": 1, "at": "2nd", "unitPrice": 1, "unit_price": None}
        self.assertEqual(ClassTable(self.client).get(-1, 1), {**row, "unregistered": 9})
        self.assertEqual(self.client.table("class").get(-1, 1), {**row, "undeclared": 9})
        moving = MovingTable(self.client)
        with self.assertRaisesRegex(errors.FailedPrecondition, "found version 1"):
            moving.get(2, at=self.time)
        with moving.watch(start=self.time) as watch:
            change = next(watch)
        self.assertEqual((change.before, change.after), (None, {"id": 2, "price": 500}))

    def test_invalid_selection_is_rejected(self) -> None:
        table = ClassTable(self.client)
        with self.assertRaisesRegex(errors.InvalidArgument, "expected u32"):
            table.get(-1, "1")  # type: ignore[arg-type]
        with self.assertRaisesRegex(errors.InvalidArgument, "gt or gte"):
            next(table.scan(-1, Range(gt=1, gte=1)))
        with self.assertRaisesRegex(TypeError, "preceding field"):
            next(table.scan(from_=1))
        with self.assertRaisesRegex(errors.NotFound, "does not exist; available: .*class"):
            self.client.table("missing").get(1)
        with self.assertRaisesRegex(errors.FailedPrecondition, "no index gone; available: .*get"):
            next(self.client.table("class").scan(index="gone"))
        with self.assertRaisesRegex(TypeError, "list of names"):
            self.client.table("missing").select(columns="id")

    def test_async_client_reads_and_resumes_a_watch(self) -> None:
        async def main() -> None:
            async with await aspen.connect_async(TICKET) as client:
                table = AsyncClassTable(client)
                async with await table.watch(-1, start=self.time) as watch:
                    update = await anext(watch)
                self.assertEqual(update.before, await table.get(-1, 0, at=self.time))
                self.assertEqual([update.after], [row async for row in table.get_(-1, 'it\'s "x"')])
                async with await table.watch(-1, start=watch.token) as resumed:
                    delete = await anext(resumed)
                assert delete.before is not None
                self.assertEqual((delete.before["from"], delete.after), (300, None))
                self.assertEqual((await table.aspen_(-1, Range(gte=1))).count, 200)

        asyncio.run(main())
