"""A typed client for `inventory`, generated from the WIT world `example:inventory/inventory`.

Do not edit. Regenerate with `aspen function client-gen --lang python`.
"""

from __future__ import annotations

import typing

import aspen


class Levels(aspen.TypedDict):
    """An item's stock levels. Up to 300 expired reservations are counted as free."""

    free: int
    reserved: int
    sold: int


class Inventory(aspen.Component):
    """Inventory with expiring reservations."""

    def __init__(self, client: aspen.Client, name: str = "inventory") -> None:
        super().__init__(client, name)

    def restock(self, item: str, units: int, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Levels:
        """Adds units to an item. Returns its new levels.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Levels = self._run("restock", (item, units), key, cross_shard, query)
        return returned

    def reserve(self, item: str, order: str, units: int, for_ms: int, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> int:
        """Reserves units for `for-ms` milliseconds and returns the expiry time in Unix milliseconds.
        Idempotent: repeating an order returns the original result.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: int = self._run("reserve", (item, order, units, for_ms), key, cross_shard, query)
        return returned

    def confirm(self, item: str, order: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Levels:
        """Sells the units reserved for an order. Idempotent.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Levels = self._run("confirm", (item, order), key, cross_shard, query)
        return returned

    def release(self, item: str, order: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> bool:
        """Releases an order's reservation. Returns true if it existed.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: bool = self._run("release", (item, order), key, cross_shard, query)
        return returned

    def show(self, item: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Levels:
        """Returns the levels of an item. Read-only.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Levels = self._run("show", (item,), key, cross_shard, query)
        return returned

    def give_back(self, item: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> int:
        """Releases up to 300 expired reservations and returns the count. `reserve` also does this, so
        it is needed only when many reservations expire together.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: int = self._run("give-back", (item,), key, cross_shard, query)
        return returned


class AsyncInventory(aspen.AsyncComponent):
    """Inventory with expiring reservations."""

    def __init__(self, client: aspen.AsyncClient, name: str = "inventory") -> None:
        super().__init__(client, name)

    async def restock(self, item: str, units: int, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Levels:
        """Adds units to an item. Returns its new levels.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Levels = await self._run("restock", (item, units), key, cross_shard, query)
        return returned

    async def reserve(self, item: str, order: str, units: int, for_ms: int, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> int:
        """Reserves units for `for-ms` milliseconds and returns the expiry time in Unix milliseconds.
        Idempotent: repeating an order returns the original result.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: int = await self._run("reserve", (item, order, units, for_ms), key, cross_shard, query)
        return returned

    async def confirm(self, item: str, order: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Levels:
        """Sells the units reserved for an order. Idempotent.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Levels = await self._run("confirm", (item, order), key, cross_shard, query)
        return returned

    async def release(self, item: str, order: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> bool:
        """Releases an order's reservation. Returns true if it existed.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: bool = await self._run("release", (item, order), key, cross_shard, query)
        return returned

    async def show(self, item: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> Levels:
        """Returns the levels of an item. Read-only.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: Levels = await self._run("show", (item,), key, cross_shard, query)
        return returned

    async def give_back(self, item: str, *, key: str | bytes, cross_shard: bool = False, query: bool = False) -> int:
        """Releases up to 300 expired reservations and returns the count. `reserve` also does this, so
        it is needed only when many reservations expire together.

        Raises `FunctionError` with a value of type `str`.
        """
        returned: int = await self._run("give-back", (item,), key, cross_shard, query)
        return returned
