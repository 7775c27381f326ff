#!/bin/sh
# DataFusion 56.0.0 (its Python package), in its PostgreSQL dialect: within an expression of
# ORDER BY, a name means the output column if there is one, and not the table's column.
#
# In PostgreSQL, only a bare name can mean an output column (its manual, section 7.5). A query that
# formats a column under its own name, and sorts by an expression on the original, is valid in both
# systems but has another order, so that LIMIT returns other rows.
#
# Observed for the ids 1 to 3:
#   SELECT -id AS id FROM t ORDER BY id + 0      -3, -2, -1
#   SELECT -id AS other FROM t ORDER BY id + 0   -1, -2, -3
# PostgreSQL returns -1, -2, -3 for both.
#
# Exits with 0 if the behavior reproduces. Requires Python 3.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check datafusion==56.0.0
env/bin/python - <<'END'
from datafusion import SessionConfig, SessionContext

context = SessionContext(SessionConfig().set("datafusion.sql_parser.dialect", "postgresql"))
context.sql("create table t (id int) as values (1), (2), (3)")
shadowed = context.sql("select -id as id from t order by id + 0").to_pydict()["id"]
renamed = context.sql("select -id as other from t order by id + 0").to_pydict()["other"]
print(f"as id: {shadowed}, as other: {renamed}")
assert (shadowed, renamed) == ([-3, -2, -1], [-1, -2, -3])
END
