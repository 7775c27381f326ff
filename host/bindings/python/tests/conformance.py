"""Runs the shared conformance cases in ``ASPEN_CASES`` (`tests/clients/cases.json`)."""

from __future__ import annotations

import contextlib
import json
import os
import unittest
from datetime import datetime, timezone
from typing import Any, Iterable

import aspen


#: Reads whose view is lost if its node is killed. An application must restart them.
VIEW_READS = ["get", "getMany", "scan", "scanAndWatch"]


def text(record: aspen.Record | None) -> str | None:
    return None if record is None else record.value.decode()


def pairs(items: Iterable[aspen.Item]) -> Any:
    return [[key.decode(), text(record)] for key, record in items]


def changes(change_set: aspen.ChangeSet) -> Any:
    return [[key.decode(), text(after)] for key, _, after in change_set.changes]


def key_range(keys: Any) -> str | aspen.KeyRange:
    return keys if isinstance(keys, str) else aspen.KeyRange(*keys)


class Steps:
    """One method for each operation in the cases."""

    lease: str
    token: str
    watched: aspen.Watch
    worker: aspen.Consumer

    def __init__(self, client: aspen.Client) -> None:
        self.client = client
        self.at: dict[str | None, Any] = {
            None: None,
            "snapshot": "snapshot",
            "stale": aspen.Stale(60),
            "future": aspen.Revision(1 << 40),
        }

    def run(self, step: list[Any]) -> Any:
        if step[0] in VIEW_READS:
            with contextlib.suppress(aspen.errors.FailedPrecondition):
                return getattr(self, step[0])(*step[1])
        return getattr(self, step[0])(*step[1])

    def errorKinds(self) -> list[str]:
        return sorted(kind.__name__ for kind in aspen.errors.AspenError.__subclasses__())

    def get(self, key: str, at: str | None = None) -> str | None:
        return text(self.client.get(key, at=self.at[at]))

    def getMany(self, keys: list[str], at: str | None = None) -> Any:
        return [text(record) for record in self.client.get_many(keys, at=self.at[at])]

    def put(self, key: str, value: str) -> int:
        return self.client.put(key, value).version

    def delete(self, key: str) -> bool:
        return self.client.delete(key)

    def deleteRange(self, keys: Any) -> int:
        return self.client.delete_range(key_range(keys))

    def scan(self, keys: Any, options: Any) -> Any:
        options = options | {"at": self.at[options.get("at")]}
        return pairs(self.client.scan(key_range(keys), **options))

    def scanPage(self, keys: Any, options: Any) -> Any:
        page = self.client.scan_page(key_range(keys), **options)
        self.token = page.next or ""
        return [pairs(page.items), page.next is not None]

    def resumeScan(self, token: str | None) -> Any:
        return pairs(self.client.resume_scan(token or self.token))

    def resumeScanPage(self, token: str | None) -> Any:
        page = self.client.resume_scan_page(token or self.token)
        return [pairs(page.items), page.next is not None]

    def versions(self, key: str, count: int) -> Any:
        return [changes(version) for version in self.client.versions(key)][-count:]

    def checkpoint(self, key: str) -> None:
        *_, last = self.client.versions(key)
        self.at["revision"] = aspen.Revision(last.revision)
        self.at["time"] = datetime.fromtimestamp(last.time_ms / 1000, timezone.utc)

    def build(self, operations: Any) -> aspen.TransactionBuilder:
        builder = self.client.transaction()
        for name, key, *args in operations:
            if name == "expectUnchanged":
                builder.expect_unchanged(key, self.at["revision"].revision)
            elif name == "expectAbsent":
                builder.expect_absent(key)
            else:
                getattr(builder, name)(key, *args)
        return builder

    def commit(self, operations: Any) -> None:
        self.build(operations).commit()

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
                elif name == "put":
                    transaction.put(key, *value)
                elif name == "delete":
                    transaction.delete(key)
                elif runs == 1:
                    self.client.put(key, *value)
            return read

        read = self.client.transact(work)
        return {"runs": runs, "read": read}

    def grant(self, key: str, ttl_ms: int) -> None:
        self.lease = self.client.leases.grant(key, ttl_ms / 1000)

    def putLeased(self, key: str, value: str) -> int:
        return self.client.put(key, value, lease=self.lease).version

    def keepAlive(self) -> None:
        self.client.leases.keep_alive(self.lease)

    def revoke(self) -> int:
        return self.client.leases.revoke(self.lease)

    def call(self, component: str, name: str, args: list[Any], key: str, cross_shard: bool) -> Any:
        return self.client.call(component, name, *args, key=key, cross_shard=cross_shard)

    def callIf(
        self, component: str, name: str, args: list[Any], key: str, version: int | None
    ) -> Any:
        return self.client.call_if(component, name, *args, key=key, expect={key: version})

    def query(
        self, component: str, name: str, args: list[Any], key: str, at: str | None = None
    ) -> Any:
        return self.client.query(component, name, *args, key=key, at=self.at[at])

    def setTimer(self, component: str, function: str, args: list[Any], name: str, ms: int) -> None:
        self.client.timers.set(component, name, function, *args, every=ms / 1000)

    def cancelTimer(self, component: str, name: str) -> bool:
        return self.client.timers.cancel(component, name)

    def retryTimer(self, component: str, name: str) -> bool:
        return self.client.timers.retry(component, name)

    def timers(self, component: str, failed: bool) -> Any:
        found = self.client.timers.list(component, failed=failed)
        return [[it.name.decode(), it.function, it.state, it.every_ms, it.runs] for it in found]

    def watch(self, prefix: str, token: str | None = None) -> None:
        self.watched = self.client.watch(prefix, start=token)

    def scanAndWatch(self, prefix: str) -> Any:
        items, self.watched = self.client.scan_and_watch(prefix)
        return pairs(items)

    def next(self) -> Any:
        return changes(next(self.watched))

    def consumer(self, name: str, prefix: str) -> None:
        self.worker = self.client.consumer(name, prefix, start=self.at["revision"])

    def consume(self) -> Any:
        return changes(next(self.worker))

    def acknowledge(self, operations: Any) -> None:
        self.worker.commit(self.build(operations))

    def closeConsumer(self) -> None:
        self.worker.close()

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
                for *step, expected in case["steps"]:
                    found = steps.run(step)
                    if expected != "*":
                        self.assertEqual(found, expected, f"{case['name']}: {step}")


if __name__ == "__main__":
    unittest.main()
