import wit_world
from tables import greatest_total, lines, move


class WitWorld(wit_world.WitWorld):
    def transfer(self, bank: str, source: int, target: int, amount: int) -> int:
        return move(bank, source, target, amount)

    def page(self, shop: str, limit: int) -> list[wit_world.Line]:
        return [wit_world.Line(**vars(row)) for row in lines.scan(shop).page(limit)[0]]

    def tally(self, shop: str, count: int) -> int:
        return greatest_total(shop, count)
