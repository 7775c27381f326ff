"""The rows and the reads of `examples/forum`, on Aspen and on PostgreSQL.

Each read is one prepared statement: a query on PostgreSQL, and a function call on Aspen's gateway.
"""

import json
import os
import sys

import pgbench
from stores import expect
from system import ROOT, log, run

EXAMPLE = ROOT / "examples/forum"
TABLES = ("member", "board", "thread", "post", "vote", "subscription")
LANGUAGES = ("Rust", "TypeScript")
# The members who have subscriptions. Each request is for one of them.
READERS = 100
CHOOSE_READER = f"\\set reader random(1, {READERS})\n"
# Each read's function, and its arguments after the reader.
READS = [
    ("newest-threads", dict(offset=0)),
    ("newest-threads", dict(offset=4000)),
    ("feed", {}),
]


class Aspen(pgbench.Gateway):
    def populate(self, files):
        self.start()
        # The TypeScript component declares all the tables, so it comes first.
        for language in LANGUAGES[::-1]:
            alias = language.lower()
            self.cli("--timeout", "10m", "upload", files / f"{alias}.wasm", "--name", alias)
        for table in TABLES:
            self.cli("table", "import", table, files / f"{table}.csv")
        self.wait("the replicas", self.is_settled)
        self.start_gateway()

    def statement(self, language, function, arguments):
        values = ", ".join([":reader", *map(str, arguments.values())])
        return f"SELECT * FROM {language.lower()}.{function.replace('-', '_')}({values});\n"

    def rows(self, language, function, arguments):
        output = self.sql(self.statement(language, function, arguments).replace(":reader", "1"))
        if function == "feed":
            return [line.split("|")[:4] for line in output.splitlines()]
        threads, _, total = output.rpartition("|")
        rows = []
        for thread in json.loads(threads):
            has_voted = "t" if thread["has_voted"] else "f"
            row = (thread["board"], thread["id"], thread["author"], thread["votes"], has_voted)
            rows.append([*map(str, row), total])
        return rows

    def read(self, language, connections):
        scripts = [CHOOSE_READER + self.statement(language, *read) for read in READS]
        return pgbench.measure(self, scripts, connections)


class Postgres(pgbench.Postgres):
    def populate(self, files):
        self.start()
        self.sql((EXAMPLE / "postgres/schema.sql").read_text())
        for table in TABLES:
            self.sql(f"COPY {table} FROM '{files}/{table}.csv' (FORMAT csv, HEADER match)")
        self.sql("VACUUM ANALYZE")
        self.sql("CHECKPOINT")

    def statement(self, function, arguments):
        text = (EXAMPLE / f"postgres/{function}.sql").read_text()
        # With a constant offset, the server keeps one plan.
        for name, value in arguments.items():
            text = text.replace(f":{name}", str(value))
        return text

    def rows(self, function, arguments):
        lines = self.sql(self.statement(function, arguments).replace(":reader", "1")).splitlines()
        columns = (0, 1, 2, 3) if function == "feed" else (0, 1, 5, 6, 7, 8)
        return [[line.split("|")[at] for at in columns] for line in lines]

    def read(self, connections):
        scripts = [CHOOSE_READER + self.statement(*read) for read in READS]
        return pgbench.measure(self, scripts, connections)


def prepare(options, directory):
    """Returns a directory with the rows and the components."""
    log("generating the forum")
    files = directory / "files"
    run(sys.executable, EXAMPLE / "populate.py", files, "--threads", options.threads)
    run(EXAMPLE / "build.sh", files / "typescript.wasm", env=os.environ | dict(ASPEN=options.aspen))
    run(options.aspen, "build", EXAMPLE / "rust", "-o", files / "rust.wasm")
    return files


def compare_rows(aspen, postgres):
    for read in READS:
        wanted = postgres.rows(*read)
        expect(f"the rows of {read[0]} in PostgreSQL", len(wanted), 20)
        for language in LANGUAGES:
            expect(f"{read[0]} in {language}", aspen.rows(language, *read), wanted)
