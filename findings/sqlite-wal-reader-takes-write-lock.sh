#!/bin/sh
# SQLite 3.50.4 (apsw 3.50.4.0): in WAL mode, a read-only connection can make the only writer's
# `BEGIN IMMEDIATE` fail with SQLITE_BUSY.
#
# Observed on x86-64 Linux with two cores: one process commits in a loop without a busy timeout, and
# others begin read transactions. Nothing checkpoints, recovers or closes the database. Within
# seconds, the writer gets "database is locked". A reader that sees the two copies of the WAL index
# header differ, which they do during each commit, takes the write lock to read them again.
# Expected: "readers do not block writers" (sqlite.org/wal.html).
# Workaround: give even a single writer a busy timeout.
#
# Exits with 0 if the behavior reproduces. Requires Python 3 and at least two cores.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check apsw==3.50.4.0
cat > race.py <<'END'
import multiprocessing
import time

import apsw


def read(ready):
    reader = apsw.Connection("db", flags=apsw.SQLITE_OPEN_READONLY)
    reader.set_busy_timeout(10_000)
    reader.execute("SELECT n FROM t").fetchall()
    ready.wait()
    while True:
        reader.execute("PRAGMA data_version;" * 100).fetchall()


if __name__ == "__main__":
    writer = apsw.Connection("db")
    for pragma in ["journal_mode = wal", "synchronous = off", "wal_autocheckpoint = 0"]:
        writer.execute("PRAGMA " + pragma).fetchall()
    writer.execute("CREATE TABLE t (n); INSERT INTO t VALUES (0)")
    processes = multiprocessing.get_context("spawn")
    ready = processes.Barrier(3)
    for _ in range(2):
        processes.Process(target=read, args=[ready], daemon=True).start()
    ready.wait()
    until = time.monotonic() + 120
    for commits in range(500_000):
        try:
            writer.execute("BEGIN IMMEDIATE")
        except apsw.BusyError as error:
            print(f"SQLite {apsw.sqlite_lib_version()}, after {commits} commits: {error}")
            break
        writer.execute("UPDATE t SET n = n + 1; COMMIT")
        assert time.monotonic() < until, "the writer was never blocked"
    else:
        raise SystemExit("the writer was never blocked")
END
env/bin/python race.py
