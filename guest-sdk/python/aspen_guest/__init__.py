"""The Python SDK for Aspen functions.

A function runs inside the replicated state machine, next to the data. `store` reads and writes
keys; `tables` stores typed rows with indexes; `context` provides the timestamp, random seed and
caller. `raise Err(value)` discards the call's writes and returns the value to the caller as an
error, as does a `TableError` if the error type is `string`. Any other exception faults the call,
and its traceback is written to the call log. `timers` calls an export later.
"""

import sys

if sys.platform == "wasi":
    # Imported first, so that no module captures the system clock or random source.
    from . import _sandbox  # noqa: F401

from componentize_py_types import Err

from . import context, store, timers
from .keys import Key, parts

__all__ = ["Err", "Key", "context", "parts", "store", "timers"]

# The bindings make `Err` a frozen dataclass. `contextlib` assigns `__traceback__`, so an `Err`
# raised inside a `@contextmanager` block would turn into a `FrozenInstanceError`.
Err.__setattr__ = BaseException.__setattr__  # type: ignore[method-assign]
