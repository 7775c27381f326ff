"""The table of test_selections.py. The tests of the other SDKs have the same rows."""

import enum
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Annotated

from aspen_guest import U8, U32, Digits, Table


class Priority(enum.Enum):
    LOW = enum.auto()
    NORMAL = enum.auto()
    HIGH = enum.auto()


LOW, NORMAL, HIGH = Priority


@dataclass
class Desk:
    wing: str
    floor: U8


@dataclass
class Task:
    team: str
    id: U32
    owner: str | None
    priority: Priority
    labels: list[str]
    due: date
    cost: Annotated[Decimal, Digits(8, 2)]
    hours: U32
    digest: bytes
    from_: str | None
    desk: Desk


tasks = Table(Task, tag="team", key="id")
latest = tasks.index("latest", "-due", table_wide=True)
by_label = tasks.index("by_label", "labels", "-due", table_wide=True)
by_owner = tasks.index("by_owner", "owner", "due", global_=True)
by_priority = tasks.index("by_priority", "priority", "hours")
by_ticket = tasks.unique("by_ticket", "from_")
total = tasks.count("total", table_wide=True)
per_label = tasks.count("per_label", "labels", table_wide=True)
per_owner = tasks.count("per_owner", "owner")
per_kind = tasks.count("per_kind", "digest", "cost", global_=True)
spent = tasks.sum("spent", "priority", of="cost", table_wide=True)
effort = tasks.sum("effort", "due", of="hours", table_wide=True)

ROWS = [
    ("a", "ann", HIGH, "bug ui", 5, "1.50"),
    ("b", "bob", LOW, "bug", 3, "2.00"),
    ("a", None, NORMAL, "", 6, "1.50"),
    ("c", "ann", LOW, "ui ui doc", 1, "0.25"),
    ("b", "ann", NORMAL, "doc bug", 4, "2.00"),
    ("a", "bob", HIGH, "ui", 2, "0.25"),
]


def day(number: int) -> date:
    return date(2030, 1, number)


def insert_tasks() -> None:
    for id, (team, owner, priority, labels, due, cost) in enumerate(ROWS, 1):
        task = Task(
            team, id, owner, priority, labels.split(), day(due), Decimal(cost),
            hours=id, digest=bytes([id % 2, 0x7C]), from_=f"T{id}", desk=Desk("east", 1),
        )  # fmt: skip
        tasks.insert(task)


def ids(found: Iterable[Task]) -> list[int]:
    return [task.id for task in found]
