"""Checks values against their types, and converts them to and from the classes of the bindings.

The bindings say `int` for every integer, and componentize-py traps without a message on a value
that does not fit. `check` finds such a value first and names it.

Interpreted code costs far more fuel than a built-in does. Every function here therefore takes a
list of values of one type, and leaves the loop to built-ins. A list of records is handled one field
at a time, so the interpreted work does not grow with its length.
"""

from collections import namedtuple
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Context, Decimal
from functools import partial, reduce
from itertools import chain, islice, repeat
from operator import attrgetter, floordiv, methodcaller, sub
from typing import Any

from ._arguments import to_int, wrong_type
from ._scalars import EPOCH, FIELDS, MICROSECOND, from_micros
from ._types import INTEGERS, Type

Conversion = Callable[[list[Any]], list[Any]]

_F32_OVERFLOW = 2.0**128 - 2.0**103  # The smallest value that rounds to infinity.
_EARLIEST = datetime.min.replace(tzinfo=UTC)
_LATEST = datetime.max.replace(tzinfo=UTC)

# componentize-py reads a record's attributes, whatever its class.
_CARRIERS = {kind: namedtuple(kind, field) for kind, field in FIELDS.items()}
# Of an enum it reads `value`, which in Python's own enums is an interpreted property.
_Case = namedtuple("_Case", "value")

# Adds valid decimals without rounding, and reports an invalid one only through the result.
_EXACT = Context(prec=80, traps=[])


def check(ty: Type, values: list[Any], path: str) -> None:
    """Raises `TypeError`, `OverflowError` or `ValueError` unless all values have this type."""
    if not values:
        return
    kind = ty.kind
    if kind == "Option":
        check(ty.parts[0], [value for value in values if value is not None], path)
        return
    for cls in set(map(type, values)):
        if cls is not ty.cls and not _has_type(cls, ty):
            given = next(value for value in values if type(value) is cls)
            raise wrong_type(path, _class_name(ty), given)

    if kind in INTEGERS:
        least, greatest = INTEGERS[kind]
        if min(values) < least or max(values) > greatest:
            for value in values:
                to_int(path, value, least, greatest)
    elif kind == "String":
        _check_text(values)
    elif kind == "Record":
        for attribute, part in zip(ty.members, ty.parts):
            check(part, list(map(attrgetter(attribute), values)), f"{path}.{attribute}")
    elif kind == "List":
        _check_items(ty, values, path)
    elif kind == "Tuple":
        for length in set(map(len, values)) - {len(ty.parts)}:
            raise ValueError(f"{path} must have {len(ty.parts)} items, not {length}")
        for position, column in enumerate(zip(*values)):
            check(ty.parts[position], list(column), f"{path}[{position}]")
    elif kind in ("Variant", "Result", "Some"):
        for position, payloads in _by_case(ty, values).items():
            is_inline = ty.parts[position].cls is ty.members[position]
            check(ty.parts[position], payloads, path if is_inline else f"{path}.value")
    elif kind not in ("Bool", "Bytes", "Unit", "Date", "Uuid"):
        _check_scalars(ty, values, path)


def _has_type(cls: type, ty: Type) -> bool:
    """Returns true if instances of `cls`, which is not the usual class, may have this type."""
    if ty.cls is None:
        return cls in ty.members
    # Python makes `bool` a subclass of `int`, and `datetime` a subclass of `date`.
    if cls is bool or ty.cls is date and issubclass(cls, datetime):
        return False
    if ty.kind == "Record" and getattr(cls, "__dataclass_fields__", {}).keys() == set(ty.members):
        # A table's row can stand for a record of hand-written WIT.
        return True
    return issubclass(cls, ty.cls) or ty.cls in (float, Decimal) and cls is int


def _class_name(ty: Type) -> str:
    if ty.kind == "Unit":
        return "None"
    classes = ty.cls or ty.members
    if isinstance(classes, type):
        return classes.__name__
    return " or ".join(cls.__name__ for cls in classes)


def _check_text(values: list[str]) -> None:
    text = "".join(values)
    if not text.isascii():
        text.encode()  # Raises for a lone surrogate.


def _check_scalars(ty: Type, values: list[Any], path: str) -> None:
    kind = ty.kind
    if kind == "Char":
        for length in set(map(len, values)) - {1}:
            raise ValueError(f"{path} must be one character, not {length}")
        _check_text(values)
    elif kind == "Enum" and ty.cls is str:
        for value in set(values).difference(ty.members):
            raise ValueError(f"{path} is {value!r}; the cases are {ty.members}")
    elif kind == "Flags":
        for value in values:
            if ty.with_flags(ty.flags_of(value)) != value:
                raise ValueError(f"{path} is {value!r}; each bit needs a member of its own")
    elif kind == "Timestamp":
        if None in map(attrgetter("tzinfo"), values):
            raise ValueError(f"{path} needs a time zone, such as UTC")
        if min(values) < _EARLIEST or max(values) > _LATEST:
            raise OverflowError(f"{path} is outside the years 1 to 9999 in UTC")
    elif kind == "Decimal":
        # The sum of no decimals is the integer 0.
        _check_decimals(list(map(Decimal, values)), path)
    elif kind == "F32" or kind == "F64" and int in map(type, values):
        for value in values:
            if kind == "F32" and _F32_OVERFLOW <= abs(float(value)) < float("inf"):
                raise OverflowError(f"{path} is {value}, which is too large for f32")
            if type(value) is int and float(value) != value:
                raise OverflowError(f"{path} is {value}, which a float cannot hold exactly")


def _check_decimals(values: list[Decimal], path: str) -> None:
    # The sum of the magnitudes has at least as many digits and decimal places as each term.
    if _decimal_fits(reduce(_EXACT.add, map(Decimal.copy_abs, values))):
        return
    for value in values:
        if not value.is_finite():
            raise ValueError(f"{path} is {value}; a decimal must be finite")
        if not _decimal_fits(value.copy_abs()):
            raise ValueError(f"{path} is {value}; round it to at most 28 digits and decimal places")


def _decimal_fits(magnitude: Any) -> bool:
    """The host stores a coefficient of 96 bits, and up to 28 decimal places."""
    if not magnitude.is_finite():
        return False
    places = max(0, -magnitude.as_tuple().exponent)
    return bool(places <= 28 and magnitude.scaleb(places, _EXACT) < 1 << 96)


def _check_items(ty: Type, lists: list[Any], path: str) -> None:
    part, items = ty.parts[0], _all_items(ty, lists)
    if len(items) < 2 or len(lists) > 1:
        # With several lists, the enclosing list repeats the check to find the path.
        check(part, items, f"{path}[0]")
        return
    if _fit(part, items):
        return

    # Bisection finds the first wrong item for about the cost of one more check.
    start, end = 0, len(items)
    while end - start > 1:
        middle = (start + end) // 2
        if _fit(part, items[start:middle]):
            start = middle
        else:
            end = middle
    check(part, items[start:end], f"{path}[{start}]")
    raise RuntimeError(f"{path} has changed while it was being returned")


def _fit(ty: Type, values: list[Any]) -> bool:
    try:
        check(ty, values, "")
    except (TypeError, OverflowError, ValueError):
        return False
    return True


def _all_items(ty: Type, lists: list[Any]) -> list[Any]:
    return list(chain.from_iterable(map(methodcaller("items"), lists) if ty.cls is dict else lists))


def _by_case(ty: Type, values: list[Any]) -> dict[int, list[Any]]:
    """Returns the payloads of each case that occurs, by its position."""
    payloads: dict[int, list[Any]] = {}
    for position, payload in map(ty.case_of, values):
        payloads.setdefault(position, []).append(payload)
    return payloads


def unchanged(values: list[Any]) -> list[Any]:
    return values


def conversion(source: Type, target: Type, *, is_result: bool) -> Conversion:
    """Returns a function that converts checked values, or `unchanged` if they need no conversion.

    Both types have the same shape. For a result, `target` has the classes of the bindings, and for
    an argument, `source` has them.
    """
    kind = source.kind
    if kind in FIELDS:
        return partial(_lower_exact if is_result else _lift_exact, source)

    parts = [conversion(*pair, is_result=is_result) for pair in zip(source.parts, target.parts)]
    has_same_classes = source.cls is target.cls and source.members == target.members
    if kind == "Record" and is_result:
        has_same_classes = source.members == target.members
    if has_same_classes and all(part is unchanged for part in parts):
        return unchanged

    if kind == "Enum":
        key = source.enum_key()
        cases = [_Case(case.value) for case in target.members] if is_result else target.members
        return partial(_convert_enums, key, dict(zip(map(key, source.members), cases)))
    if kind == "Record" and is_result:
        # A named tuple is built without interpreted code.
        carrier = namedtuple("Record", target.members)  # type: ignore[misc]
        return partial(_lower_records, source, carrier, parts)
    return partial(_CONVERSIONS[kind], source, target, parts)


def _lift_exact(ty: Type, records: list[Any]) -> list[Any]:
    plain = map(attrgetter(FIELDS[ty.kind]), records)
    if ty.kind == "Date":
        return list(map(date.fromisoformat, plain))
    return list(map(from_micros if ty.kind == "Timestamp" else ty.cls, plain))


def _lower_exact(ty: Type, values: list[Any]) -> list[Any]:
    plain: Any = map(str, values)
    if ty.kind == "Timestamp":
        plain = map(floordiv, map(sub, values, repeat(EPOCH)), repeat(MICROSECOND))
    elif ty.kind == "Uuid":
        # `str` is interpreted code, and the host needs no hyphens.
        plain = map("%032x".__mod__, map(attrgetter("int"), values))
    return list(map(tuple.__new__, repeat(_CARRIERS[ty.kind]), zip(plain)))


def _convert_enums(key: Callable[[Any], Any], cases: dict[Any, Any], values: list[Any]) -> Any:
    return list(map(cases.__getitem__, map(key, values)))


def _columns(ty: Type, parts: list[Conversion], records: list[Any]) -> list[list[Any]]:
    return [part(list(map(attrgetter(name), records))) for name, part in zip(ty.members, parts)]


def _lower_records(ty: Type, carrier: Any, parts: list[Conversion], records: list[Any]) -> Any:
    return list(map(tuple.__new__, repeat(carrier), zip(*_columns(ty, parts, records))))


def _lift_records(source: Type, target: Type, parts: list[Conversion], values: list[Any]) -> Any:
    return list(map(target.record_of, *_columns(source, parts, values)))


def _convert_lists(source: Type, target: Type, parts: list[Conversion], values: list[Any]) -> Any:
    items = iter(parts[0](_all_items(source, values)))
    return list(map(target.cls, map(islice, repeat(items), map(len, values))))


def _convert_tuples(_: Type, __: Type, parts: list[Conversion], values: list[Any]) -> Any:
    return list(zip(*[part(list(column)) for part, column in zip(parts, zip(*values))]))


def _convert_options(_: Type, __: Type, parts: list[Conversion], values: list[Any]) -> Any:
    present = iter(parts[0]([value for value in values if value is not None]))
    return [None if value is None else next(present) for value in values]


def _convert_flags(source: Type, target: Type, _: list[Conversion], values: list[Any]) -> Any:
    return list(map(target.with_flags, map(source.flags_of, values)))


def _convert_cases(source: Type, target: Type, parts: list[Conversion], values: list[Any]) -> Any:
    payloads = {at: iter(parts[at](same)) for at, same in _by_case(source, values).items()}
    positions = map(source.members.index, map(type, values))
    return [target.with_case(at, next(payloads[at])) for at in positions]


_CONVERSIONS: dict[str, Callable[..., Any]] = {
    "Record": _lift_records,
    "List": _convert_lists,
    "Tuple": _convert_tuples,
    "Option": _convert_options,
    "Flags": _convert_flags,
    "Variant": _convert_cases,
    "Result": _convert_cases,
    "Some": _convert_cases,
}
