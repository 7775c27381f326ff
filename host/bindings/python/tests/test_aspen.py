"""Tests the package against the cluster in ``ASPEN_CONNECT``.

The `bank` and `echo` components must be uploaded, and present in ``ASPEN_COMPONENTS``.
"""

import asyncio
import contextlib
import gc
import math
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from dataclasses import dataclass, make_dataclass
from datetime import datetime, timedelta, timezone
from fractions import Fraction
from pathlib import Path
from types import MappingProxyType, SimpleNamespace
from typing import Any, Iterator

import aspen
from aspen import Err, Ok, Some, _aspen, errors

from echo import AsyncEcho, Echo

TICKET = os.environ["ASPEN_CONNECT"]
COMPONENTS = os.environ["ASPEN_COMPONENTS"]


class Keys(unittest.TestCase):
    def setUp(self) -> None:
        self.client = aspen.connect(TICKET)
        self.addCleanup(self.client.close)

    def test_key_is_written_read_and_deleted(self) -> None:
        client = self.client
        self.assertIsNone(client.get("keys/a"))
        self.assertEqual(client.put("keys/a", b"\x00\xff").version, 1)
        self.assertEqual(client.put(b"keys/a", bytearray(b"2")).version, 2)
        record = client.get("keys/a")
        assert record is not None
        self.assertEqual((record.value, record.version, record.lease), (b"2", 2, None))
        self.assertTrue(client.delete("keys/a"))
        self.assertFalse(client.delete("keys/a"))

    def test_scan_is_in_order_over_all_shards(self) -> None:
        names = [f"scan/{number:04}" for number in range(1_200)]

        def write(t: aspen.Transaction, some: list[str]) -> None:
            for name in some:
                t.put(name, "x")

        self.client.transact(lambda t: write(t, names[:600]))
        self.client.transact(lambda t: write(t, names[600:]))
        found = [item.key.decode() for item in self.client.scan("scan/")]
        self.assertEqual(found, names)
        last = list(self.client.scan("scan/", limit=2, reverse=True, keys_only=True))
        self.assertEqual([item.key.decode() for item in last], names[:-3:-1])
        self.assertEqual(self.client.delete_range("scan/"), 1_200)

    def test_revoking_a_lease_deletes_its_keys(self) -> None:
        lease = self.client.leases.grant("lease/a", 60)
        self.client.put("lease/a", "1", lease=lease)
        record = self.client.get("lease/a")
        assert record is not None
        self.assertEqual(record.lease, lease)
        self.client.leases.keep_alive(lease)
        self.assertTrue(0 < (self.client.leases.time_left("lease/a") or 0) <= 60)
        self.assertEqual(self.client.leases.revoke(lease), 1)
        self.assertIsNone(self.client.get("lease/a"))
        self.assertIsNone(self.client.leases.time_left("lease/a"))

    def test_invalid_arguments_are_rejected_locally(self) -> None:
        client = self.client
        self.assertRaises(errors.InvalidArgument, client.put, "", "empty key")
        self.assertRaises(errors.InvalidArgument, client.put, "k", b"x" * (1 << 20 | 1))
        self.assertRaises(TypeError, client.put, "k", 1)
        self.assertRaises(TypeError, client.put, ["k"], "v")
        self.assertRaises(UnicodeEncodeError, client.put, "k", "\ud800")
        self.assertRaises(ValueError, client.put, "k", "v", ttl=-1)
        self.assertRaises(TypeError, client.put, "k", "v", ttl=1, lease="0:1")
        self.assertIsNone(client.get("k"))

    def test_closed_client_raises_closed(self) -> None:
        client = aspen.connect(TICKET)
        client.close()
        client.close()
        self.assertRaises(errors.Closed, client.get, "a")
        self.assertRaises(errors.InvalidArgument, aspen.connect, "aspen1mfrgg")


class Arguments(unittest.TestCase):
    def setUp(self) -> None:
        self.client: Any = aspen.connect(TICKET)
        self.addCleanup(self.client.close)

    def test_wrong_options_are_rejected(self) -> None:
        client, echo = self.client, Echo(self.client)
        cases: list[tuple[type[Exception], str, Any]] = [
            (TypeError, "ttl: expected seconds", lambda: client.put("wrong", "v", ttl=True)),
            (
                TypeError,
                "ttl: expected seconds",
                lambda: client.transaction().put("wrong", "v", ttl=True),
            ),
            (TypeError, "ttl: expected seconds", lambda: client.leases.grant("wrong", True)),
            (ValueError, "not a valid duration", lambda: client.put("wrong", "v", ttl=math.nan)),
            (
                ValueError,
                "not a valid duration",
                lambda: client.put("wrong", "v", ttl=timedelta(seconds=-1)),
            ),
            (
                TypeError,
                "max_age: expected",
                lambda: client.query("echo", "raw", b"", key="k", at=aspen.Stale(True)),
            ),
            (
                TypeError,
                "cross_shard: expected bool",
                lambda: client.call("echo", "raw", b"", key="k", cross_shard="no"),
            ),
            (TypeError, "limit: expected int", lambda: list(client.scan("wrong", limit=True))),
            (ValueError, "limit is -1", lambda: client.transact(lambda t: t.scan("wrong", -1))),
            (TypeError, "expected a Record", lambda: client.transaction().expect("wrong", True)),
            (TypeError, "start: expected", lambda: client.watch("wrong", start=1.5)),
            (TypeError, "at: expected", lambda: client.get("wrong", at=7)),
            (ValueError, "at: .* time zone", lambda: client.get("wrong", at=datetime.now())),
            (TypeError, "pass name by position", lambda: client.component("bank").open(name="a")),
            (TypeError, "keys: expected", lambda: client.get_many("wrong")),
            (TypeError, "token: expected", lambda: client.resume_scan_page(None)),
            (TypeError, "timeout: expected", lambda: aspen.connect(TICKET, timeout=True)),
            (errors.InvalidArgument, "must be positive", lambda: aspen.connect(TICKET, timeout=0)),
            (TypeError, "shards: expected int", lambda: aspen.open("", shards=True)),
        ]
        for number, (error, words, use) in enumerate(cases):
            with self.subTest(number):
                self.assertRaisesRegex(error, words, use)
        self.assertIsNone(client.get("wrong"))

    def test_standard_types_are_accepted(self) -> None:
        client, hour = self.client, timedelta(hours=1)
        client.put(memoryview(b"usual/a"), memoryview(b"a-b-c")[::2], ttl=hour)
        self.assertEqual(
            [item.record.value for item in client.scan("usual/", limit=None)], [b"abc"]
        )
        self.assertIsNotNone(client.get("usual/a").lease)
        client.leases.revoke(client.leases.grant("usual/a", hour))
        self.assertEqual(
            client.query("echo", "raw", memoryview(b"ab"), key="k", at=aspen.Stale(hour)), b"ab"
        )
        with client.watch("usual/", start=datetime.now(timezone.utc) - hour) as watch:
            self.assertEqual(next(watch).changes[0].key, b"usual/a")
        bank = Path(COMPONENTS, "bank")
        self.assertEqual(
            client.functions.upload("from-path", bank),
            client.functions.upload("from-path", bank.read_bytes()),
        )

    def test_directory_named_like_a_ticket_is_a_directory(self) -> None:
        text = Path(TICKET, "ticket").read_text()
        with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
            stack.callback(os.chdir, os.getcwd())
            os.chdir(directory)
            os.mkdir("aspen1")
            Path("aspen1", "ticket").write_text(text)
            aspen.connect("aspen1").close()
            aspen.connect(Path("aspen1"), timeout=timedelta(minutes=1)).close()

    def test_ticket_defaults_to_the_environment(self) -> None:
        with aspen.connect() as client:
            self.assertIsNone(client.get("absent"))

    def test_address_is_not_a_ticket(self) -> None:
        with self.assertRaisesRegex(FileNotFoundError, "expected a ticket.*127.0.0.1:4001"):
            aspen.connect("127.0.0.1:4001")

    def test_watch_has_a_token_before_its_first_change(self) -> None:
        with self.client.watch("initial/") as watch:
            token = watch.token
        for value in ["1", "2"]:
            self.client.put("initial/a", value)
        self.assertTrue(token)
        with self.client.watch("initial/", start=token) as watch:
            self.assertEqual(next(watch).changes[0].after.value, b"1")

    def test_token_for_another_prefix_is_rejected(self) -> None:
        with self.client.watch("token/a") as watch:
            self.client.put("token/a", "1")
            next(watch)
        self.assertRaisesRegex(
            errors.InvalidArgument,
            "different range",
            self.client.watch,
            "token/b",
            start=watch.token,
        )
        self.client.put("token/a", "2")
        for prefix in ["token/a", ""]:
            self.assertEqual(
                next(self.client.watch(prefix, start=watch.token)).changes[0].after.value, b"2"
            )

    def test_transaction_whose_body_would_not_run_is_rejected(self) -> None:
        async def coroutine(t: aspen.Transaction) -> None:
            t.put("wrong", "1")

        def generator(t: aspen.Transaction) -> Iterator[None]:
            t.put("wrong", "1")
            yield

        self.assertRaisesRegex(TypeError, "coroutine", self.client.transact, coroutine)
        self.assertRaisesRegex(TypeError, "generator", self.client.transact, generator)


class Transactions(unittest.TestCase):
    def test_concurrent_increments_are_not_lost(self) -> None:
        client = aspen.connect(TICKET)

        def add(t: aspen.Transaction) -> int:
            count = int(t.get("txn/count") or 0) + 1
            t.put("txn/count", str(count))
            return count

        def work() -> None:
            for _ in range(10):
                client.transact(add)

        threads = [threading.Thread(target=work) for _ in range(6)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(client.transact(lambda t: t.get("txn/count")), b"60")
        client.close()

    def test_finished_transaction_rejects_writes(self) -> None:
        late: list[aspen.Transaction] = []
        with aspen.connect(TICKET) as client:
            client.transact(late.append)
        with self.assertRaisesRegex(errors.Closed, "already finished"):
            late[0].put("late", "1")

    def test_builder_commits_if_expectations_hold(self) -> None:
        with aspen.connect(TICKET) as client:
            first = (
                client.transaction()
                .expect("builder/a", None)
                .put("builder/a", "1")
                .put("builder/b", "1", ttl=600)
                .commit()
            )
            seen = client.get("builder/a")
            assert seen is not None
            self.assertEqual(seen.version, 1)
            self.assertGreater(first, 0)
            client.transaction().expect("builder/a", seen).expect("builder/b", 1).put(
                "builder/a", "2"
            ).delete("builder/b").commit()
            self.assertIsNone(client.get("builder/b"))
            for expected in [seen, None, 1]:
                late = client.transaction().expect("builder/a", expected).put("builder/a", "3")
                with self.assertRaises(errors.Conflict) as caught:
                    late.commit()
                self.assertEqual(caught.exception.keys, [b"builder/a"])
                self.assertRaisesRegex(errors.Closed, "already submitted", late.commit)
                self.assertRaises(errors.Closed, late.delete, "builder/a")
            self.assertRaises(errors.InvalidArgument, client.transaction().put("", "x").commit)

    def test_exceptions_can_be_pickled(self) -> None:
        for error in [
            errors.Conflict("changed", keys=[b"a"]),
            errors.FunctionError("failed", value=["why"]),
            errors.FunctionFault("panicked", log=["line"]),
        ]:
            again = pickle.loads(pickle.dumps(error))
            self.assertEqual(
                (type(again), str(again), vars(again)), (type(error), str(error), vars(error))
            )

    def test_exception_aborts_a_transaction(self) -> None:
        with aspen.connect(TICKET) as client:

            def fail(t: aspen.Transaction) -> None:
                t.put("txn/never", "1")
                raise KeyError("mine")

            self.assertRaises(KeyError, client.transact, fail)
            self.assertIsNone(client.get("txn/never"))


@dataclass
class Point:
    x: float
    y: float


class Functions(unittest.TestCase):
    def setUp(self) -> None:
        self.client = aspen.connect(TICKET)
        self.addCleanup(self.client.close)

    def echo(self, function: str, *args: object) -> object:
        return self.client.query("echo", function, *args, key="k")

    def test_call_is_applied_and_its_errors_have_fields(self) -> None:
        client = self.client
        client.call("bank", "open", "ada", 100, key="account/ada")
        client.call("bank", "open", "ben", 0, key="account/ben")
        got = client.call("bank", "transfer", "ada", "ben", 30, key="account/ada", cross_shard=True)
        self.assertEqual(got, {"from_balance": 70, "to_balance": 30})
        with self.assertRaises(errors.FunctionError) as caught:
            client.call("bank", "open", "ada", 1, key="account/ada")
        self.assertEqual(caught.exception.value, "account ada exists")
        with self.assertRaises(errors.FunctionFault) as fault:
            self.echo("panic")
        self.assertTrue(fault.exception.log)
        self.assertRaises(errors.NotFound, client.call, "bank", "rob", key="k")
        with self.assertRaisesRegex(errors.NotFound, "component none; available: .*bank"):
            client.call("none", "open", key="k")

    def test_cross_shard_query_and_dry_run_reach_any_shard(self) -> None:
        client = self.client
        client.call("bank", "open", "far", 5, key="account/far")
        for key in "abcdef":
            self.assertEqual(client.query("bank", "balance", "far", key=key, cross_shard=True), 5)
            ran = client.dry_run("bank", "open", "unopened", 1, key=key, cross_shard=True)
            self.assertEqual(len(ran.writes), 1)

    def test_dry_run_reports_reads_and_writes(self) -> None:
        ran = self.client.dry_run("bank", "open", "dry", 5, key="account/dry")
        self.assertEqual(ran.reads, [(b"account/dry", None)])
        self.assertEqual(ran.writes, [(b"account/dry", (5).to_bytes(8, "little"))])
        self.assertIsNone(self.client.get("account/dry"))
        self.assertRaises(
            errors.FunctionError, self.client.dry_run, "bank", "balance", "dry", key="account/dry"
        )

    def test_subscription_continues_after_a_function_error(self) -> None:
        bank = self.client.component("bank")
        with bank.subscribe.balance("live", key="account/live") as balances:
            self.assertRaises(errors.FunctionError, next, balances)
            bank.open("live", 5, key="account/live")
            self.assertEqual(next(balances), 5)
        self.assertEqual(list(balances), [])

    def test_canceled_wait_does_not_lose_a_live_result(self) -> None:
        async def follow() -> None:
            async with await aspen.connect_async(TICKET) as client:
                balances = client.subscribe("bank", "balance", "late", key="k", cross_shard=True)
                with self.assertRaises(errors.FunctionError):
                    await anext(balances)
                waiting = asyncio.ensure_future(anext(balances))
                await client.get("k")
                # The blocking client keeps the loop from handling the result.
                self.client.call("bank", "open", "late", 7, key="account/late")
                waiting.cancel()
                self.assertEqual(await anext(balances), 7)

        asyncio.run(follow())

    def test_declared_function_needs_no_key(self) -> None:
        section = b"\raspen:routingopen @cross-shard"
        code = Path(COMPONENTS, "bank").read_bytes().replace(b"aspen:routing", b"aspen:ignored")
        code += bytes([0, len(section)]) + section
        self.client.functions.upload("declared", code)
        bank = self.client.component("declared")
        bank.open("declared-py", 5)
        self.assertEqual(bank.balance("declared-py", key="account/declared-py"), 5)
        with self.assertRaisesRegex(errors.InvalidArgument, "does not declare"):
            bank.balance("declared-py")

    def test_signatures_are_refreshed_when_an_alias_changes(self) -> None:
        def component(name: str) -> bytes:
            with open(os.path.join(COMPONENTS, name), "rb") as file:
                return file.read()

        self.assertRaisesRegex(
            TypeError, "expected bytes, not str", self.client.functions.upload, "changing", "text"
        )
        self.client.functions.upload("changing", component("bank"))
        self.assertRaises(
            errors.FunctionError, self.client.query, "changing", "balance", "eve", key="account/eve"
        )
        with aspen.connect(TICKET) as other:
            other.functions.upload("changing", component("echo"), allow_breaking=True)
        self.assertRaises(errors.FunctionFault, self.client.query, "changing", "panic", key="k")

    def test_values_round_trip(self) -> None:
        low = {
            "a": -(2**7),
            "b": 0,
            "c": -(2**15),
            "d": 0,
            "e": -(2**31),
            "f": 0,
            "g": -(2**63),
            "h": 0,
        }
        high = {"a": 127, "b": 255, "c": 2**15 - 1, "d": 2**16 - 1, "e": 2**31 - 1, "f": 2**32 - 1}
        high |= {"g": 2**63 - 1, "h": 2**64 - 1}
        others = {
            "truth": True,
            "letter": "\u00e9",
            "text": "\U0001f600",
            "single": 0.5,
            "double": 1e300,
            "bytes": b"\xff",
        }
        for function, value in [
            ("numbers", low),
            ("numbers", high),
            ("others", others),
            ("rights", {"read", "grant-all"}),
            ("figure", ("dot", {"x": 1.0, "y": -0.0})),
            ("figure", ("painted", ("red", []))),
            ("figure", "nothing"),
            ("raw", bytes(range(256))),
            ("points", [{"x": 1.0, "y": 2.0}] * 3),
            ("nested", None),
            ("nested", Some(None)),
            ("nested", Some(["a", None])),
        ]:
            self.assertEqual(self.echo(function, value), value)
        self.assertEqual(self.echo("colors", "red", ["blue"]), ["blue", "red"])

    def test_typed_client_accepts_and_returns_typed_values(self) -> None:
        echo = Echo(self.client)
        self.assertEqual(echo.points([{"x": 1.0, "y": 2.0}], key="k", query=True)[0]["y"], 2.0)
        self.assertEqual(echo.figure(("painted", ("red", [])), key="k"), ("painted", ("red", [])))
        keywords, choice = echo.keywords(
            {"type": "a", "self": True, "async": None}, "none", key="k", cross_shard=True
        )
        self.assertEqual((keywords["type"], choice), ("a", "none"))
        with self.assertRaises(errors.FunctionError) as caught:
            echo.check(5, ("too-much", 1), key="k")
        self.assertEqual(caught.exception.value, ("too-much", 1))
        with self.assertRaises(TypeError):
            echo.points(1, key="k")  # type: ignore[arg-type]

    def test_nested_results_round_trip(self) -> None:
        given = ([Ok(7), Err(Ok())], Err("why"), Ok(1))
        self.assertEqual(self.echo("results", *given), given)

    def test_objects_with_the_fields_are_records(self) -> None:
        self.assertEqual(self.echo("points", [Point(1, 2)]), [{"x": 1.0, "y": 2.0}])

    def test_mappings_and_numbers_of_other_libraries_are_values(self) -> None:
        class Seven:
            def __index__(self) -> int:
                return 7

        points = [MappingProxyType({"x": Fraction(1, 2), "y": 2}), SimpleNamespace(x=0.5, y=2)]
        self.assertEqual(self.echo("points", points), [{"x": 0.5, "y": 2.0}] * 2)
        self.assertEqual(
            self.echo("numbers", dict.fromkeys("abcdefgh", Seven())), dict.fromkeys("abcdefgh", 7)
        )

    def test_value_that_would_lose_data_is_rejected(self) -> None:
        cases: list[tuple[type[Exception], str, list[Any]]] = [
            (TypeError, "a set of str, not dict", ["rights", {"read": False}]),
            (TypeError, "a sequence, not dict", ["colors", "red", {"blue": 1}]),
            (TypeError, "a sequence, not set", ["colors", "red", {"blue", "red"}]),
            (
                ValueError,
                "unknown field z",
                ["points", [make_dataclass("Space", ["x", "y", "z"])(1, 2, 3)]],
            ),
            (
                TypeError,
                "the field async",
                ["keywords", SimpleNamespace(type="a", self=True, asinc="b"), "none"],
            ),
        ]
        for error, words, call in cases:
            with self.subTest(words):
                self.assertRaisesRegex(error, words, self.echo, *call)

    def test_conversion_error_includes_the_path(self) -> None:
        def rejected(error: type[Exception], words: str, function: str, *args: object) -> None:
            with self.assertRaises(error) as caught:
                self.echo(function, *args)
            self.assertIn(words, str(caught.exception))

        numbers = dict.fromkeys("abcdefgh", 0)
        rejected(
            OverflowError, "numbers: b: 256 is out of range for u8", "numbers", numbers | {"b": 256}
        )
        rejected(
            TypeError, "numbers: a: expected int (s8), not bool", "numbers", numbers | {"a": True}
        )
        rejected(TypeError, "h: expected int (u64), not float", "numbers", numbers | {"h": 1.0})
        rejected(ValueError, "field h is missing", "numbers", {key: 0 for key in "abcdefg"})
        rejected(ValueError, "unknown field i", "numbers", numbers | {"i": 0})
        rejected(TypeError, "expected bytes, not list", "raw", [1, 2])
        rejected(TypeError, "points: expected a sequence, not str", "points", "ab")
        rejected(ValueError, "unknown case pink", "colors", "pink", [])
        rejected(ValueError, "case dot requires a value", "figure", "dot")
        rejected(TypeError, "Some(value) or None", "nested", ["a"])
        rejected(TypeError, "expected 1 arguments, got 2", "raw", b"", b"")
        rejected(TypeError, "expected 2 arguments, got 0", "check")
        self.assertEqual(self.echo("check", 7), 7)
        nan = self.echo("points", [{"x": math.nan, "y": math.inf}])
        self.assertTrue(math.isnan(nan[0]["x"]) and nan[0]["y"] == math.inf)  # type: ignore[index]


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_watch_delivers_concurrent_writes(self) -> None:
        async with await aspen.connect_async(TICKET) as client:
            watch = await client.watch("async/")
            await asyncio.gather(*[client.put(f"async/{number}", "x") for number in range(500)])
            received: set[bytes] = set()
            async for changes in watch:
                received |= {change.key for change in changes.changes}
                if len(received) == 500:
                    break
            self.assertIsNotNone(watch.token)
            self.assertEqual(len([item async for item in client.scan("async/")]), 500)

            async def add(t: aspen.AsyncTransaction) -> int:
                count = int(await t.get("async-count") or 0) + 1
                t.put("async-count", str(count))
                return count

            counts = await asyncio.gather(*[client.transact(add) for _ in range(20)])
            self.assertEqual(sorted(counts), list(range(1, 21)))

    async def test_typed_client_is_awaited(self) -> None:
        async with await aspen.connect_async(TICKET) as client:
            self.assertEqual(
                await AsyncEcho(client).colors("red", ["blue"], key="k"), ["blue", "red"]
            )

    async def test_canceled_waits_lose_no_changes(self) -> None:
        async with await aspen.connect_async(TICKET) as client:
            watch = await client.watch("waits/")
            received: list[bytes] = []

            async def write() -> None:
                for number in range(100):
                    await client.put(f"waits/{number}", "x")

            writes = asyncio.ensure_future(write())
            while len(received) < 100:
                try:
                    changes = await asyncio.wait_for(anext(watch), 0.002)
                except asyncio.TimeoutError:
                    continue
                received += [change.key for change in changes.changes]
            await writes
            self.assertEqual(
                sorted(received), sorted(f"waits/{number}".encode() for number in range(100))
            )

    async def test_canceled_operation_leaves_the_client_usable(self) -> None:
        async with await aspen.connect_async(TICKET) as client:
            watch = await client.watch("nothing/")
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(watch), 0.05)
            await client.put("after", "1")


class Cancellation(unittest.IsolatedAsyncioTestCase):
    """An open watch has a background task for each shard, so the number of tasks shows a leak."""

    WATCHES = 100

    async def asyncSetUp(self) -> None:
        self.client = await aspen.connect_async(TICKET)
        self.addAsyncCleanup(self.client.close)

    async def open_watches(self) -> list[aspen.AsyncWatch]:
        gc.collect()
        self.idle = _aspen.running_tasks()
        watches = await asyncio.gather(*[self.client.watch("quiet/") for _ in range(self.WATCHES)])
        self.assertGreater(_aspen.running_tasks(), self.idle + self.WATCHES)
        return watches

    async def assert_watches_stop(self) -> None:
        # Shorter than the 30 s long-poll timeout, which would also stop the tasks.
        deadline = time.monotonic() + 25
        while _aspen.running_tasks() > self.idle + self.WATCHES // 2:
            self.assertLess(time.monotonic(), deadline, "the watches are still polling")
            await asyncio.sleep(0.01)

    async def test_canceled_watch_stops_polling(self) -> None:
        async def view(watch: aspen.AsyncWatch) -> None:
            async for _ in watch:
                pass

        tasks = [asyncio.create_task(view(watch)) for watch in await self.open_watches()]
        await asyncio.sleep(0)
        self.assertTrue(all([task.cancel() for task in tasks]))
        await asyncio.wait(tasks)
        del tasks
        gc.collect()
        await self.assert_watches_stop()

    async def test_closed_watch_stops_polling_and_ends_its_iteration(self) -> None:
        watches = await self.open_watches()
        waiting = asyncio.ensure_future(anext(watches[0], None))
        await asyncio.sleep(0)
        for watch in watches[::2]:
            async with watch:
                pass
        for watch in watches[1::2]:
            async with contextlib.aclosing(watch):
                pass
        self.assertIsNone(await waiting)
        self.assertEqual([changes async for changes in watches[1]], [])
        await self.assert_watches_stop()

    async def test_consumer_never_acknowledges_an_unseen_change(self) -> None:
        await self.client.put("{unseen}a", "1")
        async with await self.client.consumer("unseen", "{unseen}", start="start") as consumer:
            # Discard a result, as a cancellation does if it races with the delivery.
            await consumer._inner.recv(0, consumer._loop)
            with self.assertRaisesRegex(errors.FailedPrecondition, "pending"):
                await consumer.commit()
            self.assertEqual((await anext(consumer)).changes[0].key, b"{unseen}a")
            await consumer.commit()
        with self.assertRaises(errors.Closed):
            await consumer.commit()

    async def test_concurrent_waits_get_different_changes(self) -> None:
        async with await self.client.watch("{shared}") as watch:
            both = asyncio.gather(anext(watch), anext(watch))
            for key in ["{shared}a", "{shared}b"]:
                await self.client.put(key, "1")
            self.assertEqual(
                {changes.changes[0].key for changes in await both}, {b"{shared}a", b"{shared}b"}
            )

    async def test_interrupted_scan_releases_its_view(self) -> None:
        await asyncio.gather(
            *[self.client.put(f"views/{number}", "x" * 500_000) for number in range(12)]
        )
        tracebacks = []
        # A shard holds 16 views at a time.
        for _ in range(20):
            scan = self.client.scan("views/", at="snapshot")
            await anext(scan)
            try:
                await scan.athrow(asyncio.CancelledError())
            except asyncio.CancelledError as error:
                tracebacks.append(error)
        self.assertEqual(len(tracebacks), 20)

    def test_watch_is_closed_from_another_thread(self) -> None:
        with aspen.connect(TICKET) as client, client.watch("quiet/") as watch:
            threading.Thread(target=watch.close).start()
            self.assertEqual(list(watch), [])


class Processes(unittest.TestCase):
    def run_python(self, text: str) -> subprocess.Popen[str]:
        pipe = subprocess.PIPE
        return subprocess.Popen([sys.executable, "-c", text], stdout=pipe, stderr=pipe, text=True)

    def test_forked_process_must_reconnect(self) -> None:
        text = """
import aspen, os
client = aspen.connect(os.environ["ASPEN_CONNECT"])
client.put("fork", "1")
watch = client.watch("fork")
if os.fork() == 0:
    for use in [lambda: client.get("fork"), lambda: next(watch)]:
        try:
            use()
        except aspen.errors.Closed as error:
            print(error, flush=True)
    print(aspen.connect(os.environ["ASPEN_CONNECT"]).get("fork").value, flush=True)
    os._exit(0)
os.wait()
print(client.get("fork").value)
"""
        output, errors = self.run_python(text).communicate(timeout=60)
        self.assertEqual(errors, "")
        self.assertEqual(output.count("was forked"), 2)
        self.assertEqual(output.count("b'1'"), 2)

    def test_interpreter_exits_with_requests_in_flight(self) -> None:
        text = """
import aspen, asyncio, os
async def main():
    client = await aspen.connect_async(os.environ["ASPEN_CONNECT"])
    tasks = [asyncio.ensure_future(client.put(f"exit/{n}", "x")) for n in range(500)]
    await asyncio.sleep(0)
    print("begun")
asyncio.run(main())
"""
        process = self.run_python(text)
        output, errors = process.communicate(timeout=60)
        self.assertEqual((process.returncode, output, errors), (0, "begun\n", ""))

    def test_interrupt_ends_a_wait(self) -> None:
        text = """
import aspen, os
watch = aspen.connect(os.environ["ASPEN_CONNECT"]).watch("never/")
print("waits", flush=True)
next(watch)
"""
        process = self.run_python(text)
        assert process.stdout is not None and process.stderr is not None
        self.assertEqual(process.stdout.readline(), "waits\n")
        time.sleep(0.2)
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=60)
        self.assertIn("KeyboardInterrupt", errors)


if __name__ == "__main__":
    unittest.main()
