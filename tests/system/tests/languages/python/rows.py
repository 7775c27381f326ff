"""The tables of the test component. `samples` is the table of table-vectors.json."""

import enum
import math
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Literal, NewType
from uuid import UUID

import wit_world
from aspen_guest import Err
from aspen_guest.tables import F32, S16, S32, U8, U32, U64, Digits, Table
from componentize_py_types import Ok


class Status(enum.Enum):
    HELD = enum.auto()
    WAITING = enum.auto()


class Rights(enum.Flag):
    READ = enum.auto()
    GRANT_ALL = enum.auto()


@dataclass
class Place:
    y: F32
    x: S16


@dataclass(frozen=True)
class Cash:
    pass


@dataclass
class Card:
    value: U64


@dataclass
class Sample:
    group: str
    id: U64
    delta: int
    small: U32 = field(default=7, kw_only=True)
    ratio: float
    flag: bool
    note: str | None
    blob: bytes
    status: Status
    labels: list[str]
    scores: dict[str, S32]
    pair: tuple[U8, str]
    place: Place
    payment: Cash | Card
    price: Annotated[Decimal, Digits(18, 2)]
    rate: Decimal
    paid_at: datetime
    token: UUID
    rights: Rights


samples = Table(Sample, tag="group", key="id")
by_ratio = samples.index("by_ratio", "status", "-ratio")
by_note = samples.unique("by_note", "note", global_=True)
deltas = samples.sum("deltas", "flag", of="delta")
samples_by_price = samples.index("by_price", "price", "paid_at", "token")
prices = samples.sum("prices", of="price")

SAMPLES = [
    Sample("g", 1800000000000, -(2**63), 2.0, True, None, b"", Status.HELD,
           [""], {}, (0, ""), Place(0.5, -1), Cash(), Decimal("-0.01"), Decimal("1.50"),
           datetime.min.replace(tzinfo=UTC), UUID(int=0), Rights(0), small=0),
    Sample("g", 2**53 + 1, -(2**63), -0.0, True, "é}\0", b"\0\xff", Status.WAITING,
           [], {"b": 1, "a": -1}, (255, "x"), Place(2.0, 0), Card(2**53 + 1),
           Decimal("9999999999999999.99"), Decimal("7.9228162514264337593543950335"),
           datetime.max.replace(tzinfo=UTC), UUID("0190b5a0-7d7d-7000-8000-0000000000ff"),
           ~Rights(0), small=2**32 - 1),
    Sample("g", 2**64 - 1, 1, math.nan, False, "", b"}", Status.WAITING,
           ["a", "b"], {}, (1, "y"), Place(-1.0, 1), Cash(), Decimal("0.00"), Decimal(-3),
           datetime(1969, 12, 31, 23, 59, 59, 999999, UTC), UUID(int=2**128 - 1), Rights.READ),
]  # fmt: skip


@dataclass
class Debt:
    account: U8
    amount: Annotated[Decimal, Digits(28, 2)]
    due: date
    priority: Literal["low", "high"]


debts = Table(Debt, tag="account", key="amount")
debts_by_due = debts.index("by_due", "-due")
debts_by_priority = debts.index("by_priority", "priority")
owed = debts.sum("owed", of="amount")


@dataclass
class BookingV1:
    flight: str
    id: U64
    dollars: U32


@dataclass
class Booking:
    flight: str
    id: U64
    cents: U32
    seat: str | None = None


def to_cents(old: BookingV1) -> Booking:
    return Booking(old.flight, old.id, old.dollars * 100)


bookings = Table(Booking, tag="flight", key="id", version=2, migrate=to_cents)
by_seat = bookings.unique("by_seat", "seat")
by_price = bookings.index("by_price", "-cents")


class Size(enum.StrEnum):
    SMALL = "s"


Owner = NewType("Owner", int)


@dataclass(frozen=True, slots=True)
class HTTPSettings:
    owner: Owner
    colour: wit_world.Colour = wit_world.Colour.DARK_BLUE
    from_: Literal["web", "app"] = "web"
    size: Size | None = Size.SMALL
    salt: bytes = b"\xff"
    limit: float = -math.inf
    states: tuple[wit_world.State, ...] = ()
    places: dict[str, list[tuple[Place, Size]]] = field(default_factory=dict)
    target: Cash | Place | None = Cash()
    outcome: Ok[U8] | Err[str] | None = None


settings = Table(HTTPSettings, tag="owner", key=("colour", "from_"))
origins = settings.count("origins", "from_", "owner", global_=True)

SETTINGS = [
    HTTPSettings(Owner(-1), outcome=Ok(1)),
    HTTPSettings(
        Owner(2),
        size=None,
        states=(wit_world.State_Open(), wit_world.State_Noted(None)),
        places={"home": [(Place(1.5, 2), Size.SMALL)]},
        target=Place(0.0, 1),
        outcome=Err("no"),
    ),
]


@dataclass
class Stock:
    depot: U32
    item: U32
    name: str
    shelf: str
    quantity: S32
    sold: int
    weight: float
    is_active: bool
    price: Annotated[Decimal, Digits(10, 2)]
    counted_at: datetime


stocks = Table(Stock, tag="depot", key="item")


@dataclass
class Fare:
    id: U32
    cents: U32


fares = Table(Fare, tag="id", replicated=True, renamed_from={"cents": "price"})
