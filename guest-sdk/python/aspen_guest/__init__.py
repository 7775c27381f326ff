"""The Python SDK for Aspen functions.

A function runs inside the replicated state machine, next to the data. `store` has the keys of its
shard; `context` has the timestamp, the random seed and the caller. `raise Err("why")` returns an
error: nothing is written, and the caller gets the value. Any other exception ends the call with a
fault that names the exception, and its traceback goes to the call log.
"""

import sys

if sys.platform == "wasi":
    # First, so that no other module keeps a reference to the system's clock or random source.
    from . import _sandbox  # noqa: F401

from componentize_py_types import Err

from . import context, store
from .keys import Key, parts

__all__ = ["Err", "Key", "context", "parts", "store"]

# The bindings make `Err` a frozen dataclass. `contextlib` assigns `__traceback__`, so an `Err`
# raised inside a `@contextmanager` block would turn into a `FrozenInstanceError`.
Err.__setattr__ = BaseException.__setattr__  # type: ignore[method-assign]
