"""Imports TPC-H, checks its answers in DuckDB, and times a million rows. Run by `analytics.py`."""

import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import aspen
import duckdb
import polars
import pyarrow.feather

ROWS = 1_000_000
TYPES = dict(
    BIGINT="s64", INTEGER="s32", VARCHAR="string", DATE="timestamp", DECIMAL={"decimal": [15, 2]})


def run(*words, **options):
    subprocess.run(words, check=True, stdout=sys.stderr, **options)


def schemas(definitions):
    for name, body in re.findall(r"EXISTS (\w+) \((.*?)\)\s+STORED", definitions, re.DOTALL):
        columns = re.findall(rf"(\w+)\s+({'|'.join(TYPES)})", body)
        key = re.search(r"PRIMARY KEY \((.*)\)", body) or re.search(r"(\w+)\s+\w+ PRIMARY", body)
        # The last column only absorbs the trailing delimiter of another file format.
        fields = [dict(name=column, type=TYPES[kind]) for column, kind in columns[:-1]]
        yield dict(name=name, version=1, fields=fields, key=key[1].split(", "))


def upload(tables):
    """Declares the tables in a custom section (WebAssembly Core Specification, 5.5.3)."""
    section = b"\x0caspen:tables" + "\n".join(map(json.dumps, tables)).encode()
    size = bytes([len(section) & 127 | 128, len(section) >> 7])
    Path("tables.wasm").write_bytes(Path("bank.wasm").read_bytes() + b"\0" + size + section)
    run("aspen", "upload", "tables.wasm", "--name", "tpch")


def agrees(row, line):
    """The answers have no delimiters, and their quotients are cut after six decimal places."""
    words = " ".join(str(it).removesuffix(" 00:00:00") for it in row).split()

    def same(word, wanted):
        try:
            return word == wanted or abs(float(word) - float(wanted)) < 2e-6
        except ValueError:
            return False

    return len(words) == len(line.split()) and all(map(same, words, line.split()))


def answer(database, file):
    query, expected = file.read_text().split("\nquery ")[1].split("\n", 1)[1].split("\n----\n")
    rows, lines = database.sql(query).fetchall(), expected.strip().splitlines()
    if len(rows) != len(lines) or not all(map(agrees, rows, lines)):
        sys.exit(f"{file.name}: expected {lines[:3]}, found {rows[:3]}")


def seconds(action):
    started = time.monotonic()
    assert action() == ROWS
    return round(time.monotonic() - started, 2)


def main(source, rounds):
    tables = list(schemas((source / "create_tables.slt.part").read_text()))
    events = [dict(name=name, type=kind) for name, kind in dict(
        customer="u32", id="u64", item="string", price=TYPES["DECIMAL"], at="timestamp").items()]
    upload([*tables, dict(name="purchase", version=1, fields=events, key=["customer", "id"])])
    run("tpchgen-cli", "csv", "--scale-factor", "0.1", "--output-dir", ".")
    database = duckdb.connect()
    for name, fields in ((it["name"], it["fields"]) for it in tables):
        run("aspen", "table", "import", name, f"{name}.csv")
        run("aspen", "table", "export", name, "--output", f"{name}.arrow")
        exported = pyarrow.feather.read_table(f"{name}.arrow")
        columns = ", ".join(
            ("timezone('UTC', {0}) {0}" if it["type"] == "timestamp" else "{0}").format(it["name"])
            for it in fields)
        database.register("exported", exported)
        database.sql(f"create table {name} as select {columns} from exported")
    files = sorted((source / "answers").glob("q*.slt.part"))
    for file in files:
        answer(database, file)

    database.sql(
        f"copy (select range % 1000 customer, range id, 'item ' || range % 5000 item, "
        f"(range % 10000)::decimal(9, 2) * 0.01 price, "
        f"timestamp '2030-01-01' + to_seconds(range) \"at\" "
        f"from range({ROWS})) to 'purchase.csv'")
    run("aspen", "table", "import", "purchase", "purchase.csv")
    results = dict(answers=len(files), frame=[], iteration=[])
    with aspen.connect(os.environ["ASPEN_CONNECT"]) as client:
        table = client.table("purchase")
        for _ in range(rounds):
            results["frame"].append(seconds(lambda: len(polars.DataFrame(table.select()))))
            results["iteration"].append(seconds(lambda: sum(1 for _ in table.scan())))
    print(json.dumps(results))


main(Path(sys.argv[1]), int(sys.argv[2]))
