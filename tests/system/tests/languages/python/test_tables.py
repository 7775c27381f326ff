"""Tables: declarations, the cross-language vector, operations, errors and migrations."""

import ast
import json
import unittest
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from typing import Any

import rows
from aspen_guest import Err, formats
from aspen_guest.tables import Table
from aspen_guest.testing import Fault, Harness

VECTOR = json.loads(Path("table-vectors.json").read_text(encoding="utf-8"))
STORED = [(bytes.fromhex(it["key"]), bytes.fromhex(it["value"])) for it in VECTOR["stored"]]
LINES = Path("build/tables.jsonl").read_text(encoding="utf-8").splitlines()
SCHEMAS = {schema["name"]: schema for schema in map(json.loads, LINES)}


@dataclass
class Tree:
    children: "list[Tree]"


class DeclarationTest(unittest.TestCase):
    def test_schema_matches_the_vector(self) -> None:
        defaults = {"descending": [], "global": False, "table_wide": False}
        indexes = [defaults | it for it in VECTOR["schema"]["indexes"]]
        expected = VECTOR["schema"] | {"indexes": indexes, "encoding": "json"}
        self.assertEqual(SCHEMAS["sample"], expected)

    def test_schema_has_stored_names_and_defaults(self) -> None:
        schema = SCHEMAS["http_settings"]
        self.assertEqual(schema["key"], ["owner", "colour", "from"])
        defaults = [None, "dark-blue", "web", "s", "ff", "-Infinity", [], {}, "cash", None]
        self.assertEqual([field.get("default") for field in schema["fields"]], defaults)
        cases = schema["fields"][6]["type"]["list"]["variant"]
        self.assertEqual(list(cases), ["open", "moved", "noted"])

    def test_schema_has_former_names(self) -> None:
        former = [field.get("renamed_from") for field in SCHEMAS["fare"]["fields"]]
        self.assertEqual(former, [None, ["price"]])

    def test_unsupported_type_is_reported_with_its_field(self) -> None:
        for hint in (set[str], list, dict[int, str], int | str, Any, Tree):
            with self.subTest(hint), self.assertRaisesRegex(TypeError, "^Bad.field: "):
                Table(make_dataclass("Bad", [("tag", str), ("field", hint)]), tag="tag")

    def test_incomplete_declaration_is_refused(self) -> None:
        self.assertRaisesRegex(TypeError, "not a dataclass", Table, dict, tag="tag")
        self.assertRaisesRegex(TypeError, "no field 'row'", rows.bookings.index, "by_row", "-row")
        with self.assertRaisesRegex(TypeError, "annotate"):
            Table(rows.Booking, tag="flight", version=2, migrate=lambda old: old)

    def test_native_use_names_the_remedy(self) -> None:
        self.assertRaisesRegex(RuntimeError, "aspen test", rows.bookings.get, "f", 1)


class TableTest(unittest.TestCase):
    def setUp(self) -> None:
        self.shard = Harness()

    def call(self, export: str, *lines: str) -> Any:
        imports = ["from aspen_guest import tables", "from rows import *"]
        return self.shard.call(export, "\n".join([*imports, *lines]))

    def evaluate(self, *lines: str) -> Any:
        return ast.literal_eval(self.call("evaluate", *lines))

    def ids(self, selection: str) -> Any:
        return self.evaluate(f"[it.id for it in {selection}]")

    def book(self, count: int) -> None:
        self.evaluate(f"[bookings.insert(Booking('f', n, 10 * n)) for n in range({count})]")

    def test_rows_are_stored_as_in_the_other_languages(self) -> None:
        self.evaluate("[samples.insert(it) for it in SAMPLES]")
        self.assertEqual([(it.key, it.item.value) for it in self.shard.scan()], STORED)

    def test_harness_inserts_rows_as_a_function_does_or_none_of_them(self) -> None:
        self.shard.insert(rows.samples, *rows.SAMPLES)
        twins = rows.Booking("f", 1, 10, "7A"), rows.Booking("f", 2, 10, "7A")
        self.assertRaisesRegex(ValueError, "by_seat", self.shard.insert, rows.bookings, *twins)
        self.assertEqual([(it.key, it.item.value) for it in self.shard.scan()], STORED)

    def test_rows_of_the_other_languages_are_read(self) -> None:
        for key, value in STORED:
            self.shard.put(key, value)
        # Unlike `==`, text distinguishes -0.0 from 0.0 and equates NaN. Maps are read in key order.
        expected = repr(rows.SAMPLES).replace("'b': 1, 'a': -1", "'a': -1, 'b': 1")
        self.assertEqual(self.call("evaluate", "list(samples.scan('g'))"), expected)
        self.assertEqual(self.ids("by_ratio('g', Status.WAITING, 0)"), [2**53 + 1])
        self.assertEqual(self.ids("by_note('')"), [2**64 - 1])
        totals = "deltas('g').count(), deltas('g', True).sum()"
        self.assertEqual(self.evaluate(totals), (3, -(2**64)))

    def test_decimals_and_timestamps_are_exact(self) -> None:
        self.evaluate("[samples.insert(it) for it in SAMPLES]")
        self.assertEqual(self.evaluate("str(prices('g').sum())"), "9999999999999999.98")
        self.assertEqual(self.ids("samples_by_price('g', Decimal(0))"), [2**64 - 1])
        for change, message in {
            "price = Decimal('1.005')": "more than 2 decimal places",
            "price = Decimal('NaN')": "expected a decimal",
            "price = 0.1": "price: expected",
            "paid_at = datetime(2030, 1, 1)": "needs a time zone",
            "paid_at = 1800000000": "expected a timestamp",
        }.items():
            code = f"SAMPLES[0].{change}", "samples.update(SAMPLES[0])"
            self.assertRaisesRegex(Fault, f"^InvalidError.*{message}", self.evaluate, *code)

    def test_dates_long_decimals_and_enums_keep_their_order(self) -> None:
        long = "12345678901234567890123456.78"
        self.evaluate(f"debts.insert(Debt(1, Decimal('{long}'), date.max, 'high'))")
        self.evaluate("debts.insert(Debt(1, Decimal('0.01'), date.min, 'low'))")
        self.assertTrue(self.evaluate("[it.due for it in debts_by_due(1)] == [date.max, date.min]"))
        priorities = self.evaluate("[it.priority for it in debts_by_priority(1)]")
        self.assertEqual(priorities, ["low", "high"])
        self.assertEqual(self.evaluate("str(owed(1).sum())"), "12345678901234567890123456.79")
        insert = "debts.insert(Debt(1, Decimal(1), datetime.now(UTC), 'low'))"
        self.assertRaisesRegex(Fault, "^InvalidError.*expected a date", self.evaluate, insert)

    def test_several_rows_and_some_fields_are_read(self) -> None:
        self.book(3)
        keys = [("f", 2), ("f", 9), ("f", 1)]
        found = self.evaluate(f"[it and it.cents for it in bookings.get_many({keys})]")
        self.assertEqual(found, [20, None, 10])
        found = self.evaluate(f"bookings.get_fields({keys}, 'cents', 'id')")
        self.assertEqual(found, [(20, 2), None, (10, 1)])
        found = self.evaluate("list(by_price('f').fields('seat', 'id'))")
        self.assertEqual(found, [(None, 2), (None, 1), (None, 0)])

    def test_call_scans_1000_rows_of_ten_fields(self) -> None:
        row = "Stock(1, n, 'x' * 24, 'A-17', 2, n, 0.5, True, Decimal('19.99'), SAMPLES[2].paid_at)"
        for start in range(0, 1000, 250):
            self.evaluate(f"[stocks.insert({row}) for n in range({start}, {start + 250})]")
        self.assertEqual(self.evaluate("sum(it.quantity for it in stocks.scan(1))"), 2000)

    def test_sum_can_exceed_64_bits(self) -> None:
        for delta in (2**63 - 1, -(2**63)):
            write = f"for it in SAMPLES: it.delta = {delta}; samples.upsert(it)"
            self.assertEqual(self.evaluate(write, "deltas('g').sum()"), 3 * delta)

    def test_nested_and_wit_types_are_read_as_written(self) -> None:
        self.shard = Harness(cross_shard=True)
        self.evaluate("[settings.insert(it) for it in SETTINGS]")
        read = "[settings.get(it.owner, it.colour, 'web') for it in SETTINGS]"
        self.assertEqual(self.call("evaluate", read), repr(rows.SETTINGS))
        counts = "origins('web').count(), origins('web').range(lt=0).count()"
        self.assertEqual(self.evaluate(counts), (2, 1))

    def test_replicated_table_is_readable_under_any_tag(self) -> None:
        self.assertIs(SCHEMAS["fare"]["replicated"], True)
        self.evaluate("[fares.insert(Fare(n, 10 * n)) for n in (1, 2)]")
        self.evaluate("[bookings.insert(Booking('f', n, fares.get(n).cents)) for n in (1, 2)]")
        self.assertEqual(self.evaluate("[it.cents for it in bookings.scan('f')]"), [10, 20])

    def test_rows_are_replaced_and_deleted(self) -> None:
        self.book(3)
        self.assertEqual(self.evaluate("bookings.next_id('f'), bookings.next_id('f')"), (3, 4))
        self.evaluate("bookings.update(Booking('f', 0, 99))")
        self.evaluate("bookings.upsert(Booking('f', 1, 50)), bookings.upsert(Booking('f', 3, 0))")
        self.assertEqual(self.ids("by_price('f')"), [0, 1, 2, 3])
        self.assertIs(self.evaluate("bookings.remove(bookings.get('f', 1))"), True)
        self.assertEqual(self.evaluate("[bookings.delete('f', n) for n in (1, 2)]"), [False, True])
        self.assertIsNone(self.evaluate("bookings.get('f', 2)"))

    def test_selections_apply_values_bounds_and_order(self) -> None:
        self.book(7)
        self.evaluate("bookings.update(Booking('f', 2, 20, '7A'))")
        for selection, expected in {
            "bookings.scan('f', 3)": [3],
            "bookings.scan('f').range(gt=0, lte=2)": [1, 2],
            "bookings.scan('f').range(gte=1).range(lt=3).reverse()": [2, 1],
            "by_price('f').range(gte=50)": [6, 5],
            "reversed(by_seat('f', None))": [6, 5, 4, 3, 1, 0],
            "(lambda same: [same.reverse().first(), same.first()])(by_price('f'))": [0, 6],
        }.items():
            self.assertEqual(self.ids(selection), expected, selection)
        taken = "[bool(by_seat('f', seat)) for seat in ('7A', '7B')]"
        self.assertEqual(self.evaluate(taken), [True, False])

    def test_cursor_resumes_in_a_later_call(self) -> None:
        self.book(4)
        cursor = None
        for expected in ([3, 2], [1, 0]):
            read = f"page, cursor = by_price('f').after({cursor!r}).page(2)"
            ids, cursor = self.evaluate(read, "[it.id for it in page], cursor")
            self.assertEqual(ids, expected)
        self.assertIsNone(cursor)

    def test_page_is_filled_when_the_host_returns_fewer_rows(self) -> None:
        self.evaluate(
            "for it in SAMPLES: it.blob = bytes(150_000)", "[samples.insert(it) for it in SAMPLES]"
        )
        self.assertEqual(len(self.ids("samples.scan('g').page(3)[0]")), 3)

    def test_iteration_visits_each_original_row_once(self) -> None:
        self.book(4)
        seen = self.evaluate(
            "seen = []",
            "for it in bookings.scan('f'):",
            "    seen.append(it.id)",
            "    if it.id == 1: bookings.delete('f', 2)",
            "    if it.id == 3: bookings.insert(Booking('f', 9, 0))",
            "seen",
        )
        self.assertEqual(seen, [0, 1, 3])
        update = "bookings.update(Booking('f', it.id, it.cents + 1000))"
        self.assertEqual(self.evaluate(f"len([{update} for it in by_price('f').reverse()])"), 4)

    def test_rejected_writes_raise_typed_errors(self) -> None:
        self.evaluate("bookings.insert(Booking('f', 1, 0, '7A'))")
        for write, kind, message in [
            ("insert(Booking('f', 1, 0))", "Duplicate", '"id": 1'),
            ("insert(Booking('f', 2, 0, '7A'))", "Duplicate", "7A"),
            ("update(Booking('f', 2, 0))", "NotFound", "has no row"),
            ("insert(Booking('f', 2, -1))", "Invalid", "cents: expected u32"),
            ("insert(Booking('f', 2, True))", "Invalid", "cents: expected u32"),
            ("insert(Booking('f', 2**64, 0))", "Invalid", "id: the integer"),
            ("insert(Booking('f', 2, {0}))", "Invalid", "cents: unexpected value of type set"),
            ("insert(Booking('f', 2, 0, chr(0xD800)))", "Invalid", "seat: "),
        ]:
            catch = f"except tables.{kind}Error as error: caught = str(error)"
            self.assertIn(message, self.evaluate(f"try: bookings.{write}", catch, "caught"))
        self.assertEqual(self.shard.revision, 1)

    def test_uncaught_error_is_returned_only_as_a_string_error(self) -> None:
        code = ["bookings.insert(Booking('f', 1, 0))", "bookings.update(Booking('f', 2, 0))"]
        with self.assertRaises(Err) as refused:
            self.call("return_unit", *code)
        self.assertEqual(refused.exception.value, 'booking has no row {"flight": "f", "id": 2}')
        self.assertRaisesRegex(Fault, "^NotFoundError", self.evaluate, *code)
        self.assertEqual(self.shard.scan(), [])

    def test_misuse_faults(self) -> None:
        for code, message in {
            "bookings.insert(BookingV1('f', 1, 0))": "row must be Booking",
            "bookings.remove(BookingV1('f', 1, 0))": "row must be Booking",
            "by_price('f').range(gt=1, gte=1)": "one lower",
            "by_price('f').range(lt=1).range(lt=2)": "one upper",
            "origins('web').sum()": "is a count",
        }.items():
            self.assertRaisesRegex(Fault, f"^TypeError.*{message}", self.call, "return_unit", code)

    def test_older_row_is_migrated_when_it_is_read(self) -> None:
        schema = SCHEMAS["booking"]
        self.shard = Harness(cross_shard=True)
        find = "it = next(store.prefix_iter('@table/booking/schema/'))"
        descriptor_key, descriptor = self.evaluate(find, "it.key, store.get_json(it.key)")
        descriptor |= {"version": 1, "indexes": [], "fields": schema["previous"]["fields"]}
        self.book(1)
        (key,) = [it.key for it in self.shard.scan() if b"/row/" in it.key]
        self.shard.put(key, b"\x01" + formats.encode_record(["f", 0, 3])[3:])
        self.shard.put(descriptor_key, json.dumps(descriptor))
        read = "[bookings.get('f', 0), *(it := bookings.scan('f')), it.first(), *it.page(1)[0]]"
        self.assertEqual(self.call("evaluate", read), repr([rows.Booking("f", 0, 300)] * 4))

    def test_migration_export_converts_a_batch(self) -> None:
        prefix = formats.encode_record(None)[:3]
        request = b'\4\0\0\0["booking", [["f", 1, 2], ["g", 3, 4]]]'
        response = self.evaluate(f"aspen_guest._entry.WitWorld.aspen_migrate({request!r})")
        migrated = formats.decode_record(prefix + response)
        self.assertEqual(migrated, [["f", 1, 200, None], ["g", 3, 400, None]])

    def test_inserts_with_two_indexes_cost_less_fuel_than_put_json(self) -> None:
        insert = "bookings.insert(Booking('f', n, 900, str(n)))"
        put = "store.put_json('k', {'flight': 'f', 'id': n, 'cents': 900, 'seat': str(n)})"
        fuel = []
        for choice in (0, 1):
            self.evaluate(f"raw = {choice}", f"[{put} if raw else {insert} for n in range(20)]")
            fuel.append(self.shard.fuel)
        self.assertLess(*fuel)
