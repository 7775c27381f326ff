"""The asyncio API for timers."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Any, cast

from . import _arguments, _aspen
from .types import Data, Duration, Timer


class AsyncTimers:
    """Manages timers, which call functions later. Available as ``client.timers``.

    Requires the ``deploy`` permission for the alias.
    """

    def __init__(
        self, inner: _aspen.Client, loop: _aspen.EventLoop | None, invoke: Callable[..., Any]
    ) -> None:
        self._inner = inner
        self._loop = loop
        self._invoke = invoke

    async def set(
        self,
        component: str,
        name: Data,
        function: str,
        *args: Any,
        first: Duration | datetime = 0,
        every: Duration | None = None,
    ) -> int:
        """Creates or replaces a timer, and returns its due time in Unix milliseconds.

        ``name`` is also the call's routing key. ``first`` is a delay or a time. The call repeats if
        ``every`` (at least one second) is given.
        """
        timing = _arguments.first_run(first), _arguments.optional_milliseconds("every", every)
        target = (component, function, name, args)
        return cast(int, await self._invoke(self._inner.set_timer, target, *timing))

    async def cancel(self, component: str, name: Data) -> bool:
        """Deletes a timer. Returns whether it existed."""
        return cast(bool, await self._inner.cancel_timer(component, name, self._loop))

    async def retry(self, component: str, name: Data) -> bool:
        """Makes a failed timer fire again. Returns false if there is no such failed timer."""
        return cast(bool, await self._inner.retry_timer(component, name, self._loop))

    async def list(
        self, component: str | None = None, *, failed: bool = False, limit: int = 1000
    ) -> list[Timer]:
        """Returns up to ``limit`` timers, sorted by component and name."""
        return cast("list[Timer]", await self._inner.timers(component, failed, limit, self._loop))
