#!/bin/sh
# SQLite 3.50.4 (apsw 3.50.4.0): a virtual table loses rows once its plan asks for the values of
# `column IN (SELECT ...)`, even if it ignores them, returns every row and leaves `omit` unset.
#
# Observed with a TEXT column that has '5', '05', 'a' and 'A'. `s IN (SELECT n FROM numbers)`, where
# the INTEGER column n is 5, selects 2 rows from an ordinary table and from a virtual table that asks
# for nothing, but 1 from one that asks. `s IN (SELECT 'a' COLLATE NOCASE)` gives the same counts.
# The check that SQLite adds for each value has neither the subquery's affinity nor its collation.
# Expected: without `omit`, SQLite checks the original condition (sqlite.org/vtab.html#xbestindex).
# Workaround: do not use IN constraints on text columns if the statement has such a subquery.
#
# Exits with 0 if the behavior reproduces. Requires Python 3.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check apsw==3.50.4.0
env/bin/python - <<'END'
import apsw

ROWS = ["5", "05", "a", "A"]


class Table:
    def __init__(self, asks):
        self.asks = asks

    def Connect(self, *_):
        return "CREATE TABLE x (s TEXT)", self

    def BestIndex(self, constraints, _):
        if self.asks and constraints:
            return [(0, False)], 0, "", False, 1
        return None

    def Open(self):
        return Cursor()

    Create = Connect
    Disconnect = Destroy = lambda _: None


class Cursor:
    def Filter(self, *_):
        self.at = 0

    def Next(self):
        self.at += 1

    Eof = lambda self: self.at == len(ROWS)
    Rowid = lambda self: self.at
    Column = lambda self, _: ROWS[self.at]
    Close = lambda _: None


database = apsw.Connection(":memory:")
database.execute("CREATE TABLE numbers (n INTEGER); INSERT INTO numbers VALUES (5)")
database.execute("CREATE TABLE ordinary (s TEXT)")
database.executemany("INSERT INTO ordinary VALUES (?)", zip(ROWS))
for name in ("silent", "asking"):
    database.create_module(name, Table(name == "asking"), eponymous=True)
for subquery in ("SELECT n FROM numbers", "SELECT 'a' COLLATE NOCASE"):
    query = f"SELECT count(*) FROM %s WHERE s IN ({subquery})"
    counts = [database.execute(query % it).get for it in ("ordinary", "silent", "asking")]
    print(apsw.sqlite_lib_version(), subquery, counts)
    assert counts == [2, 2, 1]
END
