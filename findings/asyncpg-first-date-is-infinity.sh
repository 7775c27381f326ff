#!/bin/sh
# asyncpg 0.32.0 with PostgreSQL 18.6: the valid dates 0001-01-01 and 9999-12-31 are sent as
# -infinity and infinity, because they are Python's date.min and date.max.
#
# Both a stored 9999-12-31 and infinity are read as that date, so a round trip through Python hides
# the change. A date that was just read does not find its own row, which affects the common use of
# 9999-12-31 for "no end".
#
# Observed:
#   sent 0001-01-01, the server has -infinity
#   sent 9999-12-31, the server has infinity
#   a stored 9999-12-31 equals itself after a round trip: False
#
# Exits with 0 if the behavior reproduces. Requires micromamba and Python 3.
set -eu

directory=$(mktemp -d)
server() { if [ "$(id -u)" = 0 ]; then setpriv --reuid nobody --regid nogroup --clear-groups "$@"; else "$@"; fi; }
trap 'server pg/bin/pg_ctl -sD run/data stop -m immediate || true; rm -rf "$directory"' EXIT
cd "$directory"
chmod 755 .
mkdir run
[ "$(id -u)" != 0 ] || chown nobody run
micromamba create --quiet --yes -p "$PWD/pg" -c conda-forge postgresql=18.6
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check asyncpg==0.32.0
server pg/bin/initdb -NU postgres run/data > /dev/null
server pg/bin/pg_ctl -sD run/data -l run/log -o "-h '' -k $PWD/run" start

env/bin/python - <<'END'
import asyncio
import os
from datetime import date

import asyncpg


async def main():
    conn = await asyncpg.connect(host=os.path.abspath("run"), user="postgres")
    for day, expected in ((date(1, 1, 1), "-infinity"), (date(9999, 12, 31), "infinity")):
        text = await conn.fetchval("select $1::date::text", day)
        print(f"sent {day}, the server has {text}")
        assert text == expected
    read = await conn.fetchval("select date '9999-12-31'")
    is_equal = await conn.fetchval("select date '9999-12-31' = $1", read)
    print(f"a stored {read} equals itself after a round trip: {is_equal}")
    assert not is_equal


asyncio.run(main())
END
