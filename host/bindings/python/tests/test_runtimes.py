"""Tests forks, event loops and the optional package, with the cluster in ``ASPEN_CONNECT``."""

import asyncio
import multiprocessing
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import aspen
from aspen import _aspen, errors

TICKET = os.environ["ASPEN_CONNECT"]

# A wait of this many seconds counts as a hang.
TIMEOUT = 60


def connect_and_put(key: str) -> int:
    with aspen.connect(TICKET) as client:
        return client.put(key, "1").version


def open_and_put(directory: str) -> int:
    with aspen.open(directory) as client:
        return client.put("a", "1").version


class EventLoops(unittest.TestCase):
    def test_client_and_watch_outlive_their_loop(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            for opening in aspen.connect_async(TICKET), aspen.open_async(directory):
                client = asyncio.run(opening)
                watch = asyncio.run(client.watch("loops/a"))
                with self.assertRaises(asyncio.TimeoutError):
                    asyncio.run(asyncio.wait_for(anext(watch), 0.01))
                asyncio.run(asyncio.wait_for(client.put("loops/a", "1"), TIMEOUT))
                changes = asyncio.run(asyncio.wait_for(anext(watch), TIMEOUT)).changes
                self.assertEqual([change.key for change in changes], [b"loops/a"])
                asyncio.run(client.close())

    def test_loops_in_threads_share_a_client(self) -> None:
        client = asyncio.run(aspen.connect_async(TICKET))
        all_running = threading.Barrier(4, timeout=TIMEOUT)

        async def put() -> list[int]:
            all_running.wait()
            return [(await client.put("loops/b", "1")).version for _ in range(25)]

        def run(_: int) -> list[int]:
            # Debug mode detects a future that is completed on the wrong thread.
            return asyncio.run(asyncio.wait_for(put(), TIMEOUT), debug=True)

        with ThreadPoolExecutor(4) as threads:
            versions = [version for part in threads.map(run, range(4)) for version in part]
        self.assertEqual(sorted(versions), list(range(1, 101)))
        with self.assertRaisesRegex(RuntimeError, "no running event loop"):
            client.get("loops/b").send(None)
        asyncio.run(client.close())


class CallingThread(unittest.TestCase):
    def test_background_work_continues_beside_calls_that_never_wait(self) -> None:
        with aspen.connect(TICKET) as client:
            watches = [client.watch("caller/") for _ in range(20)]

            def reread(transaction: aspen.Transaction) -> None:
                transaction.get("caller/a")
                tasks = _aspen.running_tasks()
                deadline = time.monotonic() + 25
                # The task of a dropped watch ends only if some thread runs it.
                while watches or _aspen.running_tasks() > tasks - 20:
                    del watches[-1:]
                    transaction.get("caller/a")
                    self.assertLess(time.monotonic(), deadline)

            client.transact(reread)

    def test_thread_with_a_small_stack_can_connect(self) -> None:
        # This is the default size with musl.
        before = threading.stack_size(128 << 10)
        try:
            with ThreadPoolExecutor(1) as threads:
                self.assertEqual(threads.submit(connect_and_put, "caller/b").result(TIMEOUT), 1)
        finally:
            threading.stack_size(before)


class Processes(unittest.TestCase):
    def test_every_start_method_can_connect(self) -> None:
        with aspen.connect(TICKET) as client, client.watch("pool/") as watch:
            for method in "fork", "forkserver", "spawn":
                key = f"pool/{method}"
                with multiprocessing.get_context(method).Pool(2) as pool:
                    versions = pool.map_async(connect_and_put, [key, key]).get(TIMEOUT)
                    with self.assertRaisesRegex(TypeError, "cannot pickle .*Client"):
                        pool.apply_async(client.get, [key]).get(TIMEOUT)
                self.assertEqual(sorted(versions), [1, 2])
                self.assertEqual([next(watch).changes[0].key for _ in versions], [key.encode()] * 2)

    def test_forked_child_neither_opens_nor_locks_a_store(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            client = aspen.open(directory)
            with multiprocessing.get_context("fork").Pool(1) as pool:
                client.close()
                with self.assertRaisesRegex(errors.FailedPrecondition, "forked process"):
                    pool.apply_async(open_and_put, [directory]).get(TIMEOUT)
                # The child still has copies of the store's file descriptors.
                self.assertEqual(open_and_put(directory), 1)
            with multiprocessing.get_context("spawn").Pool(1) as pool:
                self.assertEqual(pool.apply_async(open_and_put, [directory]).get(TIMEOUT), 2)


class OptionalPackage(unittest.TestCase):
    def test_client_works_alone_and_names_the_missing_package(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "aspen").symlink_to(Path(aspen.__file__).parent)
            text = f"import aspen; print(aspen.connect({TICKET!r}).get('alone')); aspen.open('db')"
            args = [sys.executable, "-BES", "-c", text]
            done = subprocess.run(args, cwd=directory, capture_output=True, timeout=TIMEOUT)
            self.assertEqual(done.stdout, b"None\n")
            self.assertRegex(done.stderr, b"FailedPrecondition: .* the aspen-embedded package")
            self.assertEqual(os.listdir(directory), ["aspen"])

    def test_incompatible_library_is_rejected(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            library = Path(directory, "library.so")
            with mock.patch("aspen_embedded.LIBRARY", library):
                library.write_text("not a library")
                with self.assertRaisesRegex(errors.FailedPrecondition, "cannot load .*library.so"):
                    aspen.open(directory)
                source = b'const char *aspen_embedded_version(void) { return "0.0.7"; }'
                args = ["cc", "-shared", "-fPIC", "-o", str(library), "-xc", "-"]
                subprocess.run(args, input=source, check=True)
                with self.assertRaisesRegex(errors.FailedPrecondition, "is 0.0.7; install version"):
                    aspen.open(directory)
