"""The asyncio client's table reads."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, AsyncGenerator, Generic, TypeVar, cast

from . import _arguments, _aspen
from ._arguments import ReadAt, WatchFrom
from ._async_feed import _AsyncWatch
from ._selection import Selection
from .types import Group, RowChange, Total

R = TypeVar("R")


class AsyncTable(Generic[R]):
    """Reads and watches the rows of a table. Use ``client.table(name)`` to create one.

    ``conditions`` are values for the leading fields of the primary key or the index. They start
    with the tag, except in a global or table-wide index. The value for a list is one of its
    elements. Each may be an :func:`any_of`, and the last may be a :class:`Range` unless it is for
    the tag. No conditions select everything.
    """

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    async def get(self, *key: object, at: ReadAt = None) -> R | None:
        """Returns the row with a primary key, or ``None`` if there is none."""
        return cast("R | None", await self._inner.get(key, _arguments.read_at(at), self._loop))

    async def scan(
        self,
        *conditions: object,
        index: str | None = None,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: ReadAt = None,
    ) -> AsyncGenerator[R, None]:
        """Iterates over rows in the order of an index, or of the primary key.

        The first ``skip`` rows are omitted, and only their keys are read.
        """
        selection = _arguments.selection(index, conditions)
        options = _arguments.limit(limit), _arguments.natural("skip", skip), reverse
        scan = await self._inner.scan(selection, *options, _arguments.read_at(at), self._loop)
        while (page := await scan.next_page(self._loop)) is not None:
            for row in page:
                yield row

    async def count(
        self,
        *conditions: object,
        index: str | None = None,
        limit: int | None = None,
        at: ReadAt = None,
    ) -> int:
        """Counts up to ``limit`` selected rows in one snapshot, by reading only their keys."""
        selection = _arguments.selection(index, conditions)
        options = _arguments.limit(limit), _arguments.read_at(at)
        return cast(int, await self._inner.count(selection, *options, self._loop))

    async def exists(
        self, *conditions: object, index: str | None = None, at: ReadAt = None
    ) -> bool:
        """Returns whether any row is selected."""
        return await self.count(*conditions, index=index, limit=1, at=at) > 0

    async def select(
        self,
        *conditions: object,
        index: str | None = None,
        columns: Sequence[str] = (),
        at: ReadAt = None,
    ) -> Selection:
        """Selects rows at one snapshot, for Polars, DuckDB, pyarrow or pandas.

        ``columns`` names the fields to include; by default, all are included.
        """
        if isinstance(columns, str):
            raise TypeError(f"columns must be a list of names, such as [{columns!r}]")
        selection, read_at = _arguments.selection(index, conditions), _arguments.read_at(at)
        return Selection(await self._inner.select(selection, columns, read_at, self._loop))

    async def total(self, *conditions: object, index: str, at: ReadAt = None) -> Total:
        """Returns the count or sum ``index`` over the selected groups."""
        selection = _arguments.selection(index, conditions)
        return cast(Total, await self._inner.total(selection, _arguments.read_at(at), self._loop))

    async def groups(self, *conditions: object, index: str, at: ReadAt = None) -> list[Group]:
        """Returns up to 10,000 selected groups of the count or sum ``index``, in its order."""
        selection = _arguments.selection(index, conditions)
        groups = await self._inner.groups(selection, _arguments.read_at(at), self._loop)
        return [Group(**group) for group in groups]

    async def watch(self, *conditions: object, start: WatchFrom = None) -> AsyncRowWatch[R]:
        """Watches a range of the primary key. For ``start``, see :meth:`AsyncClient.watch`."""
        selection, position = _arguments.selection(None, conditions), _arguments.watch_start(start)
        return AsyncRowWatch(await self._inner.watch(selection, position, self._loop), self._loop)


class AsyncRowWatch(_AsyncWatch[RowChange[R]]):
    """An iterator over inserts, updates and deletes.

    If a revision was received only in part, resuming from ``token`` delivers all of it again.
    """
