"""Aspen, a distributed key-value store that you program with WebAssembly functions.

>>> import aspen
>>> with aspen.connect(".aspen") as client:
...     client.put("greeting", "hello")
...     client.get("greeting").value
b'hello'

``aspen.open("data")`` returns the same client for an embedded store, if the optional
``aspen-embedded`` package is installed.
"""

from __future__ import annotations

import atexit
import importlib

from . import types as types
from . import _arguments, _aspen, errors
from ._arguments import ReadAt, StrPath, WatchFrom
from ._async import (
    AsyncClient,
    AsyncConsumer,
    AsyncFunctions,
    AsyncLeases,
    AsyncTransaction,
    AsyncTransactionBuilder,
    AsyncWatch,
)
from ._async_component import AsyncComponent, AsyncDynamicComponent
from ._async_feed import AsyncSubscription
from ._async_tables import AsyncRowWatch, AsyncTable
from ._async_timers import AsyncTimers
from ._client import (
    Client,
    Consumer,
    Functions,
    Leases,
    Transaction,
    TransactionBuilder,
    Watch,
)
from ._component import Component, DynamicComponent
from ._feed import Subscription
from ._selection import Selection
from ._tables import RowWatch, Table
from ._timers import Timers
from .types import (
    AnyOf,
    Change,
    ChangeSet,
    Condition,
    DryRun,
    Duration,
    Err,
    Group,
    Item,
    KeyRange,
    Ok,
    Omitted,
    Range,
    Record,
    Revision,
    RowChange,
    ScanPage,
    Some,
    Stale,
    Timer,
    Total,
    TypedDict,
    Written,
    any_of,
)

__all__ = [
    "AnyOf",
    "AsyncClient",
    "AsyncComponent",
    "AsyncConsumer",
    "AsyncDynamicComponent",
    "AsyncFunctions",
    "AsyncLeases",
    "AsyncRowWatch",
    "AsyncSubscription",
    "AsyncTable",
    "AsyncTimers",
    "AsyncTransaction",
    "AsyncTransactionBuilder",
    "AsyncWatch",
    "Change",
    "ChangeSet",
    "Client",
    "Component",
    "Condition",
    "Consumer",
    "DryRun",
    "Duration",
    "DynamicComponent",
    "Err",
    "Functions",
    "Group",
    "Item",
    "KeyRange",
    "Leases",
    "Ok",
    "Omitted",
    "Range",
    "ReadAt",
    "Record",
    "Revision",
    "RowChange",
    "RowWatch",
    "ScanPage",
    "Selection",
    "Some",
    "Stale",
    "Subscription",
    "Table",
    "Timer",
    "Timers",
    "Total",
    "Transaction",
    "TransactionBuilder",
    "TypedDict",
    "Watch",
    "WatchFrom",
    "Written",
    "any_of",
    "connect",
    "connect_async",
    "errors",
    "open",
    "open_async",
]

# Stop in-flight operations while the interpreter is still available.
atexit.register(_aspen.shutdown)


def connect(ticket: StrPath | None = None, *, timeout: Duration | None = None) -> Client:
    """Connects to a cluster.

    ``ticket`` is a ticket string, a ticket file, or the data directory of ``aspen dev`` or a node.
    The default is the environment variable ``ASPEN_CONNECT``, or else ``.aspen``.
    ``timeout`` limits each operation, including retries; the default is 30 seconds.
    """
    timeout_ms = _arguments.optional_milliseconds("timeout", timeout)
    return Client(_aspen.connect(_arguments.ticket(ticket), timeout_ms, None), None)


async def connect_async(
    ticket: StrPath | None = None, *, timeout: Duration | None = None
) -> AsyncClient:
    """Like :func:`connect`, but returns an asyncio client."""
    loop = _aspen.EventLoop()
    timeout_ms = _arguments.optional_milliseconds("timeout", timeout)
    return AsyncClient(await _aspen.connect(_arguments.ticket(ticket), timeout_ms, loop), loop)


def open(directory: StrPath, *, shards: int = 1) -> Client:
    """Opens an embedded store, creating it if necessary. Requires the ``aspen-embedded`` package.

    Only one client can have ``directory`` open at a time. ``shards`` (1 to 256) sets the shard
    count of a new store; shards apply writes and run functions in parallel.
    """
    shards = _arguments.integer("shards", shards)
    return Client(_aspen.open(_embedded_library(), directory, shards, None), None)


async def open_async(directory: StrPath, *, shards: int = 1) -> AsyncClient:
    """Like :func:`open`, but returns an asyncio client."""
    loop = _aspen.EventLoop()
    shards = _arguments.integer("shards", shards)
    return AsyncClient(await _aspen.open(_embedded_library(), directory, shards, loop), loop)


def _embedded_library() -> object:
    try:
        return importlib.import_module("aspen_embedded").LIBRARY
    except ModuleNotFoundError:
        raise errors.FailedPrecondition(
            "the embedded store requires the aspen-embedded package; install its wheel from the "
            "same release as this client: pip install ./aspen_embedded-*.whl"
        ) from None
