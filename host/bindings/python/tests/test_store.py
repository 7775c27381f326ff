"""Tests the embedded store. The `bank` component must be in ``ASPEN_COMPONENTS``."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

import aspen
from aspen import errors

COMPONENTS = os.environ["ASPEN_COMPONENTS"]


class Store(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name) / "data"

    def run_python(self, text: str) -> subprocess.CompletedProcess[str]:
        args = [sys.executable, "-c", text, str(self.directory)]
        return subprocess.run(args, capture_output=True, text=True, timeout=60)

    def test_idempotency_keys_survive_reopening(self) -> None:
        def book(t: aspen.Transaction) -> dict[str, int]:
            if t.get("seat"):
                raise LookupError("taken")
            t.put("seat", "ada")
            return {"seat": 7}

        for _ in range(2):
            with aspen.open(self.directory, shards=3) as client:
                client.functions.upload("bank", Path(COMPONENTS) / "bank")
                once = client.with_idempotency_key
                once("open").call("bank", "open", "ada", 100, key="account/ada")
                self.assertRaises(errors.IdempotencyMismatch, once("open").put, "a", "1")
                booking = once("book", retention=3600)
                self.assertEqual(booking.transact_once("ada", book), {"seat": 7})
                self.assertRaises(errors.IdempotencyMismatch, booking.transact_once, "ben", book)
                self.assertRaises(LookupError, once("late").transact_once, "ben", book)
                self.assertRaises(errors.InvalidArgument, once, "")
                leases = once("lease").leases
                self.assertEqual(leases.grant("a", 3600), leases.grant("a", 3600))
                self.assertRaises(errors.InvalidArgument, once("timer").timers.cancel, "bank", "t")

    def test_data_survives_reopening(self) -> None:
        def fill(t: aspen.Transaction) -> None:
            for n in range(20):
                t.put(f"n/{n}", str(n))

        with aspen.open(self.directory, shards=3) as client:
            client.put("a", "1")
            client.transact(fill)
            with open(os.path.join(COMPONENTS, "bank"), "rb") as file:
                client.functions.upload("bank", file.read())
            client.call("bank", "open", "ada", 100, key="account/ada")
        self.assertRaises(errors.Closed, client.get, "a")
        with aspen.open(str(self.directory)) as client:
            record = client.get("a")
            assert record is not None
            self.assertEqual((record.value, record.version), (b"1", 1))
            self.assertEqual(len(list(client.scan("n/"))), 20)
            self.assertEqual(client.query("bank", "balance", "ada", key="account/ada"), 100)
            changes = next(client.watch("a", start="start")).changes
            self.assertEqual([change.key for change in changes], [b"a"])
            client.put("{one}b", "2")
            self.assertEqual(next(client.watch("{one}", start="r0")).changes[0].key, b"{one}b")

    def test_open_error_includes_the_cause(self) -> None:
        self.assertRaises(errors.InvalidArgument, aspen.open, self.directory, shards=257)
        self.assertRaises(OverflowError, aspen.open, self.directory, shards=-1)
        self.assertRaises(errors.InvalidArgument, aspen.open, "")
        self.assertFalse(self.directory.exists())
        with (
            aspen.open(self.directory),
            self.assertRaisesRegex(errors.FailedPrecondition, "is in use"),
        ):
            aspen.open(self.directory)
        self.assertRaisesRegex(
            errors.FailedPrecondition,
            "is not a directory",
            aspen.open,
            self.directory / "node.json",
        )
        (self.directory / "node.json").write_text("{")
        with self.assertRaisesRegex(errors.FailedPrecondition, "is corrupt"):
            aspen.open(self.directory)

    def test_unclean_exit_loses_no_data(self) -> None:
        begin = "import aspen, os, sys\nclient = aspen.open(sys.argv[1])\n"
        for name, end in [("killed", "os.kill(os.getpid(), 9)"), ("ended", "print('done')")]:
            done = self.run_python(f"{begin}client.put({name!r}, '1')\n{end}")
            self.assertEqual((done.returncode, done.stderr), (-9 if name == "killed" else 0, ""))
            with aspen.open(self.directory) as client:
                self.assertIsNotNone(client.get(name))

    def test_forked_process_does_not_affect_the_store(self) -> None:
        done = self.run_python("""
import aspen, gc, os, sys
client = aspen.open(sys.argv[1])
client.put("a", "1")
if os.fork() == 0:
    try:
        client.get("a")
    except aspen.errors.Closed:
        print("closed", flush=True)
    try:
        aspen.open(sys.argv[1] + "-of-child")
    except aspen.errors.FailedPrecondition as error:
        print("spawn" in str(error), flush=True)
    del client
    gc.collect()
    os._exit(0)
os.wait()
print(client.put("a", "2").version)
""")
        self.assertEqual((done.stdout, done.stderr), ("closed\nTrue\n2\n", ""))

    def test_unreferenced_store_closes(self) -> None:
        aspen.open(self.directory).put("a", "1")
        with self.reopen() as client:
            self.assertIsNotNone(client.get("a"))

    def reopen(self) -> aspen.Client:
        """Opens the store as soon as it has closed in the background."""
        end = time.monotonic() + 60
        while True:
            try:
                return aspen.open(self.directory)
            except errors.FailedPrecondition:
                self.assertLess(time.monotonic(), end)
                time.sleep(0.01)

    def test_watch_keeps_its_store_open(self) -> None:
        client = aspen.open(self.directory)
        client.put("a", "1")
        with client.watch("a", start="start") as watch:
            builder = client.transaction()
            del client
            builder.put("a", "2").commit()
            self.assertEqual([next(watch).changes[0].key for _ in range(2)], [b"a", b"a"])
        del watch
        self.reopen().close()

    def test_store_coexists_with_the_sqlite3_module(self) -> None:
        with (
            aspen.open(self.directory) as client,
            sqlite3.connect(self.directory / "mine.db") as mine,
        ):
            mine.execute("CREATE TABLE t (k)")
            for n in range(50):
                mine.execute("INSERT INTO t VALUES (?)", (n,))
                client.put("n", str(n))
            self.assertEqual(mine.execute("SELECT count(*) FROM t").fetchone(), (50,))
        mine.close()


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_store_is_opened_for_asyncio(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            async with await aspen.open_async(directory) as client:
                self.assertEqual((await client.put("a", "1")).version, 1)

    async def test_close_ends_a_waiting_watch_even_if_it_is_canceled(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            client = await aspen.open_async(directory)
            waiting = asyncio.ensure_future(anext(await client.watch("quiet")))
            closing = asyncio.ensure_future(client.close())
            with self.assertRaises(errors.Closed):
                await waiting
            closing.cancel()
            # Returns only when the directory is free.
            await client.close()
            await (await aspen.open_async(directory)).close()


if __name__ == "__main__":
    unittest.main()
