"""Derives WIT types from type hints.

A hint has the same meaning as in a table (`_columns`), so a function can return a row.
"""

from dataclasses import InitVar, fields, is_dataclass, replace
from enum import EnumType, Flag
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, Union
from typing import get_args, get_origin

from componentize_py_types import Err, Ok

from ._columns import Digits, Width, case_name, field_hints, is_unit_case, kebab_case
from ._scalars import class_of, kind_of
from ._types import UNIT, Type

_SCALARS = {bool: "Bool", int: "S64", float: "F64", str: "String", bytes: "Bytes"}

_SUPPORTED = (
    "use bool, int, float, str, bytes, Decimal, date, datetime, UUID, an Enum, a Literal, "
    "a dataclass, or a list[T], tuple[A, B], dict[K, V] or union of those"
)


def type_of(hint: Any, outer: tuple[Any, ...] = ()) -> Type:
    """Returns the type of an annotation, or raises `TypeError`. `outer` has the enclosing ones."""
    if hint in outer:
        raise TypeError("a type cannot be recursive")
    origin, args = get_origin(hint), get_args(hint)
    if origin is Annotated:
        widths = [it for it in args if isinstance(it, Width)]
        if widths:
            return Type(widths[-1].upper(), args[0])
        ty = type_of(args[0], outer)
        if digits := [it for it in args if isinstance(it, Digits)]:
            if ty.kind != "Decimal":
                raise TypeError("`Digits` must annotate `Decimal` itself")
            return replace(ty, digits=digits[-1])
        return ty
    if kind := kind_of(hint):
        return Type(kind, class_of(kind))
    if origin is Union or origin is UnionType:
        return _union(args, outer)
    if origin is Literal:
        return _union((hint,), outer)
    if origin is Final:
        return type_of(args[0], outer)
    if origin is list and args or origin is tuple and ... in args:
        return Type("List", origin, [type_of(args[0], outer)])
    if origin is tuple and args:
        return Type("Tuple", tuple, [type_of(it, outer) for it in args])
    if origin is dict and args:
        if (get_origin(args[0]) or args[0]).__hash__ is None:
            raise TypeError(f"the keys of {hint!r} are not hashable; use frozen=True or a tuple")
        return Type("List", dict, [Type("Tuple", tuple, [type_of(it, outer) for it in args])])
    if isinstance(hint, EnumType):
        return _enum(hint)
    if isinstance(origin or hint, type) and is_dataclass(origin or hint):
        return _record(hint, outer)
    # A `NewType`, or an alias from a `type` statement.
    if aliased := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):
        ty = type_of(aliased, (*outer, hint))
        return replace(ty, name=ty.name or kebab_case(hint.__name__))
    if hint in _SCALARS:
        return Type(_SCALARS[hint], hint)
    raise TypeError(f"{hint!r} cannot be passed to or from a function: {_SUPPORTED}")


def result_of(hint: Any, outer: tuple[Any, ...] = ()) -> Type:
    """Like `type_of`, for a place where `None` means that there is no value."""
    return UNIT if hint in (None, NoneType) else type_of(hint, outer)


def option_of(ty: Type) -> Type:
    return ty if ty.kind == "Option" else Type("Option", parts=[ty])


def _enum(cls: Any) -> Type:
    members = list(cls)
    kind = "Flags" if issubclass(cls, Flag) else "Enum"
    names = list(map(case_name, members))
    return Type(kind, cls, members=members, names=names, name=kebab_case(cls.__name__))


def _record(hint: Any, outer: tuple[Any, ...]) -> Type:
    cls = get_origin(hint) or hint
    if not fields(cls):
        raise TypeError(f"{cls.__name__} has no fields")
    try:
        hints = field_hints(hint)
    except NameError as error:
        raise TypeError(f"an annotation of {cls.__name__}: {error}") from None
    for name, annotation in hints.items():
        if isinstance(annotation, InitVar) and not hasattr(cls, name):
            raise TypeError(f"{cls.__name__}.{name}: an InitVar needs a default")

    # `Page[Post]` is named `page-post`.
    words = [cls, *(it for it in get_args(hint) if isinstance(it, type))]
    ty = Type("Record", cls, name="-".join(kebab_case(it.__name__) for it in words))
    for field in fields(cls):
        try:
            if not field.init:
                raise TypeError("a field cannot have init=False")
            ty.parts.append(type_of(hints[field.name], (*outer, hint)))
        except TypeError as error:
            raise TypeError(f"{cls.__name__}.{field.name}: {error}") from None
        ty.members.append(field.name)
        ty.names.append(kebab_case(field.name))
    return ty


def _union(hints: tuple[Any, ...], outer: tuple[Any, ...]) -> Type:
    """Sorts the cases, because `typing` may substitute an equal union that has another order."""
    cases = [it for it in hints if it is not NoneType]
    is_optional = NoneType in hints
    if all(get_origin(it) is Literal for it in cases):
        values = {value for it in cases for value in get_args(it)}
        is_optional = is_optional or None in values
        values.discard(None)
        if not all(type(value) is str for value in values):
            raise TypeError("a Literal may have only strings; use an Enum for other values")
        ty = Type("Enum", str, members=sorted(values), names=sorted(values))
    elif len(cases) == 1:
        ty = type_of(cases[0], outer)
    else:
        ty = _variant(sorted(cases, key=repr), outer)
    return option_of(ty) if is_optional else ty


def _variant(hints: list[Any], outer: tuple[Any, ...]) -> Type:
    classes = [get_origin(hint) or hint for hint in hints]
    if not all(map(is_dataclass, classes)):
        raise TypeError("each case of a union must be a dataclass")
    if set(classes) == {Ok, Err}:
        payloads = [get_args(hints[classes.index(case)])[0] for case in (Ok, Err)]
        parts = [result_of(payload, outer) for payload in payloads]
        return Type("Result", None, parts, [Ok, Err], ["ok", "err"])

    names = list(map(case_name, classes))
    if all(map(is_unit_case, classes)):
        return Type("Enum", tuple(classes), members=[cls() for cls in classes], names=names)
    ty = Type("Variant", members=classes, names=names)
    for hint, cls in zip(hints, classes):
        # The payload is nothing, the only field `value`, or a record of the fields.
        payload = UNIT if is_unit_case(cls) else _record(hint, outer)
        ty.parts.append(payload.parts[0] if payload.members == ["value"] else payload)
    return ty
