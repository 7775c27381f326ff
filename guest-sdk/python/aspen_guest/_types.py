"""The signatures of exported functions: WIT types, paired with the classes of their values.

A signature comes from type hints (`_hints`) or from hand-written WIT (`_wit`). Out of scope:
checking and converting values (`_values`).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import EnumType
from functools import reduce
from operator import attrgetter, or_
from typing import Any

INTEGERS = {f"U{bits}": (0, (1 << bits) - 1) for bits in (8, 16, 32, 64)} | {
    f"S{bits}": (-(1 << bits - 1), (1 << bits - 1) - 1) for bits in (8, 16, 32, 64)
}
"""The least and the greatest value of each integer type."""


@dataclass(eq=False, repr=False)
class Type:
    """A WIT type, and the Python values that stand for it.

    | `kind`          | `cls`                    | `members`            | `parts`      |
    |-----------------|--------------------------|----------------------|--------------|
    | List            | list, tuple, dict, bytes |                      | the item     |
    | Tuple           | tuple                    |                      | the items    |
    | Option          |                          |                      | the value    |
    | Record          | a dataclass              | its attributes       | the fields   |
    | Enum, Flags     | the class, or several    | its values           |              |
    | Variant, Result |                          | a class for each one | the payloads |

    `Unit` is an absent payload or result. `Some` is a variant with one case, which wraps the value
    of an option only where `None` would be ambiguous: if it is an option too.
    """

    kind: str
    cls: Any = None
    parts: "list[Type]" = field(default_factory=list)
    members: list[Any] = field(default_factory=list)
    names: list[str] = field(default_factory=list)
    """The name of each member in the function's signature."""
    name: str | None = None
    """The name that a derived type should have in WIT."""
    digits: tuple[int, int] | None = None
    """The precision and the scale of a decimal, if it declares them."""

    def items_of(self, value: Any) -> Iterable[Any]:
        """Returns the items of a list. `cls` reverses this."""
        return value.items() if self.cls is dict else value  # type: ignore[no-any-return]

    def record_of(self, *fields: Any) -> Any:
        # Fields may be keyword-only.
        return self.cls(**dict(zip(self.members, fields)))

    def enum_key(self) -> Callable[[Any], Any]:
        """Returns a native function whose result identifies a value of an enum, and is hashable."""
        if isinstance(self.cls, EnumType):
            return attrgetter("_name_")
        return str.__str__ if self.cls is str else type

    def flags_of(self, value: Any) -> list[bool]:
        """Returns whether each flag is set."""
        return [member in value for member in self.members]

    def with_flags(self, are_set: Iterable[bool]) -> Any:
        members = [member for member, is_set in zip(self.members, are_set) if is_set]
        return reduce(or_, members, self.cls(0))

    def case_of(self, value: Any) -> tuple[int, Any]:
        """Returns the position of a variant's case, and its payload."""
        position = self.members.index(type(value))
        if self.parts[position].cls is type(value):
            # The case's own fields are the payload.
            return position, value
        return position, getattr(value, "value", None)

    def with_case(self, position: int, payload: Any) -> Any:
        case, part = self.members[position], self.parts[position]
        if part.cls is case:
            return payload
        if part.kind == "Unit" and self.kind == "Variant":
            return case()
        return case(value=payload)


UNIT = Type("Unit", type(None))


@dataclass(eq=False, repr=False)
class Function:
    """An exported function."""

    name: str
    wit_name: str
    params: dict[str, Type]
    result: Type
    error: Type | None
    """The type of the value in `Err`, if the function returns a `result`."""
    comment: list[str] = field(default_factory=list)
    """The lines of its comment in the derived WIT, which include the routing directives."""

    def arguments(self, args: Sequence[Any], named: Mapping[str, Any]) -> list[Any]:
        """Returns a value for each parameter. An option may be omitted."""
        if len(args) > len(self.params):
            raise TypeError(f"{self.name} takes {len(self.params)} arguments, not {len(args)}")
        values = dict(zip(self.params, args))
        for name, value in named.items():
            if name in values:
                raise TypeError(f"{self.name} got argument {name} twice")
            if name not in self.params:
                raise TypeError(f"{self.name} has no parameter {name}")
            values[name] = value
        for name, ty in self.params.items():
            if name not in values and ty.kind != "Option":
                count = len(self.params)
                raise TypeError(f"{self.name} takes {count} arguments, and {name} is missing")
        return list(map(values.get, self.params))


exports: dict[str, Function] = {}
"""The component's functions, by `export_key`."""


def export_key(name: str) -> str:
    """Returns the same text for the Python name and the WIT name of a function."""
    return name.lower().replace("_", "-").rstrip("-")
