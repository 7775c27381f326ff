"""The module that componentize-py builds: the application's functions, each of them wrapped.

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
from dataclasses import replace
from itertools import zip_longest
from typing import Any

import wit_world
from componentize_py_types import Err

from . import _heap, _sandbox, context, tables
from ._derive import World, declared_functions
from ._types import Function, Type, export_key, exports
from ._values import check, conversion, unchanged
from ._wit import check_method, method_name, written_function
from .functions import _declared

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

_MISSING_STANDARD_MODULE = """\
a function lacks this part of the standard library. If a package imports a module such as ssl
without needing it, first run: sys.modules["ssl"] = types.ModuleType("ssl")"""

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

# The result of the call. Freeing it would cost fuel, and the host resets the memory anyway.
_kept: list[Any] = []

# The number of new containers after which CPython looks for cycles. With the default of 2,000, it
# would traverse a long result many times.
_GC_THRESHOLD = 50_000

# The coroutines that were dropped without running. CPython only warns of them, through this hook.
_unawaited: list[str] = []
warnings._warn_unawaited_coroutine = lambda coroutine: _unawaited.append(coroutine.__qualname__)


def _export(function: Function, bound: Function, code: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a function. `bound` is its signature with the classes of the bindings."""
    pairs = zip(bound.params.values(), function.params.values())
    lifts = [conversion(source, target, is_result=False) for source, target in pairs]
    has_lifts = any(lift is not unchanged for lift in lifts)
    lower_result = _lowering(function.result, bound.result, f"result of {function.name}")
    lower_error: Any = None
    table_error: Any = ()
    own_errors: tuple[type[Exception], ...] = ()
    if function.error and bound.error:
        lower_error = _lowering(function.error, bound.error, f"error of {function.name}")
        table_error = tables.TableError if function.error.kind == "String" else ()
        # An error whose class is an exception may be raised without `Err`.
        classes = [it for it in (function.error.cls, *function.error.members) if type(it) is type]
        own_errors = tuple(it for it in classes if issubclass(it, Exception))

    def call(*args: Any) -> Any:
        _sandbox.begin_call()
        try:
            try:
                if has_lifts:
                    args = tuple([lift([arg])[0] for lift, arg in zip(lifts, args)])
                result = code(*args)
            except Err as error:
                if lower_error is None:
                    raise
                # componentize-py does not recognize a subclass.
                refusal = Err(lower_error(error.value))
            except own_errors as error:
                refusal = Err(lower_error(error))
            except table_error as error:
                refusal = Err(str(error))
            else:
                if _unawaited:
                    raise RuntimeError(f"coroutine {_unawaited[0]} was never awaited")
                return lower_result(result)
            finally:
                _sandbox.flush_output()
                if _sandbox.missed_imports:
                    raise _sandbox.missed_imports[0]
        except BaseException as error:
            _log_fault(error)
            # componentize-py prints the exception and traps. The cause must stay the last line.
            sys.excepthook, sys.stderr = lambda *_: None, None
            raise RuntimeError from None
        raise refusal

    return call


def _lowering(ty: Type, bound: Type, path: str) -> Callable[[Any], Any]:
    """Returns a function that checks a value, and converts it to the classes of the bindings."""
    convert = conversion(ty, bound, is_result=True)

    def lower(value: Any) -> Any:
        values = [value]
        check(ty, values, path)
        converted = convert(values)
        _kept.append((values, converted))
        return converted[0]

    return lower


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


def _written_exports() -> dict[str, Callable[..., Any]]:
    """Wraps the methods of `app.WitWorld`, which implements the WIT in the directory `wit`."""
    world = importlib.import_module("app").WitWorld()
    if _declared:
        raise TypeError("@mutation and @query would be ignored; remove them, or the directory wit")
    with open(_PROJECT + "build/functions.json", encoding="utf-8") as file:
        functions = list(map(written_function, json.load(file)))

    wrapped = {}
    for function in functions:
        method = getattr(world, function.name)
        check_method(function, method)
        exports[export_key(function.wit_name)] = function
        wrapped[function.name] = _export(function, function, method)
    return wrapped


def _declared_exports() -> dict[str, Callable[..., Any]]:
    """Wraps the functions that have a decorator."""
    functions = declared_functions()
    world = World(functions)
    with open(_PROJECT + "build/derived.wit", encoding="utf-8") as file:
        # The first three lines name the package and the world.
        derived = file.read().splitlines()[3:-1]
    for first, second in zip_longest(derived, world.body.splitlines()):
        if first != second:
            problem = "a declaration must not depend on the Python version or the platform"
            raise TypeError(f"{problem}: it is {first!r} here, but {second!r} in the component")

    wrapped = {}
    for function in functions:
        bound = replace(
            function,
            params={name: world.bound(ty, wit_world) for name, ty in function.params.items()},
            result=world.bound(function.result, wit_world),
            error=function.error and world.bound(function.error, wit_world),
        )
        code = _declared[function.wit_name].positional()
        exports[export_key(function.name)] = function
        wrapped[method_name(function.wit_name)] = _export(function, bound, code)
    return wrapped


def _load() -> type:
    # The SDK implements this export, so the app's base class must not require it.
    migration = written_function(_MIGRATION)
    delattr(wit_world.WitWorld, migration.name)
    abc.update_abstractmethods(wit_world.WitWorld)
    try:
        wrapped = _written_exports() if os.path.isdir(_PROJECT + "wit") else _declared_exports()
    except ModuleNotFoundError as error:
        if error.name in sys.stdlib_module_names:
            error.add_note(_MISSING_STANDARD_MODULE)
        else:
            error.add_note("a function can import only pure Python packages from requirements.txt")
        raise
    with open(_PROJECT + "build/modules.txt", encoding="utf-8") as file:
        _sandbox.installed = file.read()
    wrapped[migration.name] = _export(migration, migration, tables._migrate)

    if schemas := tables._schemas():
        with open(_PROJECT + "build/tables.jsonl", "w", encoding="utf-8") as file:
            file.writelines(json.dumps(schema) + "\n" for schema in schemas)
    for module, needed in _LAZY_IMPORTS.items():
        if module in sys.modules:
            for name in needed:
                importlib.import_module(name)
    # Keeps a garbage collection during a call from spending fuel on build-time objects.
    gc.collect()
    _unawaited.clear()
    gc.freeze()
    gc.set_threshold(_GC_THRESHOLD)
    _heap.prepare()
    return type("WitWorld", (), {name: staticmethod(call) for name, call in wrapped.items()})


WitWorld = _load()
