"""The objects that a client gives."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from typing import TypedDict as TypedDict
else:
    # Before Python 3.12 pydantic takes no other one.
    try:
        from typing_extensions import TypedDict
    except ImportError:
        from typing import TypedDict


class Record(NamedTuple):
    """A value with its numbers."""

    #: The value; empty in a scan with ``keys_only``.
    value: bytes
    #: Writes to the key since it was created: 1, 2, ...
    version: int
    #: The revision of the shard that created the key.
    create_revision: int
    #: The revision of the shard that last wrote the key.
    mod_revision: int
    #: The lease with which the key ends, such as ``7:2``.
    lease: str | None


class Item(NamedTuple):
    """A key and its record."""

    key: bytes
    record: Record


class Written(NamedTuple):
    """A write that is durable on a majority."""

    version: int
    #: The revision of the key's shard.
    revision: int


class Change(NamedTuple):
    """The change of one key."""

    key: bytes
    #: The record before; ``None`` if the key did not exist, or if it was not asked for.
    before: Record | None
    #: The record after; ``None`` if the key was removed.
    after: Record | None


class ChangeSet(NamedTuple):
    """The changes of one commit on one shard."""

    shard: int
    revision: int
    #: The commit time, in milliseconds since 1970.
    time_ms: int
    changes: list[Change]


class DryRun(NamedTuple):
    """Everything that a call would do."""

    #: What the function returned.
    value: Any
    #: The keys that the function read, and their versions; 0 if a key does not exist.
    reads: list[tuple[bytes, int]]
    #: The keys that the function wrote, and their values; ``None`` if it removed the key, or changed only its time to live.
    writes: list[tuple[bytes, bytes | None]]
    #: The lines that the function logged.
    log: list[str]


class _Box:
    """A value in a case."""

    __match_args__ = ("value",)

    def __init__(self, value: Any = None) -> None:
        self.value = value

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and other.value == self.value

    def __hash__(self) -> int:
        return hash((type(self).__name__, self.value))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.value!r})"


class Some(_Box):
    """A value of an option inside of another option."""


class Ok(_Box):
    """The good case of a ``result`` inside of another value."""


class Err(_Box):
    """The error case of a ``result`` inside of another value."""
