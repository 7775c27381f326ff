"""Writes two versions of the package `pinned` to `wheels/`, so that no test needs a registry."""

from pathlib import Path
from zipfile import ZipFile

Path("wheels").mkdir()
for version in ("1.0", "2.0"):
    with ZipFile(f"wheels/pinned-{version}-py3-none-any.whl", "w") as wheel:
        info = f"pinned-{version}.dist-info"
        metadata = f"Metadata-Version: 2.1\nName: pinned\nVersion: {version}\n"
        wheel.writestr("pinned.py", f"VERSION = {version!r}\n")
        wheel.writestr(f"{info}/METADATA", metadata)
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"{info}/RECORD", "")
