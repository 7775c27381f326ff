"""Timers, which call an export of the same alias later.

A change to a timer commits with the call's writes, and a timer fires exactly once and never early.
A name is at most 512 bytes. Its `{tag}` determines the shard on which the export runs, and follows
the same rules as the tag of a key.
"""

import dataclasses
import enum
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err, Ok, Some
from wit_world.imports import timers as _host

from . import formats
from ._arguments import Bytes, to_bytes, to_int, wrong_type
from ._scalars import to_host

__all__ = ["cancel", "set"]

_MS_MAX = (1 << 64) - 1


def set(
    name: Bytes,
    at_ms: int,
    function: str | Callable[..., Any],
    *args: Any,
    every_ms: int | None = None,
) -> None:
    """Creates or replaces a timer that calls `function` at `at_ms`, in Unix milliseconds.

    `function` is an exported method or its name. With `every_ms` (at least 1,000), the timer
    repeats. The current call faults if the export does not exist, is cross-shard, or would not
    accept `args`.
    """
    export = getattr(function, "__name__", function)
    if not isinstance(export, str):
        raise wrong_type("function", "an exported method or its name", function)
    at_ms = to_int("at_ms", at_ms, 0, _MS_MAX)
    every_ms = None if every_ms is None else to_int("every_ms", every_ms, 0, _MS_MAX)
    _host.set(to_bytes("name", name), at_ms, every_ms, export, formats.encode_record(_plain(args)))


def cancel(name: Bytes) -> None:
    """Deletes a timer if it exists."""
    _host.cancel(to_bytes("name", name))


def _plain(value: Any) -> Any:
    """Converts the types of `wit_world` to those of the record format."""
    if isinstance(value, (list, tuple)):
        return [_plain(item) for item in value]
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, enum.Enum):
        return value.value if isinstance(value, enum.Flag) else value.name
    if isinstance(value, dict):
        return {_plain(key): _plain(item) for key, item in value.items()}
    if not dataclasses.is_dataclass(value):
        return value if (plain := to_host(value)) is None else plain
    # The class of a variant's case is named `Variant_Case`.
    variant, _, case = type(value).__name__.rstrip("_").rpartition("_")
    if variant or isinstance(value, (Ok, Err, Some)):
        return {case: _plain(getattr(value, "value", None))}
    return {it.name: _plain(getattr(value, it.name)) for it in dataclasses.fields(value)}
