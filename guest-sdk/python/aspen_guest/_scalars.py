"""Decimals, dates, timestamps and UUIDs, as they cross the boundary to the host.

The host checks ranges and precision. `uuid` is not imported here, because its memory would cost
fuel in applications that do not use it.
"""

import sys
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from importlib import import_module
from typing import Any

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)

FIELDS = {
    "Decimal": "decimal_text",
    "Date": "date_text",
    "Timestamp": "unix_micros",
    "Uuid": "uuid_text",
}
"""The only field of each record in `aspen:function/types`."""


def class_of(kind: str) -> Any:
    classes = {"Decimal": Decimal, "Date": date, "Timestamp": datetime}
    return classes.get(kind) or import_module("uuid").UUID


def kind_of(cls: Any) -> str | None:
    """Returns the key in `FIELDS` for one of the four classes, or for its WIT record."""
    for kind, field in FIELDS.items():
        is_loaded = kind != "Uuid" or "uuid" in sys.modules
        if getattr(cls, "__match_args__", ()) == (field,) or is_loaded and cls is class_of(kind):
            return kind
    return None


def from_micros(micros: int | str) -> datetime:
    return EPOCH + timedelta(0, 0, int(micros))


def to_host(value: Any) -> int | str | None:
    """Returns a timestamp's microseconds, the text of a decimal, a date or a UUID, or `None`."""
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError("the datetime needs a time zone, such as UTC")
        return (value - EPOCH) // MICROSECOND
    is_uuid = "uuid" in sys.modules and isinstance(value, sys.modules["uuid"].UUID)
    return str(value) if is_uuid or isinstance(value, (Decimal, date)) else None
