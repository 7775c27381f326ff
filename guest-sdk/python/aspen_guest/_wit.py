"""Signatures from hand-written WIT, with the classes that componentize-py generates for them.

The WIT types come from `aspen`, in the JSON format of docs/design/aspen-test.md.
"""

import inspect
import re
import sys
from collections.abc import Callable
from enum import EnumType, Flag
from functools import reduce
from operator import or_
from typing import Any, get_args, get_type_hints

import wit_world
from componentize_py_types import Err, Ok, Some

from ._hints import type_of
from ._scalars import FIELDS, class_of
from ._types import INTEGERS, UNIT, Function, Type

_CLASSES = {"Bool": bool, "F32": float, "F64": float, "Char": str, "String": str}
_CLASSES |= dict.fromkeys(INTEGERS, int)


def method_name(wit_name: str) -> str:
    """Returns the name of an export in the bindings, which append an underscore to a keyword."""
    name = wit_name.lower().replace("-", "_")
    return name if name in vars(wit_world.WitWorld) else name + "_"


def written_function(signature: dict[str, Any]) -> Function:
    name = method_name(signature["name"])
    method = getattr(wit_world.WitWorld, name)
    hints = get_type_hints(method)
    returns = hints.pop("return")
    params = {}
    for param, (param_name, hint) in zip(signature["params"], hints.items()):
        params[param_name] = _type(param["ty"], hint)

    result, error = signature["result"], None
    if isinstance(result, dict) and "Result" in result:
        result, wit_error = result["Result"]
        error = _type(wit_error, _error_hint(method))
    return Function(name, signature["name"], params, _type(result, returns), error)


def check_method(function: Function, method: Callable[..., Any]) -> None:
    """Raises `TypeError` if the parameters of a method disagree with those of the WIT."""
    wanted = list(function.params)
    declaration = f"the WIT declares {function.name}({', '.join(wanted)})"
    signature = inspect.signature(method)
    try:
        signature.bind(*wanted)
    except TypeError:
        raise TypeError(f"{declaration}, but the method takes {signature}") from None

    # A parameter may have another name, unless that is the name of another parameter.
    stems = [name.strip("_") for name in wanted]
    given = list(signature.parameters)
    for name, stem in zip(given, stems):
        if name.strip("_") in stems and name.strip("_") != stem:
            raise TypeError(f"{declaration}, but the method has {name} in place of {stem}")

    for name, ty in zip(given, function.params.values()):
        try:
            annotated = type_of(get_type_hints(method)[name])
        except (KeyError, NameError, TypeError):
            # The annotation is absent, or as general as `Any`.
            continue
        if not _accepts(annotated, ty):
            raise TypeError(f"parameter {name} of {function.name} has another type in the WIT")


def _accepts(annotated: Type, ty: Type) -> bool:
    """Compares scalars, lists and options. The type checker compares the generated classes."""
    if annotated.kind == "Option":
        return _accepts(annotated.parts[0], ty.parts[0] if ty.kind == "Option" else ty)
    if annotated.kind == "List":
        return ty.cls is annotated.cls and _accepts(annotated.parts[0], ty.parts[0])
    if annotated.parts or annotated.members:
        return ty.kind != "Option"
    return annotated.cls is ty.cls or annotated.cls is float and ty.cls is int


def _type(wit: Any, hint: Any) -> Type:
    """`hint` is the bindings' annotation for this type; `Any` if they have none."""
    if wit is None:
        return UNIT
    if isinstance(wit, str):
        return Type(wit, class_of(wit) if wit in FIELDS else _CLASSES[wit])
    kind, detail = next(iter(wit.items()))
    if hint is Any and kind in ("Record", "Variant", "Enum", "Flags"):
        hint = _find_by_members(kind, detail)

    match kind:
        case "List" if detail == "U8":
            return Type("Bytes", bytes)
        case "List":
            return Type(kind, list, [_type(detail, _args(hint, 1)[0])])
        case "Tuple":
            return Type(kind, tuple, list(map(_type, detail, _args(hint, len(detail)))))
        case "Record":
            hints = get_type_hints(hint)
            parts = [_type(field["ty"], of) for field, of in zip(detail, hints.values())]
            return Type(kind, hint, parts, list(hints), [field["name"] for field in detail])
        case "Variant":
            cases = list(get_args(hint) or [hint])
            payloads = [get_type_hints(case).get("value") for case in cases]
            parts = [_type(payload, of) for (_, payload), of in zip(detail, payloads)]
            return Type(kind, None, parts, cases, [name for name, _ in detail])
        case "Result":
            parts = [_type(part, _args(of, 1)[0]) for part, of in zip(detail, _args(hint, 2))]
            return Type(kind, None, parts, [Ok, Err], ["ok", "err"])
        case "Option":
            inner = reduce(or_, [of for of in _args(hint, 1) if of is not type(None)])
            if isinstance(detail, dict) and "Option" in detail:
                some = Type("Some", None, [_type(detail, _args(inner, 1)[0])], [Some], ["some"])
                return Type(kind, None, [some])
            return Type(kind, None, [_type(detail, inner)])
        case _:
            return Type(kind, hint, [], list(hint), detail)


def _args(hint: Any, count: int) -> tuple[Any, ...]:
    return (Any,) * count if hint is Any else get_args(hint)


def _named_types() -> dict[str, Any]:
    """Returns what the bindings define, by names such as `Order` and `shapes.Point`."""
    named = dict(vars(wit_world))
    for name, module in list(sys.modules.items()):
        if name.startswith("wit_world.imports."):
            prefix = name.removeprefix("wit_world.imports.")
            named |= {f"{prefix}.{name}": item for name, item in vars(module).items()}
    return named


def _error_hint(method: Any) -> Any:
    """Returns the class of a method's error. Only the docstring has it, if it has a name."""
    names = re.findall(r"Err\(wit_world\.imports\.([\w.]+)\)`", method.__doc__ or "")
    return _named_types().get(names[-1], Any) if names else Any


def _find_by_members(kind: str, detail: list[Any]) -> Any:
    """Returns the class of a type inside an error such as `list<problem>`, which has no hint."""

    def members(hint: Any) -> Any:
        if kind == "Variant":
            cases = get_args(hint) or [hint]
            return [getattr(case, "__name__", "").partition("_")[2] for case in cases]
        if kind == "Record":
            return getattr(hint, "__match_args__", ())
        is_enum = isinstance(hint, EnumType) and issubclass(hint, Flag) == (kind == "Flags")
        return hint.__members__ if is_enum else ()

    def letters(names: Any) -> list[str]:
        return [re.sub("[-_]", "", name).lower() for name in names]

    label = {"Record": "name", "Variant": 0}.get(kind)
    wanted = detail if label is None else [member[label] for member in detail]
    return next(it for it in _named_types().values() if letters(members(it)) == letters(wanted))
