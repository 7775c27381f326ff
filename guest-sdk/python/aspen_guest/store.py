"""Access to the keys with the call's tag or, in a cross-shard function, to any key.

A call sees its own writes and none from later calls. Keys are 1 to 1,024 bytes, and values are at
most 1 MiB. Exceeding a limit or accessing any other key aborts the call and discards its
writes. Strings are encoded as UTF-8. An argument of the wrong type causes a `TypeError`.

`Bytes` is `bytes`, `bytearray`, `memoryview` or `str`. Results use these dataclasses:

- `Versioned`: `value`, `version`, `create_revision` and `mod_revision`.
- `Entry`: `key` and `item`, a `Versioned`.
- `Page`: `entries` and `more`, which is true if the page filled up before the end of the range.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from wit_world.imports import store as _host
from wit_world.imports.store import Entry, Page, Versioned

from . import formats
from ._arguments import Bytes, to_bool, to_bytes, to_int, wrong_type
from .keys import Key

__all__ = [
    "Entry",
    "Page",
    "Versioned",
    "below",
    "delete",
    "exists",
    "expire",
    "get",
    "get_as",
    "get_json",
    "get_many",
    "get_u64",
    "get_versioned",
    "prefix_iter",
    "put",
    "put_as",
    "put_json",
    "put_u64",
    "put_with_ttl",
    "range",
    "scan",
]

_PAGE_FIRST, _PAGE_MAX = 4, 1000

# The keys written so far by this call.
_written: list[bytes] = []


def get(key: Bytes) -> bytes | None:
    """Returns the value of a key, if the key exists."""
    return _host.get_value(to_bytes("key", key))


def get_versioned(key: Bytes) -> Versioned | None:
    """Returns a key's value, version and revisions, if the key exists."""
    return _host.get(to_bytes("key", key))


def get_many(keys: Iterable[Bytes]) -> list[Versioned | None]:
    """Returns the values of up to 1,024 keys, in the order given."""
    if isinstance(keys, Bytes):
        raise wrong_type("keys", "a list of keys", keys)
    return _host.get_many([to_bytes("key", key) for key in keys])


def exists(key: Bytes) -> bool:
    """Returns true if a key exists. This is cheaper than reading its value."""
    return _host.exists(to_bytes("key", key))


def put(key: Bytes, value: Bytes) -> None:
    """Creates or replaces a key. A call writes at most 16,384 keys and 4 MiB of keys and values."""
    key = to_bytes("key", key)
    _host.put(key, to_bytes("value", value))
    _written.append(key)


def put_with_ttl(key: Bytes, value: Bytes, ttl_ms: int) -> None:
    """Like `put`, but the key is deleted after `ttl_ms` milliseconds unless it is written again."""
    to_int("ttl_ms", ttl_ms, 1, (1 << 64) - 1)
    put(key, value)
    expire(key, ttl_ms)


def expire(key: Bytes, ttl_ms: int) -> bool:
    """Gives a key a TTL, which a later put removes. Returns false if the key does not exist."""
    key = to_bytes("key", key)
    _written.append(key)
    return _host.expire(key, to_int("ttl_ms", ttl_ms, 1, (1 << 64) - 1))


def delete(key: Bytes) -> bool:
    """Removes a key. Returns true if the key existed."""
    key = to_bytes("key", key)
    _written.append(key)
    return _host.delete(key)


def scan(
    start: Bytes = b"", end: Bytes | None = None, *, reverse: bool = False, limit: int = _PAGE_MAX
) -> Page:
    """Returns one page of keys from `start` (inclusive) to `end` (exclusive).

    An omitted bound is unbounded. The range must be within one `{tag}` unless the call is
    cross-shard.
    """
    limit = to_int("limit", limit, 0, (1 << 32) - 1)
    return _host.scan(*_bounds(start, end), to_bool("reverse", reverse), limit)


def range(
    start: Bytes = b"", end: Bytes | None = None, *, reverse: bool = False
) -> Iterator[Entry]:
    """Iterates over the keys from `start` (inclusive) to `end` (exclusive).

    Pages are fetched on demand, and the iterator reflects writes made during iteration. Every key
    costs fuel, so limit the number of iterations if the range can grow.
    """
    return _entries(*_bounds(start, end), to_bool("reverse", reverse))


def _entries(first: bytes, beyond: bytes | None, reverse: bool) -> Iterator[Entry]:
    limit = _PAGE_FIRST
    while True:
        page, seen = _host.scan(first, beyond, reverse, limit), len(_written)
        limit = min(2 * limit, _PAGE_MAX)
        is_stale = False
        for entry in page.entries:
            if reverse:
                beyond = entry.key
            else:
                first = entry.key + b"\0"
            yield entry
            is_stale = any(
                first <= key and (beyond is None or key < beyond) for key in _written[seen:]
            )
            seen = len(_written)
            if is_stale:
                # A write to the remaining range has invalidated this page.
                limit = _PAGE_FIRST
                break
        if not (is_stale or page.more):
            return


def prefix_iter(prefix: Bytes, *, reverse: bool = False) -> Iterator[Entry]:
    """Iterates over the keys that start with `prefix`. See `range`."""
    begin = to_bytes("prefix", prefix)
    stem = begin.rstrip(b"\xff")
    return range(begin, stem[:-1] + bytes([stem[-1] + 1]) if stem else None, reverse=reverse)


def below(key: Key, *, reverse: bool = False) -> Iterator[Entry]:
    """Iterates over the keys that extend `key` by at least one part. See `range`."""
    begin = to_bytes("key", key)
    return range(begin + b"\0", begin + b"\xff", reverse=reverse)


def get_as(key: Bytes) -> Any:
    """Reads a record written by `put_as` in any SDK. Returns `None` if the key does not exist."""
    return _get_decoded(key, "a record", formats.decode_record)


def put_as(key: Bytes, value: Any) -> None:
    """Stores a record: int, float, str, bytes, bool, None, and lists and dicts of those.

    Any other type raises `TypeError`, because it would not be read back as written.
    """
    put(key, formats.encode_record(value))


def get_json(key: Bytes) -> Any:
    """Reads a JSON value. Returns `None` if the key does not exist."""
    return _get_decoded(key, "JSON", formats.decode_json)


def put_json(key: Bytes, value: Any) -> None:
    """Stores a value as JSON. Rejects NaN, infinity, tuples and non-string dict keys."""
    put(key, formats.encode_json(value))


def get_u64(key: Bytes) -> int | None:
    """Reads a number written by `put_u64`. Raises `ValueError` if the value is not 8 bytes."""
    return _get_decoded(key, "a u64", formats.decode_u64)


def put_u64(key: Bytes, number: int) -> None:
    """Stores a number from 0 to 2^64 - 1 as 8 little-endian bytes."""
    put(key, formats.encode_u64(number))


def _get_decoded(key: Bytes, expected: str, decode: Callable[[bytes], Any]) -> Any:
    value = get(key)
    try:
        return None if value is None else decode(value)
    except ValueError as error:
        raise ValueError(f"value of {key!r} is not {expected}: {error}") from None


def _bounds(start: Bytes, end: Bytes | None) -> tuple[bytes, bytes | None]:
    return to_bytes("start", start), None if end is None else to_bytes("end", end)
