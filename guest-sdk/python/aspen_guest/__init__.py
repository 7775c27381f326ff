"""The Python SDK for Aspen functions.

A function runs inside the replicated state machine, next to the data. `mutation` and `query` export
one. `Table` stores typed rows with indexes; `store` reads and writes keys; `context` provides the
timestamp, random seed and caller; `timers` calls an export later.

`raise Err(value)` discards the call's writes and returns the value to the caller as an error, as
does a `TableError` if the error type is `str`. Any other exception faults the call, and its
traceback is written to the call log.
"""

import sys

if sys.platform == "wasi":
    # Imported first, so that no module captures the system clock or random source.
    from . import _sandbox  # noqa: F401

from componentize_py_types import Err

from . import context, store, timers
from .functions import mutation, query
from .keys import Key, parts
from .tables import F32, S8, S16, S32, U8, U16, U32, U64, Digits, Table, TableError, any_of

__all__ = [
    "mutation", "query", "Err", "context", "store", "timers", "Key", "parts",
    "Table", "TableError", "any_of",
    "Digits", "F32", "S8", "S16", "S32", "U8", "U16", "U32", "U64",
]  # fmt: skip

# The bindings make `Err` a frozen dataclass. `contextlib` assigns `__traceback__`, so an `Err`
# raised inside a `@contextmanager` block would turn into a `FrozenInstanceError`.
Err.__setattr__ = BaseException.__setattr__  # type: ignore[method-assign]
