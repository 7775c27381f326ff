"""The messages of `aspen:function/tables`: CBOR to the host, and JSON from it.

Messages are never stored: the host checks each value against the schema and encodes it again.
Unlike `formats`, this module therefore needs neither the shortest encoding nor checks of the host's
output. It saves fuel by making one Python call per container instead of several per value.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from json import JSONDecoder
from struct import Struct
from typing import Any

from ._columns import case_name, is_unit_case
from ._scalars import to_host

# An initial byte and a 64-bit argument. The constants are those initial bytes, by major type.
_head = Struct(">BQ").pack
_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP = range(0x1B, 0xC0, 0x20)
_FLOAT = Struct(">Bd")
_INTEGER_END = 1 << 64

_parse = JSONDecoder().raw_decode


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
    return _parse(data[int.from_bytes(data[:4], "little") :].decode())[0]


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
        elif (plain := to_host(value)) is not None:
            _write(out, (value.isoformat() if type(plain) is int else plain,))
        elif is_unit_case(kind):
            _write(out, (case_name(kind),))
        else:
            raise ValueError(f"unexpected value of type {kind.__name__}")


# CPython specializes bytecode after it has run a few times. Every call starts from a snapshot of
# the build, so without this, each call would pay for that work again.
for _ in range(8):
    encode(["text", 1, -1, None, True, 0.5, [b""], {"key": ()}])
    decode(b"\4\0\0\0[]")
