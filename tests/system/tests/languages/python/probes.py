"""Test exports added to a project created by `aspen new`."""

import collections
import contextlib
import datetime
import importlib.util
import logging
import os
import random
import secrets
import sqlite3
import struct
import sys
import time
import uuid
import warnings
import zoneinfo
from collections.abc import Iterable
from typing import Any

import aspen_guest
import pinned
import rows
import tasks
import wit_world
from aspen_guest import Err, Key, context, store, timers

# Every environment has pip, but requirements.txt does not name it.
SEES_PIP = importlib.util.find_spec("pip") is not None
BUILD_TIME = time.time()
UNSEEDED, SEEDED = random.Random(), random.Random(7)
CALLS: list[int] = []
EAST = zoneinfo.ZoneInfo("East")


@contextlib.contextmanager
def managed() -> Any:
    yield


def run(code: str) -> Any:
    """Runs statements and returns the value of the last line. One build serves any probe."""
    *statements, last = code.split("\n")
    scope = dict(globals())
    exec("\n".join(statements), scope)
    return eval(last, scope)


class Probes:
    def evaluate(self, code: str) -> str:
        return repr(run(code))

    def return_u8(self, code: str) -> Any:
        return run(code)

    def return_unit(self, code: str) -> Any:
        return run(code)

    def return_order(self, code: str) -> Any:
        return run(code)

    def return_point(self, code: str) -> Any:
        return run(code)

    def same_u32(self, n: int) -> int:
        return n

    def same_s64(self, n: int) -> int:
        return n

    def echo_later(self, order: Any) -> None:
        context.log(repr(order))
        timers.set("t", context.time_ms() + 10, self.echo_later, order)

    def echo(self, order: wit_world.Order, refuse: bool) -> wit_world.Order:
        if refuse:
            raise Err([order.state])
        return order

    def copy_values(self, format: str, keys: list[bytes]) -> None:
        for key in keys:
            value = getattr(store, f"get_{format}")(key)
            store.put(key + b"/repr", repr(value))
            getattr(store, f"put_{format}")(key + b"/copy", value)

    def tour(self, tag: str, step: int) -> str:
        tag = "{" + tag + "}"

        def show(name: str) -> str:
            found = store.get_versioned(tag + name)
            if found is None:
                return "-"
            created, written = (
                aspen_guest.context.revision() - of
                for of in (found.create_revision, found.mod_revision)
            )
            return f"{found.value.decode()}:{found.version}:{created}:{written}"

        def names(entries: Iterable[store.Entry]) -> str:
            return ",".join(entry.key.decode()[len(tag) :] for entry in entries)

        if step == 0:
            return " ".join(
                [aspen_guest.context.principal() or "nobody", *aspen_guest.context.roles()]
            )
        if step == 1:
            for name in "abcdefgh":
                store.put(tag + name, name * 2)
            removed = [store.delete(tag + "b"), store.delete(tag + "b"), store.delete(tag + "e")]
            store.put(tag + "b", "new")
            there = "".join(
                str(int(it)) for it in [*removed, store.exists(tag + "a"), store.exists(tag + "e")]
            )
            return " ".join(
                [there, show("a"), show("b"), show("e"), names(store.range(tag + "b", tag + "g"))]
            )
        if step == 2:
            seen = []
            for entry in store.prefix_iter(tag, reverse=True):
                seen.append(entry)
                if entry.key.endswith(b"}g"):
                    store.put(tag + "cc", "ahead")
                    store.delete(tag + "c")
                    store.put(tag + "z", "behind")
            page = store.scan(tag, tag + "~", limit=2)
            return " ".join(
                [names(seen), names(page.entries), str(int(page.more)), show("b"), show("cc")]
            )
        if step == 3:
            store.put(tag + "a", "lost")
            raise Err("no")
        store.put_json(tag + "j", {"é": [1, None, True]})
        store.put_u64(tag + "n", (1 << 64) - 2)
        key = (
            aspen_guest.Key.tagged("t")
            .part("x")
            .part(-300)
            .part(0)
            .part(1 << 63)
            .part(True)
            .part(b"\0a")
        )
        for number in (1, 2, 3):
            store.put(aspen_guest.Key.tagged(tag[1:-1]).part("cart").part(number), "")
        carts = sum(1 for _ in store.below(aspen_guest.Key.tagged(tag[1:-1]).part("cart")))
        same = aspen_guest.parts(key)[1] == ["x", -300, 0, 1 << 63, True, b"\0a"]
        read = store.get_json(tag + "j") == {"é": [1, None, True]}
        facts = [
            str(store.get_u64(tag + "n")),
            key.hex(),
            str(carts),
            str(int(same)),
            str(int(read)),
        ]
        return " ".join([show("a"), (store.get(tag + "j") or b"").decode(), *facts])
