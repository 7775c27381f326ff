"""Tests gunicorn workers with the cluster in ``ASPEN_CONNECT``: `prefork.py GUNICORN`."""

import contextlib
import http.client
import os
import socket
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path

APPLICATION = """
import aspen, functools, os

connect = lambda: aspen.connect(os.environ["ASPEN_CONNECT"])
at_import = connect()
clients = {
    "/import": lambda: at_import,
    "/lazy": functools.cache(connect),
    "/store": functools.cache(lambda: aspen.open("data")),
}

def application(request, start_response):
    try:
        clients[request["PATH_INFO"]]().put("gunicorn", "1")
        text = "ok"
    except aspen.errors.AspenError as error:
        text = repr(error)
    start_response("200 OK", [])
    yield f"{os.getpid()} {text}\\n".encode()
    # Stay busy until the body arrives, so that the other worker accepts the next request.
    request["wsgi.input"].read()
"""


class Gunicorn(unittest.TestCase):
    def test_workers_connect_at_import(self) -> None:
        with self.serve() as ask:
            self.assertEqual(ask("/import"), ["ok", "ok"])

    def test_preloaded_workers_must_connect_after_the_fork(self) -> None:
        with self.serve("--preload") as ask:
            for answer in ask("/import"):
                self.assertRegex(answer, "^Closed.*was forked.*--preload")
            self.assertEqual(ask("/lazy"), ["ok", "ok"])
            first, second = ask("/store")
            self.assertEqual(first, "ok")
            self.assertRegex(second, "^FailedPrecondition.*is in use")

    @contextlib.contextmanager
    def serve(self, *options: str) -> Iterator[Callable[[str], list[str]]]:
        """Runs two workers, and checks that they shut down cleanly."""
        with tempfile.TemporaryDirectory() as home, socket.create_server(("127.0.0.1", 0)) as port:
            Path(home, "service.py").write_text(APPLICATION)
            args = [sys.argv[1], "service", f"--bind=fd://{port.fileno()}", "--workers=2", *options]
            # A worker that hangs at exit must outlast the wait below.
            args += ["--graceful-timeout=90", "--timeout=90", "--log-level=warning"]
            env = {**os.environ, "HOME": home, "XDG_RUNTIME_DIR": home}
            server = subprocess.Popen(
                args, cwd=home, env=env, pass_fds=[port.fileno()], stderr=subprocess.PIPE, text=True
            )
            try:
                yield lambda path: self.ask_both_workers(port.getsockname()[1], path)
            finally:
                server.terminate()
                _, log = server.communicate(timeout=60)
                self.assertEqual((server.returncode, log), (0, ""))

    def ask_both_workers(self, port: int, path: str) -> list[str]:
        answers = {}
        with contextlib.ExitStack() as stack:
            for _ in range(2):
                connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))
                connection.sendall(f"POST {path} HTTP/1.0\r\nContent-Length: 1\r\n\r\n".encode())
                stack.callback(connection.sendall, b".")
                with http.client.HTTPResponse(connection) as response:
                    response.begin()
                    worker, answer = response.readline().decode().strip().split(" ", 1)
                answers[worker] = answer
        self.assertEqual(len(answers), 2)
        return list(answers.values())


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
