"""Reads tables with pyarrow, Polars, DuckDB and pandas. Usage: frames.py ASPEN

The tables `kinds` and `many` must exist and be empty.
"""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from datetime import date, datetime, timezone
from decimal import Decimal
from uuid import UUID

import aspen
import duckdb
import polars
import pyarrow
import pyarrow.ipc

ID = UUID("0190a3f4-0000-7000-8000-000000000001")
FULL = dict(
    id=2**64 - 1, small=2**31 - 1, price="-0.07", at="9999-12-31T23:59:59.999999Z", uuid=str(ID),
    raw="00ff", state="Open", list=[[1], None], map={"a": 0.5}, point={"x": 1, "y": "b"},
    shape={"circle": 2}, day="1969-12-31", wide="-12345678901234567890123456.78")
ROWS = [
    dict(id=1, small=2**31 - 1, price=None, at=None, uuid=None, raw=None, state=None, list=None,
         map=None, point=None, shape=dict(case="none", circle=None), day=None, wide=None),
    FULL | dict(
        price=Decimal("-0.07"), at=datetime(9999, 12, 31, 23, 59, 59, 999999, timezone.utc),
        uuid=ID, raw=b"\0\xff", map=[("a", 0.5)], shape=dict(case="circle", circle=2),
        day=date(1969, 12, 31), wide=Decimal("-12345678901234567890123456.78")),
]
MANY = 6_000


def cli(*words, rows=()):
    lines = "".join(json.dumps(row) + "\n" for row in rows).encode()
    return subprocess.check_output([sys.argv[1], *words], input=lines)


def fails(kind, text, action):
    try:
        action()
    except kind as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"no {kind}")


def types_are_kept(client):
    assert pyarrow.table(client.table("kinds").select()).num_rows == 0
    cli("table", "import", "kinds", "-", rows=[dict(id=1, small=2**31 - 1, shape="none"), FULL])
    kinds = client.table("kinds").select()
    table = pyarrow.table(kinds)
    table.validate(full=True)
    assert table.to_pylist() == ROWS, table.to_pylist()
    assert pyarrow.ipc.open_file(cli("table", "export", "kinds", "--arrow")).read_all() == table
    frame = polars.DataFrame(kinds)
    assert (frame["small"].sum(), frame["price"].sum()) == (2**32 - 2, Decimal("-0.07"))
    assert table.to_pandas()["id"].tolist() == [1, 2**64 - 1]
    query = f"select price * 3, point.x, shape.circle from kinds where uuid = '{ID}' or point.x = 0"
    for _ in range(2):
        assert duckdb.sql(query).fetchall() == [(Decimal("-0.21"), 1, 2)]


def selection_is_one_snapshot(client):
    rows = [dict(tag=n % 8, id=n, text="x" * 500) for n in range(MANY)]
    cli("table", "import", "many", "-", rows=rows)
    many = client.table("many")
    selection = many.select(columns=["id", "tag"])
    cli("table", "import", "many", "-", rows=[dict(tag=0, id=MANY, text="")])
    # More passes than a shard has views.
    for _ in range(20):
        assert next(pyarrow.RecordBatchReader.from_stream(selection)).column_names == ["id", "tag"]
    assert sorted(polars.DataFrame(selection)["id"]) == list(range(MANY))
    assert len(polars.DataFrame(many.select(at=selection.time))) == MANY
    last = polars.DataFrame(many.select(0, aspen.Range(gt=MANY - 9)))
    assert last["id"].to_list() == [MANY - 8, MANY]
    batches = list(pyarrow.RecordBatchReader.from_stream(many.select()))
    assert len(batches) > 2 and max(batch.nbytes for batch in batches) < 2**21
    fails(aspen.errors.InvalidArgument, "the fields are", lambda: many.select(columns=["nope"]))
    fails(aspen.errors.InvalidArgument, "expected u32", lambda: many.select("a"))


def interrupted_export_is_unreadable():
    export = [sys.argv[1], "table", "export", "many", "--arrow-stream"]
    assert pyarrow.ipc.open_stream(cli(*export[1:])).read_all().num_rows == MANY + 1
    with subprocess.Popen(export, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as blocked:
        # The first batch does not fit in the pipe.
        blocked.stdout.read(2**14)
        blocked.terminate()
        assert blocked.wait(60) == 1 and b"interrupted" in blocked.stderr.read()
    cli("put", "--force", "@table/many/row/b{99}", "corrupt")
    output = subprocess.run(export, capture_output=True).stdout
    assert len(output) > 2**21
    fails(OSError, "", lambda: pyarrow.ipc.open_stream(output).read_all())
    with tempfile.TemporaryDirectory() as directory:
        failed = subprocess.run([*export, "-o", f"{directory}/x"], capture_output=True)
        assert (failed.returncode, os.listdir(directory)) == (1, [])


async def failure_is_not_the_end_of_the_rows():
    async with await aspen.connect_async(os.environ["ASPEN_CONNECT"]) as client:
        many = await client.table("many").select()
        fails(Exception, "corrupt", lambda: pyarrow.table(many))
        fails(Exception, "corrupt", lambda: polars.DataFrame(many))
        fails(Exception, "corrupt", lambda: duckdb.from_arrow(many).count("*").fetchall())


with aspen.connect(os.environ["ASPEN_CONNECT"]) as connected:
    types_are_kept(connected)
    selection_is_one_snapshot(connected)
interrupted_export_is_unreadable()
asyncio.run(failure_is_not_the_end_of_the_rows())
