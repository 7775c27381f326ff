#!/bin/sh
# DataFusion 56.0.0 (its Python package): adding a window with the opposite order to a query changes
# the result of a window function that was already there.
#
# To save a sort, the optimizer evaluates one of the two windows backward. `array_agg` then receives
# its rows in reverse. A running sum of floats becomes a total from which rows are subtracted, so a
# later large value destroys the earlier sums.
#
# Observed for the rows (1, 1.0), (2, 1.0), (3, 1e20), (4, 1.0), with `OVER (ORDER BY id)`:
#                    alone                 beside `OVER (ORDER BY id DESC)`
#   array_agg(id)    [1, 2] in row 2       [2, 1]
#   sum(x)           1.0, 2.0, ...         -1.0, 0.0, ...
# Expected: the same values in both queries, as in PostgreSQL.
# Workaround: wrap the aggregate in one that does not implement `reverse_expr`.
#
# Exits with 0 if the behavior reproduces. Requires Python 3.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check datafusion==56.0.0
env/bin/python - <<'END'
from datafusion import SessionContext

context = SessionContext()
context.sql("create table t (id int, x double) as values (1, 1.0), (2, 1.0), (3, 1e20), (4, 1.0)")


def ascending(columns):
    return context.sql(f"select {columns} from t order by id").to_pydict()["up"]


def both_ways(call):
    up = f"{call} over (order by id) as up"
    down = f"{call} over (order by id desc) as down"
    alone, beside = ascending(up), ascending(f"{up}, {down}")
    print(f"{call}: alone {alone}, beside {beside}")
    return alone, beside


alone, beside = both_ways("array_agg(id)")
assert (alone[1], beside[1]) == ([1, 2], [2, 1])
alone, beside = both_ways("sum(x)")
assert (alone[:2], beside[:2]) == ([1.0, 2.0], [-1.0, 0.0])
END
