"""Derives a table's fields from a dataclass, and converts its rows to and from lists of values.

Annotations are inspected once, during the build. Out of scope: checking values against their types.
A conversion passes on any value that it does not recognize, and the encoder or the host rejects it.
"""

import json
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import MISSING, Field, fields, is_dataclass
from datetime import date
from enum import Enum, EnumType, Flag
from functools import lru_cache, partial
from inspect import get_annotations
from keyword import iskeyword
from operator import attrgetter
from types import NoneType, UnionType
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar, Union
from typing import get_args, get_origin, get_type_hints

from componentize_py_types import Err, Ok

from ._arguments import wrong_type
from ._scalars import class_of, from_micros, kind_of

_SCALARS = {bool: "bool", int: "s64", float: "f64", str: "string", bytes: "bytes"}

T = TypeVar("T")

# The message from the host that is being converted. Byte strings refer to it.
message = b""


class Width(str):
    """In `Annotated`, the name of a numeric type in a schema."""


class Digits(NamedTuple):
    """In `Annotated[Decimal, ...]`, the number of digits (at most 28) and of decimal places."""

    precision: int
    scale: int


def _same(value: Any) -> Any:
    return value


class _Column(NamedTuple):
    """A type in a schema, and the conversions to and from the values of a message."""

    schema: Any
    dump: Callable[[Any], Any] = _same
    load: Callable[[Any], Any] = _same
    record: "RowType[Any] | None" = None
    """The fields of a record, or of the records in an option, a list or a map."""


class RowType(Generic[T]):
    """The fields of a row or of a nested record. `outer` lists the enclosing types."""

    def __init__(self, cls: type[T], outer: tuple[Any, ...] = ()) -> None:
        self._cls: type[T] = cls
        if not is_dataclass(cls):
            raise TypeError(f"{cls!r} is not a dataclass")
        hints, declared = field_hints(cls), fields(cls)
        self.columns: list[_Column] = []
        for field in declared:
            try:
                if not field.init:
                    raise TypeError("a stored field cannot have init=False")
                self.columns.append(_column(hints[field.name], (*outer, cls)))
            except TypeError as error:
                raise TypeError(f"{cls.__name__}.{field.name}: {error}") from None
        self._attributes = attributes = [field.name for field in declared]
        self.names = list(map(self.stored_name, attributes))
        self.schema = [
            {"name": name, "type": column.schema, **_default(field)}
            for name, column, field in zip(self.names, self.columns, declared)
        ]
        self._converted = [(at, it) for at, it in enumerate(self.columns) if it.dump is not _same]
        # A nested record is stored in the order of its names.
        order = sorted(range(len(declared)), key=self.names.__getitem__ if outer else int)
        names = [f"{field.name}=" * (field.kw_only is True) for field in declared]
        by_kind = sorted(range(len(declared)), key=lambda at: declared[at].kw_only is True)
        arguments = ", ".join(names[at] + self._expression(at) for at in by_kind)
        self.load: Callable[..., T] = eval(
            f"lambda {', '.join(f'v{at}' for at in order)}: cls({arguments})",
            {"cls": cls} | {f"load{at}": it.load for at, it in enumerate(self.columns)},
        )
        """Takes the values as arguments. It is generated, because a loop would cost more fuel."""
        self._values: Callable[[T], Any] = lambda row: [getattr(row, it) for it in attributes]
        if len(attributes) > 1:
            self._values = attrgetter(*attributes)

    def stored_name(self, attribute: str) -> str:
        """Returns a field's name in the schema, where a keyword needs no trailing underscore."""
        if attribute not in self._attributes:
            raise TypeError(f"{self._cls.__name__} has no field {attribute!r}")
        stem = attribute.removesuffix("_")
        return stem if iskeyword(stem) else attribute

    def attribute_name(self, stored: str) -> str:
        """The inverse of `stored_name`. The name of a field that is not declared is unchanged."""
        return self._attributes[self.names.index(stored)] if stored in self.names else stored

    def required_in_migration(
        self, old: Any, renamed_from: Mapping[str, str]
    ) -> Iterator[tuple["RowType[Any]", str]]:
        """Yields the fields, at any depth, whose default would replace something in `old`."""
        for field, column in zip(fields(self._cls), self.columns):  # type: ignore[arg-type]
            former = renamed_from.get(field.name, "")
            value = getattr(old, former, getattr(old, field.name, MISSING))
            if value is MISSING:
                continue
            has_default = field.default is not MISSING or field.default_factory is not MISSING
            # A default is the right replacement for `None`, unless the field allows that value too.
            is_option = isinstance(column.schema, dict) and "option" in column.schema
            if has_default and (value is not None or is_option and field.default is not None):
                yield self, field.name
            if column.record:
                for record in _records_in(value):
                    yield from column.record.required_in_migration(record, {})

    @contextmanager
    def requiring(self, required: list[str]) -> Iterator[None]:
        """Within the block, the dataclass raises `TypeError` instead of using these defaults."""
        cls: Any = self._cls
        initialize = cls.__init__

        def checked(row: T, *args: Any, **named: Any) -> None:
            for name in required:
                if name not in named and name not in cls.__match_args__[: len(args)]:
                    remedy = f"pass {name}= with its old value, or with another to discard that"
                    raise TypeError(f"the migration has omitted {cls.__name__}.{name}; {remedy}")
            initialize(row, *args, **named)

        cls.__init__ = checked
        try:
            yield
        finally:
            cls.__init__ = initialize

    def check(self, row: T) -> None:
        # The additional fields of a subclass would be lost.
        if type(row) is not self._cls:
            raise wrong_type("row", self._cls.__name__, row)

    def dump(self, row: T) -> list[Any]:
        self.check(row)
        values = [*self._values(row)]
        for at, column in self._converted:
            values[at] = column.dump(values[at])
        return values

    def _expression(self, at: int) -> str:
        return f"v{at}" if self.columns[at].load is _same else f"load{at}(v{at})"


# `typed`, because members of different `IntEnum` classes can be equal.
@lru_cache(maxsize=None, typed=True)
def case_name(case: Any) -> str:
    """Returns the stored name of an enum member or case class. WIT cases keep their WIT names."""
    if not isinstance(case, Enum):
        return kebab_case(case.__name__.rpartition("_")[2])
    if isinstance(case.value, str):
        return case.value
    return kebab_case(case.name)


def field_hints(hint: Any) -> dict[str, Any]:
    """Returns the annotations of a dataclass, with the type arguments of it and of its bases."""
    cls = get_origin(hint) or hint
    hints = get_type_hints(cls, include_extras=True)
    arguments = _type_arguments(hint)
    for name in hints:
        # A base may use the same type variable for another purpose.
        owner = next(base for base in cls.__mro__ if name in get_annotations(base))
        hints[name] = _substitute(hints[name], arguments.get(owner, {}))
    return hints


def _type_arguments(hint: Any) -> dict[type, dict[Any, Any]]:
    """Returns the value of each type variable, for a dataclass and for each of its bases."""
    cls = get_origin(hint) or hint
    own = dict(zip(getattr(cls, "__parameters__", ()), get_args(hint)))
    found = {cls: own}
    for base in vars(cls).get("__orig_bases__", cls.__bases__):
        if is_dataclass(get_origin(base) or base):
            found = _type_arguments(_substitute(base, own)) | found
    return found


def _substitute(hint: Any, variables: dict[Any, Any]) -> Any:
    """Replaces the type variables in an annotation."""
    if isinstance(hint, TypeVar):
        return variables.get(hint, hint)
    if get_origin(hint) and (used := getattr(hint, "__parameters__", ())):
        return hint[tuple(variables.get(it, it) for it in used)]
    return hint


def _records_in(value: Any) -> Iterator[Any]:
    if isinstance(value, (list, tuple, dict)):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _records_in(item)
    elif is_dataclass(value):
        yield value


def snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()


def kebab_case(name: str) -> str:
    return snake_case(name.lower() if name.isupper() else name).strip("_").replace("_", "-")


def is_unit_case(cls: type) -> bool:
    """Returns true for a dataclass without fields."""
    return is_dataclass(cls) and not fields(cls)


def _default(field: Field[Any]) -> dict[str, Any]:
    """Returns a field's default if a schema can hold it. Other factories may not be constant."""
    factory: Any = field.default_factory
    value = factory() if factory in (list, dict) else field.default
    if isinstance(value, Flag):
        return {"default": sorted(map(case_name, value))}
    if isinstance(value, Enum):
        value = case_name(value)
    elif is_unit_case(type(value)):
        value = case_name(value.__class__)
    elif kind_of(type(value)):
        value = str(value)
    elif isinstance(value, bytes):
        value = value.hex()
    elif isinstance(value, float) and not math.isfinite(value):
        value = json.dumps(value)
    return {"default": value} if type(value) in _SCALARS or value in ([], (), {}) else {}


def _column(hint: Any, outer: tuple[Any, ...]) -> _Column:
    if hint in outer:
        raise TypeError("a recursive type cannot be stored")
    origin, args = get_origin(hint), get_args(hint)
    if origin is Annotated:
        widths = [str(it) for it in args if isinstance(it, Width)]
        if digits := [list(it) for it in args if isinstance(it, Digits)]:
            if kind_of(args[0]) != "Decimal":
                raise TypeError("`Digits` must annotate `Decimal` itself")
            return _column(args[0], outer)._replace(schema={"decimal": digits[-1]})
        return _scalar(widths[-1]) if widths else _column(args[0], outer)
    if (kind := kind_of(hint)) == "Timestamp":
        return _Column("timestamp", _dump_timestamp, from_micros)
    if kind == "Date":
        return _Column("date", load=date.fromisoformat)
    if kind == "Uuid":
        return _Column("uuid", load=partial(_load_uuid, class_of(kind)))
    if kind == "Decimal":
        return _Column({"decimal": None}, load=class_of(kind))
    if origin is Union or origin is UnionType:
        cases = [it for it in args if it is not NoneType]
        inner = _column(cases[0], outer) if len(cases) == 1 else _variant(cases, outer)
        return _container("option", inner, _map_option) if NoneType in args else inner
    if origin is Literal and all(type(it) is str for it in args):
        return _Column({"enum": list(args)})
    if origin is list and args:
        return _container("list", _column(args[0], outer), _map_list)
    if origin is dict and args and _column(args[0], outer).schema == "string":
        return _container("map", _column(args[1], outer), _map_dict)
    if origin is tuple and ... in args:
        items = _container("list", _column(args[0], outer), _map_list)
        return items._replace(load=lambda values: tuple(items.load(values)))
    if origin is tuple and args:
        return _tuple([_column(it, outer) for it in args])
    if isinstance(hint, EnumType):
        return _flags(hint) if issubclass(hint, Flag) else _enum(hint)
    if isinstance(hint, type) and is_dataclass(hint):
        return _record(hint, RowType(hint, outer))
    # A `NewType`, or an alias from a `type` statement.
    if aliased := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):
        return _column(aliased, (*outer, hint))
    if hint in _SCALARS:
        return _scalar(_SCALARS[hint])
    raise TypeError(f"a table cannot store {hint!r}")


def _scalar(name: str) -> _Column:
    """In the host's JSON, a large integer or a non-finite float is a string."""
    loads: dict[str, Any] = dict(s64=int, u64=int, f32=float, f64=float, bytes=_load_bytes)
    return _Column(name, load=loads.get(name, _same))


def _load_bytes(span: list[int]) -> bytes:
    return message[span[0] : span[1]]


def _load_uuid(cls: Any, text: str) -> Any:
    # The constructor costs several times as much fuel. The component's Python version is pinned.
    return cls._from_int(int(text.replace("-", ""), 16))


def _dump_timestamp(value: Any) -> Any:
    # The host would take an integer for microseconds, but it refuses the same digits as text.
    return str(value) if type(value) is int else value


def _container(kind: str, inner: _Column, apply: Callable[[Any, Any], Any]) -> _Column:
    dump, load = [it if it is _same else partial(apply, it) for it in (inner.dump, inner.load)]
    return _Column({kind: inner.schema}, dump, load, inner.record)


def _map_option(convert: Callable[[Any], Any], value: Any) -> Any:
    return None if value is None else convert(value)


def _map_list(convert: Callable[[Any], Any], value: Any) -> Any:
    return list(map(convert, value)) if isinstance(value, (list, tuple)) else value


def _map_dict(convert: Callable[[Any], Any], value: Any) -> Any:
    return {key: convert(it) for key, it in value.items()} if isinstance(value, dict) else value


def _tuple(parts: list[_Column]) -> _Column:
    def dump(value: Any) -> Any:
        fits = isinstance(value, tuple) and len(value) == len(parts)
        return [part.dump(it) for part, it in zip(parts, value)] if fits else value

    def load(values: list[Any]) -> Any:
        return tuple([part.load(it) for part, it in zip(parts, values)])

    return _Column({"tuple": [part.schema for part in parts]}, dump, load)


def _enum(cls: Any) -> _Column:
    members = _by_name(list(cls))
    # Hashing a member would run Python code.
    names = {id(member): name for name, member in members.items()}
    return _Column({"enum": list(members)}, lambda it: names.get(id(it), it), members.__getitem__)


def _flags(cls: Any) -> _Column:
    members = _by_name(list(cls))

    def dump(value: Any) -> Any:
        if type(value) is not cls or sum(it.value for it in value if it) != value.value:
            return repr(value)
        return sorted(map(case_name, value))

    def load(names: list[str]) -> Any:
        return cls(sum(members[name].value for name in names))

    return _Column({"flags": list(members)}, dump, load)


def _record(cls: type, row: RowType[Any]) -> _Column:
    return _Column(
        {"record": {name: column.schema for name, column in zip(row.names, row.columns)}},
        lambda it: dict(zip(row.names, row.dump(it))) if type(it) is cls else it,
        lambda it: row.load(*it),
        row,
    )


def _variant(hints: list[Any], outer: tuple[Any, ...]) -> _Column:
    classes = [get_origin(hint) or hint for hint in hints]
    if not all(map(is_dataclass, classes)):
        raise TypeError("each case of a union must be a dataclass")
    cases = {name: _case(hint, outer) for name, hint in zip(_by_name(classes), hints)}
    names = dict(zip(classes, cases))

    def dump(value: Any) -> Any:
        if (name := names.get(type(value))) is None:
            return value
        return name if cases[name].schema is None else {name: cases[name].dump(value)}

    def load(value: Any) -> Any:
        name, payload = (value, None) if type(value) is str else value.popitem()
        return cases[name].load(payload)

    payloads = {name: case.schema for name, case in cases.items()}
    schema = {"variant": payloads} if any(payloads.values()) else {"enum": list(cases)}
    return _Column(schema, dump, load)


def _case(hint: Any, outer: tuple[Any, ...]) -> _Column:
    """Returns the payload of a case: nothing, its only field `value`, or a record."""
    cls = get_origin(hint) or hint
    if cls in outer:
        raise TypeError("a recursive type cannot be stored")
    if is_unit_case(cls):
        return _Column(None, load=lambda _: cls())
    if cls in (Ok, Err):
        schema, dump, load, _ = _column(get_args(hint)[0], outer)
    elif (row := RowType(cls, outer)).names == ["value"]:
        schema, dump, load, _ = row.columns[0]
    else:
        return _record(cls, row)
    return _Column(schema, lambda it: dump(it.value), lambda it: cls(value=load(it)))


def _by_name(cases: Sequence[Any]) -> dict[str, Any]:
    named: dict[str, Any] = {}
    for case in cases:
        if named.setdefault(case_name(case), case) is not case:
            raise TypeError(f"two cases are named {case_name(case)}")
    return named
