"""Exceptions: one subclass of :class:`AspenError` for each error kind.

Only :class:`OutcomeUnknown` can follow a write that was applied. An argument that cannot be
converted raises ``TypeError``, ``ValueError`` or ``OverflowError``.
"""

from __future__ import annotations

from typing import Any


class AspenError(Exception):
    """The base class of all Aspen errors."""


class InvalidArgument(AspenError):
    """An argument is invalid or exceeds a limit."""


class Unavailable(AspenError):
    """The cluster could not be reached in time. Nothing was written, so a retry is safe."""


class NotFound(AspenError):
    """The alias, component, function or lease does not exist."""


class OutcomeUnknown(AspenError):
    """The write may or may not have been applied. Repeat it only with its idempotency key."""


class PermissionDenied(AspenError):
    """The client is not authenticated or does not have the required permission."""


class ResourceExhausted(AspenError):
    """A quota, budget or capacity limit was exceeded."""


class Compacted(AspenError):
    """The requested history is no longer retained. Restart from a new scan."""


class IdempotencyMismatch(AspenError):
    """The idempotency key was already used with different arguments."""


class FailedPrecondition(AspenError):
    """The operation is not possible in the current state; for example, the store is in use."""


class Closed(AspenError):
    """The client, transaction or consumer is closed."""


class Internal(AspenError):
    """An unexpected error that indicates a bug or a version mismatch."""


class Conflict(AspenError):
    """Keys have changed since they were read. Nothing was written."""

    #: The conflicting keys, if known.
    keys: list[bytes]

    def __init__(self, message: str, *, keys: list[bytes] | None = None) -> None:
        super().__init__(message)
        self.keys = keys or []


class FunctionError(AspenError):
    """The function returned an error. Nothing was written."""

    #: The error value that the function returned.
    value: Any

    def __init__(self, message: str, *, value: Any = None) -> None:
        super().__init__(message if value is None else f"{message}: {value}")
        self.value = value


class FunctionFault(AspenError):
    """The function panicked or exceeded a limit, such as its fuel. Nothing was written."""

    #: The function's log lines. The last line gives the cause.
    log: list[str]

    def __init__(self, message: str, *, log: list[str] | None = None) -> None:
        super().__init__(message)
        self.log = log or []
