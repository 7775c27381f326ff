"""Functions for test_decorated.py. guide.py holds the code of functions-python.md."""

from collections import OrderedDict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, Flag, auto
from typing import Annotated, Generic, Literal, TypeVar
from uuid import UUID

from aspen_guest import F32, S8, U8, U32, U64, Err, Table, mutation, query, store, timers
from aspen_guest.tables import Digits, _migrate
from componentize_py_types import Ok

T = TypeVar("T")


class Color(Enum):
    GREEN = auto()
    LIGHT_RED = auto()


@dataclass
class Line:
    shop: str
    id: U64
    item: UUID
    color: Color
    price: Decimal
    buyer: UUID | None
    tax: Decimal
    added: datetime
    due: datetime
    labels: list[str]


lines = Table(Line, tag="shop", key="id")


@dataclass
class Page(Generic[T]):
    items: list[T]
    cursor: bytes | None


@mutation(tag="shop")
def fill(shop: str, count: U32) -> None:
    item, price, now = UUID(int=255), Decimal("2.50"), datetime.now(UTC)
    for _ in range(count):
        id = lines.next_id(shop)
        row = Line(shop, id, item, Color.LIGHT_RED, price, item, price, now, now, ["a", "b"])
        lines.insert(row)


@query(tag="shop")
def page(shop: str, *, limit: U32 = 2, spoiled: U32 | None = None) -> Page[Line]:
    rows, cursor = lines.scan(shop).page(limit)
    if spoiled is not None:
        rows[spoiled].labels[1] = 7  # type: ignore[call-overload]
    return Page(rows, cursor)


@dataclass
class Labeled(Page[U8], Generic[T]):
    """Its own `T` is not that of its base."""

    label: T


@dataclass
class Titled(Labeled[str]):
    pass


Table(Titled, tag="label")


@query
def relabel(titled: Titled) -> Labeled[bool]:
    return Labeled(titled.items, titled.cursor, bool(titled.label))


Money = Annotated[Decimal, Digits(4, 2)]


@query(tag='"total"')
def total(first: Money, rest: dict[str, Money | None] | None) -> Decimal:
    return first + sum(amount or 0 for amount in (rest or {}).values())


class Rights(Flag):
    READ = 4
    GRANT_ALL = 1
    UNNAMED_BITS = 24


@dataclass(frozen=True)
class Cash:
    pass


@dataclass(frozen=True)
class Credit:
    pass


@dataclass
class Tag:
    value: U64


@dataclass
class GiftCard:
    type: F32


@dataclass
class List:
    """The bindings use this name for a type of their own."""

    from_: str
    unitPrice: S8 = field(kw_only=True)


@dataclass
class Everything:
    flag: bool
    wide: tuple[U64, int, float]
    text: str
    blob: bytes
    octets: list[U8]
    exact: tuple[Decimal, datetime | None, UUID]
    day: date
    scores: dict[str, Color | None]
    lists: tuple[List, ...]
    currency: Literal["USD", "usd", "in_kind", "2 €"]
    rights: Rights
    terms: Cash | Credit
    payments: list[Cash | Tag | GiftCard | None]
    outcome: Ok[None] | Err[Color]


@query(tag='"same"', error=list[Cash | Tag])
def same(value: Everything, refuse: bool = False) -> Everything:
    if refuse:
        raise Err([Tag(7), Cash()])
    return value


@query
def wrong(code: str) -> list[Literal["a"] | None]:
    return eval(code)  # type: ignore[no-any-return]


@dataclass
class Refusal(Exception):
    code: U8


@query(error=Refusal)
def edges(
    code: str, _order: Literal["up", "down"] | None, _same: Literal["down", "up", None]
) -> tuple[list[Decimal], list[datetime], list[Rights], dict[str, int]]:
    r"""Bindings would not compile with C:\users or "\"" in a docstring."""
    decimals, times, rights, pairs = [], [], [], OrderedDict(a=1, b=2)  # type: ignore
    exec(code)
    return decimals, times, rights, pairs


@mutation(tag='"t"')
def later(value: Everything) -> None:
    timers.set("{t}", 1, import_, value)


@mutation(tag='"t"')
def import_(value: Everything, count: U32 = 3) -> None:
    store.put("{t}", repr((value, count)))


@dataclass
class Note:
    text: str | None = None


@dataclass
class TicketV1:
    title: str
    assignee: str | None
    votes: U32
    notes: list[Note]


@dataclass
class Ticket:
    title: str
    owner: str | None = None
    votes: U32 = 0
    is_open: bool = True
    notes: list[Note] = field(default_factory=list)


def to_ticket(old: TicketV1) -> Ticket:
    """The title of the old row is the code of the migration."""
    return eval(old.title)  # type: ignore[no-any-return]


# The migration must not prevent the reuse of instances.
Table(Ticket, tag="title", version=2, migrate=to_ticket, renamed_from={"owner": "assignee"})


@query
def migrate_ticket(request: bytes) -> None:
    _migrate(request)
