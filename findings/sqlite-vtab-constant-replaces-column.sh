#!/bin/sh
# SQLite 3.50.4 (apsw 3.50.4.0): two conditions that each select a virtual table's row can select
# nothing when they are joined with AND.
#
# The table declares an integer column and returns the text '18446744073709551615' for it, as a
# driver may do with an unsigned 64-bit value. SQLite does not apply a column's affinity to the
# values of a virtual table, but it does apply it to a propagated constant. After `id = constant`,
# other uses of `id` become the constant as a real, and the column is never read.
#
# Observed:
#   id = '18446744073709551615'                           1 row
#   typeof(id) = 'text'                                   1 row
#   id = '18446744073709551615' AND typeof(id) = 'text'   0 rows, and no call of xColumn
# Expected: 1 row, because constant propagation is an optimization (sqlite.org/optoverview.html).
# Workaround: declare the column without a type.
#
# Exits with 0 if the behavior reproduces. Requires Python 3.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check apsw==3.50.4.0
cat > constant.py <<'END'
import apsw

LARGE = str(2**64 - 1)


class OneRow:
    """The module, its table and its cursor."""

    def __init__(self, declared):
        self.declared, self.reads, self.is_done = declared, 0, False

    def Connect(self, *_):
        return f"CREATE TABLE x (id {self.declared})", self

    Create = Connect

    def BestIndex(self, *_):
        return None

    def Open(self):
        return self

    def Filter(self, *_):
        self.is_done = False

    def Next(self):
        self.is_done = True

    def Eof(self):
        return self.is_done

    def Column(self, _):
        self.reads += 1
        return LARGE

    def Close(self):
        pass


def select(declared, condition):
    database, table = apsw.Connection(":memory:"), OneRow(declared)
    database.create_module("one_row", table)
    database.execute("CREATE VIRTUAL TABLE t USING one_row")
    rows = database.execute(f"SELECT count(*) FROM t WHERE {condition}").get
    print(f"{declared or 'untyped'}: {condition}: {rows} rows, {table.reads} reads")
    return rows, table.reads


print("SQLite", apsw.sqlite_lib_version())
equal, is_text = f"id = '{LARGE}'", "typeof(id) = 'text'"
assert select("integer", equal) == (1, 1)
assert select("integer", is_text) == (1, 1)
assert select("integer", f"{equal} AND {is_text}") == (0, 0)
assert select("", f"{equal} AND {is_text}") == (1, 2)
END
env/bin/python constant.py
