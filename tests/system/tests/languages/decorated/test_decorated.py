"""Functions that are declared with a decorator, with the default limits."""

import json
import unittest
from dataclasses import replace
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import guide
import more
from aspen_guest import Err
from aspen_guest.testing import Fault, Harness
from componentize_py_types import Ok
from more import Cash, Color, Credit, Everything, GiftCard, List, Rights, Tag

VALUE = Everything(
    flag=True,
    wide=(2**64 - 1, -(2**63), 0.1),
    text="\ufeffé😀\0",
    blob=b"\0\xff",
    octets=[0, 255],
    exact=(Decimal("-1.50"), datetime(1969, 1, 2, 3, 4, 5, 6, UTC), UUID(int=255)),
    day=date(1, 2, 3),
    scores={"b": Color.LIGHT_RED, "": None, "a": Color.GREEN},
    lists=(List("x", unitPrice=-128), List("", unitPrice=1)),
    currency="in_kind",
    rights=Rights.GRANT_ALL,
    terms=Credit(),
    payments=[Tag(1), Cash(), None, GiftCard(0.5), Tag(2)],
    outcome=Err(Color.LIGHT_RED),
)


class DecoratedTest(unittest.TestCase):
    def setUp(self) -> None:
        self.shard = Harness()

    def test_function_returns_the_longest_text_that_a_row_holds(self) -> None:
        body = "The Analytical Engine — " * 20_000
        self.shard.call(guide.publish, "ada", "Notes", body)
        self.assertEqual(self.shard.call(guide.latest, "ada")[0].body, body)

    def test_page_of_1000_rows_of_ten_fields_is_returned(self) -> None:
        for _ in range(4):
            self.shard.call(more.fill, "a", 250)
        rows = self.shard.call(more.page, "a", limit=1000).items
        self.assertEqual((len(rows), rows[-1].id, rows[-1].color), (1000, 1000, Color.LIGHT_RED))
        self.assertEqual(rows[-1].buyer, UUID(int=255))

    def test_omitted_argument_selects_the_default(self) -> None:
        self.shard.call(more.fill, shop="a", count=3)
        page = self.shard.call(more.page, "a")
        self.assertEqual(len(page.items), 2)
        self.assertIsNotNone(page.cursor)

    def test_dataclass_inherits_the_fields_of_a_generic_one(self) -> None:
        labeled = self.shard.call(more.relabel, more.Titled([1, 255], None, "a"))
        self.assertEqual(labeled, more.Labeled([1, 255], None, True))

    def test_change_keeps_the_fields_that_it_omits(self) -> None:
        id = self.shard.call(guide.publish, "ada", "Notes", "text")
        for change in (guide.Change(summary="short"), guide.Change(title="Sketch")):
            self.shard.call(guide.edit, "ada", id, change)
        (post,) = self.shard.call(guide.latest, "ada")
        self.assertEqual((post.title, post.summary), ("Sketch", "short"))

    def test_errors_have_the_declared_type(self) -> None:
        with self.assertRaises(Err) as refused:
            self.shard.call(guide.edit, "ada", 1, guide.Change())
        self.assertIs(refused.exception.value, guide.EditError.NO_SUCH_POST)
        with self.assertRaises(Err) as refused:
            self.shard.call(more.same, VALUE, refuse=True)
        self.assertEqual(refused.exception.value, [Tag(7), Cash()])

    def test_values_of_every_type_cross_the_boundary_unchanged(self) -> None:
        empty = replace(VALUE, scores={}, lists=(), payments=[], octets=[], rights=Rights(0))
        other = replace(VALUE, currency="2 €", terms=Cash(), outcome=Ok(None), rights=Rights(5))
        for value in (VALUE, empty, other):
            self.assertEqual(self.shard.call(more.same, value), value)

    def test_datetime_is_not_a_date(self) -> None:
        value = replace(VALUE, day=datetime(2030, 1, 31, tzinfo=UTC))
        with self.assertRaisesRegex(TypeError, "must be date, not datetime"):
            self.shard.call(more.same, value)

    def test_timer_receives_the_declared_types(self) -> None:
        self.shard.call(more.later, VALUE)
        self.shard.advance(1)
        self.assertEqual(self.shard.get("{t}"), repr((VALUE, 3)).encode())

    def test_wrong_value_in_a_long_result_is_reported_with_its_path(self) -> None:
        for _ in range(2):
            self.shard.call(more.fill, "a", 250)
        with self.assertRaisesRegex(Fault, r"page.items\[417\].labels\[1\] must be str, not int"):
            self.shard.call(more.page, "a", limit=500, spoiled=417)
        for code, message in {
            "['a', None, 'b']": r"wrong\[2\] is 'b'; the cases are \['a'\]",
            "[1]": r"wrong\[0\] must be str, not int",
            "('a',)": "wrong must be list, not tuple",
        }.items():
            self.assertRaisesRegex(Fault, message, self.shard.call, more.wrong, code)

    def test_value_that_would_change_on_its_way_is_refused(self) -> None:
        late = "datetime.fromisoformat('9999-12-31T23:00-05:00')"
        for code, message in {
            "decimals += Decimal(1), Decimal('1E+30')": r"\[0\]\[1\] is 1E\+30; round it",
            "decimals += Decimal('1E+20'), Decimal('1E-40')": "is 1E-40; round it",
            "decimals.append(Decimal('NaN'))": "must be finite",
            f"times.append({late})": "outside the years 1 to 9999",
            "rights.append(Rights.UNNAMED_BITS)": "each bit needs a member",
        }.items():
            self.assertRaisesRegex(Fault, message, self.shard.call, more.edges, code)

        code = "decimals += Decimal('1E+20'), Decimal('1E-20'), sum([]); pairs.move_to_end('a')"
        decimals, _, _, pairs = self.shard.call(more.edges, code, "up", None)
        self.assertEqual((decimals, list(pairs)), ([10**20, Decimal("1E-20"), 0], ["b", "a"]))

    def test_error_that_is_an_exception_can_be_raised(self) -> None:
        with self.assertRaises(Err) as refused:
            self.shard.call("edges", "raise Refusal(7)")
        self.assertEqual(refused.exception.value, more.Refusal(7))

    def test_migration_that_omits_a_value_is_refused(self) -> None:
        def migrate(code: str, assignee: str | None) -> None:
            request = json.dumps(["ticket", [[code, assignee, 7, [["a"]]]]])
            self.shard.call(more.migrate_ticket, b"\4\0\0\0" + request.encode())

        for code, field in [("Ticket('t', votes=1)", "owner"), ("Ticket('t', 'ann')", "votes")]:
            self.assertRaisesRegex(Fault, f"has omitted Ticket.{field}", migrate, code, "ann")
        nested = "Ticket('t', None, 0, notes=[Note()])"
        self.assertRaisesRegex(Fault, "has omitted Note.text", migrate, nested, None)
        migrate("Ticket('t', votes=old.votes, notes=old.notes)", None)
        migrate("Ticket('t', None, 0, notes=[Note(None)])", "ann")

    def test_derived_wit_has_the_routing_the_comments_and_the_names_of_rows(self) -> None:
        wit = " ".join(Path("build/derived.wit").read_text(encoding="utf-8").split())
        for expected in [
            "/// Adds a post, and returns its id. /// @tag author export publish: func(author:",
            "/// @read-only export latest: func(author: string, limit: option<u32>)",
            "-> result<list<post>, string>;",
            "enum edit-error { no-such-post, too-popular, }",
            "record page-line { items: list<line>, cursor: option<list<u8>>, }",
        ]:
            self.assertIn(expected, wit)
