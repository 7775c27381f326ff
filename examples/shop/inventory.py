"""A typed client of `inventory`. Written by `aspen client-gen --lang python`: make it again instead of changing it.

Made from the WIT world `example:inventory/inventory`.
"""

from __future__ import annotations

import typing

import aspen


class Levels(aspen.TypedDict):
    """Units of an item. Reservations whose time is over count as free, up to 300 of them at a time."""

    free: int
    reserved: int
    sold: int


class Inventory(aspen.Component):
    """Stock that is reserved for a while, then sold or given back."""

    def __init__(self, client: aspen.Client, name: str = "inventory") -> None:
        super().__init__(client, name)

    def restock(self, item: str, units: int, *, key: str | bytes, across: bool = False, query: bool = False) -> Levels:
        """Adds units to an item. Returns its new levels.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: Levels = self._run("restock", (item, units), key, across, query)
        return returned

    def reserve(self, item: str, order: str, units: int, for_ms: int, *, key: str | bytes, across: bool = False, query: bool = False) -> int:
        """Reserves units for an order, for `for-ms`. Returns the end of the reservation (ms since 1970). A
        repeat for the same order returns the first answer.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: int = self._run("reserve", (item, order, units, for_ms), key, across, query)
        return returned

    def confirm(self, item: str, order: str, *, key: str | bytes, across: bool = False, query: bool = False) -> Levels:
        """Sells the units that are reserved for an order. A repeat changes nothing.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: Levels = self._run("confirm", (item, order), key, across, query)
        return returned

    def release(self, item: str, order: str, *, key: str | bytes, across: bool = False, query: bool = False) -> bool:
        """Gives back the units that are reserved for an order. Returns true if a reservation existed.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: bool = self._run("release", (item, order), key, across, query)
        return returned

    def show(self, item: str, *, key: str | bytes, across: bool = False, query: bool = False) -> Levels:
        """Returns the levels of an item. Only reads.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: Levels = self._run("show", (item,), key, across, query)
        return returned

    def give_back(self, item: str, *, key: str | bytes, across: bool = False, query: bool = False) -> int:
        """Gives back up to 300 reservations whose time is over. Returns their number. Each `reserve` does the
        same: this function is for an item where more reservations lapse at a time.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: int = self._run("give-back", (item,), key, across, query)
        return returned


class AsyncInventory(aspen.AsyncComponent):
    """Stock that is reserved for a while, then sold or given back."""

    def __init__(self, client: aspen.AsyncClient, name: str = "inventory") -> None:
        super().__init__(client, name)

    async def restock(self, item: str, units: int, *, key: str | bytes, across: bool = False, query: bool = False) -> Levels:
        """Adds units to an item. Returns its new levels.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: Levels = await self._run("restock", (item, units), key, across, query)
        return returned

    async def reserve(self, item: str, order: str, units: int, for_ms: int, *, key: str | bytes, across: bool = False, query: bool = False) -> int:
        """Reserves units for an order, for `for-ms`. Returns the end of the reservation (ms since 1970). A
        repeat for the same order returns the first answer.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: int = await self._run("reserve", (item, order, units, for_ms), key, across, query)
        return returned

    async def confirm(self, item: str, order: str, *, key: str | bytes, across: bool = False, query: bool = False) -> Levels:
        """Sells the units that are reserved for an order. A repeat changes nothing.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: Levels = await self._run("confirm", (item, order), key, across, query)
        return returned

    async def release(self, item: str, order: str, *, key: str | bytes, across: bool = False, query: bool = False) -> bool:
        """Gives back the units that are reserved for an order. Returns true if a reservation existed.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: bool = await self._run("release", (item, order), key, across, query)
        return returned

    async def show(self, item: str, *, key: str | bytes, across: bool = False, query: bool = False) -> Levels:
        """Returns the levels of an item. Only reads.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: Levels = await self._run("show", (item,), key, across, query)
        return returned

    async def give_back(self, item: str, *, key: str | bytes, across: bool = False, query: bool = False) -> int:
        """Gives back up to 300 reservations whose time is over. Returns their number. Each `reserve` does the
        same: this function is for an item where more reservations lapse at a time.

        Raises `FunctionError` with a value of the type `str`.
        """
        returned: int = await self._run("give-back", (item,), key, across, query)
        return returned
