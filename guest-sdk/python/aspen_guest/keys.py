"""Order-preserving composite keys: a tag followed by typed parts.

A key is `{TAG}` followed by its parts in the FoundationDB tuple encoding
(https://github.com/apple/foundationdb/blob/main/design/tuple.md). Keys with the same tag are stored
on the same shard and sort by their parts, from left to right. Parts of different types sort in this
order: bytes, text, integers, booleans. All three SDKs use the same encoding.
"""

from __future__ import annotations

from ._arguments import Bytes, to_bytes, to_int, wrong_type

Part = bytes | str | int | bool
"""One part of a composite key."""

_BYTES, _TEXT, _ZERO, _FALSE, _TRUE = 0x01, 0x02, 0x14, 0x26, 0x27


class Key(bytes):
    """A composite key or key prefix, consisting of a tag and zero or more parts."""

    def __new__(cls, key: Bytes) -> Key:
        return super().__new__(cls, to_bytes("key", key))

    @classmethod
    def tagged(cls, tag: Bytes) -> Key:
        """Creates a key with no parts. The tag must be non-empty and must not contain `}`."""
        tag = to_bytes("tag", tag)
        if not tag or b"}" in tag:
            raise ValueError("tag must be non-empty and must not contain }")
        return cls(b"{" + tag + b"}")

    def part(self, part: Part) -> Key:
        """Returns a new key with `part` appended. Integers range from -2^63 to 2^64 - 1."""
        return Key(self + _encode(part))


def parts(key: bytes) -> tuple[bytes, list[Part]]:
    """Splits a composite key into its tag and parts. Raises `ValueError` if it is malformed."""
    key = to_bytes("key", key)
    close = key.find(b"}")
    if key[:1] != b"{" or close < 2:
        raise ValueError("key does not start with a tag")
    found: list[Part] = []
    rest = key[close + 1 :]
    while rest:
        part, rest = _decode(rest)
        found.append(part)
    return key[1:close], found


def _encode(part: Part) -> bytes:
    if isinstance(part, bool):
        return bytes([_TRUE if part else _FALSE])
    if isinstance(part, int):
        to_int("key part", part, -(1 << 63), (1 << 64) - 1)
        size = (abs(part).bit_length() + 7) // 8
        # Negative numbers use the ones' complement, so that larger magnitudes sort first.
        shown = part if part >= 0 else part + (1 << 8 * size) - 1
        return bytes([_ZERO + size if part >= 0 else _ZERO - size]) + shown.to_bytes(size, "big")
    if not isinstance(part, Bytes):
        raise wrong_type("key part", "bytes, str, int or bool", part)
    code, string = (_TEXT, part.encode()) if isinstance(part, str) else (_BYTES, bytes(part))
    return bytes([code]) + string.replace(b"\0", b"\0\xff") + b"\0"


def _decode(rest: bytes) -> tuple[Part, bytes]:
    code = rest[0]
    if code in (_FALSE, _TRUE):
        return code == _TRUE, rest[1:]
    if code in (_BYTES, _TEXT):
        end = rest.find(b"\0", 1)
        while end >= 0 and rest[end + 1 : end + 2] == b"\xff":
            end = rest.find(b"\0", end + 2)
        if end >= 0:
            string = rest[1:end].replace(b"\0\xff", b"\0")
            return string.decode() if code == _TEXT else string, rest[end + 1 :]
    size = abs(code - _ZERO)
    if size <= 8 and len(rest) > size:
        shown = int.from_bytes(rest[1 : size + 1], "big")
        number = shown if code >= _ZERO else shown - (1 << 8 * size) + 1
        if _encode(number)[0] == code:
            return number, rest[size + 1 :]
    raise ValueError("malformed composite key")
