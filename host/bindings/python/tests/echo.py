"""A typed client for `echo`, generated from the WIT world `example:echo/echo`.

Do not edit. Regenerate with `aspen function client-gen --lang python`.
"""

from __future__ import annotations

import typing

import aspen


class Numbers(aspen.TypedDict):
    """The integers, with their smallest and largest values."""

    a: int
    b: int
    c: int
    d: int
    e: int
    f: int
    g: int
    h: int


Others = aspen.TypedDict("Others", {
    "truth": bool,
    "letter": str,
    "text": str,
    "single": float,
    "double": float,
    "bytes": bytes,
})


Color = typing.Literal["red", "green", "blue"]
"""Red, green and blue."""


Rights = set[typing.Literal["read", "write", "grant-all"]]
"""A user's permissions. Written as

```
// a code block: to rustdoc it is Rust
```
"""


class Point(aspen.TypedDict):
    """A point in a plane."""

    x: float
    y: float


Figure = typing.Union[tuple[typing.Literal["dot"], Point], tuple[typing.Literal["polygon"], list[Point]], tuple[typing.Literal["painted"], tuple[Color, list[Point]]], typing.Literal["nothing"]]
"""A geometric shape."""


Keywords = aspen.TypedDict("Keywords", {
    "type": str,
    "self": bool,
    "async": typing.Optional[Color],
})
"""Names that are Rust keywords."""


Choice = typing.Union[tuple[typing.Literal["some"], Color], typing.Literal["none"]]


Cents = int
"""Cents."""


Problem = typing.Union[typing.Literal["refused"], tuple[typing.Literal["too-much"], Cents], tuple[typing.Literal["because"], Others]]
"""The reason for an error."""


class Echo(aspen.Component):
    """Echoes its arguments, with one function for each supported WIT type."""

    def __init__(self, client: aspen.Client, name: str = "echo") -> None:
        super().__init__(client, name)

    def numbers(self, numbers: Numbers, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Numbers:
        returned: Numbers = self._run("numbers", (numbers,), key, cross_shard, query)
        return returned

    def others(self, others: Others, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Others:
        returned: Others = self._run("others", (others,), key, cross_shard, query)
        return returned

    def colors(self, color: Color, others: list[Color], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> list[Color]:
        returned: list[Color] = self._run("colors", (color, others), key, cross_shard, query)
        return returned

    def rights(self, rights: Rights, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Rights:
        returned: Rights = self._run("rights", (rights,), key, cross_shard, query)
        return returned

    def figure(self, figure: Figure, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Figure:
        returned: Figure = self._run("figure", (figure,), key, cross_shard, query)
        return returned

    def points(self, points: list[Point], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> list[Point]:
        returned: list[Point] = self._run("points", (points,), key, cross_shard, query)
        return returned

    def keywords(self, type: Keywords, self_: Choice, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[Keywords, Choice]:
        returned: tuple[Keywords, Choice] = self._run("keywords", (type, self_), key, cross_shard, query)
        return returned

    def nested(self, deep: typing.Optional[aspen.Some] = None, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> typing.Optional[aspen.Some]:
        returned: typing.Optional[aspen.Some] = self._run("nested", (deep,), key, cross_shard, query)
        return returned

    def tuples(self, one: tuple[int], two: tuple[int, tuple[str, bool]], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[tuple[int], tuple[int, tuple[str, bool]]]:
        returned: tuple[tuple[int], tuple[int, tuple[str, bool]]] = self._run("tuples", (one, two), key, cross_shard, query)
        return returned

    def results(self, items: list[typing.Union[aspen.Ok, aspen.Err]], bare: typing.Union[aspen.Ok, aspen.Err], ok: typing.Union[aspen.Ok, aspen.Err], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[list[typing.Union[aspen.Ok, aspen.Err]], typing.Union[aspen.Ok, aspen.Err], typing.Union[aspen.Ok, aspen.Err]]:
        returned: tuple[list[typing.Union[aspen.Ok, aspen.Err]], typing.Union[aspen.Ok, aspen.Err], typing.Union[aspen.Ok, aspen.Err]] = self._run("results", (items, bare, ok), key, cross_shard, query)
        return returned

    def optional(self, text: typing.Optional[str], bytes_: typing.Optional[bytes], call: list[str], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[typing.Optional[str], typing.Optional[bytes], list[str]]:
        returned: tuple[typing.Optional[str], typing.Optional[bytes], list[str]] = self._run("optional", (text, bytes_, call), key, cross_shard, query)
        return returned

    def raw(self, bytes_: bytes, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> bytes:
        """Plain bytes, which are copied as a whole."""
        returned: bytes = self._run("raw", (bytes_,), key, cross_shard, query)
        return returned

    def check(self, cents: Cents, problem: typing.Optional[Problem] = None, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Cents:
        """Returns the amount unless a problem is given.

        Raises `FunctionError` with a value of type `Problem`.
        """
        returned: Cents = self._run("check", (cents, problem), key, cross_shard, query)
        return returned

    def bare(self, good: bool, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> None:
        """An error without a payload.

        Raises `FunctionError`.
        """
        self._run("bare", (good,), key, cross_shard, query)

    def panic(self, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> None:
        """Always faults."""
        self._run("panic", (), key, cross_shard, query)


class AsyncEcho(aspen.AsyncComponent):
    """Echoes its arguments, with one function for each supported WIT type."""

    def __init__(self, client: aspen.AsyncClient, name: str = "echo") -> None:
        super().__init__(client, name)

    async def numbers(self, numbers: Numbers, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Numbers:
        returned: Numbers = await self._run("numbers", (numbers,), key, cross_shard, query)
        return returned

    async def others(self, others: Others, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Others:
        returned: Others = await self._run("others", (others,), key, cross_shard, query)
        return returned

    async def colors(self, color: Color, others: list[Color], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> list[Color]:
        returned: list[Color] = await self._run("colors", (color, others), key, cross_shard, query)
        return returned

    async def rights(self, rights: Rights, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Rights:
        returned: Rights = await self._run("rights", (rights,), key, cross_shard, query)
        return returned

    async def figure(self, figure: Figure, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Figure:
        returned: Figure = await self._run("figure", (figure,), key, cross_shard, query)
        return returned

    async def points(self, points: list[Point], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> list[Point]:
        returned: list[Point] = await self._run("points", (points,), key, cross_shard, query)
        return returned

    async def keywords(self, type: Keywords, self_: Choice, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[Keywords, Choice]:
        returned: tuple[Keywords, Choice] = await self._run("keywords", (type, self_), key, cross_shard, query)
        return returned

    async def nested(self, deep: typing.Optional[aspen.Some] = None, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> typing.Optional[aspen.Some]:
        returned: typing.Optional[aspen.Some] = await self._run("nested", (deep,), key, cross_shard, query)
        return returned

    async def tuples(self, one: tuple[int], two: tuple[int, tuple[str, bool]], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[tuple[int], tuple[int, tuple[str, bool]]]:
        returned: tuple[tuple[int], tuple[int, tuple[str, bool]]] = await self._run("tuples", (one, two), key, cross_shard, query)
        return returned

    async def results(self, items: list[typing.Union[aspen.Ok, aspen.Err]], bare: typing.Union[aspen.Ok, aspen.Err], ok: typing.Union[aspen.Ok, aspen.Err], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[list[typing.Union[aspen.Ok, aspen.Err]], typing.Union[aspen.Ok, aspen.Err], typing.Union[aspen.Ok, aspen.Err]]:
        returned: tuple[list[typing.Union[aspen.Ok, aspen.Err]], typing.Union[aspen.Ok, aspen.Err], typing.Union[aspen.Ok, aspen.Err]] = await self._run("results", (items, bare, ok), key, cross_shard, query)
        return returned

    async def optional(self, text: typing.Optional[str], bytes_: typing.Optional[bytes], call: list[str], *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> tuple[typing.Optional[str], typing.Optional[bytes], list[str]]:
        returned: tuple[typing.Optional[str], typing.Optional[bytes], list[str]] = await self._run("optional", (text, bytes_, call), key, cross_shard, query)
        return returned

    async def raw(self, bytes_: bytes, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> bytes:
        """Plain bytes, which are copied as a whole."""
        returned: bytes = await self._run("raw", (bytes_,), key, cross_shard, query)
        return returned

    async def check(self, cents: Cents, problem: typing.Optional[Problem] = None, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Cents:
        """Returns the amount unless a problem is given.

        Raises `FunctionError` with a value of type `Problem`.
        """
        returned: Cents = await self._run("check", (cents, problem), key, cross_shard, query)
        return returned

    async def bare(self, good: bool, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> None:
        """An error without a payload.

        Raises `FunctionError`.
        """
        await self._run("bare", (good,), key, cross_shard, query)

    async def panic(self, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> None:
        """Always faults."""
        await self._run("panic", (), key, cross_shard, query)
