"""Tests a function's built component in the engine that a node uses. Run tests with `aspen test`.

    shard = Harness()
    assert shard.call("add", "hits", 2) == 2
    assert shard.get_u64("hits") == 2

Calls have real fuel, memory limits and tag rules. Arguments and results are the types of
`wit_world`. The harness holds the keys and sends them with each call (docs/design/aspen-test.md).
"""

import functools
import json
import os
import socket
import struct
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err, Some
from wit_world.imports.store import Entry, Versioned

from . import formats
from ._arguments import Bytes, to_bytes
from ._scalars import FIELDS, to_host
from ._wit import INTEGERS, Function, Type

__all__ = ["Fault", "Harness"]

_COUNTERS = ("version", "create_revision", "mod_revision")
# The prefix of the records in which the engine keeps TTLs and timers.
_RESERVED = b"\xff" * 12


class Fault(Exception):
    """The call faulted and wrote nothing. The message is the one that a cluster returns."""


class Harness:
    """A shard that starts empty, at revision 0 and time 0. Set its attributes between calls."""

    def __init__(self, *, cross_shard: bool = False) -> None:
        """With `cross_shard`, a call may use keys of any tag."""
        self.revision = 0
        """The revision of the last commit."""
        self.time_ms = 0
        """The timestamp for the next call, in Unix milliseconds."""
        self.seed = 0
        """The seed of the next call. It increases with each call, so random values differ."""
        self.caller = bytes(32)
        """The caller's public key."""
        self.principal: str | None = None
        """The caller's principal name."""
        self.roles: list[str] = []
        """The caller's roles."""
        self.log: list[str] = []
        """The lines that the last call logged."""
        self.fuel = 0
        """The fuel that the last call used."""
        self._cross_shard = cross_shard
        self._records: dict[bytes, Versioned] = {}

    def call(self, name: str, /, *args: Any) -> Any:
        """Calls an export by its Python or WIT name, applies its writes and returns its result.

        Raises `Err` if the function returns an error, and `Fault` if it faults.
        """
        function = _function(name)
        if len(args) != len(function.params):
            raise TypeError(f"{name} takes {len(function.params)} arguments, not {len(args)}")
        for (param, ty), value in zip(function.params.items(), args):
            ty.check(value, f"argument {param}")
        response = self._request(
            op="call",
            function=function.wit_name,
            args=list(map(_encode, function.params.values(), args)),
        )
        self._apply(response)
        result = response["result"]
        if function.error is None:
            return _decode(function.result, result)
        if result["tag"] == "err":
            raise Err(_decode(function.error, result.get("val")))
        return _decode(function.result, result.get("val"))

    def advance(self, ms: int) -> None:
        """Advances the time. Keys expire and timers fire in order, each at its due time.

        Raises `Fault` if a timer's call faults or returns an error.
        """
        until_ms = self.time_ms + ms
        while (response := self._request(op="advance", until_ms=str(until_ms)))["time_ms"]:
            self.time_ms = int(response["time_ms"])
            self._apply(response)
        self.time_ms = until_ms

    def timer_due(self, name: Bytes) -> int | None:
        """Returns the time at which a timer is next due, if it exists."""
        timer = self.get_json(_RESERVED + b"\1" + to_bytes("name", name))
        return timer and timer["due_ms"]

    def get_versioned(self, key: Bytes) -> Versioned | None:
        """Returns the value of a key with its version and revisions."""
        return self._records.get(to_bytes("key", key))

    def get(self, key: Bytes) -> bytes | None:
        """Returns the value of a key."""
        return self._get(key, bytes)

    def get_as(self, key: Bytes) -> Any:
        """Reads a value as `store.get_as` does."""
        return self._get(key, formats.decode_record)

    def get_json(self, key: Bytes) -> Any:
        """Reads a value as `store.get_json` does."""
        return self._get(key, formats.decode_json)

    def get_u64(self, key: Bytes) -> int | None:
        """Reads a value as `store.get_u64` does."""
        return self._get(key, formats.decode_u64)

    def scan(self, prefix: Bytes = b"") -> list[Entry]:
        """Returns all keys that begin with `prefix`, in order."""
        begin = to_bytes("prefix", prefix)
        keys = sorted(key for key in self._records if key.startswith(begin))
        return [Entry(key, self._records[key]) for key in keys if key < _RESERVED]

    def put(self, key: Bytes, value: Bytes) -> None:
        """Writes a key and commits it as a new revision."""
        key, value = to_bytes("key", key), to_bytes("value", value)
        self.revision += 1
        old = self._records.get(key) or Versioned(b"", 0, self.revision, 0)
        self._records[key] = Versioned(value, old.version + 1, old.create_revision, self.revision)

    def put_as(self, key: Bytes, value: Any) -> None:
        """Writes a value as `store.put_as` does."""
        self.put(key, formats.encode_record(value))

    def put_json(self, key: Bytes, value: Any) -> None:
        """Writes a value as `store.put_json` does."""
        self.put(key, formats.encode_json(value))

    def put_u64(self, key: Bytes, number: int) -> None:
        """Writes a value as `store.put_u64` does."""
        self.put(key, formats.encode_u64(number))

    def _get(self, key: Bytes, decode: Callable[[bytes], Any]) -> Any:
        found = self.get_versioned(key)
        return None if found is None else decode(found.value)

    def _request(self, **request: Any) -> dict[str, Any]:
        return _request(
            **request,
            records=[_encode_record(key, item) for key, item in self._records.items()],
            revision=str(self.revision),
            time_ms=str(self.time_ms),
            seed=str(self.seed),
            caller=self.caller.hex(),
            principal=self.principal,
            roles=sorted(self.roles),
            cross_shard=self._cross_shard,
        )

    def _apply(self, response: dict[str, Any]) -> None:
        self.log, self.fuel = response["log"], response["fuel"]
        self.revision = int(response["revision"])
        self.seed = (self.seed + 1) % (1 << 64)
        for key in response["deleted"]:
            self._records.pop(bytes.fromhex(key), None)
        for record in response["written"]:
            counters = [int(record[name]) for name in _COUNTERS]
            item = Versioned(bytes.fromhex(record["value"]), *counters)
            self._records[bytes.fromhex(record["key"])] = item
        if response["fault"] is not None:
            fault = Fault(response["fault"])
            for line in self.log:
                fault.add_note(f"log: {line}")
            raise fault


def _request(**request: Any) -> dict[str, Any]:
    path = os.environ.get("ASPEN_TEST_SOCKET")
    if path is None:
        raise RuntimeError("the harness needs the engine: run the tests with `aspen test`")
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        connection.sendall(json.dumps(request).encode() + b"\n")
        with connection.makefile("rb") as lines:
            response = json.loads(lines.readline())
    if "refused" in response:
        raise ValueError(response["refused"])
    return response


@functools.cache
def _function(name: str) -> Function:
    functions = [Function(signature) for signature in _request(op="describe")["functions"]]
    for function in functions:
        if name in (function.name, function.wit_name):
            return function
    exports = ", ".join(function.name for function in functions)
    raise ValueError(f"no function is named {name!r}; the exports are {exports}")


def _encode_record(key: bytes, item: Versioned) -> dict[str, str]:
    counters = {name: str(getattr(item, name)) for name in _COUNTERS}
    return {"key": key.hex(), "value": item.value.hex(), **counters}


def _encode(ty: Type, value: Any) -> Any:
    match ty.kind:
        case kind if kind in INTEGERS:
            return str(int(value))
        case kind if kind in FIELDS:
            return str(to_host(value))
        case "F32" | "F64":
            return struct.pack(">d", value).hex()
        case "Bytes":
            return value.hex()
        case "List":
            return [_encode(ty.parts[0], item) for item in value]
        case "Tuple":
            return list(map(_encode, ty.parts, value))
        case "Record":
            fields = [getattr(value, field) for field in ty.cls.__match_args__]
            return dict(zip(ty.names, map(_encode, ty.parts, fields)))
        case "Enum":
            return ty.names[value.value]
        case "Flags":
            return [name for bit, name in enumerate(ty.names) if value.value >> bit & 1]
        case "Option" if value is None:
            return {"tag": "none"}
        case "Option":
            return {"tag": "some", "val": _encode(ty.parts[0], value.value if ty.cls else value)}
        case "Variant" | "Result":
            index = ty.cases.index(type(value))
            if ty.parts[index].kind == "Unit":
                return {"tag": ty.names[index]}
            return {"tag": ty.names[index], "val": _encode(ty.parts[index], value.value)}
    return value


def _decode(ty: Type, value: Any) -> Any:
    match ty.kind:
        case kind if kind in INTEGERS:
            return int(value)
        case kind if kind in FIELDS:
            return ty.from_host(value)
        case "F32" | "F64":
            return struct.unpack(">d", bytes.fromhex(value))[0]
        case "Bytes":
            return bytes.fromhex(value)
        case "List":
            return [_decode(ty.parts[0], item) for item in value]
        case "Tuple":
            return tuple(map(_decode, ty.parts, value))
        case "Record":
            return ty.cls(*map(_decode, ty.parts, [value[name] for name in ty.names]))
        case "Enum":
            return ty.cls(ty.names.index(value))
        case "Flags":
            return ty.cls(sum(1 << ty.names.index(name) for name in value))
        case "Option" if value["tag"] == "none":
            return None
        case "Option":
            inner = _decode(ty.parts[0], value["val"])
            return Some(inner) if ty.cls else inner
        case "Variant" | "Result":
            index = ty.names.index(value["tag"])
            if ty.kind == "Variant" and ty.parts[index].kind == "Unit":
                return ty.cases[index]()
            return ty.cases[index](_decode(ty.parts[index], value.get("val")))
    return value
