"""Declares the functions that a component exports. `aspen build` derives the WIT from them.

    @mutation(tag="account")
    def deposit(account: str, cents: U64) -> U64:
        ...

Parameters and results are annotated like the fields of a table. A client may omit a parameter that
has a default, or that allows `None`. The docstring becomes the comment in generated clients.
"""

import inspect
import re
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar, get_type_hints, overload

from ._columns import kebab_case
from ._hints import option_of, result_of, type_of
from ._types import Function, Type

__all__ = ["mutation", "query"]

Code = TypeVar("Code", bound=Callable[..., Any])


@overload
def mutation(code: Code, /) -> Code: ...
@overload
def mutation(
    *, tag: str | None = None, cross_shard: bool = False, error: Any = str
) -> Callable[[Code], Code]: ...
def mutation(
    code: Any = None, /, *, tag: str | None = None, cross_shard: bool = False, error: Any = str
) -> Any:
    """Exports a function that may write. It remains an ordinary function for other code.

    Write this above any other decorator.

    `tag` is the call's tag: a parameter, a field of one such as `"order.shop"`, or `'"literal"'`.
    With `cross_shard`, the function may use keys and rows with any tag. `error` is the type of the
    values that it raises as `Err`.
    """
    declare = partial(_declare, tag=tag, cross_shard=cross_shard, error=error, read_only=False)
    return declare if code is None else declare(code)


@overload
def query(code: Code, /) -> Code: ...
@overload
def query(
    *, tag: str | None = None, cross_shard: bool = False, error: Any = str
) -> Callable[[Code], Code]: ...
def query(
    code: Any = None, /, *, tag: str | None = None, cross_shard: bool = False, error: Any = str
) -> Any:
    """Like `mutation`, for a function that only reads. Any replica can run it."""
    declare = partial(_declare, tag=tag, cross_shard=cross_shard, error=error, read_only=True)
    return declare if code is None else declare(code)


@dataclass(eq=False, repr=False)
class _Declaration:
    code: Callable[..., Any]
    tag: str | None
    cross_shard: bool
    error: Any
    read_only: bool

    def function(self) -> Function:
        """Returns the signature. Call this after the import: an annotation may refer ahead."""
        name = self.code.__name__
        # A client would bypass a later decorator, which may be checking its permissions.
        outer = getattr(sys.modules[self.code.__module__], self.code.__qualname__, self.code)
        if outer is not self.code and callable(outer):
            raise TypeError(f"@mutation or @query must be above the other decorators of {name}")
        try:
            hints = get_type_hints(self.code, include_extras=True)
        except NameError as error:
            raise TypeError(f"an annotation of {name}: {error}") from None

        params = {}
        for param in inspect.signature(self.code).parameters.values():
            if param.kind in (param.VAR_POSITIONAL, param.VAR_KEYWORD):
                raise TypeError(f"{name} cannot take {param}; use a list or a dict")
            if param.name not in hints:
                raise TypeError(f"parameter {param.name} of {name} needs a type annotation")
            ty = _located(f"parameter {param.name} of {name}", type_of, hints[param.name])
            if ty.kind == "Option" and param.default not in (param.empty, None):
                problem = f"parameter {param.name} of {name} could never be None"
                raise TypeError(f"{problem}, which selects its default; remove one of the two")
            params[param.name] = ty if param.default is param.empty else option_of(ty)
        if "return" not in hints:
            raise TypeError(f"{name} needs a return annotation, such as `-> None`")
        result = _located(f"result of {name}", result_of, hints["return"])
        error = _located(f"error of {name}", type_of, self.error)

        comment = _comment(self.code)
        if self.tag is not None:
            comment.append(f"@tag {_tag_directive(self.tag, name, params)}")
        if self.read_only:
            comment.append("@read-only")
        if self.cross_shard:
            comment.append("@cross-shard")
        return Function(name, kebab_case(name), params, result, error, comment)

    def positional(self) -> Callable[..., Any]:
        """Returns the code as a function of all arguments, in which `None` selects a default."""
        params = list(inspect.signature(self.code).parameters.values())
        if all(it.default in (it.empty, None) and it.kind != it.KEYWORD_ONLY for it in params):
            return self.code
        return partial(_call_with_defaults, self.code, params)


_declared: dict[str, _Declaration] = {}


def _declare(code: Any, **options: Any) -> Any:
    if not callable(code):
        raise TypeError(f"options must be named, such as tag={code!r}")
    if inspect.iscoroutinefunction(code) or inspect.isgeneratorfunction(code):
        raise TypeError(f"{code.__name__} must be a plain function, without async or yield")
    if earlier := _declared.get(kebab_case(code.__name__)):
        modules = f"{earlier.code.__module__} and {code.__module__}"
        raise TypeError(f"two functions are named {code.__name__}, in {modules}")
    _declared[kebab_case(code.__name__)] = _Declaration(code, **options)
    return code


def _located(place: str, derive: Callable[[Any], Type], hint: Any) -> Type:
    try:
        return derive(hint)
    except TypeError as error:
        raise TypeError(f"{place}: {error}") from None


def _comment(code: Any) -> list[str]:
    """Returns the lines of a docstring, without the control characters that WIT forbids."""
    lines = []
    for line in (inspect.getdoc(code) or "").splitlines():
        if re.match(r"(?i)\s*@(tag|read[-_]?only|cross[-_]?shard)\b", line):
            problem = f"the docstring of {code.__name__} has a routing directive"
            raise TypeError(f"{problem}; use tag=, cross_shard= or @query instead")
        lines.append("".join(filter(str.isprintable, line)))
    return lines


def _tag_directive(tag: str, function: str, params: dict[str, Type]) -> str:
    if tag.startswith('"'):
        return tag
    if tag.partition(".")[0] not in params:
        remedy = f"""for a constant tag, write tag='"{tag}"'"""
        raise TypeError(f"the tag {tag} is not a parameter of {function}; {remedy}")
    return ".".join(map(kebab_case, tag.split(".")))


def _call_with_defaults(code: Any, params: list[inspect.Parameter], *values: Any) -> Any:
    args, named = [], {}
    for param, value in zip(params, values):
        if value is None and param.default is not param.empty:
            value = param.default
        if param.kind == param.KEYWORD_ONLY:
            named[param.name] = value
        else:
            args.append(value)
    return code(*args, **named)
