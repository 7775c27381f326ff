"""Tests a function's built component in the engine that a node uses. Run tests with `aspen test`.

    shard = Harness()
    assert shard.call(app.add, "hits", 2) == 2
    assert shard.get_u64("hits") == 2

Calls have real fuel, memory limits and tag rules. Arguments and results have the function's own
types. The harness holds the keys and sends them with each call (docs/design/aspen-test.md).
"""

import functools
import json
import os
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any, ParamSpec, TypeVar, overload

from componentize_py_types import Err
from wit_world.imports.store import Entry, Versioned

from . import formats
from ._arguments import Bytes, to_bytes
from ._derive import declared_functions
from ._messages import encode
from ._scalars import FIELDS, from_micros, to_host
from ._types import INTEGERS, Function, Type
from ._values import check
from ._wit import written_function
from .tables import Row, Table

__all__ = ["Fault", "Harness"]

Params = ParamSpec("Params")
Result = TypeVar("Result")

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

    @overload
    def call(
        self, function: Callable[Params, Result], /, *args: Params.args, **named: Params.kwargs
    ) -> Result: ...
    @overload
    def call(self, function: str, /, *args: Any, **named: Any) -> Any: ...
    def call(self, function: Any, /, *args: Any, **named: Any) -> Any:
        """Calls an export in the component, applies its writes and returns its result.

        `function` is the exported function, or its Python or WIT name. Raises `Err` if it returns
        an error, and `Fault` if it faults.
        """
        export = _function(getattr(function, "__name__", function))
        encoded = []
        for (param, ty), value in zip(export.params.items(), export.arguments(args, named)):
            check(ty, [value], f"argument {param}")
            encoded.append(_encode(ty, value))

        response = self._request(op="call", function=export.wit_name, args=encoded)
        self._apply(response)
        result = response["result"]
        if export.error is None:
            return _decode(export.result, result)
        if result["tag"] == "err":
            raise Err(_decode(export.error, result.get("val")))
        return _decode(export.result, result.get("val"))

    def advance(self, ms: int) -> None:
        """Advances the time. Keys expire and timers fire in order, each at its due time.

        Raises `Fault` if a timer's call faults or returns an error.
        """
        until_ms = self.time_ms + ms
        while (response := self._request(op="advance", until_ms=str(until_ms)))["time_ms"]:
            self.time_ms = int(response["time_ms"])
            self._apply(response)
        self.time_ms = until_ms

    def insert(self, table: Table[Row], /, *rows: Row) -> None:
        """Adds rows to a table and its indexes, and commits them as one revision.

        The rows may have any tags. Raises `ValueError`, and adds nothing, if a row is invalid or a
        duplicate.
        """
        inputs = [encode(table._row.dump(row), table._row.names).hex() for row in rows]
        self._apply(self._request(op="insert", table=table.name, rows=inputs))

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
    if (Path(__file__).parent.parent / "wit").is_dir():
        functions = list(map(written_function, _request(op="describe")["functions"]))
    else:
        functions = declared_functions()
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
        case _ if _is_bytes(ty):
            return bytes(value).hex()
        case "List":
            return [_encode(ty.parts[0], item) for item in ty.items_of(value)]
        case "Tuple":
            return list(map(_encode, ty.parts, value))
        case "Record":
            fields = [getattr(value, attribute) for attribute in ty.members]
            return dict(zip(ty.names, map(_encode, ty.parts, fields)))
        case "Enum":
            return ty.names[ty.members.index(value)]
        case "Flags":
            return [name for name, is_set in zip(ty.names, ty.flags_of(value)) if is_set]
        case "Option" if value is None:
            return {"tag": "none"}
        case "Option":
            return {"tag": "some", "val": _encode(ty.parts[0], value)}
        case "Some":
            return _encode(ty.parts[0], value.value)
        case "Variant" | "Result":
            position, payload = ty.case_of(value)
            if ty.parts[position].kind == "Unit":
                return {"tag": ty.names[position]}
            return {"tag": ty.names[position], "val": _encode(ty.parts[position], payload)}
    return value


def _decode(ty: Type, value: Any) -> Any:
    match ty.kind:
        case kind if kind in INTEGERS:
            return int(value)
        case "Date":
            return ty.cls.fromisoformat(value)
        case "Timestamp":
            return from_micros(value)
        case "Decimal" | "Uuid":
            return ty.cls(value)
        case "F32" | "F64":
            return struct.unpack(">d", bytes.fromhex(value))[0]
        case _ if _is_bytes(ty):
            return ty.cls(bytes.fromhex(value))
        case "List":
            return ty.cls(_decode(ty.parts[0], item) for item in value)
        case "Tuple":
            return tuple(map(_decode, ty.parts, value))
        case "Record":
            return ty.record_of(*map(_decode, ty.parts, [value[name] for name in ty.names]))
        case "Enum":
            return ty.members[ty.names.index(value)]
        case "Flags":
            return ty.with_flags(name in value for name in ty.names)
        case "Option" if value["tag"] == "none":
            return None
        case "Option":
            return _decode(ty.parts[0], value["val"])
        case "Some":
            return ty.with_case(0, _decode(ty.parts[0], value))
        case "Variant" | "Result":
            position = ty.names.index(value["tag"])
            return ty.with_case(position, _decode(ty.parts[position], value.get("val")))
    return value


def _is_bytes(ty: Type) -> bool:
    return ty.kind == "Bytes" or ty.kind == "List" and ty.parts[0].kind == "U8"
