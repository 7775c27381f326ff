"""The client for asyncio."""

from __future__ import annotations

import os
from datetime import datetime
from typing import Any, AsyncGenerator, Awaitable, Callable, TypeVar, cast

from . import _arguments, _aspen
from ._arguments import Duration
from .errors import Closed
from .types import ChangeSet, DryRun, Item, Record, Written

Text = str | bytes | bytearray | memoryview
T = TypeVar("T")


class Over:
    """Stands for a transaction that is over."""

    def __getattr__(self, _: str) -> Any:
        raise Closed("the transaction is over: nothing that it does has an effect any more")


class AsyncTransaction:
    """One attempt at a transaction: reads that see one view of each shard, and writes that wait for the commit."""

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    async def get(self, key: Text) -> bytes | None:
        """Returns the value of a key as the transaction sees it."""
        return cast("bytes | None", await self._inner.get(key, self._loop))

    async def scan(self, prefix: Text = "", limit: int | None = 0) -> list[tuple[bytes, bytes]]:
        """Returns the keys that begin with ``prefix``, with their values; at most ``limit``, all if 0 or ``None``."""
        return cast("list[tuple[bytes, bytes]]", await self._inner.scan(prefix, _arguments.limit(limit), self._loop))

    def set(self, key: Text, value: Text) -> None:
        """Writes a key when the transaction commits."""
        self._inner.set(key, value)

    def delete(self, key: Text) -> None:
        """Removes a key when the transaction commits."""
        self._inner.delete(key)


class AsyncChain:
    """A transaction in one chain: expectations and writes, which ``commit`` sends as one step."""

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    def read(self, key: Text, expected: Record | int | None) -> AsyncChain:
        """Expects that a key was not written since ``get`` returned this; a number is the key's version, ``None`` no key."""
        if isinstance(expected, Record):
            self._inner.read(key, None, expected.mod_revision)
        elif expected is None:
            self._inner.read(key, None, None)
        else:
            self._inner.read(key, _arguments.natural("expected", expected, "a Record, a version or None"), None)
        return self

    def write(self, key: Text, value: Text, *, ttl: Duration | None = None, lease: str | None = None) -> AsyncChain:
        """Writes a key, as :meth:`AsyncClient.put` does."""
        self._inner.write(key, value, (_arguments.optional_seconds("ttl", ttl), lease))
        return self

    def delete(self, key: Text) -> AsyncChain:
        """Removes a key, if it exists."""
        self._inner.delete(key)
        return self

    async def commit(self) -> int:
        """Does all writes if all expectations hold, and returns the revision; else nothing, and raises ``Conflict``."""
        return cast(int, await self._inner.commit(self._loop))


class AsyncWatch:
    """The changes of keys as they are committed, until the watch is closed: no gap and no repeat.

    An interrupted wait loses no change. Leaving ``async with`` closes the watch, and so does garbage collection.
    """

    #: Another watch goes on from here, within the retention of changes: ``start=token``.
    token: str | None

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self.token = None
        self._loop = loop

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> ChangeSet:
        while True:
            after = self.token
            found = await self._inner.next_set(after, self._loop)
            if found is None:
                raise StopAsyncIteration
            # Otherwise a concurrent caller has taken this change set.
            if self.token == after:
                changes, self.token = found
                return cast(ChangeSet, changes)

    async def __aenter__(self) -> AsyncWatch:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stops the watch and ends its iteration, even one that is waiting. ``token`` remains valid."""
        self._inner.close()

    aclose = close


class AsyncClient:
    """A client of a cluster, or of a store in this process. It belongs to the event loop in which it connected.

    Keys and values are ``bytes``; ``str`` stands for its UTF-8. Every operation ends within the client's time limit, in a
    result or an exception of :mod:`aspen.errors`, and a write is applied once, however often it has to be sent.
    Durations are seconds or a ``timedelta``. Cancelling or interrupting an operation stops it; a write that was already
    sent may still be applied.
    """

    def __init__(self, inner: _aspen.Client, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the connection, and closes the store if that is in this process. Requests in progress fail."""
        await self._inner.close(self._loop)

    async def get(self, key: Text) -> Record | None:
        """Returns the record of a key; ``None`` if it does not exist. Linearizable."""
        return cast("Record | None", await self._inner.get(key, self._loop))

    async def put(self, key: Text, value: Text, *, ttl: Duration | None = None, lease: str | None = None) -> Written:
        """Writes a key; for ``ttl`` seconds, or as long as a lease, if one is given."""
        expiry = (_arguments.optional_seconds("ttl", ttl), lease)
        return cast(Written, await self._inner.put(key, value, expiry, self._loop))

    async def delete(self, key: Text) -> bool:
        """Removes a key. Returns false if it did not exist."""
        return cast(bool, await self._inner.delete(key, self._loop))

    async def delete_prefix(self, prefix: Text) -> int:
        """Removes all keys that begin with ``prefix``, in steps, and returns their number."""
        return cast(int, await self._inner.delete_prefix(prefix, self._loop))

    async def scan(
        self,
        prefix: Text = "",
        *,
        limit: int | None = 0,
        reverse: bool = False,
        keys_only: bool = False,
        snapshot: bool = False,
    ) -> AsyncGenerator[Item, None]:
        """Gives the keys that begin with ``prefix``, in order; at most ``limit``, all if 0 or ``None``.

        ``snapshot``: the whole scan is of one moment on all shards.
        """
        scan = await self._inner.scan(prefix, _arguments.limit(limit), (reverse, keys_only, snapshot), self._loop)
        try:
            while (page := await scan.next_page(self._loop)) is not None:
                for item in page:
                    yield item
        finally:
            # A traceback may keep this frame alive, and with it the view on the cluster.
            scan.close()

    async def watch(self, prefix: Text = "", *, start: str | int | datetime | None = None, before: bool = False) -> AsyncWatch:
        """Watches the keys that begin with ``prefix``.

        ``start``: ``None`` for changes from now on, ``"start"`` for all that are kept, a ``datetime``, milliseconds
        since 1970, a revision such as ``"r42"``, or the token of an earlier watch of this prefix. ``before``: give the
        records before the changes too.
        """
        place = _arguments.watch_start(start)
        return AsyncWatch(await self._inner.watch(prefix, place, before, self._loop), self._loop)

    def transaction(self) -> AsyncChain:
        """Begins a transaction in one chain.

        ``await client.transaction().read("stock", seen).write("stock", "6").commit()`` writes if ``stock`` is as it was ``seen``.
        """
        return AsyncChain(self._inner.transaction(), self._loop)

    async def transact(self, work: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        """Runs ``work`` until it commits without a conflict, and returns what it returned.

        ``work`` may run several times. It should only read and write through its transaction. An exception ends the
        transaction, and nothing is written.
        """
        attempts = self._inner.attempts()
        while True:
            inner = await attempts.begin(self._loop)
            transaction = AsyncTransaction(inner, self._loop)
            try:
                value = await work(transaction)
            except Exception:
                # What it read may have changed meanwhile: then the exception means nothing.
                if await attempts.end(inner, True, self._loop) is None:
                    continue
                raise
            finally:
                transaction._inner = Over()
            _arguments.check_ran(work, value)
            if await attempts.end(inner, False, self._loop) is not None:
                return value

    async def call(self, component: str, function: str, *args: Any, key: Text, across: bool = False) -> Any:
        """Calls a function, exactly once, on the shard of ``key``.

        ``across``: the function may touch keys of any shard.
        """
        return await self._call(component, function, args, key, ("across" if _arguments.flag("across", across) else "call", None))

    async def query(self, component: str, function: str, *args: Any, key: Text, max_age: Duration | None = None) -> Any:
        """Runs a function that only reads. ``max_age``: any replica may answer whose state is not older than so many seconds."""
        return await self._call(component, function, args, key, ("query", _arguments.optional_seconds("max_age", max_age)))

    async def dry_run(self, component: str, function: str, *args: Any, key: Text) -> DryRun:
        """Returns what :meth:`call` would return now, or raises as it would, and all that the function would do."""
        return cast(DryRun, await self._call(component, function, args, key, ("dry-run", None)))

    async def _call(
        self, component: str, function: str, args: tuple[Any, ...], key: Text, how: tuple[str, float | None]
    ) -> Any:
        if not self._inner.knows(component, function):
            await self._inner.learn(component, self._loop)
        return await self._inner.call(component, function, key, args, how, self._loop)

    async def functions(self, component: str) -> list[str]:
        """Returns the functions of a component with their types, and forgets those that were known before."""
        return cast("list[str]", await self._inner.learn(component, self._loop))

    async def upload(self, name: str, component: bytes | bytearray | memoryview | os.PathLike[str]) -> str:
        """Uploads a component (its bytes, or the ``Path`` of its file), lets ``name`` point to it, and returns its hash."""
        return cast(str, await self._inner.upload(name, _arguments.component(component), self._loop))

    async def grant_lease(self, key: Text, ttl: Duration) -> str:
        """Grants a lease of ``ttl`` seconds for keys of the shard of ``key``, and returns its name, such as ``7:2``."""
        return cast(str, await self._inner.grant_lease(key, _arguments.seconds("ttl", ttl), self._loop))

    async def keep_alive(self, lease: str) -> None:
        """Lets a lease run its whole time again."""
        await self._inner.keep_alive(lease, self._loop)

    async def revoke_lease(self, lease: str) -> int:
        """Ends a lease, removes its keys, and returns their number."""
        return cast(int, await self._inner.revoke_lease(lease, self._loop))


class AsyncComponent:
    """The base of the typed clients that ``aspen client-gen --lang python`` writes."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        self._client = client
        self._name = name

    async def _run(self, function: str, args: tuple[Any, ...], key: Text, across: bool, query: bool) -> Any:
        if _arguments.flag("query", query):
            if _arguments.flag("across", across):
                raise TypeError("a query runs on one shard: pass query or across, not both")
            return await self._client.query(self._name, function, *args, key=key)
        return await self._client.call(self._name, function, *args, key=key, across=across)
