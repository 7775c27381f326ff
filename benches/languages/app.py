from aspen_guest import U32, U64, mutation, query
from tables import Line, greatest_total, lines, move


@mutation(tag="bank")
def transfer(bank: str, source: U64, target: U64, amount: int) -> int:
    return move(bank, source, target, amount)


@query(tag="shop")
def page(shop: str, limit: U32) -> list[Line]:
    return lines.scan(shop).page(limit)[0]


@query(tag="shop")
def tally(shop: str, count: U32) -> U32:
    return greatest_total(shop, count)
