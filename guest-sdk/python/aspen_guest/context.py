"""Call metadata from the log entry: revision, timestamp, random seed and caller.

Every replica sees the same values. In tests, they are set on the `Harness`.
"""

from datetime import datetime
from functools import cache
from random import Random

from wit_world.imports import context as _host

from ._arguments import wrong_type
from ._scalars import from_micros


def revision() -> int:
    """Returns the revision that this call's writes will have. Faults in a cross-shard call."""
    return _host.revision()


def time_ms() -> int:
    """Returns the leader-assigned timestamp in Unix milliseconds. It never decreases."""
    return _host.time_ms()


def now() -> datetime:
    """Returns `time_ms` as a `datetime` in UTC."""
    return from_micros(_host.time_ms() * 1000)


def seed() -> int:
    """Returns the 64-bit random seed that the leader generated for this log entry."""
    return _host.seed()


@cache
def random() -> Random:
    """Returns the call's random generator, the same object each time.

    It derives from `seed`, as `random`, `secrets`, `uuid` and `os.urandom` do. Anyone who can read
    the log can compute the values, so none of them is a secret.
    """
    return Random()


def caller() -> bytes:
    """Returns the caller's 32-byte ed25519 public key, or all zeros for an in-process call."""
    return _host.caller()


def principal() -> str | None:
    """Returns the caller's principal name, if the caller is in the access list."""
    return _host.principal()


def roles() -> list[str]:
    """Returns the caller's roles, sorted by name."""
    return _host.roles()


def log(line: str) -> None:
    """Writes a line to the call log.

    A node keeps the first 64 lines of each call and truncates them to 256 bytes.
    """
    if not isinstance(line, str):
        raise wrong_type("line", "str", line)
    # A lone surrogate would trap.
    _host.log(line.encode(errors="backslashreplace").decode())
