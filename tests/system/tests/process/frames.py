"""Reads tables with pyarrow, Polars, DuckDB and pandas. Usage: frames.py ASPEN

The tables that `python.rs` creates must exist and be empty.
"""

import asyncio
import json
import math
import os
import subprocess
import sys
import tempfile
from datetime import date, datetime, timezone
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import aspen
import duckdb
import pandas
import polars
import pyarrow
import pyarrow.ipc
import pyarrow.parquet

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
JOBS = [
    dict(id=1, rate="9.5", level="high", x=123.79, y=1),
    dict(id=2, rate="35", level="low", x=0, y="NaN"),
    dict(id=3, rate="120", level="normal", x=0, y=1),
]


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


def cli_fails(text, *words, data=b""):
    done = subprocess.run([sys.argv[1], *words], input=data, capture_output=True)
    assert done.returncode in (1, 2) and text in done.stderr.decode(), (words, done.stderr)


def export_to(table, file):
    cli("table", "export", table, "--output", file)
    return str(file)


def exported_rows(table):
    return sorted(cli("table", "export", table).splitlines())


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


def plain_decimal_is_a_number(client, arrow, parquet):
    selected = pyarrow.table(client.table("job").select())
    for job in selected, pyarrow.ipc.open_file(arrow).read_all(), duckdb.read_parquet(parquet):
        found = duckdb.sql("select max(rate), min(rate * rate) from job").fetchall()
        assert found == [(120, Decimal("90.25"))], (found, job)
    assert polars.read_parquet(parquet)["rate"].max() == 120


def enum_keeps_its_order(arrow, parquet):
    levels = ["low", "normal", "high"]
    assert polars.read_ipc(arrow)["level"].sort().to_list() == levels
    assert polars.read_ipc(arrow).filter(polars.col("level") >= "normal").height == 2
    assert pandas.read_feather(arrow)["level"].sort_values().tolist() == levels
    assert pandas.read_feather(arrow)["level"].max() == "high"

    # From Parquet, a reader may also refuse to compare.
    for read in polars.read_parquet, pandas.read_parquet:
        level = read(parquet)["level"]
        assert sorted(level) == sorted(levels)
        try:
            count = (level >= "normal").sum()
        except (TypeError, polars.exceptions.PolarsError):
            continue
        assert count == 2, (read, level)


def floats_are_kept(parquet):
    assert b",123.79," in cli("table", "export", "job", "--csv")
    assert b'"x":123.79,' in cli("table", "export", "job", "--json")
    # Statistics would say that every value is 1.
    assert duckdb.sql(f"select id from '{parquet}' where y > 1").fetchall() == [(2,)]
    assert polars.scan_parquet(parquet).filter(polars.col("y") != 1).collect().height == 1
    [other] = pyarrow.parquet.read_table(parquet, filters=[("y", "!=", 1)])["y"].to_pylist()
    assert math.isnan(other)


def decimal_that_cannot_fit_is_an_error(client, directory):
    rates = ["1" + "0" * 27, "0." + "0" * 27 + "1"]
    rows = [JOBS[0] | dict(id=4 + at, rate=rate) for at, rate in enumerate(rates)]
    cli("table", "import", "job", "-", rows=rows)
    for file in directory / "wide.arrow", directory / "wide.parquet":
        cli_fails("round the values, or use CSV", "table", "export", "job", "--output", file)
        assert not file.exists()
    fails(Exception, "round the values", lambda: pyarrow.table(client.table("job").select()))


def every_type_survives_a_round_trip(directory):
    least = dict(
        id=0, flag=False, a=0, b=0, c=0, d=-2**7, e=-2**15, f=-2**63, x="NaN", y="-Infinity",
        text="", rate="-0.001", rates=[], pair=[0, ""], rights=[], levels=[])
    most = dict(
        flag=True, a=2**8 - 1, b=2**16 - 1, c=2**32 - 1, d=2**7 - 1, e=2**15 - 1, f=2**63 - 1,
        x=123.79, y=0.1, text='é\t"\\N"\r\n', rate="120", rates=["9.5", "35"], pair=[1, "null"],
        rights=["read", "write"], levels=["high", "low"])
    most |= {name: value for name, value in FULL.items() if name != "small"}
    odd = least | dict(id=1, y=-0.0, text="\\N", raw="", shape="none", list=[], map={})
    cli("table", "import", "every", "-", rows=[least, most, odd])
    for extension in "parquet", "arrow", "arrows":
        copy = f"from_{extension}"
        cli("table", "import", copy, export_to("every", directory / f"every.{extension}"))
        assert exported_rows(copy) == exported_rows("every"), exported_rows(copy)


def truncated_input_is_an_error(directory):
    for extension in "parquet", "arrow", "arrows":
        whole = (directory / f"every.{extension}").read_bytes()
        cut = directory / f"cut.{extension}"
        # The last 8 bytes of a stream are its end marker.
        for length in len(whole) // 2, len(whole) - 8, len(whole) - 1:
            cut.write_bytes(whole[:length])
            cli_fails("", "table", "import", "every", cut, "--upsert")
    stream = cli("table", "export", "every", "--arrow-stream")
    words = ["table", "import", "every", "-", "--arrow-stream", "--upsert"]
    subprocess.run([sys.argv[1], *words], input=stream, check=True)
    cli_fails("incomplete", *words, data=stream[:-8])


def parquet_of_other_writers_is_imported(client, directory):
    at = datetime(1969, 12, 31, 23, 59, 59, 999999, timezone.utc)
    first = dict(
        id=1, text="é", price=Decimal("-0.07"), at=at, day=date(2024, 2, 29), x=0.1, tags=["a b"])
    rows = [first, first | dict(id=2, text=None, price=Decimal("100.00"), tags=[])]
    table = pyarrow.Table.from_pylist(rows)
    writers = dict(
        by_pyarrow=lambda file: pyarrow.parquet.write_table(table, file),
        by_polars=polars.DataFrame(table).write_parquet,
        by_duckdb=duckdb.from_arrow(table).write_parquet)
    for name, write in writers.items():
        file = str(directory / f"{name}.parquet")
        write(file)
        cli("table", "import", name, file)
        imported = pyarrow.table(client.table(name).select()).sort_by("id").to_pylist()
        assert imported == rows, (name, imported)


def files_keep_types(client, directory):
    cli("table", "import", "job", "-", rows=JOBS)
    arrow = export_to("job", directory / "job.arrow")
    parquet = export_to("job", directory / "job.parquet")
    plain_decimal_is_a_number(client, arrow, parquet)
    enum_keeps_its_order(arrow, parquet)
    floats_are_kept(parquet)
    decimal_that_cannot_fit_is_an_error(client, directory)
    every_type_survives_a_round_trip(directory)
    truncated_input_is_an_error(directory)
    parquet_of_other_writers_is_imported(client, directory)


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
    with tempfile.TemporaryDirectory() as temporary:
        files_keep_types(connected, Path(temporary))
    selection_is_one_snapshot(connected)
interrupted_export_is_unreadable()
asyncio.run(failure_is_not_the_end_of_the_rows())
