"""Checks the consistency conditions (TPC-C clause 3.3.2) on a directory of exported CSV files.

Condition 11 holds only until the first delivery, so it is checked with the deliveries added.
"""

import argparse
import csv
import sys
from collections import Counter, defaultdict
from decimal import Decimal
from pathlib import Path


def conditions(directory):
    """Yields the number of a condition, the row that it is about, and whether it holds."""

    def table(name, *key):
        with open(directory / f"{name}.csv", newline="") as file:
            for row in csv.DictReader(file):
                yield tuple(int(row[field]) for field in key), row

    waiting = defaultdict(set)
    for key, _ in table("new_order", "warehouse", "district", "order_id"):
        waiting[key[:2]].add(key[2])
    orders = dict(table("orders", "warehouse", "district", "id"))
    lines, billed, received, paid = Counter(), Counter(), Counter(), Counter()
    for key, line in table("order_line", "warehouse", "district", "order_id"):
        lines.update([key, key[:2]])
        yield 7, key, bool(line["delivered"]) == bool(orders[key]["carrier"])
        if line["delivered"]:
            billed[(*key[:2], int(orders[key]["customer"]))] += Decimal(line["amount"])
    ids, declared = defaultdict(list), Counter()
    for key, order in orders.items():
        ids[key[:2]].append(key[2])
        declared[key[:2]] += int(order["line_count"])
        yield 5, key, bool(order["carrier"]) != (key[2] in waiting[key[:2]])
        yield 6, key, int(order["line_count"]) == lines[key]
    payer = ("customer_warehouse", "customer_district", "customer")
    for key, entry in table("history", "warehouse", "district", *payer):
        for total, of in ((received, key[:1]), (received, key[:2]), (paid, key[2:])):
            total[of] += Decimal(entry["amount"])
    delivered = Counter()
    for key, customer in table("customer", "warehouse", "district", "id"):
        # Initially, each customer has one order, and 70% of the orders are delivered.
        delivered[key[:2]] += Decimal("0.7") + int(customer["deliveries"])
        balance = Decimal(customer["balance"])
        yield 10, key, balance == billed[key] - paid[key]
        yield 12, key, balance + Decimal(customer["ytd_payment"]) == billed[key]
    ytd = Counter()
    for key, district in table("district", "warehouse", "id"):
        ytd[key[:1]] += Decimal(district["ytd"])
        last, new = int(district["next_order"]) - 1, waiting[key]
        yield 2, key, last == max(ids[key]) == max(new, default=last)
        yield 3, key, not new or max(new) - min(new) + 1 == len(new)
        yield 4, key, declared[key] == lines[key]
        yield 9, key, Decimal(district["ytd"]) == received[key]
        yield 11, key, len(ids[key]) - len(new) == delivered[key]
    for key, warehouse in table("warehouse", "id"):
        yield 1, key, Decimal(warehouse["ytd"]) == ytd[key]
        yield 8, key, Decimal(warehouse["ytd"]) == received[key]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    checked = set()
    for number, key, holds in conditions(parser.parse_args().directory):
        if not holds:
            sys.exit(f"condition {number} fails for {key}")
        checked.add(number)
    print(f"{len(checked)} consistency conditions hold")


if __name__ == "__main__":
    main()
