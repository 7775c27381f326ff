"""Checks and converts arguments before they reach the Rust half, which would read ``True`` as 1."""

from __future__ import annotations

import dataclasses
import inspect
import numbers
import operator
import os
from collections.abc import Mapping
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NoReturn, SupportsIndex

#: A time span: seconds, or a ``timedelta``.
Duration = float | timedelta
StrPath = str | os.PathLike[str]


def _wrong(name: str, value: object, expected: str) -> NoReturn:
    raise TypeError(f"{name}: expected {expected}, not {type(value).__name__}")


def seconds(name: str, value: object) -> float:
    """Returns a duration in seconds. The Rust half checks its range."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, numbers.Real):
        _wrong(name, value, "seconds or a timedelta")
    return float(value)


def optional_seconds(name: str, value: object) -> float | None:
    return None if value is None else seconds(name, value)


def integer(name: str, value: object, expected: str = "int") -> int:
    if isinstance(value, bool) or not isinstance(value, SupportsIndex):
        _wrong(name, value, expected)
    return operator.index(value)


def natural(name: str, value: object, expected: str = "int") -> int:
    number = integer(name, value, expected)
    if number < 0:
        raise ValueError(f"{name} is {number}; it must not be negative")
    return number


def limit(value: object) -> int:
    """Returns the limit of a scan; 0 means none."""
    return 0 if value is None else natural("limit", value)


def flag(name: str, value: object) -> bool:
    if not isinstance(value, bool):
        _wrong(name, value, "bool")
    return value


def watch_start(value: object) -> str | None:
    """Returns the start of a watch as text."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, datetime):
        value = round(value.timestamp() * 1_000_000) // 1000
    return str(natural("start", value, "str, a datetime, or milliseconds as int"))


def component(value: bytes | bytearray | memoryview | os.PathLike[str]) -> bytes:
    """Returns the bytes of a component, from its file if it is a path."""
    if isinstance(value, os.PathLike):
        return Path(value).read_bytes()
    if not isinstance(value, (bytes, bytearray, memoryview)):
        _wrong("component", value, "bytes")
    return bytes(value)


def ticket(value: StrPath) -> str:
    """Returns the text of a ticket, given as itself, its file, or a directory with a file `ticket`."""
    # A directory may be called `aspen1` too.
    if isinstance(value, str) and value.lstrip().startswith("aspen1") and not os.path.exists(value):
        return value
    path = Path(value)
    return (path / "ticket" if path.is_dir() else path).read_text()


def check_ran(work: object, result: object) -> None:
    """Raises if calling ``work`` did not run its body: the transaction would commit without its writes."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the transaction's function returned a coroutine: await it, with the client of connect_async()")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise TypeError("the transaction's function must not be a generator")


def record_fields(value: Any, names: list[str]) -> dict[Any, Any]:
    """Returns the fields of a record that is not a ``dict``. The Rust half compares them with ``names``."""
    if isinstance(value, Mapping):
        return dict(value)
    if dataclasses.is_dataclass(value):
        names = [field.name for field in dataclasses.fields(value)]
    elif isinstance(value, tuple):
        names = list(getattr(value, "_fields", names))
    # Other objects do not declare their fields, so they must have the optional ones too. Otherwise any object
    # would pass as a record whose fields are all optional, and a misspelled field as an absent one.
    for name in names:
        if not hasattr(value, name):
            raise TypeError(f"expected a mapping, or an object with the field {name}, not {type(value).__name__}")
    return {name: getattr(value, name) for name in names}
