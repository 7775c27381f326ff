"""The encodings of stored values: records, JSON and 64-bit numbers.

Guarantees that a value is read back as it was written, in all three SDKs, or that the write fails.
Types must therefore match exactly: a tuple or a `Counter` would come back as a list or a dict, and
is refused. Errors name the path of the offending part, such as `value['tags'][2]`.

A record is self-described CBOR (RFC 8949): the bytes d9 d9 f7, then one item.
"""

import json
import math
import struct
from typing import Any

from ._arguments import to_int, wrong_type

NESTING_MAX = 128
"""Maximum nesting depth of lists and dicts. It also catches circular references."""

_PREFIX = b"\xd9\xd9\xf7"
_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP, _TAG, _SIMPLE = range(8)
_BIGNUM_TAG = 2  # Plus the major type: 2 is unsigned, 3 is negative.
_CONSTANTS = {20: False, 21: True, 22: None}
_FLOATS = {25: ">e", 26: ">f", 27: ">d"}
_JSON_SCALARS = {int, float, str, bool, type(None)}
_JSON_KEYS = {str}
_JSON_NESTING_MAX = 127  # The maximum depth that serde_json (the Rust SDK) can read.
_NAN = b"\xfb\x7f\xf8\0\0\0\0\0\0"


def encode_record(value: Any) -> bytes:
    """Encodes int, float, str, bytes, bool, None, and lists and dicts of those."""
    out = bytearray(_PREFIX)
    _write(out, value, [])
    return bytes(out)


def decode_record(data: bytes) -> Any:
    """Decodes a record. Raises `ValueError` for any other bytes."""
    if not data.startswith(_PREFIX):
        raise ValueError("it was not written by put_as")
    value, end = _read(data, len(_PREFIX), 0)
    if end != len(data):
        raise ValueError("unexpected trailing bytes")
    return value


def encode_json(value: Any) -> bytes:
    """Encodes int, finite float, str, bool, None, and lists and str-keyed dicts of those."""
    _check_json(value, [])
    return _JSON_ENCODER.encode(value).encode()


def decode_json(data: bytes) -> Any:
    """Decodes JSON. Raises `ValueError` for NaN, infinity and duplicate keys too."""
    return _JSON_DECODER.decode(data.decode())


def encode_u64(number: int) -> bytes:
    """Encodes a number from 0 to 2^64 - 1 as 8 little-endian bytes."""
    return to_int("number", number, 0, (1 << 64) - 1).to_bytes(8, "little")


def decode_u64(data: bytes) -> int:
    """Decodes 8 little-endian bytes."""
    if len(data) != 8:
        raise ValueError(f"it is {len(data)} bytes long; put_u64 writes 8")
    return int.from_bytes(data, "little")


def _show(path: list[Any]) -> str:
    return "value" + "".join(f"[{step!r}]" for step in path)


def _check_nesting(depth: int, limit: int = NESTING_MAX) -> None:
    if depth >= limit:
        raise ValueError(f"value is nested more than {limit} levels deep")


def _write_head(out: bytearray, major: int, argument: int) -> None:
    if argument < 24:
        out.append(major << 5 | argument)
        return
    width = 0 if argument < 1 << 8 else 1 if argument < 1 << 16 else 2 if argument < 1 << 32 else 3
    out.append(major << 5 | 24 + width)
    out += argument.to_bytes(1 << width, "big")


def _write(out: bytearray, value: Any, path: list[Any]) -> None:
    kind = type(value)
    if kind is str or kind is bytes:
        data = value.encode() if kind is str else value
        _write_head(out, _TEXT if kind is str else _BYTES, len(data))
        out += data
    elif kind is int:
        major, argument = (_UNSIGNED, value) if value >= 0 else (_NEGATIVE, -1 - value)
        if argument < 1 << 64:
            _write_head(out, major, argument)
        else:
            _write_head(out, _TAG, _BIGNUM_TAG + major)
            _write(out, argument.to_bytes((argument.bit_length() + 7) // 8, "big"), path)
    elif kind is float:
        out += _NAN if math.isnan(value) else struct.pack(">Bd", 0xFB, value)
    elif kind is bool or value is None:
        out.append(0xF6 if value is None else 0xF4 + value)
    elif kind is list or kind is dict:
        _check_nesting(len(path))
        _write_head(out, _ARRAY if kind is list else _MAP, len(value))
        for step, item in enumerate(value) if kind is list else value.items():
            path.append(step)
            if kind is dict:
                if step != step:
                    raise ValueError(f"{_show(path)}: NaN cannot be a key")
                _write(out, step, path)
            _write(out, item, path)
            path.pop()
    else:
        raise wrong_type(_show(path), "int, float, str, bytes, bool, None, list or dict", value)


def _take(data: bytes, at: int, size: int) -> tuple[bytes, int]:
    if at + size > len(data):
        raise ValueError("the record is truncated")
    return data[at : at + size], at + size


def _read(data: bytes, at: int, depth: int) -> tuple[Any, int]:
    """Returns the item at offset `at`, and the offset after it."""
    (head,), at = _take(data, at, 1)
    major, argument = head >> 5, head & 31
    if argument > 27 or major == _SIMPLE and argument not in _CONSTANTS and argument not in _FLOATS:
        raise ValueError(f"the record has the unsupported CBOR item {head:#04x}")
    if argument >= 24:
        raw, at = _take(data, at, 1 << argument - 24)
        if major == _SIMPLE:
            return struct.unpack(_FLOATS[argument], raw)[0], at
        argument = int.from_bytes(raw, "big")
    if major == _UNSIGNED or major == _NEGATIVE:
        return argument if major == _UNSIGNED else -1 - argument, at
    if major == _BYTES or major == _TEXT:
        raw, at = _take(data, at, argument)
        return raw if major == _BYTES else raw.decode(), at
    if major == _SIMPLE:
        return _CONSTANTS[argument], at
    if major == _TAG:
        if argument - _BIGNUM_TAG not in (0, 1) or _take(data, at, 1)[0][0] >> 5 != _BYTES:
            raise ValueError(f"the record has the unsupported CBOR tag {argument}")
        raw, at = _read(data, at, depth)
        number = int.from_bytes(raw, "big")
        return number if argument == _BIGNUM_TAG else -1 - number, at
    _check_nesting(depth)
    items = []
    for _ in range(argument if major == _ARRAY else 2 * argument):
        item, at = _read(data, at, depth + 1)
        items.append(item)
    return items if major == _ARRAY else _to_dict(list(zip(items[::2], items[1::2]))), at


def _to_dict(pairs: list[tuple[Any, Any]]) -> dict[Any, Any]:
    try:
        result = dict(pairs)
    except TypeError:
        raise ValueError("a map has a list or a map as a key, which a dict cannot hold") from None
    if len(result) != len(pairs):
        raise ValueError("a map has a duplicate key")
    return result


def _check_json(value: Any, path: list[Any]) -> None:
    """Refuses what `json` would convert silently. Scalars are checked in bulk to save fuel."""
    kind = type(value)
    if kind is not list and kind is not dict:
        if kind not in _JSON_SCALARS:
            raise wrong_type(_show(path), "int, float, str, bool, None, list or dict", value)
        return
    _check_nesting(len(path), _JSON_NESTING_MAX)
    if kind is dict and not _JSON_KEYS.issuperset(map(type, value)):
        key = next(key for key in value if type(key) is not str)
        raise wrong_type(f"a JSON key in {_show(path)}", "str", key)
    if not _JSON_SCALARS.issuperset(map(type, value if kind is list else value.values())):
        for step, item in enumerate(value) if kind is list else value.items():
            if type(item) not in _JSON_SCALARS:
                _check_json(item, [*path, step])


def _finite(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(f"{text} is not a finite number")
    return number


_JSON_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))
_JSON_DECODER = json.JSONDecoder(
    parse_float=_finite, parse_constant=_finite, object_pairs_hook=_to_dict
)
