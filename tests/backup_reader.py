"""An independent backup reader, based only on the documented format.

Prints records in the format of `aspen scan --json`.

    python3 backup_reader.py DIRECTORY [UNIX_MILLISECONDS]
"""

import gzip
import hashlib
import json
import pathlib
import struct
import sys

RECORD = struct.Struct("<HIQQQQ")
LEASE = struct.Struct("<QQQBQ")
CHANGE_SET = struct.Struct("<HQQI")


def content(directory, part):
    """Reads a file and verifies it against the manifest."""
    data = gzip.decompress((directory / part["file"]).read_bytes())
    if len(data) != part["bytes"] or hashlib.sha256(data).hexdigest() != part["sha256"]:
        sys.exit(f"{part['file']} is corrupt")
    return data


def record(data, at):
    """Decodes a record and also returns the offset of the next one.

    A record is: key, (value, version, create revision, mod revision, lease).
    """
    key_bytes, value_bytes, *numbers = RECORD.unpack_from(data, at)
    at += RECORD.size
    key, value = data[at : at + key_bytes], data[at + key_bytes : at + key_bytes + value_bytes]
    return key, (value, *numbers), at + key_bytes + value_bytes


def base(directory, manifest):
    """Returns the records in a full backup, by key."""
    found = {}
    for shard in manifest["content"].values():
        leases = {lease for lease, *_ in LEASE.iter_unpack(content(directory, shard["leases"]))}
        records_hash = 0
        for part in shard["records"]:
            data, at = content(directory, part), 0
            while at < len(data):
                begin = at
                key, found[key], at = record(data, at)
                records_hash ^= int(hashlib.sha256(data[begin:at]).hexdigest(), 16)
                assert found[key][4] == 0 or found[key][4] in leases, key
        assert shard.get("hash") in (None, f"{records_hash:064x}")
    return found


def change(records, data, since, time):
    """Applies a file's changes that fall between two timestamps."""
    at = 0
    while at < len(data):
        _, _, changed, count = CHANGE_SET.unpack_from(data, at)
        at += CHANGE_SET.size
        for _ in range(count):
            kind = data[at]
            key, after, at = record(data, at + 1)
            if after[4] != 0:
                assert LEASE.unpack_from(data, at)[0] == after[4], key
                at += LEASE.size
            if not since < changed <= time:
                continue
            if kind == 0:
                records.pop(key, None)
            else:
                records[key] = after if kind == 1 else (records[key][0], *after[1:])


def read(directory, time):
    """Returns the records as of a timestamp. Pass None for a backup that is not continuous."""
    manifests = [directory / "manifest.json", *directory.glob("base-*/manifest.json")]
    bases = [(json.loads(path.read_text()), path.parent) for path in manifests if path.exists()]
    if any(manifest["format"] != 7 for manifest, _ in bases):
        sys.exit("only format version 7 is supported")
    bases = [(it["time"], it, path) for it, path in bases if time is None or it["time"] <= time]
    until, manifest, path = max(bases, key=lambda found: found[0])
    records = base(path, manifest)
    segments = [json.loads(path.read_text()) for path in directory.glob("changes/segment-*.json")]
    for segment in sorted(segments, key=lambda segment: segment["number"]):
        if time is None or segment["after"] >= time:
            break
        if segment["after"] > until:
            sys.exit(f"a segment is missing before {segment['number']}")
        for part in segment["changes"]:
            change(records, content(directory / "changes", part), manifest["time"], time)
        until = max(until, segment["until"])
    if time is not None and until < time:
        sys.exit(f"the backup ends at {until}")
    return records


def text(data):
    """Formats bytes as text, or as hex if they are binary."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"hex": data.hex()}


def lease_name(lease):
    """Returns a lease as Aspen prints it: 7:2, or l2 for a time to live."""
    shard, number = lease >> 48, lease & ((1 << 48) - 1)
    if lease == 0:
        return None
    return f"{shard - 1}:{number}" if shard else f"l{number}"


def main(directory, time=None):
    records = read(pathlib.Path(directory), time and int(time))
    for key, (value, version, created, changed, lease) in sorted(records.items()):
        if key.startswith(b"\xff" * 12):  # an internal record
            continue
        record = {
            "key": text(key),
            "value": text(value),
            "version": version,
            "create_revision": created,
            "mod_revision": changed,
            "lease": lease_name(lease),
        }
        print(json.dumps(record, ensure_ascii=False, separators=(",", ":"), sort_keys=True))


main(*sys.argv[1:])
