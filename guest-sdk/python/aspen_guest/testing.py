"""A shard in memory, to test functions with `python3 -m unittest` or pytest, without a node.

Has the rules of a real call. The function sees its own writes. Its return applies them at one new revision, an exception
throws them away. The limits on keys, values and writes hold. All keys of a call have one tag, for keys of other tags may
live on other shards. Leaves out fuel and memory: for those run the component on a node.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import ParamSpec, TypeVar

_BINDINGS = Path(__file__).resolve().parent.parent / "build/bindings"
if not (_BINDINGS / "wit_world").exists():
    raise ImportError("the types of wit/ are not there yet: run `aspen build` first")
sys.path.insert(0, str(_BINDINGS))

from wit_world.imports import context as _context  # noqa: E402
from wit_world.imports import store as _store  # noqa: E402
from wit_world.imports.store import Entry, Page, Versioned  # noqa: E402

KEY_BYTES_MAX = 1024
VALUE_BYTES_MAX = 1 << 20
WRITES_MAX = 1024
WRITES_BYTES_MAX = 4 << 20
KEYS_ASKED_MAX = 1024
PAGE_ENTRIES_MAX = 1000
PAGE_BYTES = 1 << 20
LOG_LINES_MAX = 64
LOG_LINE_BYTES_MAX = 256

P = ParamSpec("P")
T = TypeVar("T")


class CallEnded(BaseException):
    """A node would end the call here. As on a node, the function cannot go on: `except Exception` does not catch this."""


class Harness:
    """A shard in memory. At first it is empty: revision 0, time 0, seed 0, an all-zero caller."""

    def __init__(self, *, across: bool = False) -> None:
        """With `across` calls may use keys of any tag, as a call with `--across` does."""
        self.revision = 0
        self.time_ms = 0
        self.seed = 0
        self.caller = bytes(32)
        self.principal: str | None = None
        self.roles: list[str] = []
        self.log: list[str] = []
        """The lines that the last call logged."""
        self._is_across = across
        self._records: dict[bytes, Versioned] = {}
        self._writes: dict[bytes, bytes | None] = {}
        self._first_key: bytes | None = None

    def call(self, function: Callable[P, T], *args: P.args, **named: P.kwargs) -> T:
        """Calls a function as a node does, and applies its writes unless it raises."""
        global _running
        if _running is not None:
            raise RuntimeError("a function cannot call another one through the harness")
        self.log, self._writes, self._first_key = [], {}, None
        _running = self
        try:
            result = function(*args, **named)
            self._commit()
        finally:
            self._writes, _running = {}, None
        return result

    def put(self, key: bytes | str, value: bytes | str) -> None:
        """Writes a key in a commit of its own."""
        self.call(_put, _to_bytes(key), _to_bytes(value))

    def get(self, key: bytes | str) -> bytes | None:
        """Returns the value of a key."""
        found = self.get_versioned(key)
        return None if found is None else found.value

    def get_versioned(self, key: bytes | str) -> Versioned | None:
        """Returns the value of a key with its history."""
        return self._records.get(_to_bytes(key))

    def scan(self, prefix: bytes | str = b"") -> list[Entry]:
        """Returns all keys that begin with `prefix`, in order."""
        begin = _to_bytes(prefix)
        return [Entry(key, self._records[key]) for key in sorted(self._records) if key.startswith(begin)]

    def _commit(self) -> None:
        if self._writes:
            changed = {key: self._seen(key) for key in self._writes}
            for key, record in changed.items():
                if record is None:
                    self._records.pop(key, None)
                else:
                    self._records[key] = record
            self.revision += 1

    def _touch(self, key: bytes) -> None:
        """Notes that the call uses a key."""
        if self._first_key is None:
            self._first_key = key
        if not self._is_across and _tag(key) != _tag(self._first_key):
            raise CallEnded(
                f"key {key!r} has another tag than {self._first_key!r}, which the call used before: they may live on "
                "different shards. Give both one {tag}, or test calls across shards: Harness(across=True)"
            )

    def _seen(self, key: bytes) -> Versioned | None:
        """Returns a key as the running call sees it."""
        stored = self._records.get(key)
        if key not in self._writes:
            return stored
        value, revision = self._writes[key], self.revision + 1
        if value is None:
            return None
        if stored is None:
            return Versioned(value, 1, revision, revision)
        return Versioned(value, stored.version + 1, stored.create_revision, revision)

    def _write(self, key: bytes, value: bytes | None) -> None:
        self._writes[key] = value
        if len(self._writes) > WRITES_MAX:
            raise CallEnded(f"a call writes at most {WRITES_MAX} keys")
        if sum(len(key) + len(value or b"") for key, value in self._writes.items()) > WRITES_BYTES_MAX:
            raise CallEnded(f"a call writes at most {WRITES_BYTES_MAX} bytes")


_running: Harness | None = None


def _shard() -> Harness:
    if _running is None:
        raise RuntimeError("store and context work inside of Harness.call")
    return _running


def _to_bytes(given: bytes | str) -> bytes:
    return given.encode() if isinstance(given, str) else given


def _tag(key: bytes) -> bytes:
    """Returns the part of a key that decides its shard: the first braced part that is not empty, or the whole key."""
    begin = key.find(b"{") + 1
    end = key.find(b"}", begin) if begin else -1
    return key[begin:end] if end > begin else key


def _check(key: bytes) -> None:
    if not isinstance(key, bytes):
        raise CallEnded(f"a key is bytes, not {type(key).__name__}")
    if not 1 <= len(key) <= KEY_BYTES_MAX:
        raise CallEnded(f"key is {len(key)} bytes, allowed are 1 to {KEY_BYTES_MAX}")
    _shard()._touch(key)


# The host functions, on the shard of the call that runs.


def _get(key: bytes) -> Versioned | None:
    _check(key)
    return _shard()._seen(key)


def _get_many(keys: list[bytes]) -> list[Versioned | None]:
    if len(keys) > KEYS_ASKED_MAX:
        raise CallEnded(f"at most {KEYS_ASKED_MAX} keys are read at once")
    return [_get(key) for key in keys]


def _exists(key: bytes) -> bool:
    return _get(key) is not None


def _scan(start: bytes, end: bytes | None, reverse: bool, limit: int) -> Page:
    shard, page, size = _shard(), Page([], False), 0
    for key in sorted({*shard._records, *shard._writes}, reverse=reverse):
        item = shard._seen(key) if key >= start and (end is None or key < end) else None
        if item is None:
            continue
        if len(page.entries) == min(limit, PAGE_ENTRIES_MAX) or size > PAGE_BYTES:
            page.more = True
            break
        size += len(key) + len(item.value)
        shard._touch(key)
        page.entries.append(Entry(key, item))
    return page


def _put(key: bytes, value: bytes) -> None:
    _check(key)
    if not isinstance(value, bytes):
        raise CallEnded(f"a value is bytes, not {type(value).__name__}")
    if len(value) > VALUE_BYTES_MAX:
        raise CallEnded(f"value is {len(value)} bytes, limit is {VALUE_BYTES_MAX}")
    _shard()._write(key, value)


def _delete(key: bytes) -> bool:
    existed, shard = _exists(key), _shard()
    if key in shard._records:
        shard._write(key, None)
    else:
        # Nothing was stored before this call: there is nothing left to write.
        shard._writes.pop(key, None)
    return existed


def _log(line: str) -> None:
    log = _shard().log
    if len(log) < LOG_LINES_MAX:
        log.append(line.encode()[:LOG_LINE_BYTES_MAX].decode(errors="ignore"))


for _function in (_get, _get_many, _exists, _scan, _put, _delete):
    setattr(_store, _function.__name__[1:], _function)
_context.revision = lambda: _shard().revision + 1
_context.time_ms = lambda: _shard().time_ms
_context.seed = lambda: _shard().seed
_context.caller = lambda: _shard().caller
_context.principal = lambda: _shard().principal
_context.roles = lambda: sorted(_shard().roles)
_context.log = _log
