"""Argument and result types."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date as date, datetime as datetime, timedelta
from decimal import Decimal as Decimal
from types import EllipsisType
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar, Union
from uuid import UUID as UUID

if TYPE_CHECKING:
    from typing import TypedDict as TypedDict
else:
    # Before Python 3.12, pydantic requires the version from typing_extensions.
    try:
        from typing_extensions import TypedDict
    except ImportError:
        from typing import TypedDict

T = TypeVar("T")

#: A key or a value. A ``str`` is encoded as UTF-8.
Data = str | bytes | bytearray | memoryview
#: A duration in seconds, or a ``timedelta``.
Duration = float | timedelta


class KeyRange(NamedTuple):
    """The keys from ``start`` (inclusive) to ``end`` (exclusive; unbounded if ``None``)."""

    start: Data = b""
    end: Data | None = None


class Revision(NamedTuple):
    """Selects the state just after a revision. The keys must be on a single shard."""

    revision: int


class Stale(NamedTuple):
    """Allows any replica to serve a read if its state is at most ``max_age`` old."""

    max_age: Duration


class Record(NamedTuple):
    """A value with its metadata."""

    #: The value; empty in a scan with ``keys_only``.
    value: bytes
    #: The number of writes since the key was created, starting at 1.
    version: int
    #: The shard revision at which the key was created.
    create_revision: int
    #: The shard revision at which the key was last modified.
    mod_revision: int
    #: The ID of the lease that the key is attached to, such as ``7:2``.
    lease: str | None


class Item(NamedTuple):
    """A key and its record."""

    key: bytes
    record: Record


class ScanPage(NamedTuple):
    """One page of a scan."""

    items: list[Item]
    #: The read revision, if the range is on a single shard.
    revision: int | None
    #: A token that resumes after the last item; ``None`` at the end of the range.
    next: str | None


class Written(NamedTuple):
    """A write that is durable on a quorum."""

    version: int
    #: The revision of the key's shard.
    revision: int


class Change(NamedTuple):
    """A change to one key."""

    key: bytes
    #: The previous record; ``None`` if the key did not exist or ``before`` was not requested.
    before: Record | None
    #: The new record; ``None`` if the key was deleted.
    after: Record | None


class ChangeSet(NamedTuple):
    """The changes made by one commit on one shard."""

    shard: int
    revision: int
    #: The commit time, in Unix milliseconds.
    time_ms: int
    changes: list[Change]


@dataclass(frozen=True, kw_only=True)
class Range(Generic[T]):
    """Bounds on a field of a table: greater than, at least, less than, and at most."""

    gt: T | None = None
    gte: T | None = None
    lt: T | None = None
    lte: T | None = None


@dataclass(frozen=True)
class AnyOf(Generic[T]):
    """Several values for a field of a table. Use :func:`any_of` to create one."""

    values: tuple[T, ...]


def any_of(values: Iterable[T]) -> AnyOf[T]:
    """Matches any of several values in a selection, like SQL's ``IN``.

    The rows are merged in the order of the fields that follow. A selection may have up to 10,000
    combinations of values.
    """
    # Iterating over a single value would yield its characters.
    if isinstance(values, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"values: expected an iterable of values, not {type(values).__name__}")
    return AnyOf(tuple(values))


#: The type of ``...``, which stands for a field without a condition. ``None`` selects nulls.
Omitted = EllipsisType
#: A condition on a field of a table.
Condition = Union[T, AnyOf[T], Range[T], Omitted]


@dataclass(frozen=True)
class Total:
    """The number of rows in some groups, and the sum of a field over them."""

    count: int
    #: An ``int`` or a ``Decimal``, or ``None`` for a count.
    sum: Any


@dataclass(frozen=True)
class Group:
    """One group of a count or sum."""

    #: The tag, unless the index is global or table-wide, and the fields of the index.
    key: tuple[Any, ...]
    count: int
    #: An ``int`` or a ``Decimal``, or ``None`` for a count.
    sum: Any


@dataclass(frozen=True)
class RowChange(Generic[T]):
    """An insert, update or delete."""

    #: The key under which the row is stored.
    key: bytes
    shard: int
    revision: int
    #: The previous row; ``None`` for an insert, or if it was not retained or has another version.
    before: T | None
    #: The new row; ``None`` for a delete.
    after: T | None


class Timer(NamedTuple):
    """A function call that the cluster makes later, once or repeatedly."""

    component: str
    name: bytes
    function: str
    #: ``"pending"``, ``"failed"`` or ``"paused"``.
    state: str
    #: The due time, in Unix milliseconds.
    due_ms: int
    #: The interval between runs; ``None`` for a one-time call.
    every_ms: int | None
    #: The number of runs so far.
    runs: int
    #: Why the last run wrote nothing, if it failed.
    error: str | None


class DryRun(NamedTuple):
    """The result and effects that a call would have."""

    #: The return value.
    value: Any
    #: The keys that the function read, and their versions; ``None`` if a key does not exist.
    reads: list[tuple[bytes, int | None]]
    #: The keys written and their values; ``None`` if a key was deleted or only its TTL changed.
    writes: list[tuple[bytes, bytes | None]]
    #: The lines that the function logged.
    log: list[str]
    #: The timers set, with their names; ``None`` if a timer was canceled.
    timers: list[tuple[bytes, Timer | None]]


class _Box:
    """The payload of an ``option`` or ``result`` case."""

    __match_args__ = ("value",)

    def __init__(self, value: Any = None) -> None:
        self.value = value

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and other.value == self.value

    def __hash__(self) -> int:
        return hash((type(self).__name__, self.value))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.value!r})"


class Some(_Box):
    """The ``some`` case of a nested ``option``."""


class Ok(_Box):
    """The ``ok`` case of a ``result`` nested in another value."""


class Err(_Box):
    """The ``err`` case of a ``result`` nested in another value."""
