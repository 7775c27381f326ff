"""Aspen, a distributed key-value store that you program with WebAssembly functions.

>>> import aspen
>>> with aspen.connect(".aspen") as client:
...     client.put("greeting", "hello")
...     client.get("greeting").value
b'hello'

``aspen.open("data")`` gives the same client with the store inside of this process.
"""

from __future__ import annotations

import asyncio
import atexit

from . import _arguments, _aspen, errors
from ._arguments import Duration, StrPath
from ._async import AsyncChain, AsyncClient, AsyncComponent, AsyncTransaction, AsyncWatch
from ._client import Chain, Client, Component, Transaction, Watch
from .types import Change, ChangeSet, DryRun, Err, Item, Ok, Record, Some, TypedDict, Written

__all__ = [
    "AsyncChain",
    "AsyncClient",
    "AsyncComponent",
    "AsyncTransaction",
    "AsyncWatch",
    "Chain",
    "Change",
    "ChangeSet",
    "Client",
    "Component",
    "DryRun",
    "Err",
    "Item",
    "Ok",
    "Record",
    "Some",
    "Transaction",
    "TypedDict",
    "Watch",
    "Written",
    "connect",
    "connect_async",
    "errors",
    "open",
    "open_async",
]

# Before the interpreter is gone: operations in progress would look for it.
atexit.register(_aspen.end)


def connect(ticket: StrPath = ".aspen", *, timeout: Duration | None = None) -> Client:
    """Connects to a cluster.

    ``ticket``: the directory of ``aspen dev`` or of a node, a ticket's file, or its text. ``timeout``: the seconds that an operation
    may take with all its repeats, 30 if none are given.
    """
    limit = _arguments.optional_seconds("timeout", timeout)
    return Client(_aspen.connect(_arguments.ticket(ticket), limit, None), None)


async def connect_async(ticket: StrPath = ".aspen", *, timeout: Duration | None = None) -> AsyncClient:
    """Connects to a cluster as :func:`connect` does, for asyncio."""
    loop = _aspen.EventLoop(asyncio.get_running_loop())
    limit = _arguments.optional_seconds("timeout", timeout)
    return AsyncClient(await _aspen.connect(_arguments.ticket(ticket), limit, loop), loop)


def open(directory: StrPath, *, shards: int = 1) -> Client:
    """Opens a store in this process, without a server; creates the store if there is none.

    Writes are durable in ``directory``, which one process at a time can open. Close the client before you open the directory again:
    ``with aspen.open("data") as client``. ``shards``, from 1 to 256, are for a store that is created: each writes and runs functions
    on a thread of its own.
    """
    return Client(_aspen.open(directory, _arguments.integer("shards", shards), None), None)


async def open_async(directory: StrPath, *, shards: int = 1) -> AsyncClient:
    """Opens a store in this process as :func:`open` does, for asyncio."""
    loop = _aspen.EventLoop(asyncio.get_running_loop())
    return AsyncClient(await _aspen.open(directory, _arguments.integer("shards", shards), loop), loop)
