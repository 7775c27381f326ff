"""Writes the initial population (TPC-C clause 4.3.3) as one CSV file per table."""

import argparse
import base64
import contextlib
import csv
from pathlib import Path
from random import Random

SYLLABLES = "BAR OUGHT ABLE PRI PRES ESE ANTI CALLY ATION EING".split()
NOW = "2026-01-01T00:00:00Z"

random = Random(1)
between = random.randint


def text(least, most):
    size = between(least, most)
    return base64.b64encode(random.randbytes(size), b"xy")[:size].decode()


def decimal(least, most, scale):
    whole, fraction = divmod(between(least, most), 10**scale)
    return f"{whole}.{fraction:0{scale}}"


def address():
    streets = dict(street_1=text(10, 20), street_2=text(10, 20), city=text(10, 20))
    return dict(streets, state=text(2, 2), zip=f"{between(0, 9999):04}11111")


def description():
    data = text(26, 50)
    at = between(0, len(data) - 8)
    return data[:at] + "ORIGINAL" + data[at + 8 :] if between(1, 10) == 1 else data


def site(ytd):
    return dict(name=text(6, 10), **address(), tax=decimal(0, 2000, 4), ytd=ytd)


def customers(warehouse, district, count):
    names = count // 3
    for id in range(1, count + 1):
        name = id - 1 if id <= names else ((between(0, 255) | between(0, names - 1)) + 157) % names
        yield "customer", dict(
            warehouse=warehouse, district=district, id=id, first=text(8, 16), middle="OE",
            last="".join(SYLLABLES[int(digit)] for digit in f"{name:03}"), **address(),
            phone=between(10**15, 10**16 - 1), since=NOW,
            credit="BC" if between(1, 10) == 1 else "GC", credit_limit=50000,
            discount=decimal(0, 5000, 4), balance=-10, ytd_payment=10, payments=1, deliveries=0,
            data=text(300, 500))
        yield "history", dict(
            warehouse=warehouse, id=(district - 1) * count + id, district=district,
            customer_warehouse=warehouse, customer_district=district, customer=id, date=NOW,
            amount=10, data=text(12, 24))


def orders(warehouse, district, count, items):
    place = dict(warehouse=warehouse, district=district)
    for id, customer in enumerate(random.sample(range(1, count + 1), count), 1):
        is_new = 10 * id > 7 * count
        lines = between(5, 15)
        yield "orders", dict(
            place, id=id, customer=customer, entered=NOW,
            carrier=None if is_new else between(1, 10), line_count=lines, all_local="true")
        for number in range(1, lines + 1):
            yield "order_line", dict(
                place, order_id=id, number=number, item=between(1, items), supplier=warehouse,
                delivered=None if is_new else NOW, quantity=5,
                amount=decimal(1, 999_999, 2) if is_new else 0, district_info=text(24, 24))
        if is_new:
            yield "new_order", dict(place, order_id=id)


def rows(warehouses, percent):
    count = 30 * percent
    catalog = [
        dict(id=id, image=between(1, 10_000), name=text(14, 24), price=decimal(100, 10_000, 2),
             data=description())
        for id in range(1, 1000 * percent + 1)]
    for item in catalog:
        yield "item", item
    for warehouse in range(1, warehouses + 1):
        yield "warehouse", dict(id=warehouse, **site(100 * count))
        for item in catalog:
            yield "stock", dict(
                warehouse=warehouse, item=item["id"], quantity=between(10, 100),
                **{f"dist_{it:02}": text(24, 24) for it in range(1, 11)},
                ytd=0, order_count=0, remote_count=0, data=description())
        for district in range(1, 11):
            yield "district", dict(
                warehouse=warehouse, id=district, **site(10 * count), next_order=count + 1)
            yield from customers(warehouse, district, count)
            yield from orders(warehouse, district, count, len(catalog))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--warehouses", type=int, default=4)
    parser.add_argument("--percent", type=int, default=100, help="share of customers and items")
    options = parser.parse_args()
    options.directory.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as files:
        writers = {}
        for table, row in rows(options.warehouses, options.percent):
            if table not in writers:
                file = open(options.directory / f"{table}.csv", "w", newline="")
                writers[table] = csv.writer(files.enter_context(file))
                writers[table].writerow(row)
            writers[table].writerow(row.values())


if __name__ == "__main__":
    main()
