"""What the log entry gives a call: revision, timestamp, random seed and caller.

Every replica sees the same values. In a test they come from `aspen_guest.testing.Harness`.
"""

from functools import cache
from random import Random

from wit_world.imports import context as _host

from ._arguments import wrong_type


def revision() -> int:
    """Returns the revision that this call's writes will have. Faults in a cross-shard call."""
    return _host.revision()


def time_ms() -> int:
    """Returns the entry time: milliseconds since 1970-01-01 UTC, stamped by the leader, never going back."""
    return _host.time_ms()


def seed() -> int:
    """Returns a random number of 64 bits that the leader drew for this entry."""
    return _host.seed()


@cache
def random() -> Random:
    """Returns the call's random generator, the same object each time.

    It derives from `seed`, as `random`, `secrets`, `uuid` and `os.urandom` do. Anyone who can read
    the log can compute the values, so none of them is a secret.
    """
    return Random()


def caller() -> bytes:
    """Returns the caller: an ed25519 public key of 32 bytes; all zero inside the node's own process."""
    return _host.caller()


def principal() -> str | None:
    """Returns the name that the access list gives the caller; None if no access list has the caller."""
    return _host.principal()


def roles() -> list[str]:
    """Returns the roles of the caller's principal, in order."""
    return _host.roles()


def log(line: str) -> None:
    """Logs a line for the operator of this node. A node keeps the first 64 lines of a call, 256 bytes of each."""
    if not isinstance(line, str):
        raise wrong_type("line", "str", line)
    # A lone surrogate would trap.
    _host.log(line.encode(errors="backslashreplace").decode())
