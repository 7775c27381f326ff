"""The store, the context and the WIT types, through the harness."""

import json
import unittest
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

from aspen_guest import Err
from aspen_guest.testing import Fault, Harness
from componentize_py_types import Ok, Some
from wit_world import Colour, Order, Point, Rights, State_Moved, State_Noted, State_Open

ORDER = Order(
    id=(1 << 64) - 1,
    from_="é",
    unit_price=0.1,
    blob=b"\0\xff",
    colour=Colour.DARK_BLUE,
    rights=Rights.WRITE_ALL,
    state=State_Moved(Point(-128, 1.5)),
    path=[(Point(1, 2.0), True)],
    maybe=Some(None),
    last=State_Noted(None),
    outcome=Ok(None),
    payments=[(Decimal("-1.50"), datetime(1969, 1, 2, 3, 4, 5, 6, UTC), UUID(int=255))],
)


class HarnessTest(unittest.TestCase):
    def test_tour_matches_the_other_languages(self) -> None:
        first, second, refusal, last = json.loads(Path("tour.json").read_text(encoding="utf-8"))
        shard = Harness()
        self.assertEqual(shard.call("tour", "t", 1), first)
        self.assertEqual(shard.call("tour", "t", 2), second)
        with self.assertRaises(Err) as refused:
            shard.call("tour", "t", 3)
        self.assertEqual(refused.exception.value, refusal)
        self.assertEqual(shard.call("tour", "t", 4), last)
        shard.principal, shard.roles = "ada", ["clerk", "admin"]
        self.assertEqual(shard.call("tour", "t", 0), "ada admin clerk")

    def test_exceeding_a_limit_aborts_the_call(self) -> None:
        shard = Harness()
        for args in ["'', ''", "'k' * 1025, ''", "'k', bytes((1 << 20) + 1)"]:
            with self.assertRaisesRegex(Fault, "length|bytes"):
                shard.call("evaluate", f"store.put({args})")
        two_tags = "store.put('one', ''), store.put('other', '')"
        with self.assertRaisesRegex(Fault, "different tag"):
            shard.call("evaluate", two_tags)
        self.assertEqual((shard.revision, shard.scan()), (0, []))
        Harness(cross_shard=True).call("evaluate", two_tags)

    def test_sdk_adds_little_fuel_to_an_empty_call(self) -> None:
        # Without the SDK and the imports of probes.py, it takes 11 million.
        shard = Harness()
        shard.call("same_u32", 1)
        # Most of it pays for memory, and 3.1 million of that for the reserve in the heap.
        self.assertIn(shard.fuel, range(1, 21_000_000))

    def test_every_wit_type_passes_in_both_directions(self) -> None:
        shard = Harness()
        other = replace(ORDER, state=State_Open(), maybe=Some(7), last=None, outcome=Err("no"))
        for order in (ORDER, other, replace(ORDER, maybe=None, rights=Rights(0))):
            self.assertEqual(shard.call("echo", order, False), order)
        with self.assertRaises(Err) as refused:
            shard.call("echo", ORDER, True)
        self.assertEqual(refused.exception.value, [ORDER.state])
        self.assertEqual(shard.call("same-u32", 1 << 31), 1 << 31)
        self.assertEqual(shard.call("same_s64", -5), -5)

    def test_wrong_argument_is_reported_by_name(self) -> None:
        wrong = replace(ORDER, path=[(Point(128, 0.0), True)])
        with self.assertRaisesRegex(OverflowError, r"argument order.path\[0\]\[0\].x is 128"):
            Harness().call("echo", wrong, False)
        self.assertRaisesRegex(TypeError, "takes 2 arguments", Harness().call, "echo", ORDER)
        self.assertRaisesRegex(ValueError, "the exports are", Harness().call, "absent")

    def test_row_is_returned_as_a_record_with_the_same_fields(self) -> None:
        self.assertEqual(Harness().call("return_point", "rows.Place(0.5, 7)"), Point(7, 0.5))
        with self.assertRaisesRegex(Fault, "must be Point, not Fare"):
            Harness().call("return_point", "rows.Fare(1, 2)")

    def test_sdk_refuses_arguments_of_other_types(self) -> None:
        shard = Harness()
        for code in [
            "store.put('k', 8)",
            "store.put('k', [1, 2])",
            "store.put(8, 'v')",
            "store.get(8)",
            "store.exists(8)",
            "store.delete(8)",
            "store.get_many('abc')",
            "store.get_many([8])",
            "store.put_u64('k', True)",
            "store.put_u64('k', 1.0)",
            "store.put_as('k', (1, 2))",
            "store.put_json('k', {1: 2})",
            "store.scan('{t}', 8)",
            "store.scan('{t}', limit=True)",
            "store.scan('{t}', reverse='no')",
            "store.range(8)",
            "store.prefix_iter(8)",
            "store.below(8)",
            "Key(8)",
            "Key.tagged(8)",
            "Key.tagged('t').part((1, 2))",
            "Key.tagged('t').part(1.5)",
            "context.log(8)",
        ]:
            with self.subTest(code), self.assertRaisesRegex(Fault, "^TypeError.* must be"):
                shard.call("evaluate", code)
        for code in ["store.put_u64('k', -1)", "store.scan('{t}', limit=-1)"]:
            with self.subTest(code), self.assertRaisesRegex(Fault, "^OverflowError.* is -1"):
                shard.call("evaluate", code)

    def test_value_of_another_format_faults(self) -> None:
        shard = Harness()
        shard.put("k", "x")
        for format in ("as", "json", "u64"):
            with self.assertRaisesRegex(Fault, "value of 'k' is not"):
                shard.call("evaluate", f"store.get_{format}('k')")

    def test_timer_receives_native_arguments(self) -> None:
        shard, order = Harness(), ORDER
        shard.call("echo_later", order)
        shard.advance(19)
        self.assertEqual((shard.timer_due("t"), shard.scan()), (20, []))
        self.assertTrue(repr(order).startswith(shard.log[0]))
        shard.call("evaluate", "timers.cancel('t')")
        self.assertIsNone(shard.timer_due("t"))
        with self.assertRaisesRegex(Fault, "argument n of same_u32 is -1"):
            shard.call("evaluate", "timers.set('t', 0, 'same_u32', -1)")

    def test_repeating_timer_and_ttl_follow_the_time(self) -> None:
        shard, code = Harness(), "store.put_with_ttl('t', 'x', 5)"
        shard.call("evaluate", f"timers.set('t', 10, 'evaluate', {code!r}, every_ms=1000)")
        for ms, value in [(9, None), (5, b"x"), (1, None), (995, b"x")]:
            shard.advance(ms)
            self.assertEqual(shard.get("t"), value)
