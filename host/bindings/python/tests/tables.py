"""A typed client for `tables`, generated from the component
`sha256:59dd3a3d5ddb75b0ec06b36d778f6c40434b5fab09becd7a6ce6f6ab0d4ebb5e`.

Do not edit. Regenerate with `aspen function client-gen --lang python`.
"""

from __future__ import annotations

import typing

import aspen


ClassRow = typing.Literal["first", "second"]


class Tables(aspen.Component):
    """The component's functions."""

    def __init__(self, client: aspen.Client, name: str = "tables") -> None:
        super().__init__(client, name)

    def run(self, row: ClassRow, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> None:
        self._run("run", (row,), key, cross_shard, query)


class AsyncTables(aspen.AsyncComponent):
    """The component's functions."""

    def __init__(self, client: aspen.AsyncClient, name: str = "tables") -> None:
        super().__init__(client, name)

    async def run(self, row: ClassRow, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> None:
        await self._run("run", (row,), key, cross_shard, query)


ClassAt = typing.Literal["2nd", "Self", "self", "it's \"x\""]


ClassUnitPrice = aspen.TypedDict("ClassUnitPrice", {"__proto__": list[typing.Optional[int]]})


SampleStatus = typing.Literal["held", "waiting"]


SamplePlace = aspen.TypedDict("SamplePlace", {"x": int, "y": float})


SamplePayment = typing.Union[tuple[typing.Literal["card"], int], typing.Literal["cash"]]


SampleRights = set[typing.Literal["grant-all", "read"]]


ClassRow_ = aspen.TypedDict("ClassRow_", {
    "self": int,
    "from": int,
    "unregistered": int,
    "at": ClassAt,
    "unitPrice": int,
    "unit_price": typing.Optional[ClassUnitPrice],
})

_SCHEMA_class = (
    '{"name":"class","version":1,"fields":[{"name":"self","type":"s64"},'
    '{"name":"from","type":"u32"},{"name":"unregistered","type":"u8","default":9},'
    '{"name":"at","type":{"enum":["2nd","Self","self","it\'s \\"x\\""]}},'
    '{"name":"unitPrice","type":"u8"},{"name":"unit_price",'
    '"type":{"option":{"record":{"__proto__":{"list":{"option":"u64"}}}}}}],'
    '"key":["self","from"],"indexes":[]}'
)


class ClassTable:
    """Reads and watches the table `class`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[ClassRow_] = client.table("class", schema=_SCHEMA_class)

    def get(self, self_: int, from_: int, *, at: aspen.ReadAt = None) -> ClassRow_ | None:
        """Returns the row with this primary key."""
        return self._table.get(self_, from_, at=at)

    def scan(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[ClassRow_]:
        """Selects rows by (self, from)."""
        return self._table.scan(self_, from_, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        self_: int | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[ClassRow_]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(self_, from_, start=start)

    def count(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(self_, from_, limit=limit, at=at)

    def exists(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(self_, from_, at=at)

    def get_(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        at_: aspen.Condition[ClassAt] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[ClassRow_]:
        """Selects rows by (self, at)."""
        return self._table.scan(
            self_,
            at_,
            index="get",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    def get__count(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        at_: aspen.Condition[ClassAt] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(self_, at_, index="get", limit=limit, at=at)

    def get__exists(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        at_: aspen.Condition[ClassAt] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(self_, at_, index="get", at=at)

    def aspen_(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        unit_price: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (self, unitPrice)."""
        return self._table.total(self_, unit_price, index="aspen", at=at)

    def aspen__groups(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        unit_price: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return self._table.groups(self_, unit_price, index="aspen", at=at)


class AsyncClassTable:
    """Reads and watches the table `class`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[ClassRow_] = client.table("class", schema=_SCHEMA_class)

    async def get(self, self_: int, from_: int, *, at: aspen.ReadAt = None) -> ClassRow_ | None:
        """Returns the row with this primary key."""
        return await self._table.get(self_, from_, at=at)

    def scan(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[ClassRow_]:
        """Selects rows by (self, from)."""
        return self._table.scan(self_, from_, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        self_: int | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[ClassRow_]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(self_, from_, start=start)

    async def count(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(self_, from_, limit=limit, at=at)

    async def exists(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        from_: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(self_, from_, at=at)

    def get_(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        at_: aspen.Condition[ClassAt] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[ClassRow_]:
        """Selects rows by (self, at)."""
        return self._table.scan(
            self_,
            at_,
            index="get",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    async def get__count(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        at_: aspen.Condition[ClassAt] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(self_, at_, index="get", limit=limit, at=at)

    async def get__exists(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        at_: aspen.Condition[ClassAt] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(self_, at_, index="get", at=at)

    async def aspen_(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        unit_price: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (self, unitPrice)."""
        return await self._table.total(self_, unit_price, index="aspen", at=at)

    async def aspen__groups(
        self,
        self_: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        unit_price: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return await self._table.groups(self_, unit_price, index="aspen", at=at)


MovingRow = aspen.TypedDict("MovingRow", {"id": int, "price": int})

_SCHEMA_moving = (
    '{"name":"moving","version":2,"fields":[{"name":"id","type":"u8"},'
    '{"name":"price","type":"u32"}],"key":["id"],"indexes":[]}'
)


class MovingTable:
    """Reads and watches the table `moving`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[MovingRow] = client.table("moving", schema=_SCHEMA_moving)

    def get(self, id: int, *, at: aspen.ReadAt = None) -> MovingRow | None:
        """Returns the row with this primary key."""
        return self._table.get(id, at=at)

    def scan(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[MovingRow]:
        """Selects rows by (id)."""
        return self._table.scan(id, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        id: int | aspen.Omitted = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[MovingRow]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(id, start=start)

    def count(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(id, limit=limit, at=at)

    def exists(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(id, at=at)

    def prices(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (id)."""
        return self._table.total(id, index="prices", at=at)

    def prices_groups(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return self._table.groups(id, index="prices", at=at)


class AsyncMovingTable:
    """Reads and watches the table `moving`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[MovingRow] = client.table("moving", schema=_SCHEMA_moving)

    async def get(self, id: int, *, at: aspen.ReadAt = None) -> MovingRow | None:
        """Returns the row with this primary key."""
        return await self._table.get(id, at=at)

    def scan(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[MovingRow]:
        """Selects rows by (id)."""
        return self._table.scan(id, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        id: int | aspen.Omitted = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[MovingRow]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(id, start=start)

    async def count(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(id, limit=limit, at=at)

    async def exists(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(id, at=at)

    async def prices(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (id)."""
        return await self._table.total(id, index="prices", at=at)

    async def prices_groups(
        self,
        id: int | aspen.AnyOf[int] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return await self._table.groups(id, index="prices", at=at)


SampleRow = aspen.TypedDict("SampleRow", {
    "group": str,
    "id": int,
    "delta": int,
    "small": int,
    "ratio": float,
    "flag": bool,
    "note": typing.Optional[str],
    "blob": bytes,
    "status": SampleStatus,
    "labels": list[str],
    "scores": list[tuple[str, int]],
    "pair": tuple[int, str],
    "place": SamplePlace,
    "payment": SamplePayment,
    "price": aspen.types.Decimal,
    "rate": aspen.types.Decimal,
    "paid_at": aspen.types.datetime,
    "token": aspen.types.UUID,
    "rights": SampleRights,
})

_SCHEMA_sample = (
    '{"name":"sample","version":1,"fields":[{"name":"group","type":"string"},'
    '{"name":"id","type":"u64"},{"name":"delta","type":"s64"},{"name":"small",'
    '"type":"u32","default":7},{"name":"ratio","type":"f64"},{"name":"flag",'
    '"type":"bool"},{"name":"note","type":{"option":"string"}},{"name":"blob",'
    '"type":"bytes"},{"name":"status","type":{"enum":["held","waiting"]}},'
    '{"name":"labels","type":{"list":"string"}},{"name":"scores",'
    '"type":{"map":"s32"}},{"name":"pair","type":{"tuple":["u8","string"]}},'
    '{"name":"place","type":{"record":{"x":"s16","y":"f32"}}},{"name":"payment",'
    '"type":{"variant":{"card":"u64","cash":null}}},{"name":"price",'
    '"type":{"decimal":[18,2]}},{"name":"rate","type":{"decimal":null}},'
    '{"name":"paid_at","type":"timestamp"},{"name":"token","type":"uuid"},'
    '{"name":"rights","type":{"flags":["grant-all","read"]}}],"key":["group","id"],'
    '"indexes":[]}'
)


class SampleTable:
    """Reads and watches the table `sample`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[SampleRow] = client.table("sample", schema=_SCHEMA_sample)

    def get(self, group: str, id: int, *, at: aspen.ReadAt = None) -> SampleRow | None:
        """Returns the row with this primary key."""
        return self._table.get(group, id, at=at)

    def scan(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[SampleRow]:
        """Selects rows by (group, id)."""
        return self._table.scan(group, id, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        group: str | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[SampleRow]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(group, id, start=start)

    def count(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(group, id, limit=limit, at=at)

    def exists(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(group, id, at=at)

    def by_ratio(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        status: aspen.Condition[SampleStatus] = ...,
        ratio: aspen.Condition[float] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[SampleRow]:
        """Selects rows by (group, status, ratio)."""
        return self._table.scan(
            group,
            status,
            ratio,
            index="by_ratio",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    def by_ratio_count(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        status: aspen.Condition[SampleStatus] = ...,
        ratio: aspen.Condition[float] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(group, status, ratio, index="by_ratio", limit=limit, at=at)

    def by_ratio_exists(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        status: aspen.Condition[SampleStatus] = ...,
        ratio: aspen.Condition[float] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(group, status, ratio, index="by_ratio", at=at)

    def by_note(
        self,
        note: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[SampleRow]:
        """Selects rows by (note)."""
        return self._table.scan(
            note,
            index="by_note",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    def by_note_count(
        self,
        note: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(note, index="by_note", limit=limit, at=at)

    def by_note_exists(self, note: aspen.Condition[str] = ..., *, at: aspen.ReadAt = None) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(note, index="by_note", at=at)

    def deltas(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        flag: aspen.Condition[bool] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (group, flag)."""
        return self._table.total(group, flag, index="deltas", at=at)

    def deltas_groups(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        flag: aspen.Condition[bool] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return self._table.groups(group, flag, index="deltas", at=at)

    def by_price(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        price: aspen.Condition[aspen.types.Decimal] = ...,
        paid_at: aspen.Condition[aspen.types.datetime] = ...,
        token: aspen.Condition[aspen.types.UUID] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[SampleRow]:
        """Selects rows by (group, price, paid_at, token)."""
        return self._table.scan(
            group,
            price,
            paid_at,
            token,
            index="by_price",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    def by_price_count(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        price: aspen.Condition[aspen.types.Decimal] = ...,
        paid_at: aspen.Condition[aspen.types.datetime] = ...,
        token: aspen.Condition[aspen.types.UUID] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(group, price, paid_at, token, index="by_price", limit=limit, at=at)

    def by_price_exists(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        price: aspen.Condition[aspen.types.Decimal] = ...,
        paid_at: aspen.Condition[aspen.types.datetime] = ...,
        token: aspen.Condition[aspen.types.UUID] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(group, price, paid_at, token, index="by_price", at=at)

    def prices(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (group)."""
        return self._table.total(group, index="prices", at=at)

    def prices_groups(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return self._table.groups(group, index="prices", at=at)


class AsyncSampleTable:
    """Reads and watches the table `sample`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[SampleRow] = client.table("sample", schema=_SCHEMA_sample)

    async def get(self, group: str, id: int, *, at: aspen.ReadAt = None) -> SampleRow | None:
        """Returns the row with this primary key."""
        return await self._table.get(group, id, at=at)

    def scan(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[SampleRow]:
        """Selects rows by (group, id)."""
        return self._table.scan(group, id, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        group: str | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[SampleRow]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(group, id, start=start)

    async def count(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(group, id, limit=limit, at=at)

    async def exists(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        id: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(group, id, at=at)

    def by_ratio(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        status: aspen.Condition[SampleStatus] = ...,
        ratio: aspen.Condition[float] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[SampleRow]:
        """Selects rows by (group, status, ratio)."""
        return self._table.scan(
            group,
            status,
            ratio,
            index="by_ratio",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    async def by_ratio_count(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        status: aspen.Condition[SampleStatus] = ...,
        ratio: aspen.Condition[float] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(group, status, ratio, index="by_ratio", limit=limit, at=at)

    async def by_ratio_exists(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        status: aspen.Condition[SampleStatus] = ...,
        ratio: aspen.Condition[float] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(group, status, ratio, index="by_ratio", at=at)

    def by_note(
        self,
        note: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[SampleRow]:
        """Selects rows by (note)."""
        return self._table.scan(
            note,
            index="by_note",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    async def by_note_count(
        self,
        note: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(note, index="by_note", limit=limit, at=at)

    async def by_note_exists(
        self,
        note: aspen.Condition[str] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(note, index="by_note", at=at)

    async def deltas(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        flag: aspen.Condition[bool] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (group, flag)."""
        return await self._table.total(group, flag, index="deltas", at=at)

    async def deltas_groups(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        flag: aspen.Condition[bool] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return await self._table.groups(group, flag, index="deltas", at=at)

    def by_price(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        price: aspen.Condition[aspen.types.Decimal] = ...,
        paid_at: aspen.Condition[aspen.types.datetime] = ...,
        token: aspen.Condition[aspen.types.UUID] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[SampleRow]:
        """Selects rows by (group, price, paid_at, token)."""
        return self._table.scan(
            group,
            price,
            paid_at,
            token,
            index="by_price",
            limit=limit,
            skip=skip,
            reverse=reverse,
            at=at,
        )

    async def by_price_count(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        price: aspen.Condition[aspen.types.Decimal] = ...,
        paid_at: aspen.Condition[aspen.types.datetime] = ...,
        token: aspen.Condition[aspen.types.UUID] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(
            group,
            price,
            paid_at,
            token,
            index="by_price",
            limit=limit,
            at=at,
        )

    async def by_price_exists(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        price: aspen.Condition[aspen.types.Decimal] = ...,
        paid_at: aspen.Condition[aspen.types.datetime] = ...,
        token: aspen.Condition[aspen.types.UUID] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(group, price, paid_at, token, index="by_price", at=at)

    async def prices(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> aspen.Total:
        """Selects a total by (group)."""
        return await self._table.total(group, index="prices", at=at)

    async def prices_groups(
        self,
        group: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> typing.Sequence[aspen.Group]:
        """Returns the selected groups, in order."""
        return await self._table.groups(group, index="prices", at=at)
