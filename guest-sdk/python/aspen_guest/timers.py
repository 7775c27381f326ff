"""Timers, which call an export of the same alias later.

A change to a timer commits with the call's writes, and a timer fires exactly once and never early.
A name is at most 512 bytes. Its `{tag}` determines the shard on which the export runs, and follows
the same rules as the tag of a key.
"""

from collections.abc import Callable
from typing import Any

from wit_world.imports import timers as _host

from . import formats
from ._arguments import Bytes, to_bytes, to_int, wrong_type
from ._scalars import FIELDS, to_host
from ._types import INTEGERS, Type, export_key, exports
from ._values import check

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

    `function` is an exported function or its name. With `every_ms` (at least 1,000), the timer
    repeats. The current call faults if the export does not exist, is cross-shard, or would not
    accept `args`.
    """
    export = getattr(function, "__name__", function)
    if not isinstance(export, str):
        raise wrong_type("function", "an exported function or its name", function)
    at_ms = to_int("at_ms", at_ms, 0, _MS_MAX)
    every_ms = None if every_ms is None else to_int("every_ms", every_ms, 0, _MS_MAX)

    plain = []
    # The host reports a function that does not exist.
    if target := exports.get(export_key(export)):
        export = target.wit_name
        for (param, ty), value in zip(target.params.items(), target.arguments(args, {})):
            check(ty, [value], f"argument {param} of {target.name}")
            plain.append(_plain(ty, value))
    _host.set(to_bytes("name", name), at_ms, every_ms, export, formats.encode_record(plain))


def cancel(name: Bytes) -> None:
    """Deletes a timer if it exists."""
    _host.cancel(to_bytes("name", name))


def _plain(ty: Type, value: Any) -> Any:
    """Converts a checked value to the types of the record format."""
    match ty.kind:
        case kind if kind in INTEGERS:
            return int(value)
        case kind if kind in FIELDS:
            return to_host(value)
        case "F32" | "F64":
            return float(value)
        case "String" | "Char":
            return str.__str__(value)
        case "List":
            return [_plain(ty.parts[0], item) for item in ty.items_of(value)]
        case "Tuple":
            return list(map(_plain, ty.parts, value))
        case "Record":
            fields = [getattr(value, attribute) for attribute in ty.members]
            return dict(zip(ty.names, map(_plain, ty.parts, fields)))
        case "Enum":
            return ty.names[ty.members.index(value)]
        case "Flags":
            return dict(zip(ty.names, ty.flags_of(value)))
        case "Option" if value is not None:
            return _plain(ty.parts[0], value)
        case "Variant" | "Result" | "Some":
            position, payload = ty.case_of(value)
            if ty.parts[position].kind == "Unit":
                return ty.names[position]
            # The short form `{case: payload}` would be ambiguous for a case named `tag`.
            return {"tag": ty.names[position], "val": _plain(ty.parts[position], payload)}
    return value
