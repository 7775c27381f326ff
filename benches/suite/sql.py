"""Compares the CPU time of TPC-H's 22 queries in `aspen sql` with PostgreSQL's.

Both stores have the same rows and take turns, with one client process per query. Guarantees that
the run fails unless both return the same rows in the same order. Section numbers refer to the TPC-H
specification, revision 3.0.1.
"""

import csv
import io
import itertools
import json
import re
import sys
import time
from decimal import Decimal
from pathlib import Path

import tpcc
from stores import expect
from system import ROOT, Failure, log, run

# The version of both the data generator and the crate that has the queries.
TPCHGEN = "4.0.0"

# The columns and the primary key of each table (1.4).
TABLES = {
    "region": ("r_regionkey integer, r_name char(25), r_comment varchar(152)", "r_regionkey"),
    "nation": (
        "n_nationkey integer, n_name char(25), n_regionkey integer, n_comment varchar(152)",
        "n_nationkey"),
    "part": (
        "p_partkey integer, p_name varchar(55), p_mfgr char(25), p_brand char(10), "
        "p_type varchar(25), p_size integer, p_container char(10), p_retailprice decimal(15,2), "
        "p_comment varchar(23)",
        "p_partkey"),
    "supplier": (
        "s_suppkey integer, s_name char(25), s_address varchar(40), s_nationkey integer, "
        "s_phone char(15), s_acctbal decimal(15,2), s_comment varchar(101)",
        "s_suppkey"),
    "partsupp": (
        "ps_partkey integer, ps_suppkey integer, ps_availqty integer, "
        "ps_supplycost decimal(15,2), ps_comment varchar(199)",
        "ps_partkey, ps_suppkey"),
    "customer": (
        "c_custkey integer, c_name varchar(25), c_address varchar(40), c_nationkey integer, "
        "c_phone char(15), c_acctbal decimal(15,2), c_mktsegment char(10), c_comment varchar(117)",
        "c_custkey"),
    "orders": (
        "o_orderkey integer, o_custkey integer, o_orderstatus char(1), o_totalprice decimal(15,2), "
        "o_orderdate date, o_orderpriority char(15), o_clerk char(15), o_shippriority integer, "
        "o_comment varchar(79)",
        "o_orderkey"),
    "lineitem": (
        "l_orderkey integer, l_partkey integer, l_suppkey integer, l_linenumber integer, "
        "l_quantity decimal(15,2), l_extendedprice decimal(15,2), l_discount decimal(15,2), "
        "l_tax decimal(15,2), l_returnflag char(1), l_linestatus char(1), l_shipdate date, "
        "l_commitdate date, l_receiptdate date, l_shipinstruct char(25), l_shipmode char(10), "
        "l_comment varchar(44)",
        "l_orderkey, l_linenumber"),
}
ASPEN_TYPES = dict(
    integer="s32", char="string", varchar="string", date="date", decimal={"decimal": [15, 2]})
# The foreign keys that are not a prefix of an index. Only PostgreSQL indexes them: without the
# first, its Q17 and Q20 take quadratic time.
FOREIGN_KEYS = (
    "lineitem (l_partkey, l_suppkey)", "lineitem (l_suppkey)", "orders (o_custkey)",
    "partsupp (ps_suppkey)", "customer (c_nationkey)", "supplier (s_nationkey)",
    "nation (n_regionkey)",
)

# The validation parameters of each query (2.4). Q11 has one more, which depends on the scale.
PARAMETERS = {
    1: (90,),
    2: (15, "BRASS", "EUROPE"),
    3: ("BUILDING", "1995-03-15"),
    4: ("1993-07-01",),
    5: ("ASIA", "1994-01-01"),
    6: ("1994-01-01", "0.06", 24),
    7: ("FRANCE", "GERMANY"),
    8: ("BRAZIL", "AMERICA", "ECONOMY ANODIZED STEEL"),
    9: ("green",),
    10: ("1993-10-01",),
    11: ("GERMANY",),
    12: ("MAIL", "SHIP", "1994-01-01"),
    13: ("special", "requests"),
    14: ("1995-09-01",),
    15: ("1996-01-01",),
    16: ("Brand#45", "MEDIUM POLISHED", 49, 14, 23, 45, 19, 3, 36, 9),
    17: ("Brand#23", "MED BOX"),
    18: (300,),
    19: ("Brand#12", "Brand#23", "Brand#34", 1, 10, 20),
    20: ("forest", "1994-01-01", "CANADA"),
    21: ("SAUDI ARABIA",),
    22: (13, 31, 23, 29, 30, 18, 17),
}
# The specification states these beside the queries, not in their text (2.1.2.9).
ROW_LIMITS = {2: 100, 3: 10, 10: 20, 18: 100, 21: 100}

# Only a component that exports a function can declare tables. This one needs no build.
COMPONENT = ROOT / "host/functions/tests/golden/bank.wasm"


class Aspen(tpcc.Aspen):
    def populate(self, files):
        """Starts and loads the store. Returns its version and the number of rows."""
        version, _ = self.start()
        (files / "tpch.wasm").write_bytes(component())
        self.cli("upload", files / "tpch.wasm", "--name", "tpch")
        rows = 0
        for table in TABLES:
            rows += self.cli("table", "import", table, files / f"{table}.csv")["written"]
        return version, rows

    def query(self, text):
        return run(self.options.aspen, "--connect", self.address(), "sql", "--csv", text)


class Postgres(tpcc.Postgres):
    def populate(self, files):
        """Starts and loads the store. Returns its version and the number of rows."""
        version, _ = self.start()
        collation = "SELECT datcollate FROM pg_database WHERE datname = current_database()"
        expect("collation", self.sql(collation), "C")
        rows = 0
        for table, (columns, key) in TABLES.items():
            required = ", ".join(f"{column} NOT NULL" for column in columns.split(", "))
            self.sql(f"CREATE TABLE {table} ({required})")
            copied = self.sql(f"COPY {table} FROM '{files}/{table}.csv' (FORMAT csv, HEADER match)")
            rows += int(copied.split()[-1])
            self.sql(f"ALTER TABLE {table} ADD PRIMARY KEY ({key})")
        for key in FOREIGN_KEYS:
            self.sql(f"CREATE INDEX ON {key}")
        self.sql("VACUUM ANALYZE")
        return version, rows

    def query(self, text):
        # PostgreSQL cannot parse the precision of Q1's interval.
        text = text.replace(" day (3)", " day")
        return self.tool("psql", "-Xq", "--csv", "-d", self.address(), "-c", text)


def measure(options, directory):
    texts = queries(options.scale)
    files = generate(options.scale, directory / "population")
    with (
        Aspen(directory / "aspen", options, 1, 0) as aspen,
        Postgres(directory / "postgres", options, 1, 0) as postgres,
    ):
        results = {}
        for store in (aspen, postgres):
            log(f"loading {store.NAME}")
            version, rows = store.populate(files)
            runs = {name: [] for name in texts}
            results[store] = dict(store=store.NAME, version=version, rows=rows, queries=runs)
        expect("rows in Aspen", results[aspen]["rows"], results[postgres]["rows"])

        for store in results:
            store.flush()
        tpcc.wait_until_idle(results)
        for number in range(options.rounds):
            log(f"round {number + 1} of {options.rounds}")
            run_round(results, texts)
    return dict(stores=list(results.values()))


def queries(scale):
    """Returns the text of each query by name, with its parameters and its row limit."""
    # A build does not download the dependencies of the tests.
    run("cargo", "fetch", "--locked", cwd=ROOT)
    metadata = run("cargo", "metadata", "--locked", "--offline", "--format-version", 1, cwd=ROOT)
    crates = {(it["name"], it["version"]): it for it in json.loads(metadata)["packages"]}
    if ("tpchgen", TPCHGEN) not in crates:
        raise Failure(f"tests/system must depend on tpchgen {TPCHGEN}, which has the queries")
    crate = Path(crates["tpchgen", TPCHGEN]["manifest_path"]).parent
    source = (crate / "src/q_and_a/queries.rs").read_text()
    published = dict(re.findall(r'const (Q\d+): &str = r#"(.*?)"#;', source, re.DOTALL))

    texts = {}
    for number, parameters in PARAMETERS.items():
        if number == 11:
            parameters = (*parameters, f"{0.0001 / scale:.10f}")
        # `:s` is the number of the query stream, which is part of the name of Q15's view.
        values = {str(at): str(value) for at, value in enumerate(parameters, 1)} | dict(s="0")
        text = re.sub(r":(\d+|s)", lambda found: values[found[1]], published[f"Q{number}"]).strip()
        if number in ROW_LIMITS:
            text = f"{text.removesuffix(';')}\nlimit {ROW_LIMITS[number]};"
        texts[f"Q{number}"] = text
    return texts


def generate(scale, files):
    """Returns a directory with the tables as CSV files."""
    log("generating the population")
    tools = ROOT / "target/tools/sql"
    run(sys.executable, "-m", "venv", tools)
    run(tools / "bin/pip", "install", "--disable-pip-version-check", f"tpchgen-cli=={TPCHGEN}")
    run(tools / "bin/tpchgen-cli", "csv", "--scale-factor", scale, "--output-dir", files)

    # With few suppliers, the formula in 4.2.3 repeats a supplier of a part. Keep the first row.
    unique = {}
    for line in (files / "partsupp.csv").read_text().splitlines(keepends=True):
        unique.setdefault(tuple(line.split(",")[:2]), line)
    (files / "partsupp.csv").write_text("".join(unique.values()))
    return files


def component():
    """Returns a component that declares the tables (WebAssembly Core Specification, 5.5.3)."""
    schemas = []
    for table, (columns, key) in TABLES.items():
        declared = re.findall(r"(\w+) (\w+)", columns)
        fields = [dict(name=name, type=ASPEN_TYPES[kind]) for name, kind in declared]
        schemas.append(json.dumps(dict(name=table, version=1, fields=fields, key=key.split(", "))))
    section = b"\x0caspen:tables" + "\n".join(schemas).encode()
    size = bytes([len(section) & 127 | 128, len(section) >> 7])
    return COMPONENT.read_bytes() + b"\0" + size + section


def run_round(results, texts):
    """Adds one run of each query to the results. A failure lists every query that went wrong."""
    failures = []
    for name, text in texts.items():
        try:
            outputs = []
            for store, result in results.items():
                output, cost = turn(store, text)
                outputs.append(output)
                result["queries"][name].append(cost)
            compare(*outputs)
        except Failure as error:
            failures.append(f"{name}: {error}")
    if failures:
        raise Failure("\n".join(failures))


def turn(store, text):
    """Returns the output of a query, its CPU time in client and server, and its elapsed time."""
    before = server_seconds(store) + tpcc.client_seconds()
    started = time.monotonic()
    output = store.query(text)
    elapsed = time.monotonic() - started
    cpu = server_seconds(store) + tpcc.client_seconds() - before
    return output, dict(cpu_ms=round(1000 * cpu, 1), elapsed_ms=round(1000 * elapsed, 1))


def server_seconds(store):
    """Returns the CPU time of the server, once two readings agree.

    A backend outlives its client briefly, and a reading can miss a process that is exiting.
    """
    seconds = tpcc.cpu_seconds(store)
    for _ in range(100):
        time.sleep(0.03)
        previous, seconds = seconds, tpcc.cpu_seconds(store)
        if seconds == previous:
            break
    return seconds


def compare(aspen, postgres):
    pairs = itertools.zip_longest(parse(aspen), parse(postgres))
    for number, (found, wanted) in enumerate(pairs, 1):
        expect(f"row {number} in Aspen", found, wanted)


def parse(output):
    """Returns the rows after the header."""
    _, *rows = csv.reader(io.StringIO(output))
    return [list(map(value, row)) for row in rows]


def value(cell):
    """Returns an exact number, or text without the padding of `char`."""
    return Decimal(cell) if re.fullmatch(r"-?\d+(\.\d+)?", cell) else cell.rstrip(" ")
