"""Writes the WIT of the declared functions, and finds the classes that its bindings have.

The build runs this module with the system's Python, to obtain the WIT for the compiler. `_entry`
derives it again inside the component, where the bindings exist.
"""

import importlib
import re
import sys
from dataclasses import replace
from typing import Any, get_args

from ._columns import kebab_case
from ._scalars import FIELDS
from ._types import Function, Type
from .functions import _declared

# The words that need a `%` in front of them. Source: the WIT specification, "Keywords".
_KEYWORDS = """as async bool borrow char constructor enum error-context export f32 f64 flags from
    func future import include interface list map option own package record resource result s16 s32
    s64 s8 static stream string tuple type u16 u32 u64 u8 use variant with world""".split()

# The module of the bindings uses these names itself, or they are Python's keywords.
_RESERVED_CLASSES = """Any Callable Enum Err False Flag Generic List Mapping None Ok Optional
    Protocol Result Self Some TracebackType True Tuple TypeVar Union WitWorld""".split()

_EXACT_RECORDS = {
    "Decimal": "decimal-text: string",
    "Date": "date-text: string",
    "Timestamp": "unix-micros: s64",
    "Uuid": "uuid-text: string",
}

_KEBAB_CASE = r"[a-z][a-z0-9]*(-[a-z0-9]+)*"
_ESCAPE = "utf8-x"

_NAMED_KINDS = ("Record", "Variant", "Enum", "Flags")


class World:
    """The WIT of some functions. A type without a name of its own is named after its first use."""

    def __init__(self, functions: list[Function]) -> None:
        self._definitions: dict[str, str] = {}
        self._names_by_content: dict[tuple[Any, ...], str] = {}
        self._names: dict[Type, str] = {}
        self._taken = {*_RESERVED_CLASSES, *FIELDS}
        self._taken |= {_class_name(function.wit_name) for function in functions}
        exports = list(map(self._export, functions))
        self.body = "\n".join([*self._definitions.values(), *exports])
        """The text between the world's braces."""

    def bound(self, ty: Type, bindings: Any) -> Type:
        """Returns the same type with the classes of `bindings`, the module `wit_world`."""
        name = self._names.get(ty)
        ty = replace(ty, parts=[self.bound(part, bindings) for part in ty.parts])
        if ty.kind == "List":
            ty.cls = bytes if ty.parts[0].kind == "U8" else list
        if name is None:
            return ty

        ty.cls = getattr(bindings, _class_name(name))
        if ty.kind == "Record":
            ty.members = list(ty.cls.__match_args__)
        elif ty.kind == "Variant":
            ty.cls, ty.members = None, list(get_args(ty.cls))
        else:
            ty.members = list(ty.cls)
        return ty

    def _export(self, function: Function) -> str:
        assert function.error is not None, "a declared function has an error type"
        name, place = function.wit_name, function.name
        names = list(map(kebab_case, function.params))
        if "self" in names or len(set(names)) < len(names):
            raise TypeError(f"the parameters of {place} need distinct names other than self")
        params = self._fields(names, list(function.params.values()), name, place)
        result = self._reference(function.result, f"{name}-result", place)
        error = self._reference(function.error, f"{name}-error", place)
        lines = list(function.comment)
        for path, ty in zip(names, function.params.values()):
            lines += _digits_directives(path, ty)
        comment = "".join(f"    /// {line}".rstrip() + "\n" for line in lines)
        signature = f"func({', '.join(params)}) -> result<{result}, {error}>"
        return f"{comment}    export {_identifier(name, place)}: {signature};\n"

    def _fields(self, names: list[str], types: list[Type], owner: str, place: str) -> list[str]:
        lines = []
        for name, ty in zip(names, types):
            reference = self._reference(ty, f"{owner}-{name}", f"{place}.{name}")
            lines.append(f"{_identifier(name, place)}: {reference}")
        return lines

    def _reference(self, ty: Type, use: str, place: str) -> str:
        """Returns the WIT of a type. `use` is the name that it gets if it needs one."""
        keyword = ty.kind.lower()
        if ty.kind in _NAMED_KINDS:
            return self._define(ty, use, place)
        if ty.kind in _EXACT_RECORDS:
            self._definitions[keyword] = f"    record {keyword} {{ {_EXACT_RECORDS[ty.kind]} }}\n"
        if not ty.parts:
            return {"Bytes": "list<u8>", "Unit": "_"}.get(ty.kind, keyword)

        parts = [self._reference(part, use, place) for part in ty.parts]
        # A result omits an absent error, and then an absent value.
        while parts and parts[-1] == "_":
            parts.pop()
        return f"{keyword}<{', '.join(parts)}>" if parts else keyword

    def _define(self, ty: Type, use: str, place: str) -> str:
        name, keyword = ty.name or use.lower(), ty.kind.lower()
        labels = list(map(_case_label, ty.names)) if ty.kind in ("Enum", "Variant") else ty.names
        if ty.kind == "Record":
            lines = self._fields(labels, ty.parts, name, place)
        else:
            lines = [_identifier(label, place) for label in labels]
        if ty.kind == "Variant":
            for at, part in enumerate(ty.parts):
                if part.kind != "Unit":
                    lines[at] += f"({self._reference(part, f'{name}-{labels[at]}', place)})"
        if not lines:
            raise TypeError(f"{place}: {name} has no cases")
        if len(set(labels)) < len(labels):
            raise TypeError(f"{place}: the names {ty.names} must differ in more than their style")

        body = "".join(f"        {line},\n" for line in lines)
        content = (keyword, ty.name, body)
        if content not in self._names_by_content:
            while _class_name(name) in self._taken:
                name += f"-{keyword}"
            self._taken.add(_class_name(name))
            self._definitions[name] = f"    {keyword} {_identifier(name, place)} {{\n{body}    }}\n"
            self._names_by_content[content] = name
        self._names[ty] = self._names_by_content[content]
        return _identifier(self._names[ty], place)


def declared_functions() -> list[Function]:
    """Imports the application, and returns the signatures of its functions."""
    importlib.import_module("app")
    return [declaration.function() for declaration in _declared.values()]


def _digits_directives(path: str, ty: Type) -> list[str]:
    """Declares the digits of the decimals in a parameter, so that the host checks its arguments."""
    if ty.digits:
        return [f"@digits {path} {ty.digits[0]} {ty.digits[1]}"]
    if ty.kind in ("List", "Option"):
        return _digits_directives(path, ty.parts[0])
    names = map(str, range(len(ty.parts))) if ty.kind == "Tuple" else map(_case_label, ty.names)
    lines = []
    for name, part in zip(names, ty.parts):
        lines += _digits_directives(f"{path}.{name}", part)
    return lines


def _class_name(wit_name: str) -> str:
    return "".join(word.capitalize() for word in wit_name.split("-"))


def _case_label(name: str) -> str:
    """Escapes a name that is not in kebab case. The host restores it; see aspen.wit."""
    if re.fullmatch(_KEBAB_CASE, name) and not name.startswith(_ESCAPE):
        return name
    return _ESCAPE + name.encode().hex()


def _identifier(name: str, place: str) -> str:
    if not re.fullmatch(_KEBAB_CASE, name):
        raise TypeError(
            f"{place}: {name!r} cannot be part of an exported function: a name must start with a "
            "letter, and have only ASCII letters, digits, and single separators between words"
        )
    return f"%{name}" if name in _KEYWORDS else name


def write_world(name: str, path: str) -> None:
    """Writes the application's WIT, or exits with the mistake in its declarations."""
    importlib.import_module("app")
    try:
        functions = declared_functions()
        body = World(functions).body
        name = _identifier(name, "the project")
    except TypeError as error:
        sys.exit(f"error: {error}")
    if not functions:
        sys.exit("error: app.py exports no function; decorate one with @mutation or @query")
    with open(path, "w", encoding="utf-8") as file:
        file.write(f"package component:{name};\n\nworld {name} {{\n{body}}}\n")


if __name__ == "__main__":
    write_world(*sys.argv[1:])
