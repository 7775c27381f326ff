"""Selections: merged ranges, offsets, groups, deletes and partial updates."""

import ast
import unittest
from decimal import Decimal
from typing import Any

from aspen_guest.tables import Group
from aspen_guest.testing import Fault, Harness
from tasks import HIGH, LOW, NORMAL, day

IMPORTS = ["from aspen_guest import any_of, tables", "from tasks import *"]


class SelectionTest(unittest.TestCase):
    def setUp(self) -> None:
        self.shard = Harness(cross_shard=True)
        self.call("insert_tasks()")

    def call(self, *lines: str) -> Any:
        return self.shard.call("evaluate", "\n".join([*IMPORTS, *lines]))

    def evaluate(self, *lines: str) -> Any:
        return ast.literal_eval(self.call(*lines))

    def check(self, expected: dict[str, object]) -> None:
        """Evaluates each expression in a call of its own, in order."""
        for code, value in expected.items():
            self.assertEqual(self.call(code), repr(value), code)

    def test_table_wide_index_orders_all_tags(self) -> None:
        self.check({
            "ids(latest())": [3, 1, 5, 2, 6, 4],
            "ids(latest().range(gte=day(2), lt=day(5)).reverse())": [6, 2, 5],
            "total().count()": 6,
            "effort().range(gte=day(4)).count()": 3,
            "effort().range(gte=day(4)).sum()": 9,
        })  # fmt: skip

    def test_global_index_without_a_value_omits_none(self) -> None:
        self.check({"ids(by_owner())": [4, 5, 1, 6, 2], "ids(by_owner().range(gte='b'))": [6, 2]})

    def test_enums_sort_as_declared(self) -> None:
        self.check({
            "ids(by_priority('a'))": [3, 1, 6],
            "ids(by_priority('b').range(gte=NORMAL))": [5],
            "spent().range(gte=NORMAL).sum()": Decimal("5.25"),
        })  # fmt: skip

    def test_several_values_are_merged_by_the_following_fields(self) -> None:
        self.check({
            "ids(tasks.scan(any_of(['b', 'a', 'b', 'z'])))": [1, 2, 3, 5, 6],
            "ids(by_priority(any_of({'a', 'b'})))": [2, 3, 5, 1, 6],
            "ids(by_priority('a', any_of([HIGH, NORMAL])))": [1, 3, 6],
            "ids(by_priority(any_of(['a', 'b']), any_of([HIGH, LOW])).range(gte=2))": [2, 6],
            "ids(by_owner(any_of(['bob', 'ann'])).limit(3))": [4, 6, 2],
            "ids(by_owner(any_of(['bob', 'ann'])).reverse().skip(1).limit(3))": [5, 2, 6],
            "per_owner(any_of(['a', 'c'])).count()": 4,
        })  # fmt: skip
        self.assertRaisesRegex(Fault, "^TypeError.*collection", self.call, "any_of('ann')")

    def test_empty_list_of_values_selects_nothing(self) -> None:
        reads = "ids(none), none.page(2), none.count(), none.exists(), none.delete()"
        found = self.evaluate("none = by_owner(any_of([]))", reads)
        self.assertEqual(found, ([], ([], None), 0, False, 0))

    def test_cursor_resumes_a_merged_selection_in_a_later_call(self) -> None:
        cursor = None
        for expected in ([1, 5, 2], [6, 4]):
            read = f"by_owner(any_of(['ann', 'bob'])).reverse().after({cursor!r}).page(3)"
            ids, cursor = self.evaluate(f"rows, cursor = {read}", "ids(rows), cursor")
            self.assertEqual(ids, expected)
        self.assertIsNone(cursor)

    def test_page_of_no_rows_has_a_cursor_if_rows_follow(self) -> None:
        self.check({
            "latest().page(0)[1] is None": False,
            "ids(latest().after(latest().page(0)[1])) == ids(latest())": True,
            "ids(latest().after(latest().skip(2).page(0)[1]))": [5, 2, 6, 4],
            "latest().skip(6).page(0), latest().limit(0).page(0)": (([], None), ([], None)),
        })  # fmt: skip

    def test_index_on_a_list_selects_each_row_once_and_needs_an_element(self) -> None:
        self.check({
            "ids(by_label('ui'))": [1, 6, 4],
            "ids(by_label(any_of(['bug', 'ui'])))": [1, 5, 2, 6, 4],
            "by_label(any_of(['bug', 'ui'])).count()": 5,
            "per_label('ui').count()": 3,
        })  # fmt: skip
        message = "^InvalidError.*select a value for it"
        self.assertRaisesRegex(Fault, message, self.call, "by_label().count()")

    def test_skip_and_limit_apply_to_every_way_of_reading(self) -> None:
        middle = "latest().limit(3).skip(2)"
        self.check({
            f"ids({middle})": [5, 2, 6],
            f"ids(reversed({middle}))": [2, 5, 1],
            f"{middle}.first().id": 5,
            f"{middle}.count(), {middle}.skip(2).count()": (3, 2),
            "[latest().skip(count).exists() for count in (5, 6)]": [True, False],
            f"ids({middle}.page(2)[0])": [5, 2],
            f"ids(latest().skip(1).after({middle}.page(2)[1]))": [4],
            f"{middle}.page(3)[1]": None,
            "(none := latest().limit(0)).first(), ids(none), bool(none)": (None, [], False),
        })  # fmt: skip

    def test_loop_that_writes_skips_once_and_keeps_its_limit(self) -> None:
        seen = self.evaluate(
            "seen = []",
            "for task in latest().skip(1).limit(3):",
            "    seen.append(task.id)",
            "    tasks.patch(task.team, task.id, due=day(1))",
            "    tasks.scan('b', 5).delete()",
            "seen",
        )
        self.assertEqual(seen, [1, 2, 6])

    def test_groups_have_typed_keys_and_sums(self) -> None:
        labels = {"bug": 3, "doc": 2, "ui": 3}
        costs = {"0.25": 2, "2.00": 1}
        sums = {LOW: "2.25", NORMAL: "3.50", HIGH: "1.75"}
        self.check({
            "per_label().groups()": [Group((it,), labels[it], None) for it in labels],
            "per_owner('a').groups()": [Group(("a", it), 1, None) for it in (None, "ann", "bob")],
            r"per_kind(b'\0|').groups()": [
                Group((b"\0|", Decimal(it)), costs[it], None) for it in costs
            ],
            "spent().groups()": [Group((it,), 2, Decimal(sums[it])) for it in sums],
            "effort().range(gte=day(6)).groups()": [Group((day(6),), 1, 3)],
            "total().groups()": [Group((), 6, None)],
        })  # fmt: skip

    def test_delete_removes_the_selected_rows_from_all_indexes(self) -> None:
        self.check({
            "by_label(any_of(['bug', 'doc'])).skip(1).limit(2).delete()": 2,
            "ids(latest())": [3, 1, 6, 4],
            "tasks.scan('a').delete()": 3,
            "ids(by_owner())": [4],
            "total().count(), len(per_label().groups())": (1, 2),
        })  # fmt: skip

    def test_patch_changes_only_its_fields(self) -> None:
        is_expected = self.evaluate(
            "changes = dict(owner=None, desk=Desk('west', 2), labels=['doc'], priority=LOW)",
            "expected = Task(**vars(tasks.get('a', 1)) | changes)",
            "tasks.patch('a', 1, **changes)",
            "tasks.get('a', 1) == expected",
        )
        self.assertIs(is_expected, True)
        self.check({"ids(by_owner('ann'))": [4, 5], "ids(by_label('doc'))": [1, 5, 4]})

    def test_rejected_patch_names_the_row_or_the_field(self) -> None:
        for arguments, message in {
            "2, hours=0": "NotFoundError.*has no row",
            "1, id=9": "InvalidError.*id is in the primary key",
            "1, hours=None": "InvalidError.*hours: expected u32",
            "1, owner='cy', hours={0}": "InvalidError.*hours: unexpected value of type set",
            "1, huors=1": "TypeError.*no field 'huors'",
        }.items():
            code = f"tasks.patch('a', {arguments})"
            self.assertRaisesRegex(Fault, f"^{message}", self.call, code)

    def test_duplicate_names_its_constraint_as_it_was_declared(self) -> None:
        catch = "except tables.DuplicateError as it: caught = it.table, it.index, it.fields"
        for write, expected in {
            "insert(tasks.get('a', 1))": ("task", None, ("team", "id")),
            "patch('a', 1, from_='T3')": ("task", "by_ticket", ("from_",)),
        }.items():
            self.assertEqual(self.evaluate(f"try: tasks.{write}", catch, "caught"), expected)
