"""The CBOR messages of `aspen:function/tables`.

Messages are never stored: the host checks each value against the schema and encodes it again.
Unlike `formats`, this module therefore needs neither the shortest encoding nor checks of the host's
output. It saves fuel by making one Python call per container instead of several per value.
"""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum
from io import BytesIO
from struct import Struct
from typing import Any

from ._columns import case_name, is_unit_case

# An initial byte and a 64-bit argument. The constants are those initial bytes, by major type.
_head = Struct(">BQ").pack
_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP = range(0x1B, 0xC0, 0x20)
_FLOAT = Struct(">Bd")
_INTEGER_END = 1 << 64

_from_bytes = int.from_bytes
# The items that consist of their initial byte.
_IMMEDIATE = {b"\xf4": False, b"\xf5": True, b"\xf6": None} | {bytes([n]): n for n in range(24)}
# For other initial bytes: the kind of item, and either its argument or the argument's width.
_HEADS: dict[bytes, tuple[object, int, int]] = {
    bytes([major << 5 | low]): (kind, low, 0) if low < 24 else (kind, 0, 1 << low - 24)
    for major, kind in enumerate([int, "negative", bytes, str, list, dict, "bignum"])
    for low in range(28)
}
_HEADS[b"\xfb"] = (float, 0, 0)


def encode(values: Sequence[Any], names: Sequence[str] = ()) -> bytes:
    """Encodes an array. Raises `ValueError`, with the value's name, if no field could hold it."""
    out, rest = [_head(_ARRAY, len(values))], iter(values)
    try:
        _write(out, rest)
    except ValueError as error:
        place = names[-1 - len(list(rest))] + ": " if names else ""
        raise ValueError(f"{place}{error}") from None
    return b"".join(out)


def decode(data: bytes) -> Any:
    """Decodes an item that the host encoded."""
    return _read(BytesIO(data).read, 1)[0]


def _write(out: list[bytes], values: Iterable[Any]) -> None:
    for value in values:
        kind: type = type(value)
        if kind is str:
            data = value.encode()
            out.append(_head(_TEXT, len(data)) + data)
        elif kind is int:
            if abs(value) >= _INTEGER_END:
                raise ValueError("the integer has more than 64 bits")
            out.append(_head(_UNSIGNED, value) if value >= 0 else _head(_NEGATIVE, ~value))
        elif value is None:
            out.append(b"\xf6")
        elif kind is bool:
            out.append(b"\xf5" if value else b"\xf4")
        elif kind is float:
            out.append(_FLOAT.pack(0xFB, value))
        elif kind is tuple or kind is list:
            out.append(_head(_ARRAY, len(value)))
            _write(out, value)
        elif isinstance(value, bytes):
            out.append(_head(_BYTES, len(value)) + value)
        elif isinstance(value, dict):
            out.append(_head(_MAP, len(value)))
            for entry in value.items():
                if not isinstance(entry[0], str):
                    raise ValueError(f"a map key must be str, not {type(entry[0]).__name__}")
                _write(out, entry)
        elif isinstance(value, Enum):
            _write(out, (case_name(value),))
        elif is_unit_case(kind):
            _write(out, (case_name(kind),))
        else:
            raise ValueError(f"unexpected value of type {kind.__name__}")


def _read(take: Callable[[int], bytes], count: int) -> list[Any]:
    items: list[Any] = []
    while count:
        count -= 1
        head = take(1)
        if head in _IMMEDIATE:
            items.append(_IMMEDIATE[head])
            continue
        kind, argument, width = _HEADS[head]
        if width:
            argument = _from_bytes(take(width))
        if kind is str:
            items.append(take(argument).decode())
        elif kind is list:
            items.append(_read(take, argument))
        elif kind is int:
            items.append(argument)
        elif kind is bytes:
            items.append(take(argument))
        elif kind is float:
            items.append(_FLOAT.unpack(head + take(8))[1])
        elif kind is dict:
            entries = _read(take, 2 * argument)
            items.append(dict(zip(entries[::2], entries[1::2])))
        elif kind == "negative":
            items.append(~argument)
        else:
            # A sum can exceed 64 bits. Tag 2 is unsigned and tag 3 is negative.
            number = _from_bytes(_read(take, 1)[0])
            items.append(number if argument == 2 else ~number)
    return items


# CPython specializes bytecode after it has run a few times. Every call starts from a snapshot of
# the build, so without this, each call would pay for that work again.
for _ in range(8):
    decode(encode(["text", 1, -1, None, True, 0.5, [b""], {"key": ()}]))
