"""The asyncio client's change feeds."""

from __future__ import annotations

from typing import Any, Generic, TypeVar, cast

from . import _aspen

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
