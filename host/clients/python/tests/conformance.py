"""Runs `tests/clients/cases.json`, whose path is in ``ASPEN_CASES``: the same steps as the clients in Rust and JavaScript."""

from __future__ import annotations

import json
import os
import unittest
from typing import Any

import aspen


class Steps:
    """The operations by their names in the cases."""

    def __init__(self, client: aspen.Client) -> None:
        self.client = client
        self.lease = ""
        self.watched: aspen.Watch | None = None

    def run(self, step: list[Any]) -> Any:
        return getattr(self, step[0])(*step[1])

    def get(self, key: str) -> str | None:
        record = self.client.get(key)
        return None if record is None else record.value.decode()

    def put(self, key: str, value: str) -> int:
        return self.client.put(key, value).version

    def delete(self, key: str) -> bool:
        return self.client.delete(key)

    def deletePrefix(self, prefix: str) -> int:
        return self.client.delete_prefix(prefix)

    def scan(self, prefix: str, limit: int, reverse: bool) -> list[list[str]]:
        found = self.client.scan(prefix, limit=limit, reverse=reverse)
        return [[key.decode(), record.value.decode()] for key, record in found]

    def transact(self, operations: list[list[str]]) -> dict[str, Any]:
        runs = 0

        def work(transaction: aspen.Transaction) -> list[str | None]:
            nonlocal runs
            runs += 1
            read: list[str | None] = []
            for name, key, *value in operations:
                if name == "get":
                    found = transaction.get(key)
                    read.append(None if found is None else found.decode())
                elif name == "set":
                    transaction.set(key, *value)
                elif name == "delete":
                    transaction.delete(key)
                elif runs == 1:
                    self.client.put(key, *value)
            return read

        read = self.client.transact(work)
        return {"runs": runs, "read": read}

    def grant(self, key: str, ttl_ms: int) -> None:
        self.lease = self.client.grant_lease(key, ttl_ms / 1000)

    def putLeased(self, key: str, value: str) -> int:
        return self.client.put(key, value, lease=self.lease).version

    def keepAlive(self) -> None:
        self.client.keep_alive(self.lease)

    def revoke(self) -> int:
        return self.client.revoke_lease(self.lease)

    def call(self, component: str, name: str, args: list[Any], key: str, across: bool) -> Any:
        return self.client.call(component, name, *args, key=key, across=across)

    def query(self, component: str, name: str, args: list[Any], key: str) -> Any:
        return self.client.query(component, name, *args, key=key)

    def watch(self, prefix: str) -> None:
        self.watched = self.client.watch(prefix)

    def next(self) -> list[list[str | None]]:
        assert self.watched is not None
        changes = next(self.watched).changes
        return [[key.decode(), None if after is None else after.value.decode()] for key, _, after in changes]

    def fails(self, step: list[Any]) -> str | None:
        try:
            self.run(step)
        except aspen.errors.AspenError as error:
            return type(error).__name__
        return None


class Conformance(unittest.TestCase):
    def test_cases(self) -> None:
        with open(os.environ["ASPEN_CASES"], encoding="utf-8") as file:
            cases = json.load(file)
        self.assertTrue(cases)
        with aspen.connect(os.environ["ASPEN_CONNECT"], timeout=60) as client:
            for case in cases:
                steps = Steps(client)
                for *step, wanted in case["steps"]:
                    found = steps.run(step)
                    if wanted != "*":
                        self.assertEqual(found, wanted, f"{case['name']}: {step}")


if __name__ == "__main__":
    unittest.main()
