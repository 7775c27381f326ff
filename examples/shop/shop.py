"""A typed client for `shop`, generated from the component
`sha256:239a33462c0d36c3b749c8e1a06edf8624a4dd07ec07b109e7662a8d42b3c80a`.

Do not edit. Regenerate with `aspen function client-gen --lang python`.
"""

from __future__ import annotations

import typing

import aspen


class Product(aspen.TypedDict):
    """An item's unit price and its stock."""

    item: str
    cents: int
    free: int
    held: int
    sold: int


class Hold(aspen.TypedDict):
    """The units of one item in a cart."""

    item: str
    cart: str
    units: int
    #: The expiry time in milliseconds since the Unix epoch.
    expires: int


class Receipt(aspen.TypedDict):
    """A completed checkout. Each cart numbers its receipts from 1."""

    cart: str
    number: int
    cents: int


class _Subscriptions(aspen.Component):
    """The read-only functions as live queries."""

    def products(self) -> aspen.Subscription[list[Product]]:
        return self._client.subscribe(self._name, "products")

    def holds(self, cart: str) -> aspen.Subscription[list[Hold]]:
        return self._client.subscribe(self._name, "holds", cart)


class Shop(aspen.Component):
    """The component's functions."""

    def __init__(self, client: aspen.Client, name: str = "shop") -> None:
        super().__init__(client, name)
        self.subscribe = _Subscriptions(client, name)

    def restock(self, item: str, cents: int, units: int) -> Product:
        """Lists an item, sets its price and adds units.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Product = self._run("restock", (item, cents, units))
        return returned

    def reserve(self, item: str, cart: str, for_ms: int) -> Hold:
        """Adds one unit to a cart. The cart's units of this item are released after `for_ms`.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Hold = self._run("reserve", (item, cart, for_ms))
        return returned

    def release(self, item: str, cart: str) -> int:
        """Removes an item from a cart. Returns the number of units that became free.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: int = self._run("release", (item, cart))
        return returned

    def checkout(self, cart: str) -> Receipt:
        """Sells everything in a cart.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Receipt = self._run("checkout", (cart,))
        return returned

    def products(self) -> list[Product]:
        """Returns every item. All subscribers share one evaluation."""
        returned: list[Product] = self._run("products", ())
        return returned

    def holds(self, cart: str) -> list[Hold]:
        """Returns the contents of a cart."""
        returned: list[Hold] = self._run("holds", (cart,))
        return returned


class _AsyncSubscriptions(aspen.AsyncComponent):
    """The read-only functions as live queries."""

    def products(self) -> aspen.AsyncSubscription[list[Product]]:
        return self._client.subscribe(self._name, "products")

    def holds(self, cart: str) -> aspen.AsyncSubscription[list[Hold]]:
        return self._client.subscribe(self._name, "holds", cart)


class AsyncShop(aspen.AsyncComponent):
    """The component's functions."""

    def __init__(self, client: aspen.AsyncClient, name: str = "shop") -> None:
        super().__init__(client, name)
        self.subscribe = _AsyncSubscriptions(client, name)

    async def restock(self, item: str, cents: int, units: int) -> Product:
        """Lists an item, sets its price and adds units.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Product = await self._run("restock", (item, cents, units))
        return returned

    async def reserve(self, item: str, cart: str, for_ms: int) -> Hold:
        """Adds one unit to a cart. The cart's units of this item are released after `for_ms`.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Hold = await self._run("reserve", (item, cart, for_ms))
        return returned

    async def release(self, item: str, cart: str) -> int:
        """Removes an item from a cart. Returns the number of units that became free.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: int = await self._run("release", (item, cart))
        return returned

    async def checkout(self, cart: str) -> Receipt:
        """Sells everything in a cart.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Receipt = await self._run("checkout", (cart,))
        return returned

    async def products(self) -> list[Product]:
        """Returns every item. All subscribers share one evaluation."""
        returned: list[Product] = await self._run("products", ())
        return returned

    async def holds(self, cart: str) -> list[Hold]:
        """Returns the contents of a cart."""
        returned: list[Hold] = await self._run("holds", (cart,))
        return returned


HoldRow = aspen.TypedDict("HoldRow", {"item": str, "cart": str, "units": int, "expires": int})

_SCHEMA_hold = (
    '{"name":"hold","version":1,"fields":[{"name":"item","type":"string"},'
    '{"name":"cart","type":"string"},{"name":"units","type":"u32"},{"name":"expires",'
    '"type":"u64"}],"key":["item","cart"],"indexes":[]}'
)


class HoldTable:
    """Reads and watches the table `hold`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[HoldRow] = client.table("hold", schema=_SCHEMA_hold)

    def get(self, item: str, cart: str, *, at: aspen.ReadAt = None) -> HoldRow | None:
        """Returns the row with this primary key."""
        return self._table.get(item, cart, at=at)

    def scan(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[HoldRow]:
        """Selects rows by (item, cart)."""
        return self._table.scan(item, cart, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        item: str | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[HoldRow]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(item, cart, start=start)

    def count(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(item, cart, limit=limit, at=at)

    def exists(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(item, cart, at=at)


class AsyncHoldTable:
    """Reads and watches the table `hold`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[HoldRow] = client.table("hold", schema=_SCHEMA_hold)

    async def get(self, item: str, cart: str, *, at: aspen.ReadAt = None) -> HoldRow | None:
        """Returns the row with this primary key."""
        return await self._table.get(item, cart, at=at)

    def scan(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[HoldRow]:
        """Selects rows by (item, cart)."""
        return self._table.scan(item, cart, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        item: str | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[HoldRow]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(item, cart, start=start)

    async def count(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(item, cart, limit=limit, at=at)

    async def exists(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        cart: aspen.Condition[str] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(item, cart, at=at)


ListingRow = aspen.TypedDict("ListingRow", {"catalog": str, "item": str})

_SCHEMA_listing = (
    '{"name":"listing","version":1,"fields":[{"name":"catalog","type":"string"},'
    '{"name":"item","type":"string"}],"key":["catalog","item"],"indexes":[]}'
)


class ListingTable:
    """Reads and watches the table `listing`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[ListingRow] = client.table("listing", schema=_SCHEMA_listing)

    def get(self, catalog: str, item: str, *, at: aspen.ReadAt = None) -> ListingRow | None:
        """Returns the row with this primary key."""
        return self._table.get(catalog, item, at=at)

    def scan(
        self,
        catalog: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[ListingRow]:
        """Selects rows by (catalog, item)."""
        return self._table.scan(catalog, item, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        catalog: str | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[ListingRow]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(catalog, item, start=start)

    def count(
        self,
        catalog: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(catalog, item, limit=limit, at=at)

    def exists(
        self,
        catalog: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(catalog, item, at=at)


class AsyncListingTable:
    """Reads and watches the table `listing`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[ListingRow] = client.table("listing", schema=_SCHEMA_listing)

    async def get(self, catalog: str, item: str, *, at: aspen.ReadAt = None) -> ListingRow | None:
        """Returns the row with this primary key."""
        return await self._table.get(catalog, item, at=at)

    def scan(
        self,
        catalog: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[ListingRow]:
        """Selects rows by (catalog, item)."""
        return self._table.scan(catalog, item, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        catalog: str | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[ListingRow]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(catalog, item, start=start)

    async def count(
        self,
        catalog: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(catalog, item, limit=limit, at=at)

    async def exists(
        self,
        catalog: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        item: aspen.Condition[str] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(catalog, item, at=at)


ProductRow = aspen.TypedDict("ProductRow", {
    "item": str,
    "cents": int,
    "free": int,
    "held": int,
    "sold": int,
})

_SCHEMA_product = (
    '{"name":"product","version":1,"fields":[{"name":"item","type":"string"},'
    '{"name":"cents","type":"u32"},{"name":"free","type":"u32"},{"name":"held",'
    '"type":"u32"},{"name":"sold","type":"u64"}],"key":["item"],"indexes":[]}'
)


class ProductTable:
    """Reads and watches the table `product`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[ProductRow] = client.table("product", schema=_SCHEMA_product)

    def get(self, item: str, *, at: aspen.ReadAt = None) -> ProductRow | None:
        """Returns the row with this primary key."""
        return self._table.get(item, at=at)

    def scan(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[ProductRow]:
        """Selects rows by (item)."""
        return self._table.scan(item, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        item: str | aspen.Omitted = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[ProductRow]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(item, start=start)

    def count(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(item, limit=limit, at=at)

    def exists(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(item, at=at)


class AsyncProductTable:
    """Reads and watches the table `product`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[ProductRow] = client.table("product", schema=_SCHEMA_product)

    async def get(self, item: str, *, at: aspen.ReadAt = None) -> ProductRow | None:
        """Returns the row with this primary key."""
        return await self._table.get(item, at=at)

    def scan(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[ProductRow]:
        """Selects rows by (item)."""
        return self._table.scan(item, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        item: str | aspen.Omitted = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[ProductRow]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(item, start=start)

    async def count(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(item, limit=limit, at=at)

    async def exists(
        self,
        item: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(item, at=at)


ReceiptRow = aspen.TypedDict("ReceiptRow", {"cart": str, "number": int, "cents": int})

_SCHEMA_receipt = (
    '{"name":"receipt","version":1,"fields":[{"name":"cart","type":"string"},'
    '{"name":"number","type":"u64"},{"name":"cents","type":"u64"}],"key":["cart",'
    '"number"],"indexes":[]}'
)


class ReceiptTable:
    """Reads and watches the table `receipt`. See `aspen.Table`."""

    def __init__(self, client: aspen.Client) -> None:
        self._table: aspen.Table[ReceiptRow] = client.table("receipt", schema=_SCHEMA_receipt)

    def get(self, cart: str, number: int, *, at: aspen.ReadAt = None) -> ReceiptRow | None:
        """Returns the row with this primary key."""
        return self._table.get(cart, number, at=at)

    def scan(
        self,
        cart: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.Iterator[ReceiptRow]:
        """Selects rows by (cart, number)."""
        return self._table.scan(cart, number, limit=limit, skip=skip, reverse=reverse, at=at)

    def watch(
        self,
        cart: str | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.RowWatch[ReceiptRow]:
        """Watches the rows that `scan` would select."""
        return self._table.watch(cart, number, start=start)

    def count(
        self,
        cart: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return self._table.count(cart, number, limit=limit, at=at)

    def exists(
        self,
        cart: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return self._table.exists(cart, number, at=at)


class AsyncReceiptTable:
    """Reads and watches the table `receipt`. See `aspen.AsyncTable`."""

    def __init__(self, client: aspen.AsyncClient) -> None:
        self._table: aspen.AsyncTable[ReceiptRow] = client.table("receipt", schema=_SCHEMA_receipt)

    async def get(self, cart: str, number: int, *, at: aspen.ReadAt = None) -> ReceiptRow | None:
        """Returns the row with this primary key."""
        return await self._table.get(cart, number, at=at)

    def scan(
        self,
        cart: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        skip: int = 0,
        reverse: bool = False,
        at: aspen.ReadAt = None,
    ) -> typing.AsyncIterator[ReceiptRow]:
        """Selects rows by (cart, number)."""
        return self._table.scan(cart, number, limit=limit, skip=skip, reverse=reverse, at=at)

    async def watch(
        self,
        cart: str | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        start: aspen.WatchFrom = None,
    ) -> aspen.AsyncRowWatch[ReceiptRow]:
        """Watches the rows that `scan` would select."""
        return await self._table.watch(cart, number, start=start)

    async def count(
        self,
        cart: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        limit: int | None = None,
        at: aspen.ReadAt = None,
    ) -> int:
        """Counts the selected rows by reading their keys."""
        return await self._table.count(cart, number, limit=limit, at=at)

    async def exists(
        self,
        cart: str | aspen.AnyOf[str] | aspen.Omitted = ...,
        number: aspen.Condition[int] = ...,
        *,
        at: aspen.ReadAt = None,
    ) -> bool:
        """Returns whether any row is selected."""
        return await self._table.exists(cart, number, at=at)
