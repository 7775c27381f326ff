#!/bin/sh
# SQLite 3.55.0 writes the page of a WAL frame before its header; 3.50.4 does the reverse.
#
# A VFS shim therefore cannot learn the page number from the preceding write. Observed through apsw,
# as (offset, length): (32, 24), (56, 4096) in 3.50.4, and (56, 4096), (32, 24) in 3.55.0.
#
# Exits with 0 if the behaviour reproduces. Requires python3.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
cat > check.py <<'END'
import apsw
writes = []
class File(apsw.VFSFile):
    def xWrite(self, data, offset):
        writes.append((offset, len(data)))
        super().xWrite(data, offset)
class Shim(apsw.VFS):
    def xOpen(self, name, flags):
        return (File if flags[0] & apsw.SQLITE_OPEN_WAL else apsw.VFSFile)("", name, flags)
shim = Shim("shim", "")
version = apsw.sqlite_lib_version()
db = apsw.Connection(version, vfs="shim")
db.pragma("journal_mode", "wal")
db.execute("create table t(v)")
db.close()
print(version, writes)
header, page = (32, 24), (56, 4096)
assert writes[1:3] == {"3.50.4": [header, page], "3.55.0": [page, header]}[version]
END
venv/bin/pip install --quiet --disable-pip-version-check --only-binary :all: apsw==3.50.4.0
venv/bin/python check.py
venv/bin/pip install --quiet --disable-pip-version-check --only-binary :all: apsw==3.55.0.0
venv/bin/python check.py
