"""Rows as a source for data frames."""

from __future__ import annotations

import importlib
from datetime import datetime, timedelta, timezone
from typing import Any


class Selection:
    """Rows of a table at one point in time. Use ``table.select()`` to create one.

    It implements the Arrow PyCapsule interface, so ``polars.DataFrame(selection)``,
    ``pyarrow.table(selection)`` and DuckDB read it directly. Each pass streams the same rows from
    the cluster, and blocks the calling thread.
    """

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    @property
    def time(self) -> datetime | None:
        """The time of the snapshot. Pass it as ``at`` to select from other tables consistently.

        It is ``None`` for a revision, and if the cluster retains no history.
        """
        ms = self._inner.time_ms()
        epoch = datetime(1970, 1, 1, tzinfo=timezone.utc)
        return None if ms is None else epoch + timedelta(milliseconds=ms)

    def to_pandas(self, **options: Any) -> Any:
        """Returns a pandas ``DataFrame``. Requires pyarrow, whose ``to_pandas`` gets ``options``."""
        return importlib.import_module("pyarrow").table(self).to_pandas(**options)

    def __arrow_c_schema__(self) -> object:
        return self._inner.schema()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._inner.stream()
