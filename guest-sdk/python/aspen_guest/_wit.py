"""WIT types, paired with the Python classes that componentize-py generates for them.

The bindings say `int` for every integer, and componentize-py traps without a message on a value
that does not fit. `check` finds such a value first and names it. The WIT types come from `aspen`,
in the JSON format of docs/design/aspen-test.md.
"""

import re
import sys
from collections.abc import Callable
from enum import EnumType, Flag
from functools import reduce
from operator import or_
from types import SimpleNamespace
from typing import Any, get_args, get_type_hints

import wit_world
from componentize_py_types import Err, Ok, Some

from ._arguments import to_bool, to_int, wrong_type
from ._scalars import FIELDS, class_of, from_micros, to_host

INTEGERS = {f"U{bits}": (0, (1 << bits) - 1) for bits in (8, 16, 32, 64)} | {
    f"S{bits}": (-(1 << bits - 1), (1 << bits - 1) - 1) for bits in (8, 16, 32, 64)
}

_CLASSES = {"F32": float, "F64": float, "Char": str, "String": str, "Unit": type(None)}
_F32_OVERFLOW = 2.0**128 - 2.0**103  # The smallest value that rounds to infinity.


class Type:
    """A WIT type. `None`, the absent payload or result, has the kind `Unit`."""

    def __init__(self, wit: Any, hint: Any) -> None:
        """`hint` is the bindings' annotation for this type; `Any` if they have none."""
        detail: Any
        kind, detail = next(iter(wit.items())) if isinstance(wit, dict) else (wit or "Unit", None)
        if hint is Any and kind in ("Record", "Variant", "Enum", "Flags"):
            hint = _find_by_members(kind, detail)
        self.kind: str = kind
        self.cls: Any = class_of(kind) if kind in FIELDS else _CLASSES.get(kind, hint)
        self.names: list[str] = []
        """The WIT names of fields, cases or flags."""
        self.parts: list[Type] = []
        """The types of elements, fields or payloads."""
        self.cases: list[Any] = []
        """The class of each case of a variant or result."""
        if kind == "List" and detail == "U8":
            self.kind, self.cls = "Bytes", bytes
        elif kind == "List":
            self.cls, self.parts = list, [Type(detail, _args(hint, 1)[0])]
        elif kind == "Tuple":
            self.cls, self.parts = tuple, list(map(Type, detail, _args(hint, len(detail))))
        elif kind == "Record":
            self.names = [field["name"] for field in detail]
            hints: list[Any] = list(get_type_hints(hint).values())
            self.parts = [Type(field["ty"], of) for field, of in zip(detail, hints)]
        elif kind in ("Enum", "Flags"):
            self.names = detail
        elif kind == "Variant":
            self.names, self.cases = [name for name, _ in detail], list(get_args(hint) or [hint])
            hints = [get_type_hints(case).get("value") for case in self.cases]
            self.parts = [Type(payload, of) for (_, payload), of in zip(detail, hints)]
        elif kind == "Result":
            self.names, self.cases = ["ok", "err"], [Ok, Err]
            self.parts = [Type(part, _args(of, 1)[0]) for part, of in zip(detail, _args(hint, 2))]
        elif kind == "Option":
            inner = reduce(or_, [of for of in _args(hint, 1) if of is not type(None)])
            # `Some` appears only where `None` would be ambiguous: around another option.
            self.cls = Some if isinstance(detail, dict) and "Option" in detail else None
            self.parts = [Type(detail, _args(inner, 1)[0] if self.cls else inner)]
        self.is_converted: bool = kind in FIELDS or any(it.is_converted for it in self.parts)

    def lift(self, value: Any) -> Any:
        """Replaces the records of `aspen:function/types` in an argument with Python's types."""
        if self.kind not in FIELDS:
            return self._rebuild(value, Type.lift) if self.is_converted else value
        return self.from_host(getattr(value, FIELDS[self.kind]))

    def lower(self, value: Any) -> Any:
        """Reverses `lift` for a value that has passed `check`."""
        if self.kind not in FIELDS:
            return self._rebuild(value, Type.lower) if self.is_converted else value
        return SimpleNamespace(**{FIELDS[self.kind]: to_host(value)})

    def from_host(self, plain: Any) -> Any:
        return from_micros(plain) if self.kind == "Timestamp" else self.cls(plain)

    def _rebuild(self, value: Any, convert: Callable[["Type", Any], Any]) -> Any:
        if value is None:
            return None
        if self.kind == "List":
            return [convert(self.parts[0], item) for item in value]
        if self.kind == "Tuple":
            return tuple(map(convert, self.parts, value))
        if self.kind == "Record":
            fields = [getattr(value, field) for field in self.cls.__match_args__]
            return self.cls(*map(convert, self.parts, fields))
        if self.kind == "Option" and not self.cls:
            return convert(self.parts[0], value)
        part = self.parts[self.cases.index(type(value)) if self.cases else 0]
        return type(value)(convert(part, value.value)) if part.is_converted else value

    def check(self, value: Any, path: str) -> None:
        """Raises `TypeError`, `OverflowError` or `ValueError` unless `value` has this type."""
        kind = self.kind
        if kind in INTEGERS:
            to_int(path, value, *INTEGERS[kind])
        elif kind == "Bool":
            to_bool(path, value)
        elif kind == "Option":
            if value is not None:
                if self.cls and not isinstance(value, Some):
                    raise wrong_type(path, "Some or None", value)
                self.parts[0].check(value.value if self.cls else value, path)
        elif self.cases:
            if type(value) not in self.cases:
                raise wrong_type(path, " or ".join(case.__name__ for case in self.cases), value)
            payload = self.parts[self.cases.index(type(value))]
            payload.check(getattr(value, "value", None), f"{path}.value")
        elif isinstance(value, self.cls) or self.cls is float and type(value) is int:
            self._check_contents(value, path)
        else:
            raise wrong_type(path, "None" if kind == "Unit" else self.cls.__name__, value)

    def _check_contents(self, value: Any, path: str) -> None:
        kind = self.kind
        if self.cls is str:
            if kind == "Char" and len(value) != 1:
                raise ValueError(f"{path} must be one character, not {len(value)}")
            if not value.isascii():
                value.encode()  # Raises for a lone surrogate.
        elif self.cls is float:
            if _F32_OVERFLOW <= abs(float(value)) < float("inf") and kind == "F32":
                raise OverflowError(f"{path} is {value}, which is too large for f32")
            if type(value) is int and float(value) != value:
                raise OverflowError(f"{path} is {value}, which a float cannot hold exactly")
        elif kind == "Timestamp" and value.utcoffset() is None:
            raise ValueError(f"{path} needs a time zone, such as UTC")
        elif kind == "Decimal":
            if not value.is_finite() or value.as_tuple().exponent < -28:
                raise ValueError(f"{path} is {value}; round it to at most 28 decimal places")
        elif kind == "List":
            for index, item in enumerate(value):
                self.parts[0].check(item, f"{path}[{index}]")
        elif kind == "Tuple":
            if len(value) != len(self.parts):
                raise ValueError(f"{path} must have {len(self.parts)} items, not {len(value)}")
            for index, part in enumerate(self.parts):
                part.check(value[index], f"{path}[{index}]")
        elif kind == "Record":
            for field, part in zip(self.cls.__match_args__, self.parts):
                part.check(getattr(value, field), f"{path}.{field}")


class Function:
    """An exported function."""

    def __init__(self, signature: dict[str, Any]) -> None:
        self.wit_name: str = signature["name"]
        name = self.wit_name.lower().replace("-", "_")
        # The bindings append an underscore to a Python keyword.
        self.name = name if name in vars(wit_world.WitWorld) else name + "_"
        method = getattr(wit_world.WitWorld, self.name)
        hints = get_type_hints(method)
        returns, result = hints.pop("return"), signature["result"]
        self.params = {
            name: Type(param["ty"], hint)
            for param, (name, hint) in zip(signature["params"], hints.items())
        }
        self.error: Type | None = None
        """The type of the value in `Err`, if the function returns a `result`."""
        if isinstance(result, dict) and "Result" in result:
            result, error = result["Result"]
            self.error = Type(error, _error_hint(method))
        self.result = Type(result, returns)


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
