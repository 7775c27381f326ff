"""Typed tables with indexes, which the host maintains. Rows are dataclasses.

    @dataclass
    class Booking:
        flight: str
        id: U64
        seat: str | None = None

    bookings = Table(Booking, tag="flight", key="id")
    by_seat = bookings.unique("by_seat", "seat")

Declare tables and indexes at the top level of a module, so that the build finds them. In a field,
`int` is `s64` and `float` is `f64`. The aliases `U8`, `U16`, `U32`, `U64`, `S8`, `S16`, `S32` and
`F32` select the other widths. `Decimal`, `datetime` and `UUID` are stored exactly;
`Annotated[Decimal, Digits(12, 2)]` fixes the precision and scale, as keys and sums require.
"""

import itertools
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from decimal import Decimal
from operator import call
from typing import Annotated, Any, Generic, Self, TypeVar, get_type_hints

from componentize_py_types import Err
from wit_world.imports import tables as _host

from . import _columns
from ._arguments import to_int
from ._columns import Digits as Digits, RowType, Width, snake_case
from ._messages import decode, encode

U8 = Annotated[int, Width("u8")]
U16 = Annotated[int, Width("u16")]
U32 = Annotated[int, Width("u32")]
U64 = Annotated[int, Width("u64")]
S8 = Annotated[int, Width("s8")]
S16 = Annotated[int, Width("s16")]
S32 = Annotated[int, Width("s32")]
F32 = Annotated[float, Width("f32")]

Row = TypeVar("Row")

_GET, _INSERT, _UPDATE, _UPSERT, _DELETE, _SCAN, _TOTAL, _NEXT_ID, _GET_MANY = _host.Operation

# Pages start at one row and grow, because a loop that writes discards the rest of each page.
_PAGE_GROWTH, _PAGE_MAX = 4, 256

_declared: "list[Table[Any]]" = []

# The numbers by which the host recognizes the pages of one iteration.
_iterators = itertools.count()


class TableError(Exception):
    """An operation was rejected and changed nothing.

    If it is not caught, the call's other writes are discarded too. A function whose error type is
    `string` then returns the message as its error, and any other function faults.
    """


class InvalidError(TableError):
    """A value does not match the schema or exceeds a limit, or a tag is empty or contains `}`."""


class DuplicateError(TableError):
    """Another row has the same primary key, or the same values in a unique index."""


class NotFoundError(TableError):
    """The row to update does not exist."""


_ERRORS = {
    _host.TableError_Invalid: InvalidError,
    _host.TableError_Duplicate: DuplicateError,
    _host.TableError_NotFound: NotFoundError,
}


class Table(Generic[Row]):
    """A table. Reads return copies: to change a stored row, pass the copy to `update`."""

    def __init__(
        self,
        row: type[Row],
        *,
        tag: str,
        key: str | Sequence[str] = (),
        replicated: bool = False,
        name: str | None = None,
        version: int = 1,
        migrate: Callable[[Any], Row] | None = None,
        renamed_from: Mapping[str, str] | None = None,
    ) -> None:
        """Declares a table whose primary key is the field `tag`, followed by the fields in `key`.

        `name` defaults to the name of the dataclass in snake case. `migrate` converts a row of the
        previous version; its parameter must be annotated with that version's dataclass.
        `renamed_from` maps the names of fields to their names in earlier releases.
        With `replicated`, every shard has a copy, which calls with any tag can read.
        """
        self.name = snake_case(row.__name__) if name is None else name
        """The name of the table in the cluster."""
        self._row = RowType(row)
        self._key = [tag, *(it for it in ([key] if isinstance(key, str) else key) if it != tag)]
        self._writes = 0
        self._schema: dict[str, Any] = {
            "name": self.name,
            "version": version,
            "key": list(map(self._row.stored_name, self._key)),
            "fields": self._row.schema,
            "indexes": [],
            "encoding": "json",
        }
        if replicated:
            self._schema["replicated"] = True
        for field, former in (renamed_from or {}).items():
            at = self._row.names.index(self._row.stored_name(field))
            self._row.schema[at]["renamed_from"] = [former]
        if migrate is not None:
            hints = [hint for it, hint in get_type_hints(migrate).items() if it != "return"]
            if not hints:
                raise TypeError("annotate the parameter of `migrate` with the previous dataclass")
            self._previous, self._migrate = RowType(hints[0]), migrate
            self._renamed_from = renamed_from or {}
            self._schema["previous"] = {"export": "aspen-migrate", "fields": self._previous.schema}
        _declared.append(self)

    def index(self, name: str, *fields: str, global_: bool = False) -> "Index[Row]":
        """Declares an index. A field written as `"-price"` is a number in descending order.

        With `global_`, the index is partitioned by its first field instead of by the tag.
        """
        return Index(self, self._declare(name, "index", fields, global_))

    def unique(self, name: str, *fields: str, global_: bool = False) -> "Index[Row]":
        """Declares a unique index. Rows with `None` in one of the fields never conflict."""
        return Index(self, self._declare(name, "unique", fields, global_))

    def count(self, name: str, *fields: str, global_: bool = False) -> "Aggregate":
        """Declares a count of the rows in each group with equal values in `fields`."""
        return Aggregate(self, self._declare(name, "count", fields, global_), None)

    def sum(self, name: str, *fields: str, of: str, global_: bool = False) -> "Aggregate":
        """Declares a count, and a sum of the integer or decimal field `of`, for each group."""
        kind = {"sum": self._row.stored_name(of)}
        is_decimal = "decimal" in str(self._row.columns[self._positions([of])[0]].schema)
        declared = self._declare(name, kind, fields, global_)
        return Aggregate(self, declared, Decimal if is_decimal else int)

    def get(self, tag: object, /, *key: object) -> Row | None:
        """Returns the row with this primary key."""
        message = self._execute(_GET, (tag, *key))
        row: Row | None = self._load(message, [decode(message)])[0]
        return row

    def get_many(self, keys: Iterable[tuple[object, ...]]) -> list[Row | None]:
        """Returns the row, or `None`, for each primary key `(tag, ...)`."""
        return self._get_many(keys, None)

    def get_fields(
        self, keys: Iterable[tuple[object, ...]], *fields: str
    ) -> list[tuple[Any, ...] | None]:
        """Like `get_many`, but returns a tuple of only these fields for each row."""
        return self._get_many(keys, fields)

    def insert(self, row: Row) -> None:
        """Adds a row. Raises `DuplicateError` if its primary key exists."""
        self._write(_INSERT, row)

    def update(self, row: Row) -> None:
        """Replaces the row with the same primary key. Raises `NotFoundError` if there is none."""
        self._write(_UPDATE, row)

    def upsert(self, row: Row) -> None:
        """Adds a row, or replaces the row with the same primary key."""
        self._write(_UPSERT, row)

    def delete(self, tag: object, /, *key: object) -> bool:
        """Deletes the row with this primary key. Returns true if it existed."""
        self._writes += 1
        return bool(decode(self._execute(_DELETE, (tag, *key))))

    def remove(self, row: Row) -> bool:
        """Deletes the row with the same primary key as `row`. Returns true if it existed."""
        self._row.check(row)
        return self.delete(*[getattr(row, field) for field in self._key])

    def next_id(self, tag: object) -> int:
        """Returns the next number of the tag's sequence: 1, 2, 3, ..."""
        return int(decode(self._execute(_NEXT_ID, (tag,))))

    def scan(self, tag: object, /, *equal: object) -> "Select[Row]":
        """Selects the rows whose primary key starts with these values."""
        return Select(self, None, (tag, *equal))

    def _declare(self, name: str, kind: object, fields: Sequence[str], is_global: bool) -> str:
        stored = [self._row.stored_name(field.removeprefix("-")) for field in fields]
        descending = [it for it, field in zip(stored, fields) if field.startswith("-")]
        index = {"name": name, "kind": kind, "fields": stored, "descending": descending}
        self._schema["indexes"].append(index | {"global": is_global})
        return name

    def _positions(self, fields: Sequence[str]) -> list[int]:
        return [self._row.names.index(self._row.stored_name(field)) for field in fields]

    def _get_many(self, keys: Iterable[object], fields: Sequence[str] | None) -> list[Any]:
        rest, rows = iter(keys), []
        while batch := list(itertools.islice(rest, _PAGE_MAX)):
            message = self._execute(_GET_MANY, (batch, fields and self._positions(fields)))
            rows += self._load(message, decode(message), fields)
        return rows

    def _load(
        self, message: bytes, rows: list[Any], fields: Sequence[str] | None = None
    ) -> list[Any]:
        """Converts the rows of a message. Their constructors may read tables themselves."""
        load: Callable[..., Any] = self._row.load
        if fields is not None:
            loads = [self._row.columns[at].load for at in self._positions(fields)]
            load = lambda *values: tuple(map(call, loads, values))  # noqa: E731
        outer, _columns.message = _columns.message, message
        try:
            return [load(*it) if type(it) is list else it and self._old(it, fields) for it in rows]
        finally:
            _columns.message = outer

    def _old(self, found: dict[str, Any], fields: Sequence[str] | None) -> Any:
        old = self._previous.load(*found["previous"])
        # A default in place of a forgotten argument would erase the value in every row.
        required: dict[RowType[Any], dict[str, None]] = {}
        for record, field in self._row.required_in_migration(old, self._renamed_from):
            required.setdefault(record, {})[field] = None
        with ExitStack() as stack:
            for record, names in required.items():
                stack.enter_context(record.requiring(list(names)))
            row = self._migrate(old)
        return row if fields is None else tuple(getattr(row, field) for field in fields)

    def _write(self, operation: _host.Operation, row: Row) -> None:
        self._writes += 1
        self._execute(operation, self._row.dump(row), self._row.names)

    def _execute(
        self, operation: _host.Operation, values: Sequence[Any], names: Sequence[str] = ()
    ) -> bytes:
        try:
            return _host.execute(self.name, operation, encode(values, names))
        except ValueError as error:
            raise InvalidError(str(error)) from None
        except Err as error:
            raise _ERRORS[type(error.value)](error.value.value) from None
        except NotImplementedError:
            remedy = "call an export through `Harness`, and run the tests with `aspen test`"
            raise RuntimeError(f"tables are available only in the component: {remedy}") from None


class _Declaration:
    def __init__(self, table: Table[Any], name: str, sum_type: type | None = None) -> None:
        self._table, self._name, self._sum_type = table, name, sum_type


class Index(_Declaration, Generic[Row]):
    """An index. Call it with the tag and values for any leading fields to obtain a `Select`.

    A global index takes no tag, and needs a value for at least its first field.
    """

    def __call__(self, first: object, /, *equal: object) -> "Select[Row]":
        return Select(self._table, self._name, (first, *equal))


class Aggregate(_Declaration):
    """A count or sum. Call it like an `Index` to obtain `Groups`."""

    def __call__(self, first: object, /, *equal: object) -> "Groups":
        groups = Groups(self._table, self._name, (first, *equal))
        groups._sum_type = self._sum_type
        return groups


class _Selection:
    _lower: tuple[object, bool] | None = None
    _upper: tuple[object, bool] | None = None

    def __init__(self, table: Table[Any], index: str | None, equal: tuple[object, ...]) -> None:
        self._table, self._index, self._equal = table, index, equal

    def _with(self, **changes: object) -> Self:
        copy = object.__new__(type(self))
        copy.__dict__ = self.__dict__ | changes
        return copy

    def _bounded(self, gt: object, gte: object, lt: object, lte: object) -> Self:
        return self._with(_lower=_bound(self._lower, gt, gte), _upper=_bound(self._upper, lt, lte))

    def _request(self, operation: _host.Operation, *rest: object) -> bytes:
        request = (self._index, self._equal, self._lower, self._upper, *rest)
        return self._table._execute(operation, request)


class Select(_Selection, Generic[Row]):
    """An iterable of rows, in the order of the index and then of the primary key. It is immutable.

    Rows are fetched on demand, so limit the iteration on data that grows. An iteration visits each
    row that was selected when it started, once and with its current values, unless the call has
    since deleted it or moved it out of the selection. Reading raises `InvalidError` if a range is
    reversed or on an enum, or if a cursor is from another selection.
    """

    _table: Table[Row]
    _reverse = False
    _cursor: bytes | None = None
    _fields: Sequence[str] | None = None

    def fields(self, *fields: str) -> "Select[tuple[Any, ...]]":
        """Reads a tuple of only these fields from each row, which costs less fuel."""
        selection: Any = self._with(_fields=fields)
        return selection  # type: ignore[no-any-return]

    def range(
        self, *, gt: object = None, gte: object = None, lt: object = None, lte: object = None
    ) -> Self:
        """Bounds the first field that has no value yet. Any bound excludes rows with `None`."""
        return self._bounded(gt, gte, lt, lte)

    def reverse(self) -> Self:
        """Returns the selection in the opposite order."""
        return self._with(_reverse=not self._reverse)

    def after(self, cursor: bytes | None) -> Self:
        """Skips the rows up to and including a cursor, if there is one."""
        return self._with(_cursor=cursor)

    def first(self) -> Row | None:
        """Returns the first row."""
        _, found, _ = self._fetch(1, self._cursor)
        return found[0] if found else None

    def page(self, limit: int) -> tuple[list[Row], bytes | None]:
        """Returns up to `limit` rows, and a cursor for `after` if more rows follow.

        The cursor is valid in later calls with the same index and direction.
        """
        to_int("limit", limit, 0, (1 << 32) - 1)
        rows: list[Row] = []
        more, cursor = True, self._cursor
        while more and len(rows) < limit:
            more, found, cursors = self._fetch(limit - len(rows), cursor)
            rows += found
            cursor = _cursor_after(cursors, len(found))
        return rows, cursor if more else None

    def __iter__(self) -> Iterator[Row]:
        table, more, limit, cursor = self._table, True, 1, self._cursor
        iterator = next(_iterators)
        while more:
            more, found, cursors = self._fetch(limit, cursor, iterator)
            limit, writes, count = min(limit * _PAGE_GROWTH, _PAGE_MAX), table._writes, 0
            for row in found:
                yield row
                count += 1
                if table._writes != writes:
                    more, limit = True, 1
                    break
            cursor = _cursor_after(cursors, count)

    def _fetch(
        self, limit: int, cursor: bytes | None, iterator: int | None = None
    ) -> tuple[bool, list[Row], bytes]:
        """Returns whether more rows follow, a page of rows, and their cursors."""
        positions = self._fields and self._table._positions(self._fields)
        message = self._request(_SCAN, self._reverse, limit, cursor, iterator, positions)
        more, (start, end), rows = decode(message)
        return more, self._table._load(message, rows, self._fields), message[start:end]

    def __reversed__(self) -> Iterator[Row]:
        return iter(self.reverse())

    def __bool__(self) -> bool:
        # By default, `if by_seat(flight, seat):` would be true even without a matching row.
        return self.first() is not None


class Groups(_Selection):
    """Selected groups of a count or sum. A total costs a scan of the groups, not of the rows."""

    _sum_type: type | None = None

    def range(
        self, *, gt: object = None, gte: object = None, lt: object = None, lte: object = None
    ) -> Self:
        """Bounds the first field that has no value yet, as `Select.range` does."""
        return self._bounded(gt, gte, lt, lte)

    def count(self) -> int:
        """Returns the number of rows in the groups."""
        return int(decode(self._request(_TOTAL))[0])

    def sum(self) -> Any:
        """Returns the `int` or `Decimal` sum over groups that were declared by `Table.sum`."""
        if not self._sum_type:
            raise TypeError(f"{self._index} is a count; declare it with `sum` instead")
        return self._sum_type(decode(self._request(_TOTAL))[1])


def _bound(existing: object, exclusive: object, inclusive: object) -> object:
    if exclusive is None and inclusive is None:
        return existing
    if existing is not None or exclusive is not None and inclusive is not None:
        raise TypeError("a selection has at most one lower and one upper bound")
    return (inclusive, True) if exclusive is None else (exclusive, False)


def _cursor_after(cursors: bytes, count: int) -> bytes | None:
    """Returns the cursor after the first `count` rows of a page."""
    return cursors[slice(*struct.unpack_from("<II", cursors, 4 * count - 4))] if count else None


def _schemas() -> list[dict[str, Any]]:
    return [table._schema for table in _declared]


def _migrate(request: bytes) -> bytes:
    """Implements `aspen-migrate`: converts `[table, [ROW...]]` of the previous version."""
    name, rows = decode(request)
    old = [{"previous": values} for values in rows]
    for table in _declared:
        if table.name == name and "previous" in table._schema:
            return encode([table._row.dump(row) for row in table._load(request, old)])
    raise InvalidError(f"table {name} has no migration function")
