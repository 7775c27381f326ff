"""The module that componentize-py builds: `app.WitWorld`, with each export wrapped.

Guarantees that a call begins with the entry's clock and seed, that its result fits the WIT type,
and that an exception reaches the caller as the cause of the fault, with a traceback in the log.
"""

import abc
import gc
import importlib
import json
import os
import sys
import warnings
from collections.abc import Callable
from typing import Any

import wit_world
from componentize_py_types import Err

from . import _sandbox, context
from ._wit import Function, Type

# A call cannot load modules from disk, but the standard library imports some lazily. If a module on
# the left is loaded, the build preloads those on the right. Each one adds memory, which costs fuel
# in every call.
_LAZY_IMPORTS = {
    "builtins": ["_pylong", "_strptime", "copy", "decimal", "heapq", "warnings"],
    "encodings": [
        f"encodings.{codec}"
        for codec in "ascii cp1252 latin_1 raw_unicode_escape unicode_escape utf_8_sig "
        "utf_16 utf_16_be utf_16_le utf_32 utf_32_be utf_32_le".split()
    ],
    "uuid": ["hashlib"],
}

# The innermost frames and exceptions that are logged. A call's log holds 64 lines.
_FRAMES_MAX = 12
_CAUSES_MAX = 3
# Inspecting all 1,000 frames of a `RecursionError` would use up the call's fuel.
_INSPECTED_FRAMES_MAX = 40

_SDK = os.path.dirname(__file__) + "/"
_PROJECT = os.path.dirname(os.path.dirname(__file__)) + "/"

# The signature of the export that build.py adds to the world.
_MIGRATION = {
    "name": "aspen-migrate",
    "params": [{"ty": {"List": "U8"}}],
    "result": {"Result": [{"List": "U8"}, "String"]},
}

# The coroutines that were dropped without running. CPython only warns of them, through this hook.
_unawaited: list[str] = []
warnings._warn_unawaited_coroutine = lambda coroutine: _unawaited.append(coroutine.__qualname__)


def _export(function: Function, method: Callable[..., Any], tables: Any) -> Callable[..., Any]:
    returns_messages = function.error is not None and function.error.kind == "String"
    table_error = tables.TableError if tables and returns_messages else ()
    params = list(function.params.values())
    lifts = any(it.is_converted for it in params)

    def call(*args: Any) -> Any:
        _sandbox.begin_call()
        try:
            try:
                result = method(*(map(Type.lift, params, args) if lifts else args))
            except Err as error:
                if function.error is None:
                    raise
                function.error.check(error.value, f"error of {function.name}")
                # componentize-py does not recognize a subclass.
                refusal = Err(function.error.lower(error.value))
            except table_error as error:
                refusal = Err(str(error))
            else:
                if _unawaited:
                    raise RuntimeError(f"coroutine {_unawaited[0]} was never awaited")
                function.result.check(result, f"result of {function.name}")
                return function.result.lower(result)
            finally:
                _sandbox.flush_output()
        except BaseException as error:
            _log_fault(error)
            # componentize-py prints the exception and traps. The cause must stay the last line.
            sys.excepthook, sys.stderr = lambda *_: None, None
            raise RuntimeError from None
        raise refusal

    return call


def _frames(error: BaseException) -> list[tuple[str, int, str]]:
    """Returns file, line and function of the innermost frames outside the SDK, outermost first."""
    steps, step = [], error.__traceback__
    while step is not None:
        steps.append(step)
        step = step.tb_next
    frames = []
    for step in steps[-_INSPECTED_FRAMES_MAX:]:
        code = step.tb_frame.f_code
        if not code.co_filename.startswith(_SDK):
            frames.append((code.co_filename, step.tb_lineno, code.co_name))
    return frames


def _message(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "<str() failed>"


def _log_traceback(error: BaseException, causes: int) -> None:
    # Not the `traceback` module: it would add its memory to every call, and has no source to show.
    cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
    if cause is not None and causes > 0:
        _log_traceback(cause, causes - 1)
        context.log(f"{type(cause).__name__}: {_message(cause)}")
    frames = _frames(error)[-_FRAMES_MAX:]
    if frames:
        context.log("Traceback (most recent call last):")
    for file, line, name in frames:
        context.log(f'  File "{file.removeprefix(_PROJECT)}", line {line}, in {name}')


def _log_fault(error: BaseException) -> None:
    _log_traceback(error, _CAUSES_MAX)
    own = [frame for frame in _frames(error) if frame[0].startswith(_PROJECT)]
    place = f" at {own[-1][0].removeprefix(_PROJECT)}:{own[-1][1]}" if own else ""
    context.log(f"failed: {type(error).__name__}{place}: {_message(error)}")


def _no_migration(_rows: bytes) -> bytes:
    raise Err("the component declares no tables")


def _load() -> type:
    # The SDK implements this export, so the app's base class must not require it.
    migration = Function(_MIGRATION)
    delattr(wit_world.WitWorld, migration.name)
    abc.update_abstractmethods(wit_world.WitWorld)
    try:
        world = importlib.import_module("app").WitWorld()
    except ModuleNotFoundError as error:
        error.add_note("a function can import only pure Python packages from requirements.txt")
        raise
    # Not imported here: its memory would cost fuel in apps without tables too.
    tables = sys.modules.get("aspen_guest.tables")
    if tables and (schemas := tables._schemas()):
        with open(_PROJECT + "build/tables.jsonl", "w", encoding="utf-8") as file:
            file.writelines(json.dumps(schema) + "\n" for schema in schemas)
    with open(_PROJECT + "build/functions.json", encoding="utf-8") as file:
        functions = [Function(signature) for signature in json.load(file)]
    methods = {it: getattr(world, it.name) for it in functions}
    methods[migration] = tables._migrate if tables else _no_migration
    exports = {it.name: staticmethod(_export(it, method, tables)) for it, method in methods.items()}
    for module, needed in _LAZY_IMPORTS.items():
        if module in sys.modules:
            for name in needed:
                importlib.import_module(name)
    # Keeps a garbage collection during a call from spending fuel on build-time objects.
    gc.collect()
    _unawaited.clear()
    gc.freeze()
    return type("WitWorld", (), exports)


WitWorld = _load()
