#!/bin/sh
# SQLite 3.55.0 (apsw 3.55.0.0): a VFS that fills the reserved bytes of WAL pages loses commits.
#
# The frame checksum covers those bytes and is computed before xWrite. Nothing shows until recovery.
# Observed: a second connection sees the row; a recovered copy has 0 rows and no error.
#
# Exits with 0 if the behaviour reproduces. Requires python3.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
cat > check.py <<'END'
import apsw, shutil
class File(apsw.VFSFile):
    def xWrite(self, data, offset):
        if name == "stamped" and len(data) == 4096:
            data = bytes(data)[:-8] + b"12345678"
        super().xWrite(data, offset)
class Shim(apsw.VFS):
    def xOpen(self, name, flags):
        return (File if flags[0] & apsw.SQLITE_OPEN_WAL else apsw.VFSFile)("", name, flags)
shim = Shim("shim", "")
def count(name):
    return apsw.Connection(name, vfs="shim").execute("select count(*) from t").get
for name, expected in ("plain", 1), ("stamped", 0):
    db = apsw.Connection(name, vfs="shim")
    db.reserve_bytes("main", 8)
    db.execute("create table t(v)")
    db.pragma("journal_mode", "wal")
    db.execute("insert into t values (1)")
    live = count(name)
    for suffix in "", "-wal":
        shutil.copy(name + suffix, "copy-" + name + suffix)
    recovered = count("copy-" + name)
    print(f"{name}: {live} live, {recovered} recovered")
    assert (live, recovered) == (1, expected)
    db.close()
END
venv/bin/pip install --quiet --disable-pip-version-check --only-binary :all: apsw==3.55.0.0
venv/bin/python check.py
