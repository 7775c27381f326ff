"""The asyncio client."""

from __future__ import annotations

import copy
import os
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, AsyncGenerator, Awaitable, Callable, TypeVar, cast

from . import _arguments, _aspen, _values
from ._arguments import Expected, Keys, ReadAt, WatchFrom
from ._async_component import AsyncDynamicComponent
from ._async_feed import AsyncSubscription, _AsyncFeed, _AsyncWatch
from ._async_tables import AsyncTable
from ._async_timers import AsyncTimers
from .errors import Closed, InvalidArgument, NotFound
from .types import ChangeSet, Data, DryRun, Duration, Item, Record, ScanPage, Written

T = TypeVar("T")
K = TypeVar("K", bound=Data)
_Key = Data | None


class AsyncClient:
    """A client for a cluster or an embedded store. Any asyncio event loop can use it.

    Requests are retried until the client's timeout, and a retry never applies a write twice. If
    you cancel or interrupt a write that was already sent, it may still be applied.

    A range of ``keys`` is a prefix or a :class:`KeyRange`. Reads are linearizable unless ``at`` is
    :class:`Stale`, or selects a historical state with a :class:`Revision` or a ``datetime``.
    """

    def __init__(self, inner: _aspen.Client, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop
        self.functions = AsyncFunctions(inner, loop)
        self.leases = AsyncLeases(inner, loop)
        self.timers = AsyncTimers(inner, loop, self.functions._invoke)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connection or the embedded store. In-flight requests fail."""
        await self._inner.close(self._loop)

    def with_idempotency_key(self, key: Data, *, retention: Duration | None = None) -> AsyncClient:
        """Returns a client on the same connection, for one call or transaction.

        Within ``retention`` (default 24 hours), a repeat with the same key returns the first
        outcome, and a request with other arguments raises ``IdempotencyMismatch``.
        """
        client = copy.copy(self)
        retention_ms = _arguments.optional_milliseconds("retention", retention)
        client._inner = self._inner.with_idempotency_key(key, retention_ms)
        client.leases = AsyncLeases(client._inner, self._loop)
        client.timers = AsyncTimers(client._inner, self._loop, self.functions._invoke)
        return client

    async def get(self, key: Data, *, at: ReadAt = None) -> Record | None:
        """Returns a key's record, or ``None`` if the key does not exist."""
        return cast("Record | None", await self._inner.get(key, _arguments.read_at(at), self._loop))

    async def get_many(self, keys: Iterable[Data], *, at: ReadAt = None) -> list[Record | None]:
        """Reads several keys atomically and returns their records in the same order."""
        found = await self._inner.get_many(
            _arguments.key_list(keys), _arguments.read_at(at), self._loop
        )
        return cast("list[Record | None]", found)

    async def put(
        self, key: Data, value: Data, *, ttl: Duration | None = None, lease: str | None = None
    ) -> Written:
        """Writes a key. The key expires after ``ttl`` or with ``lease``, if either is given."""
        expiry = _arguments.expiry(ttl, lease)
        return cast(Written, await self._inner.put(key, value, expiry, self._loop))

    async def delete(self, key: Data) -> bool:
        """Deletes a key. Returns ``False`` if it did not exist."""
        return cast(bool, await self._inner.delete(key, self._loop))

    async def delete_range(self, keys: Keys) -> int:
        """Deletes a range in batches, not atomically. Returns the number of keys deleted."""
        return cast(int, await self._inner.delete_range(_arguments.key_range(keys), self._loop))

    def scan(
        self,
        keys: Keys = "",
        *,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        at: ReadAt = None,
    ) -> AsyncGenerator[Item, None]:
        """Iterates over a range in key order. ``at="snapshot"`` reads one consistent snapshot."""
        return self._scan(_arguments.scan(keys, limit, reverse, keys_only, at))

    def resume_scan(
        self, token: str, *, limit: int | None = None, keys_only: bool = False, at: ReadAt = None
    ) -> AsyncGenerator[Item, None]:
        """Like :meth:`scan`, but resumes from a token, which supplies the range and direction."""
        return self._scan(_arguments.resumed_scan(token, limit, keys_only, at))

    async def _scan(self, request: object) -> AsyncGenerator[Item, None]:
        scan = await self._inner.scan(request, self._loop)
        try:
            while (page := await scan.next_page(self._loop)) is not None:
                for item in page:
                    yield item
        finally:
            # A traceback can keep this frame alive, which would keep the read view open.
            scan.close()

    async def scan_page(
        self,
        keys: Keys = "",
        *,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        at: ReadAt = None,
    ) -> ScanPage:
        """Returns the first page of a range, with a continuation token that any client can use."""
        request = _arguments.scan(keys, limit, reverse, keys_only, at)
        return cast(ScanPage, await self._inner.scan_page(request, self._loop))

    async def resume_scan_page(
        self, token: str, *, limit: int | None = None, keys_only: bool = False, at: ReadAt = None
    ) -> ScanPage:
        """Returns the page that follows a continuation token."""
        request = _arguments.resumed_scan(token, limit, keys_only, at)
        return cast(ScanPage, await self._inner.scan_page(request, self._loop))

    async def versions(self, key: Data) -> AsyncGenerator[ChangeSet, None]:
        """Iterates over a key's retained changes, oldest first."""
        versions = await self._inner.versions(key, self._loop)
        while (page := await versions.next_page(self._loop)) is not None:
            for changes in page:
                yield changes

    async def watch(
        self, keys: Keys = "", *, start: WatchFrom = None, before: bool = False
    ) -> AsyncWatch:
        """Watches a range for changes, starting now by default.

        ``start`` can be ``"start"`` (the oldest retained change), a ``datetime``, Unix
        milliseconds, a :class:`Revision`, or a token from an earlier watch on the same range.
        ``before`` includes the previous record with each change.
        """
        position = _arguments.watch_start(start)
        inner = await self._inner.watch(_arguments.key_range(keys), position, before, self._loop)
        return AsyncWatch(inner, self._loop)

    async def scan_and_watch(self, keys: Keys = "") -> tuple[list[Item], AsyncWatch]:
        """Returns a snapshot of a range, and a watch for every change after that snapshot."""
        items, inner = await self._inner.scan_and_watch(_arguments.key_range(keys), self._loop)
        return items, AsyncWatch(inner, self._loop)

    async def consumer(
        self,
        name: str,
        keys: Keys = "",
        *,
        start: WatchFrom = None,
        before: bool = False,
        takeover_timeout: Duration | None = None,
    ) -> AsyncConsumer:
        """Returns a worker for the consumer ``name``.

        A new consumer begins at ``start`` (see :meth:`watch`); an existing one resumes from its
        cursor. If the worker crashes, another takes over after ``takeover_timeout`` (default 10 s).
        """
        takeover_ms = _arguments.optional_milliseconds("takeover_timeout", takeover_timeout)
        options = (_arguments.watch_start(start), before, takeover_ms)
        inner = await self._inner.consumer(name, _arguments.key_range(keys), options, self._loop)
        return AsyncConsumer(inner, self._loop)

    def table(self, name: str, *, schema: str | None = None) -> AsyncTable[Any]:
        """Returns a handle that reads a table's rows as dictionaries.

        Generated clients pass ``schema``, the JSON of the version and fields that they expect.
        """
        return AsyncTable(self._inner.table(name, schema), self._loop)

    def transaction(self) -> AsyncTransactionBuilder:
        """Starts building a transaction.

        Example: ``await client.transaction().expect("stock", seen).put("stock", "6").commit()``
        """
        return AsyncTransactionBuilder(self._inner.transaction(), self._loop)

    async def transact(self, work: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        """Runs ``work`` in a transaction, retrying on conflicts, and returns its result.

        ``work`` may run several times, so it should have no side effects outside the transaction.
        If it raises an exception, the transaction is aborted.
        """
        attempts = self._inner.attempts()
        while True:
            inner = await attempts.begin(self._loop)
            transaction = AsyncTransaction(inner, self._loop)
            try:
                value = await work(transaction)
            except Exception:
                # Retry if the reads were invalidated, which may have caused the exception.
                if await attempts.end(inner, True, self._loop):
                    raise
                continue
            finally:
                transaction._inner = _Finished()
            _arguments.check_ran(work, value)
            if await attempts.end(inner, False, self._loop):
                return value

    async def transact_once(
        self, arguments: Data, work: Callable[[AsyncTransaction], Awaitable[T]]
    ) -> Any:
        """Like :meth:`transact`, for a client with an idempotency key.

        ``arguments`` identifies the request. The result of ``work`` is stored. A repeat
        runs ``work``, discards its writes and its result or exception, and returns that result.
        """
        attempts = self._inner.attempts()
        while True:
            inner = await attempts.begin(self._loop)
            transaction = AsyncTransaction(inner, self._loop)
            result, failure = None, None
            try:
                value = await work(transaction)
                _arguments.check_ran(work, value)
                result = _values.dump_result(value)
            except Exception as error:
                failure = error
            finally:
                transaction._inner = _Finished()
            is_done, first = await attempts.end_once(inner, arguments, result, self._loop)
            if first is not None:
                return _values.load_result(first)
            if is_done and failure is not None:
                raise failure

    def component(self, name: str) -> AsyncDynamicComponent:
        """Returns an object with a method for each function: ``seats.confirm(flight, 7)``."""
        return AsyncDynamicComponent(self, name)

    async def call(
        self, component: str, function: str, *args: Any, key: _Key = None, cross_shard: bool = False
    ) -> Any:
        """Calls a function exactly once, routed as it declares. A function without a declaration
        runs on the shard that owns ``key``, and can access any shard with ``cross_shard``.
        """
        kind = "cross-shard" if _arguments.flag("cross_shard", cross_shard) else "call"
        return await self._call((component, function, key, args), kind)

    async def call_if(
        self,
        component: str,
        function: str,
        *args: Any,
        key: _Key = None,
        expect: Mapping[K, Expected],
    ) -> Any:
        """Calls a function if every expectation holds, and raises ``Conflict`` otherwise.

        ``expect`` maps keys on the call's shard to a record, a version, or ``None`` (absent).
        """
        expected = [_arguments.expectation(*pair) for pair in expect.items()]
        return await self._call((component, function, key, args), "call", expected=expected)

    async def query(
        self,
        component: str,
        function: str,
        *args: Any,
        key: _Key = None,
        at: ReadAt = None,
        cross_shard: bool = False,
    ) -> Any:
        """Runs a read-only function, routed as in :meth:`call`. A cross-shard query reads
        one snapshot of all shards."""
        kind = "cross-shard-query" if _arguments.flag("cross_shard", cross_shard) else "query"
        return await self._call((component, function, key, args), kind, at)

    def subscribe(
        self, component: str, function: str, *args: Any, key: _Key = None, cross_shard: bool = False
    ) -> AsyncSubscription[Any]:
        """Runs :meth:`query` as a live query, which yields each new result."""
        return AsyncSubscription(self, (component, function, key, args), cross_shard)

    async def dry_run(
        self, component: str, function: str, *args: Any, key: _Key = None, cross_shard: bool = False
    ) -> DryRun:
        """Returns the result and effects that :meth:`call` would have, without applying them."""
        kind = "cross-shard-dry-run" if _arguments.flag("cross_shard", cross_shard) else "dry-run"
        return cast(DryRun, await self._call((component, function, key, args), kind))

    async def _call(
        self, target: _Target, kind: str, at: ReadAt = None, expected: object = ()
    ) -> Any:
        mode = _arguments.read_at(at)
        return await self.functions._invoke(self._inner.call, target, kind, mode, expected)


#: A component, a function, a key and the function's arguments.
_Target = tuple[str, str, _Key, tuple[Any, ...]]


class AsyncFunctions:
    """Manages components. Available as ``client.functions``."""

    def __init__(self, inner: _aspen.Client, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop
        self._signatures: dict[str, dict[str, object]] = {}

    async def upload(
        self,
        alias: str,
        component: bytes | bytearray | memoryview | os.PathLike[str],
        *,
        allow_breaking: bool = False,
        allow_data_loss: bool = False,
        allow_failing_timers: bool = False,
    ) -> str:
        """Uploads a component (bytes or a path), points ``alias`` to it, and returns its hash.

        The keywords confirm effects that would otherwise prevent the deployment, as the flags of
        ``aspen upload`` do. Removing a function or changing its signature needs ``allow_breaking``.
        An interrupted upload either completes or changes nothing.
        """
        allow = (allow_breaking, allow_data_loss, allow_failing_timers)
        digest = await self._inner.upload(alias, _arguments.component(component), allow, self._loop)
        self._signatures.pop(alias, None)
        return cast(str, digest)

    async def describe(self, component: str) -> list[str]:
        """Returns a component's function signatures in WIT syntax, and refreshes their cache."""
        self._signatures.pop(component, None)
        return [text for _, text, _ in await self._inner.describe(component, self._loop)]

    async def _invoke(self, method: Callable[..., Any], target: _Target, *options: object) -> Any:
        """Looks up the function's signature and passes it to a native method."""
        component, function, key, args = target
        name = function.replace("_", "-")
        known = self._signatures.get(component, {})
        if name not in known:
            found = await self._inner.describe(component, self._loop)
            known = self._signatures[component] = {wit: signature for wit, _, signature in found}
        if name not in known:
            names = ", ".join(sorted(known)).replace("-", "_")
            raise NotFound(f"{component} has no function {function}; available: {names}")
        try:
            return await method((component, known[name], key, args), *options, self._loop)
        except (InvalidArgument, NotFound):
            # The alias may now point to a component with different types.
            self._signatures.pop(component, None)
            raise


class AsyncLeases:
    """Manages leases. Available as ``client.leases``."""

    def __init__(self, inner: _aspen.Client, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    async def grant(self, key: Data, ttl: Duration) -> str:
        """Grants a lease on the shard that owns ``key`` and returns its ID, such as ``7:2``."""
        ttl_ms = _arguments.milliseconds("ttl", ttl)
        return cast(str, await self._inner.grant_lease(key, ttl_ms, self._loop))

    async def keep_alive(self, lease: str) -> None:
        """Renews a lease for its full TTL."""
        await self._inner.keep_alive(lease, self._loop)

    async def revoke(self, lease: str) -> int:
        """Revokes a lease and deletes its keys. Returns the number of keys deleted."""
        return cast(int, await self._inner.revoke_lease(lease, self._loop))

    async def time_left(self, key: Data) -> float | None:
        """Returns the seconds until a key expires, or ``None`` if it is absent or permanent."""
        left_ms = cast("int | None", await self._inner.time_left(key, self._loop))
        return None if left_ms is None else left_ms / 1000


class _Finished:
    """Replaces the native transaction once its callback has returned."""

    def __getattr__(self, _: str) -> Any:
        raise Closed("the transaction has already finished")


class AsyncTransaction:
    """One transaction attempt. Reads are consistent per shard; writes are buffered until commit."""

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    async def get(self, key: Data) -> bytes | None:
        """Returns a key's value, taking this transaction's writes into account."""
        return cast("bytes | None", await self._inner.get(key, self._loop))

    async def scan(self, keys: Keys = "", limit: int | None = None) -> list[tuple[bytes, bytes]]:
        """Returns up to ``limit`` key-value pairs from a range."""
        found = await self._inner.scan(
            _arguments.key_range(keys), _arguments.limit(limit), self._loop
        )
        return cast("list[tuple[bytes, bytes]]", found)

    def put(self, key: Data, value: Data) -> None:
        """Writes a key when the transaction commits."""
        self._inner.put(key, value)

    def delete(self, key: Data) -> None:
        """Deletes a key when the transaction commits."""
        self._inner.delete(key)


class AsyncTransactionBuilder:
    """Collects expectations and writes, and commits them atomically."""

    def __init__(self, inner: Any, loop: _aspen.EventLoop | None) -> None:
        self._inner = inner
        self._loop = loop

    def expect(self, key: Data, expected: Expected) -> AsyncTransactionBuilder:
        """Requires a key to match a record from ``get``, a version, or ``None`` (absent)."""
        self._inner.expect(_arguments.expectation(key, expected))
        return self

    def expect_absent(self, key: Data) -> AsyncTransactionBuilder:
        """Requires that a key does not exist."""
        return self.expect(key, None)

    def expect_unchanged(self, keys: Keys, since: int) -> AsyncTransactionBuilder:
        """Requires that a single-shard range has not changed after revision ``since``."""
        self._inner.expect_unchanged(_arguments.key_range(keys), _arguments.natural("since", since))
        return self

    def put(
        self, key: Data, value: Data, *, ttl: Duration | None = None, lease: str | None = None
    ) -> AsyncTransactionBuilder:
        """Writes a key; see :meth:`AsyncClient.put`."""
        self._inner.put(key, value, _arguments.expiry(ttl, lease))
        return self

    def delete(self, key: Data) -> AsyncTransactionBuilder:
        """Deletes a key if it exists."""
        self._inner.delete(key)
        return self

    async def commit(self) -> int:
        """Commits and returns the revision. Raises ``Conflict`` if an expectation fails."""
        return cast(int, await self._inner.commit(self._loop))


class AsyncWatch(_AsyncWatch[ChangeSet]):
    """An iterator over committed changes, without gaps or duplicates.

    The watch is closed when its ``async with`` block exits or when it is garbage collected.
    """


class AsyncConsumer(_AsyncFeed[ChangeSet]):
    """An iterator over changes, with a durable cursor for exactly-once processing.

    Among workers with the same name, one receives changes while the others stand by.
    """

    async def commit(self, effects: AsyncTransactionBuilder | None = None) -> int:
        """Atomically commits ``effects`` and acknowledges all change sets received so far.

        Returns the revision. After a ``Conflict``, the change sets are delivered again. Raises
        ``FailedPrecondition`` if another worker took over, or if a canceled wait left a change set
        pending; receive that change set before committing.
        """
        inner = None if effects is None else effects._inner
        return cast(int, await self._inner.commit(inner, self._received, self._loop))

    async def close(self) -> None:
        """Stops this worker so that another can take over immediately."""
        await self._inner.release(self._loop)

    aclose = close
