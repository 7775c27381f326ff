"""Decimals, dates, timestamps and UUIDs, and the stored results of ``transact_once``.

A stored result is JSON. A value that JSON would alter is written as ``{"$TYPE": ...}``; see
docs/guides/idempotency.md. Guarantees that a result is read back unchanged, or is refused.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

from .types import Err, Ok, Some

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)
_SAFE_INTEGER_MAX = 2**53 - 1


def from_micros(micros: int) -> datetime:
    return _EPOCH + micros * _MICROSECOND


def from_date_text(text: str) -> date:
    return date.fromisoformat(text)


def to_text(value: object) -> str | None:
    """Returns the text of a decimal, a date, a timestamp or a UUID, or else ``None``."""
    if isinstance(value, datetime):
        return _in_utc(value).isoformat()
    return str(value) if isinstance(value, (str, Decimal, date, UUID)) else None


def dump_result(value: object) -> str:
    return json.dumps(_tag(value))


def load_result(stored: str | bytes) -> Any:
    return json.loads(stored, object_hook=_untag)


def _in_utc(time: datetime) -> datetime:
    if time.utcoffset() is None:
        raise ValueError("the datetime needs a time zone, such as timezone.utc")
    return time.astimezone(timezone.utc)


def _tag(value: Any) -> Any:
    kind = type(value)
    if kind is int and abs(value) > _SAFE_INTEGER_MAX:
        return {"$integer": str(value)}
    if kind is float and not math.isfinite(value):
        return {"$float": json.dumps(value)}
    if value is None or kind in (bool, int, float, str):
        return value
    if kind is list:
        return [_tag(item) for item in value]
    if kind is dict and all(type(key) is str for key in value):
        # A key that looks like a tag gets another dollar sign.
        return {"$" * key.startswith("$") + key: _tag(item) for key, item in value.items()}
    if kind not in _WRITERS:
        what = "a dict whose keys are not str" if kind is dict else f"a {kind.__name__}"
        raise TypeError(f"the result contains {what}, which cannot be stored")
    tag, write = _WRITERS[kind]
    return {tag: write(value)}


def _untag(fields: dict[str, Any]) -> Any:
    for key, value in fields.items():
        if key in _READERS:
            return _READERS[key](value)
    return {key.removeprefix("$"): value for key, value in fields.items()}


_WRITERS: dict[type, tuple[str, Callable[[Any], Any]]] = {
    bytes: ("$bytes", bytes.hex),
    Decimal: ("$decimal", str),
    date: ("$date", str),
    datetime: ("$timestamp", lambda it: str((_in_utc(it) - _EPOCH) // _MICROSECOND)),
    UUID: ("$uuid", str),
    tuple: ("$tuple", lambda it: _tag(list(it))),
    set: ("$set", lambda it: _tag(list(it))),
    Ok: ("$ok", lambda it: _tag(it.value)),
    Err: ("$err", lambda it: _tag(it.value)),
    Some: ("$some", lambda it: _tag(it.value)),
}

_READERS: dict[str, Callable[[Any], Any]] = {tag: kind for kind, (tag, _) in _WRITERS.items()}
_READERS |= {
    "$integer": int,
    "$float": float,
    "$bytes": bytes.fromhex,
    "$date": from_date_text,
    "$timestamp": lambda it: from_micros(int(it)),
    "$undefined": lambda _: None,
}
