"""Connects Python's standard library to the log entry instead of an operating system.

The component has no WASI: a system call traps, and a trap has no message. This module replaces the
functions that would make one. During a call:

- clocks return the entry's timestamp, and random sources derive from the entry's seed;
- standard output and standard error go to the call log;
- files, sockets and imports that need a file raise an exception.

Top-level code runs once, during the build, and still sees the real system.

Out of scope: C code that makes system calls itself, such as SQLite's `current_date`.
"""

import gc
import io
import os
import posix
import random
import sys
import time
from _sha3 import shake_128
from collections.abc import Callable
from datetime import UTC, date, datetime, tzinfo
from functools import partial
from typing import Any

from . import context

# The functions of `posix` that make no system call.
_PURE = "cpu_count fspath getcwd getcwdb getpid putenv strerror uname unsetenv".split()

_in_call = False
_draws = 0
# Generators that were seeded from the system during the build. Every call starts from a snapshot
# of the build, so each would repeat the same numbers in every call.
_unseeded: dict[int, random.Random] = {}

installed = ""
"""The modules of the packages in requirements.txt, each between two newlines."""
missed_imports: list[ModuleNotFoundError] = []
"""The call's failed imports of such modules. A library may catch one, and skip part of its work."""
# The modules that the build has looked for. If one is missing, the application expects that.
_tried: set[str] = set()


def begin_call() -> None:
    """Switches from the build to the call. The host undoes this after each call."""
    global _in_call
    _in_call = True
    for generator in _unseeded.values():
        generator.seed()


def flush_output() -> None:
    """Logs output that does not end in a newline."""
    _stdout.end_line()
    _stderr.end_line()


def _replace(modules: list[Any], name: str, during_call: Callable[..., Any]) -> None:
    during_build = getattr(modules[0], name)

    def either(*args: Any, **named: Any) -> Any:
        return (during_call if _in_call else during_build)(*args, **named)

    either.__name__ = either.__qualname__ = name
    for module in modules:
        # Like a built-in, it must not bind `self` as a class attribute: `logging` relies on that.
        setattr(module, name, staticmethod(either))


def _install_clocks() -> None:
    for clock in ("time", "monotonic", "perf_counter", "process_time", "clock_gettime"):
        _replace([time], clock, lambda *_: context.time_ms() / 1000)
        _replace([time], clock + "_ns", lambda *_: context.time_ms() * 1_000_000)

    def default_to_now(convert: Callable[[float], Any]) -> Callable[..., Any]:
        return lambda seconds=None: convert(time.time() if seconds is None else seconds)

    for name in ("gmtime", "localtime", "ctime"):
        _replace([time], name, default_to_now(getattr(time, name)))
    asctime, strftime = time.asctime, time.strftime
    _replace([time], "asctime", lambda at=None: asctime(at or time.localtime()))
    _replace([time], "strftime", lambda pattern, at=None: strftime(pattern, at or time.localtime()))

    def sleep(_seconds: float) -> None:
        raise RuntimeError("sleep is not available: the clock does not advance during a call")

    _replace([time], "sleep", sleep)

    def now(cls: type[datetime], tz: tzinfo | None = None) -> datetime:
        return cls.fromtimestamp(time.time(), tz)

    def utcnow(cls: type[datetime]) -> datetime:
        return now(cls, UTC).replace(tzinfo=None)

    def today(cls: type[date]) -> date:
        return cls.fromtimestamp(time.time())

    # These C types read the clock directly and refuse `setattr`, so write to their dictionaries.
    # A subclass in their place would break `isinstance` and `type(x) is datetime` in libraries.
    for owner, method in ((datetime, now), (datetime, utcnow), (date, today)):
        gc.get_referents(owner.__dict__)[0][method.__name__] = classmethod(method)
    sys._clear_internal_caches()


def _install_randomness() -> None:
    def urandom(size: int) -> bytes:
        global _draws
        if size < 0:
            raise ValueError("negative argument not allowed")
        _draws += 1
        # The revision is not mixed in, because a cross-shard call has none.
        return shake_128(b"%d %d %d" % (context.seed(), context.time_ms(), _draws)).digest(size)

    _replace([posix, os], "urandom", urandom)
    random._urandom = os.urandom
    seed_with = random.Random.seed

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        if not _in_call:
            _unseeded.pop(id(self), None)
            if a is None:
                _unseeded[id(self)] = self
        seed_with(self, int.from_bytes(os.urandom(32)) if a is None else a, version)

    random.Random.seed = seed
    random.seed = random._inst.seed
    random.seed()


class _LogStream(io.TextIOBase):
    """Sends each line to the call log."""

    encoding = "utf-8"

    def __init__(self, during_build: Any) -> None:
        self._during_build = during_build
        self._pending = ""

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        if not _in_call:
            return self._during_build.write(text)
        *lines, self._pending = (self._pending + text).split("\n")
        for line in lines:
            context.log(line)
        return len(text)

    def end_line(self) -> None:
        if self._pending:
            self.write("\n")


class _LateImports:
    """An import finder that runs before the file system finder."""

    @staticmethod
    def find_spec(name: str, _path: Any = None, _target: Any = None) -> None:
        if not _in_call:
            _tried.add(name)
            return
        remedy = f"add `import {name}` at the top of app.py"
        error = ModuleNotFoundError(f"{name} was not imported by the build: {remedy}", name=name)
        if name not in _tried and f"\n{name}\n" in installed:
            missed_imports.append(error)
        raise error


def _refuse(operation: str, *args: Any, **_named: Any) -> None:
    target = repr(args[0]) if args else ""
    raise PermissionError(f"{operation}({target}): a function has no files and no network")


def _audit(event: str, args: tuple[Any, ...]) -> None:
    if not _in_call:
        return
    if event == "open" or event == "sqlite3.connect" and args[0] != ":memory:":
        _refuse(event, *args)
    if event.startswith("socket."):
        _refuse(event)


def _install_refusals() -> None:
    for name, function in list(vars(posix).items()):
        if type(function) is type(len) and name not in _PURE and not name.startswith("_"):
            _replace([posix, os], name, partial(_refuse, f"os.{name}"))
    sys.addaudithook(_audit)
    # Built-in and frozen modules need no file, and their finders come first.
    sys.meta_path.insert(-1, _LateImports)


_install_clocks()
_install_randomness()
_install_refusals()
sys.stdout = sys.__stdout__ = _stdout = _LogStream(sys.stdout)
sys.stderr = sys.__stderr__ = _stderr = _LogStream(sys.stderr)
sys.stdin = io.StringIO()
