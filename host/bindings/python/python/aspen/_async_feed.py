"""The asyncio client's change feeds and live queries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from . import _arguments, _aspen
from .errors import AspenError

if TYPE_CHECKING:
    from . import AsyncClient

T = TypeVar("T")
C = TypeVar("C")


class _AsyncFeed(Generic[C]):
    """An iterator over changes. Interrupting a wait never loses a change."""

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop
        self._received = 0
        self._token: str = inner.start_token() or ""

    def __aiter__(self: T) -> T:
        return self

    async def __anext__(self) -> C:
        while True:
            received = self._received
            found = await self._inner.recv(received, self._loop)
            if found is None:
                raise StopAsyncIteration
            # Skip the change if a concurrent caller has already received it.
            if self._received == received:
                self._received += 1
                changes, self._token = found
                return cast(C, changes)

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stops the iteration, including any pending wait."""
        self._inner.close()

    aclose = close


class _AsyncWatch(_AsyncFeed[C]):
    """A feed that can be resumed."""

    @property
    def token(self) -> str:
        """The position after the changes received so far. Pass it as ``start`` to resume."""
        return self._token


class AsyncSubscription(Generic[C]):
    """A live query: the current result of a function, and then each new result.

    A slow reader skips to the latest result. After an error of the function or ``Unavailable``,
    iterate again to continue. Interrupting a wait never loses a result. The subscription is closed
    when its ``async with`` block exits or when it is garbage collected.
    """

    def __init__(self, client: AsyncClient, target: Any, cross_shard: bool) -> None:
        self._client = client
        self._arguments = target, _arguments.flag("cross_shard", cross_shard)
        self._inner: Any = None
        self._received = 0
        self._is_closed = False

    def __aiter__(self: T) -> T:
        return self

    async def __anext__(self) -> C:
        client = self._client
        if self._inner is None and not self._is_closed:
            opened = await client.functions._invoke(client._inner.subscribe, *self._arguments)
            self._inner = self._inner or opened
        received, inner = self._received, None if self._is_closed else self._inner
        try:
            found = None if inner is None else await inner.recv(received, client._loop)
        except AspenError:
            self._received = received + 1
            raise
        if found is None:
            raise StopAsyncIteration
        self._received = received + 1
        return cast(C, found[0])

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stops the iteration, including any pending wait."""
        self._is_closed = True
        if self._inner is not None:
            self._inner.close()

    aclose = close
