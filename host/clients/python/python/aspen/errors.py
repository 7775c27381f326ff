"""What can go wrong. Every failure of an operation is an :class:`AspenError`.

An argument that an operation cannot take is a ``TypeError``, a ``ValueError`` or an ``OverflowError``.
"""

from __future__ import annotations

from typing import Any


class AspenError(Exception):
    """An operation did not succeed."""


class Unreachable(AspenError):
    """No node answered in time. A write may still be applied, once."""


class OpenError(AspenError):
    """The store in a directory cannot be opened: it is in use, corrupt, or of another version."""


class OutcomeUnknown(AspenError):
    """The session ended during a write, and nobody knows whether it was applied."""


class AccessDenied(AspenError):
    """The ticket's key lacks a permission, or no node knows the key."""


class InvalidRequest(AspenError):
    """A key, a value or another argument is outside of its limits. Nothing was sent."""


class Refused(AspenError):
    """The cluster refused the request. Nothing was written."""


class NotFound(AspenError):
    """There is no such component or function."""


class Compacted(AspenError):
    """Changes that were asked for are not kept any more: begin with a scan."""


class Closed(AspenError):
    """The client is closed, the transaction is over, or the process was forked after the client connected.

    A write that was in progress when the client closed may still have been applied.
    """


class Changed(AspenError):
    """Inside of a transaction: what it read has changed. Let it pass, and the transaction runs again."""


class Conflict(AspenError):
    """Keys have changed since they were read. Nothing was written."""

    #: The keys.
    keys: list[bytes]

    def __init__(self, message: str, *, keys: list[bytes] | None = None) -> None:
        super().__init__(message)
        self.keys = keys or []


class FunctionError(AspenError):
    """The function returned its error case. It wrote nothing."""

    #: What the function returned.
    value: Any

    def __init__(self, message: str, *, value: Any = None) -> None:
        super().__init__(message if value is None else f"{message}: {value}")
        self.value = value


class FunctionFault(AspenError):
    """The function failed: it panicked, or used all its fuel. It wrote nothing."""

    #: The lines that the function logged; the last one tells the cause.
    log: list[str]

    def __init__(self, message: str, *, log: list[str] | None = None) -> None:
        super().__init__(message)
        self.log = log or []
