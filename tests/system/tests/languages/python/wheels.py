"""Writes small packages to `wheels/`, so that no test needs a registry."""

import struct
from pathlib import Path
from zipfile import ZipFile


def write(name: str, version: str, files: dict[str, str | bytes]) -> None:
    with ZipFile(f"wheels/{name}-{version}-py3-none-any.whl", "w") as wheel:
        info = f"{name}-{version}.dist-info"
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        for path, content in files.items():
            wheel.writestr(path, content)
        wheel.writestr(f"{info}/METADATA", metadata)
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"{info}/RECORD", "")


def zone(hours: int) -> bytes:
    """A TZif file of version 1 with one fixed offset (RFC 8536, section 3)."""
    return struct.pack(">4s16x6LlBB4s", b"TZif", 0, 0, 0, 0, 1, 4, hours * 3600, 0, 0, b"ZZZ")


Path("wheels").mkdir()
for version in ("1.0", "2.0"):
    write("pinned", version, {"pinned.py": f"VERSION = {version!r}\n", "plugin.py": ""})
zones = {"tzdata/zoneinfo/East": zone(9), "tzdata/zoneinfo/West": zone(-5)}
write("tzdata", "1.0", {"tzdata/__init__.py": "", "tzdata/zoneinfo/__init__.py": "", **zones})
