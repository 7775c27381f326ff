"""Validates and converts arguments for the native module, which would accept ``True`` as 1."""

from __future__ import annotations

import dataclasses
import inspect
import math
import numbers
import operator
import os
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Literal, NoReturn, SupportsIndex

from .types import Data, KeyRange, Range, Record, Revision, Stale

#: A key prefix or a range.
Keys = Data | KeyRange
#: The state to read; ``None`` means the latest.
ReadAt = Literal["snapshot"] | Stale | Revision | datetime | None
#: The start position of a watch; ``None`` means now.
WatchFrom = str | int | Revision | datetime | None
#: A key's expected record or version; ``None`` means that the key does not exist.
Expected = Record | int | None
StrPath = str | os.PathLike[str]


def _type_error(name: str, value: object, expected: str) -> NoReturn:
    raise TypeError(f"{name}: expected {expected}, not {type(value).__name__}")


def milliseconds(name: str, value: object) -> float:
    """Converts seconds or a ``timedelta`` to milliseconds."""
    if isinstance(value, timedelta):
        seconds = value.total_seconds()
    elif isinstance(value, numbers.Real) and not isinstance(value, bool):
        seconds = float(value)
    else:
        _type_error(name, value, "seconds or a timedelta")
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{name}: {seconds} seconds is not a valid duration")
    return seconds * 1000


def optional_milliseconds(name: str, value: object) -> float | None:
    return None if value is None else milliseconds(name, value)


def timestamp(name: str, value: datetime) -> int:
    """Converts a ``datetime`` to Unix milliseconds."""
    if value.utcoffset() is None:
        raise ValueError(f"{name}: the datetime needs a time zone, such as timezone.utc")
    return natural(name, round(value.timestamp() * 1_000_000) // 1000)


def integer(name: str, value: object, expected: str = "int") -> int:
    if isinstance(value, bool) or not isinstance(value, SupportsIndex):
        _type_error(name, value, expected)
    return operator.index(value)


def natural(name: str, value: object, expected: str = "int") -> int:
    number = integer(name, value, expected)
    if number < 0:
        raise ValueError(f"{name} is {number}; it must not be negative")
    return number


def limit(value: object) -> int | None:
    return None if value is None else natural("limit", value)


def expiry(ttl: object, lease: str | None) -> tuple[float | None, str | None]:
    if ttl is not None and lease is not None:
        raise TypeError("specify a TTL or a lease, not both")
    return optional_milliseconds("ttl", ttl), lease


def key_list(keys: Iterable[Data]) -> list[Data]:
    # Iterating over a single key would yield its characters.
    if isinstance(keys, (str, bytes, bytearray, memoryview)):
        _type_error("keys", keys, "an iterable of keys")
    return list(keys)


def key_range(keys: Keys) -> tuple[Data, Data | None, bool]:
    """Returns the start key, the end key, and whether the start key is a prefix."""
    return (keys.start, keys.end, False) if isinstance(keys, KeyRange) else (keys, None, True)


def read_at(at: object) -> tuple[str, float]:
    """Returns a read mode and its operand."""
    if at is None:
        return "latest", 0
    if isinstance(at, Stale):
        return "stale", milliseconds("max_age", at.max_age)
    if isinstance(at, Revision):
        return "revision", natural("revision", at.revision)
    if isinstance(at, datetime):
        return "time", timestamp("at", at)
    if at != "snapshot":
        _type_error("at", at, '"snapshot", Stale, Revision or datetime')
    return "snapshot", 0


def scan(keys: Keys, count: object, reverse: bool, keys_only: bool, at: object) -> object:
    return key_range(keys), None, limit(count), reverse, keys_only, read_at(at)


def resumed_scan(token: object, count: object, keys_only: bool, at: object) -> object:
    # The last page has no token. Accepting its `None` would scan the whole store.
    if not isinstance(token, str):
        _type_error("token", token, "str")
    return key_range(""), token, limit(count), False, keys_only, read_at(at)


def selection(index: str | None, conditions: Iterable[object]) -> object:
    """Returns an index, the values of its leading fields, and the bounds on the next field."""
    equal, bounds = list(conditions), []
    while equal and equal[-1] is ...:
        equal.pop()
    if equal and isinstance(last := equal[-1], Range):
        equal, bounds = equal[:-1], [last.gt, last.gte, last.lt, last.lte]
    if any(value is ... or isinstance(value, Range) for value in equal):
        raise TypeError("a condition requires one value for each preceding field")
    return index, equal, bounds


def expectation(key: Data, expected: Expected) -> tuple[Data, int | None, int | None]:
    """Returns the key with its expected version or mod revision."""
    if isinstance(expected, Record):
        return key, None, expected.mod_revision
    if expected is None:
        return key, None, None
    return key, natural("expected", expected, "a Record, a version or None"), None


def first_run(first: object) -> tuple[float, bool]:
    """Returns milliseconds, and whether they are a Unix time rather than a delay."""
    if isinstance(first, datetime):
        return timestamp("first", first), True
    return milliseconds("first", first), False


def flag(name: str, value: object) -> bool:
    if not isinstance(value, bool):
        _type_error(name, value, "bool")
    return value


def watch_start(value: object) -> str | None:
    """Formats the start position of a watch."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, datetime):
        return str(timestamp("start", value))
    if isinstance(value, Revision):
        return f"r{natural('revision', value.revision)}"
    return str(natural("start", value, "str, Revision, datetime or Unix milliseconds"))


def component(value: bytes | bytearray | memoryview | os.PathLike[str]) -> bytes:
    """Returns a component's bytes, reading them from a file if given a path."""
    if isinstance(value, os.PathLike):
        return Path(value).read_bytes()
    if not isinstance(value, (bytes, bytearray, memoryview)):
        _type_error("component", value, "bytes")
    return bytes(value)


def ticket(value: StrPath | None) -> str:
    """Resolves a ticket string, a ticket file, or a directory that contains one."""
    if value is None:
        value = os.environ.get("ASPEN_CONNECT") or ".aspen"
    # A directory name can also start with `aspen1`.
    if isinstance(value, str) and value.lstrip().startswith("aspen1") and not os.path.exists(value):
        return value
    path = Path(value)
    path = path / "ticket" if path.is_dir() else path
    try:
        return path.read_text()
    except FileNotFoundError as error:
        reason = "expected a ticket, a ticket file or a node's data directory, but cannot find"
        raise FileNotFoundError(error.errno, reason, str(path)) from None


def check_ran(work: object, result: object) -> None:
    """Rejects a callback whose body did not run, which would commit an empty transaction."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the transaction callback returned a coroutine; use connect_async()")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise TypeError("the transaction callback must not be a generator")


def record_fields(value: Any, names: list[str]) -> dict[Any, Any]:
    """Returns the fields of a record that is not a ``dict``."""
    if isinstance(value, Mapping):
        return dict(value)
    if dataclasses.is_dataclass(value):
        names = [field.name for field in dataclasses.fields(value)]
    elif isinstance(value, tuple):
        names = list(getattr(value, "_fields", names))
    # Other objects do not declare their fields, so optional fields are required too. Otherwise a
    # misspelled field would be treated as absent.
    for name in names:
        if not hasattr(value, name):
            raise TypeError(
                f"expected a mapping or an object with the field {name}, not {type(value).__name__}"
            )
    return {name: getattr(value, name) for name in names}
