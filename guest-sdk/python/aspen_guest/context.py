"""The facts that the log entry gives a call: revision, time, chance, caller.

Every replica sees the same. In a native test the values come from `aspen_guest.testing.Harness`.
"""

from random import Random

from wit_world.imports import context as _host


def revision() -> int:
    """Returns the revision that this call's writes will have."""
    return _host.revision()


def time_ms() -> int:
    """Returns the entry time: milliseconds since 1970-01-01 UTC, stamped by the leader, never going back."""
    return _host.time_ms()


def seed() -> int:
    """Returns a random number of 64 bits that the leader drew for this entry. Derive all chance from it."""
    return _host.seed()


def random() -> Random:
    """Returns a source of chance that begins with `seed`. Nothing drawn is a secret.

    The module `random` draws the same in every call: its state is that of the build.
    """
    return Random(seed())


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
    _host.log(line)
