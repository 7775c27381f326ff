"""The tables of `benches/suite/languages.py`, in Python."""

from dataclasses import dataclass

from aspen_guest import Err
from aspen_guest.tables import U32, U64, Table


@dataclass
class Account:
    bank: str
    id: U64
    balance: int


@dataclass
class Line:
    shop: str
    id: U64
    item: str
    color: str
    size: str
    note: str | None
    units: U32
    cents: U32
    paid: bool
    labels: list[str]


accounts = Table(Account, tag="bank", key="id")
lines = Table(Line, tag="shop", key="id")


def move(bank: str, source: int, target: int, amount: int) -> int:
    payer = accounts.get(bank, source)
    payee = accounts.get(bank, target)
    if payer is None or payee is None:
        raise Err("no such account")
    payer.balance -= amount
    payee.balance += amount
    accounts.update(payer)
    accounts.update(payee)
    return payer.balance


def greatest_total(shop: str, count: int) -> int:
    totals: dict[str, int] = {}
    for number in range(count):
        key = f"{shop}-{number % 101}"
        totals[key] = totals.get(key, 0) + number
    return max(totals.values(), default=0)
