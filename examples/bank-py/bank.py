"""The bank example in Python. It uses the same keys and values as examples/bank (Rust).

Guarantees that the total balance changes only when an account is opened. The key `account/NAME`
holds a balance in cents as 8 little-endian bytes. Raising `Err` returns an error and discards the
writes. Any other exception faults the call.
"""

from functools import wraps

import wit_world
from componentize_py_types import Err
from wit_world import Receipt
from wit_world.imports import context, store

LARGEST = (1 << 64) - 1


def logged(work):
    """Logs any exception other than `Err`, so that Aspen reports it as the cause of the fault."""

    @wraps(work)
    def call(*args):
        try:
            return work(*args)
        except Err:
            raise
        except Exception as error:
            context.log(f"failed: {error!r}")
            raise

    return call


class WitWorld(wit_world.WitWorld):
    @logged
    def open_account(self, account: str, cents: int) -> None:
        key = key_of(account)
        if store.exists(key):
            raise Err(f"account {account} exists")
        store.put(key, to_bytes(cents))

    @logged
    def transfer(self, from_: str, to: str, amount: int) -> Receipt:
        if from_ == to:
            raise Err("both accounts are the same")
        has = self.balance(from_)
        if has < amount:
            raise Err(f"account {from_} has only {has}")
        from_balance, to_balance = has - amount, self.balance(to) + amount
        if to_balance > LARGEST:
            raise Err(f"account {to} would overflow")
        store.put(key_of(from_), to_bytes(from_balance))
        store.put(key_of(to), to_bytes(to_balance))
        return Receipt(from_balance, to_balance)

    @logged
    def balance(self, account: str) -> int:
        found = store.get(key_of(account))
        if found is None:
            raise Err(f"no account {account}")
        return int.from_bytes(found.value, "little")

    def touch(self) -> None:
        pass


def key_of(account: str) -> bytes:
    return f"account/{account}".encode()


def to_bytes(cents: int) -> bytes:
    return cents.to_bytes(8, "little")
