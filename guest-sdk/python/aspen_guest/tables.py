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
`F32` select the other widths. `Decimal`, `date`, `datetime` and `UUID` are stored exactly;
`Annotated[Decimal, Digits(12, 2)]` fixes the precision and scale, as keys and sums require.
"""

import itertools
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from decimal import Decimal
from functools import partial
from operator import call
from typing import Annotated, Any, Generic, NamedTuple, Self, TypeVar, get_type_hints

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

_GET, _INSERT, _UPDATE, _UPSERT, _DELETE, _SCAN, _TOTAL, _NEXT_ID, _GET_MANY, *_ = _host.Operation
*_, _COUNT, _GROUPS, _DELETE_MANY, _PATCH = _host.Operation

# Pages start at one row and grow, because a loop that writes discards the rest of each page.
_PAGE_GROWTH, _PAGE_MAX = 4, 256

_COUNT_MAX = (1 << 63) - 1

# The host takes this cursor to precede all rows.
_START_CURSOR = b"\0"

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

    table: str
    index: str | None
    """The name of the unique index, or `None` for the primary key."""
    fields: tuple[str, ...]
    """The fields of the index or of the primary key."""


class NotFoundError(TableError):
    """The row to update does not exist."""


class Group(NamedTuple):
    """One group of a count or sum."""

    key: tuple[Any, ...]
    """The tag, unless the index is global or table-wide, and the fields of the index."""
    count: int  # type: ignore[assignment]
    """The number of rows."""
    sum: Any
    """An `int` or a `Decimal`, or `None` in a count."""


def any_of(values: Iterable[object]) -> object:
    """Matches any of several values in a selection, like SQL's `IN`: `by_author(any_of(names))`.

    The rows of all values are merged in the order of the fields that follow. A selection may have
    up to 10,000 combinations of values.
    """
    if isinstance(values, (str, bytes)):
        raise TypeError("any_of takes a collection of values, not a single one")
    return {"in": list(values)}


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
        sql_types: Mapping[str, str] | None = None,
    ) -> None:
        """Declares a table whose primary key is the field `tag`, followed by the fields in `key`.

        `name` defaults to the name of the dataclass in snake case. `migrate` converts a row of the
        previous version; its parameter must be annotated with that version's dataclass.
        `renamed_from` maps the names of fields to their names in earlier releases.
        `sql_types` maps the names of strings and timestamps to the types that SQL queries see.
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
        for field, sql_type in (sql_types or {}).items():
            at = self._row.names.index(self._row.stored_name(field))
            self._row.schema[at]["sql_type"] = sql_type
        if migrate is not None:
            hints = [hint for it, hint in get_type_hints(migrate).items() if it != "return"]
            if not hints:
                raise TypeError("annotate the parameter of `migrate` with the previous dataclass")
            self._previous, self._migrate = RowType(hints[0]), migrate
            self._renamed_from = renamed_from or {}
            self._schema["previous"] = {"export": "aspen-migrate", "fields": self._previous.schema}
        _declared.append(self)

    def index(
        self, name: str, *fields: str, global_: bool = False, table_wide: bool = False
    ) -> "Index[Row]":
        """Declares an index. If a field is a list, a row has an entry for each of its elements.

        A field written as `"-price"` is a number, a time or an enum in descending order. With
        `global_`, the index is partitioned by its first field instead of by the tag. With
        `table_wide`, it is ordered across all tags: reading needs all shards, but writing does not.
        """
        return Index(self, self._declare(name, "index", fields, global_, table_wide))

    def unique(self, name: str, *fields: str, global_: bool = False) -> "Index[Row]":
        """Declares a unique index. Rows with `None` in one of the fields never conflict."""
        return Index(self, self._declare(name, "unique", fields, global_, False))

    def count(
        self, name: str, *fields: str, global_: bool = False, table_wide: bool = False
    ) -> "Aggregate":
        """Declares a count of the rows in each group with equal values in `fields`."""
        self._declare(name, "count", fields, global_, table_wide)
        return Aggregate(self, name, self._group_loads(fields, global_ or table_wide), None)

    def sum(
        self, name: str, *fields: str, of: str, global_: bool = False, table_wide: bool = False
    ) -> "Aggregate":
        """Declares a count, and a sum of the integer or decimal field `of`, for each group."""
        self._declare(name, {"sum": self._row.stored_name(of)}, fields, global_, table_wide)
        is_decimal = "decimal" in str(self._row.columns[self._positions([of])[0]].schema)
        loads = self._group_loads(fields, global_ or table_wide)
        return Aggregate(self, name, loads, Decimal if is_decimal else int)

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

    def patch(self, tag: object, /, *key: object, **changes: object) -> None:
        """Sets some fields of the row with this primary key, without reading it.

        Raises `NotFoundError` if there is no such row. The fields of the primary key cannot change.
        """
        self._writes += 1
        positions = self._positions(list(changes))
        values = [self._row.columns[at].dump(it) for at, it in zip(positions, changes.values())]
        try:
            self._execute(_PATCH, ((tag, *key), positions, values))
        except InvalidError:
            # The encoder names only the elements of the outermost array.
            _encode(values, list(changes))
            raise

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

    def _declare(
        self, name: str, kind: object, fields: Sequence[str], is_global: bool, table_wide: bool
    ) -> str:
        stored = [self._row.stored_name(field.removeprefix("-")) for field in fields]
        descending = [it for it, field in zip(stored, fields) if field.startswith("-")]
        index = {"name": name, "kind": kind, "fields": stored, "descending": descending}
        self._schema["indexes"].append(index | {"global": is_global, "table_wide": table_wide})
        return name

    def _group_loads(self, fields: Sequence[str], is_tagless: bool) -> list[Callable[[Any], Any]]:
        """Returns the conversion of each value in the key of a group."""
        positions = [] if is_tagless else [self._row.names.index(self._schema["key"][0])]
        positions += self._positions([field.removeprefix("-") for field in fields])
        loads = []
        for at in positions:
            schema, _, load, _ = self._row.columns[at]
            required = schema.get("option", schema) if isinstance(schema, dict) else schema
            is_list = isinstance(required, dict) and "list" in required
            loads.append(partial(_load_element, load) if is_list else load)
        return loads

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
            return _host.execute(self.name, operation, _encode(values, names))
        except Err as error:
            raise self._rejection(error.value) from None
        except NotImplementedError:
            remedy = "call an export through `Harness`, and run the tests with `aspen test`"
            raise RuntimeError(f"tables are available only in the component: {remedy}") from None

    def _rejection(self, error: Any) -> TableError:
        if isinstance(error, _host.TableError_Invalid):
            return InvalidError(error.value)
        if isinstance(error, _host.TableError_NotFound):
            return NotFoundError(error.value)
        duplicate = DuplicateError(error.value.message)
        duplicate.table = self.name
        duplicate.index = error.value.index
        duplicate.fields = tuple(map(self._row.attribute_name, error.value.fields))
        return duplicate


class Index(Generic[Row]):
    """An index. Call it with the tag and values for any leading fields to obtain a `Select`.

    A global or table-wide index takes no tag. `any_of` can take the place of each value.
    """

    def __init__(self, table: Table[Row], name: str) -> None:
        """Called by `Table` for each declared index."""
        self._table = table
        self._name = name

    def __call__(self, *equal: object) -> "Select[Row]":
        return Select(self._table, self._name, equal)


class Aggregate:
    """A count or sum. Call it like an `Index` to obtain `Groups`."""

    def __init__(
        self, table: Table[Any], name: str, loads: list[Callable[[Any], Any]], sum_type: type | None
    ) -> None:
        """Called by `Table` for each declared count or sum."""
        self._table = table
        self._name = name
        self._loads = loads
        self._sum_type = sum_type

    def __call__(self, *equal: object) -> "Groups":
        groups = Groups(self._table, self._name, equal)
        groups._aggregate = self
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
    since deleted it or moved it out of the selection.

    As in SQL, the cursor, `skip` and `limit` apply in this order and in the final direction,
    whichever method comes first. Reading raises `InvalidError` if a range is reversed, if a cursor
    is from another selection, or if an index on a list is read without a value for it.
    """

    _table: Table[Row]
    _reverse = False
    _cursor: bytes | None = None
    _fields: Sequence[str] | None = None
    _skip = 0
    _limit = _COUNT_MAX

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

    def skip(self, count: int) -> Self:
        """Skips rows. The host steps over their keys without reading them; a cursor is cheaper."""
        return self._with(_skip=self._skip + to_int("count", count, 0, _COUNT_MAX))

    def limit(self, count: int) -> Self:
        """Selects at most this many rows."""
        return self._with(_limit=min(self._limit, to_int("count", count, 0, _COUNT_MAX)))

    def count(self) -> int:
        """Returns the number of rows, at the cost of their keys. `Table.count` suits many rows."""
        return self._execute(_COUNT, self._limit)

    def exists(self) -> bool:
        """Returns true if there is a row, without reading it."""
        return self._execute(_COUNT, min(self._limit, 1)) > 0

    def delete(self) -> int:
        """Deletes the rows, and returns their number."""
        self._table._writes += 1
        return self._execute(_DELETE_MANY, self._limit)

    def first(self) -> Row | None:
        """Returns the first row."""
        if self._limit == 0:
            return None
        _, found, _ = self._fetch(1, self._cursor, self._skip)
        return found[0] if found else None

    def page(self, limit: int) -> tuple[list[Row], bytes | None]:
        """Returns up to `limit` rows, and a cursor for `after` if more rows follow.

        The cursor is valid in later calls with the same index and direction.
        """
        limit = min(to_int("limit", limit, 0, (1 << 32) - 1), self._limit)
        if limit == 0:
            return [], self._cursor_before_first_row()
        rows: list[Row] = []
        more, cursor = True, self._cursor
        while more and len(rows) < limit:
            more, found, cursors = self._fetch(limit - len(rows), cursor, 0 if rows else self._skip)
            rows += found
            cursor = _cursor_after(cursors, len(found))
        return rows, cursor if more and len(rows) < self._limit else None

    def _cursor_before_first_row(self) -> bytes | None:
        if not self.exists():
            return None
        if self._skip == 0:
            return self._cursor or _START_CURSOR
        # This is the cursor of the last row that is skipped.
        return self._with(_skip=self._skip - 1, _limit=_COUNT_MAX).page(1)[1]

    def __iter__(self) -> Iterator[Row]:
        table, more, cursor = self._table, True, self._cursor
        skip, remaining = self._skip, self._limit
        limit = 1 if remaining == _COUNT_MAX else remaining
        iterator = next(_iterators)
        while more and remaining:
            more, found, cursors = self._fetch(min(limit, remaining), cursor, skip, iterator)
            limit, writes, count = min(limit * _PAGE_GROWTH, _PAGE_MAX), table._writes, 0
            for row in found:
                yield row
                count += 1
                if table._writes != writes:
                    more, limit = True, 1
                    break
            cursor = _cursor_after(cursors, count)
            skip = 0
            remaining -= count

    def _fetch(
        self, limit: int, cursor: bytes | None, skip: int, iterator: int | None = None
    ) -> tuple[bool, list[Row], bytes]:
        """Returns whether more rows follow, a page of rows, and their cursors."""
        positions = self._fields and self._table._positions(self._fields)
        message = self._request(_SCAN, self._reverse, limit, cursor, iterator, positions, skip)
        more, (start, end), rows = decode(message)
        return more, self._table._load(message, rows, self._fields), message[start:end]

    def _execute(self, operation: _host.Operation, limit: int) -> int:
        return int(decode(self._request(operation, self._reverse, limit, self._cursor, self._skip)))

    def __reversed__(self) -> Iterator[Row]:
        return iter(self.reverse())

    def __bool__(self) -> bool:
        # By default, `if by_seat(flight, seat):` would be true even without a matching row.
        return self.exists()


class Groups(_Selection):
    """Selected groups of a count or sum. A total costs a scan of the groups, not of the rows."""

    _aggregate: Aggregate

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
        sum_type = self._aggregate._sum_type
        if not sum_type:
            raise TypeError(f"{self._index} is a count; declare it with `sum` instead")
        return sum_type(decode(self._request(_TOTAL))[1])

    def groups(self) -> list[Group]:
        """Returns the selected groups that have rows, in the order of the index: at most 10,000."""
        loads, sum_type = self._aggregate._loads, self._aggregate._sum_type
        message = self._request(_GROUPS)
        outer, _columns.message = _columns.message, message
        try:
            return [
                Group(tuple(map(call, loads, key)), int(count), sum_type and sum_type(total))
                for key, count, total in decode(message)
            ]
        finally:
            _columns.message = outer


def _encode(values: Sequence[Any], names: Sequence[str]) -> bytes:
    try:
        return encode(values, names)
    except ValueError as error:
        raise InvalidError(str(error)) from None


def _load_element(load_list: Callable[[Any], Any], element: Any) -> Any:
    return load_list([element])[0]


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
