"""The vectors that the three SDKs share, natively and inside the component."""

import json
import struct
import unittest
from collections import Counter
from pathlib import Path
from typing import Any

from aspen_guest import Key, formats, parts
from aspen_guest.testing import Harness

VECTORS = json.loads(Path("vectors.json").read_text(encoding="utf-8"))


def value(given: Any) -> Any:
    match given:
        case {"int": text}:
            return int(text)
        case {"float": bits}:
            return struct.unpack(">d", bytes.fromhex(bits))[0]
        case {"bytes": data}:
            return bytes.fromhex(data)
        case {"map": pairs}:
            return {value(key): value(item) for key, item in pairs}
        case list():
            return [value(item) for item in given]
    return given


def stored(case: dict[str, Any]) -> bytes:
    return bytes.fromhex(case["hex"]) if "hex" in case else case["text"].encode()


class VectorsTest(unittest.TestCase):
    # Values are compared by `repr`, which distinguishes 1, 1.0 and True, and 0.0 and -0.0.

    def test_values_are_written_and_read(self) -> None:
        for group, encode, decode in [
            ("record", formats.encode_record, formats.decode_record),
            ("record_read", None, formats.decode_record),
            ("json", formats.encode_json, formats.decode_json),
        ]:
            for case in VECTORS[group]:
                with self.subTest(group=group, case=case["name"]):
                    self.assertEqual(repr(decode(stored(case))), repr(value(case["value"])))
                    if encode:
                        self.assertEqual(encode(value(case["value"])), stored(case))

    def test_component_reads_and_writes_the_same(self) -> None:
        for group, format in [("record", "as"), ("json", "json")]:
            shard = Harness()
            cases = {b"{t}%d" % index: case for index, case in enumerate(VECTORS[group])}
            for key, case in cases.items():
                shard.put(key, stored(case))
            shard.call("copy_values", format, list(cases))
            for key, case in cases.items():
                with self.subTest(group=group, case=case["name"]):
                    self.assertEqual(shard.get(key + b"/repr"), repr(value(case["value"])).encode())
                    self.assertEqual(shard.get(key + b"/copy"), stored(case))

    def test_invalid_values_are_refused(self) -> None:
        for group, attempt in [
            ("record_unreadable", lambda case: formats.decode_record(stored(case))),
            ("json_unreadable", lambda case: formats.decode_json(stored(case))),
            ("json_unwritable", lambda case: formats.encode_json(value(case["value"]))),
        ]:
            for case in VECTORS[group]:
                with self.subTest(group=group, case=case["name"]), self.assertRaises(ValueError):
                    attempt(case)

    def test_keys_are_written_and_read(self) -> None:
        for case in VECTORS["keys"]:
            with self.subTest(case=case["name"]):
                key = Key.tagged(case["tag"])
                for part in value(case["parts"]):
                    key = key.part(part)
                self.assertEqual(key, stored(case))
                expected = case["tag"].encode(), value(case["parts"])
                self.assertEqual(repr(parts(key)), repr(expected))

    def test_value_that_would_not_round_trip_is_rejected_with_its_path(self) -> None:
        for encode in (formats.encode_record, formats.encode_json):
            for item in [(1, 2), {1}, Counter("a"), bytearray(1), 1j]:
                with self.assertRaisesRegex(TypeError, r"^value\['a'\]\[1\] must be"):
                    encode({"a": [0, item]})
        for item in [{1: "a"}, {None: "a"}, b""]:
            self.assertRaises(TypeError, formats.encode_json, item)
        self.assertRaises(ValueError, formats.encode_record, {float("nan"): 1})

    def test_keys_that_a_dict_would_merge_are_refused(self) -> None:
        one_and_true = bytes.fromhex("d9d9f7a201f6f5f6")
        self.assertRaisesRegex(ValueError, "duplicate", formats.decode_record, one_and_true)
        self.assertRaisesRegex(ValueError, "duplicate", formats.decode_json, b'{"a":1,"a":2}')

    def test_deepest_writable_value_round_trips(self) -> None:
        deep: list[Any] = []
        for _ in range(formats.NESTING_MAX - 1):
            deep = [deep]
        self.assertEqual(formats.decode_record(formats.encode_record(deep)), deep)
        self.assertRaisesRegex(ValueError, "nested", formats.encode_record, [deep])
        self.assertRaisesRegex(ValueError, "nested", formats.encode_json, [deep])
