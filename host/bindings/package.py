"""Builds the Python wheels and npm tarballs from libraries that Cargo has already built.

Each language has a client package, `aspen`, and an optional store, `aspen-embedded`. The platform
is read from the libraries. The same inputs produce the same files. Requires `strip`, and `readelf`
on Linux.
"""

# Maturin and the napi CLI run Cargo themselves, for one package at a time, which would compile the
# dependencies again for each package. The wheel format is PEP 427, with PEP 600 and PEP 639.

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import re
import struct
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
MANIFEST = (ROOT / "Cargo.toml").read_text("utf-8")
VERSION: str = re.findall(r'^version = "(.*)"', MANIFEST, re.MULTILINE)[0]
LICENSE: str = re.findall(r'^license = "(.*)"', MANIFEST, re.MULTILINE)[0]
SUMMARIES = {
    "aspen": "Client for Aspen, a distributed key-value store with WebAssembly functions",
    "aspen-embedded": "The optional embedded store of the Aspen client",
}

# ZIP files cannot represent times before 1980.
TIMESTAMP = max(int(os.environ.get("SOURCE_DATE_EPOCH") or 0), 315_532_800)

# The libraries that every manylinux system provides, as far as Rust uses them.
SYSTEM_LIBRARY = r"(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux-[\w-]+)\.so\.\d"

# The contents of a package, by path.
Files = dict[str, bytes]


class Failure(Exception):
    """An error that is reported without a traceback."""


@dataclass(frozen=True)
class Platform:
    """The systems that can load a library: a wheel's platform tag, and npm's `os` and `cpu`."""

    tag: str
    os: str
    cpu: str


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, env={**os.environ, "LC_ALL": "C"})


def platform_of(library: Path) -> Platform:
    with library.open("rb") as file:
        header = file.read(1 << 16)
    # The fields are `e_machine` in ELF and `cputype` in Mach-O.
    match header[:4], header[18:20].hex(), header[4:8].hex():
        case b"\x7fELF", "3e00", _:
            return Platform(f"{manylinux(library)}_x86_64", "linux", "x64")
        case b"\x7fELF", "b700", _:
            return Platform(f"{manylinux(library)}_aarch64", "linux", "arm64")
        case b"\xcf\xfa\xed\xfe", _, "07000001":
            return Platform(f"{macosx(library, header)}_x86_64", "darwin", "x64")
        case b"\xcf\xfa\xed\xfe", _, "0c000001":
            return Platform(f"{macosx(library, header)}_arm64", "darwin", "arm64")
    raise Failure(f"{library} is not a library for Linux or macOS on x86-64 or 64-bit Arm")


def manylinux(library: Path) -> str:
    """Returns the tag of the oldest glibc that has every symbol that the library uses."""
    text = run("readelf", "--wide", "--dynamic", "--version-info", library)
    for needed in re.findall(r"\(NEEDED\).*\[(.*)\]", text):
        if not re.fullmatch(SYSTEM_LIBRARY, needed):
            raise Failure(f"{library} requires {needed}, which not every glibc system provides")
    text = text.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36")
    if unknown := re.findall(r"Name: (GLIBC_[A-Z]\w+)", text):
        raise Failure(f"{library} requires {unknown[0]}; build it on an older distribution")
    # Rust itself requires glibc 2.17.
    minor = max([17, *map(int, re.findall(r"Name: GLIBC_2\.(\d+)", text))])
    return f"manylinux_2_{minor}"


def macosx(library: Path, header: bytes) -> str:
    """Returns the tag of the deployment target. The layout is in <mach-o/loader.h>."""
    offset, version = 32, 0
    for _ in range(struct.unpack_from("<I", header, 16)[0]):
        command, size, first, second = struct.unpack_from("<4I", header, offset)
        if command == 0x24:  # LC_VERSION_MIN_MACOSX
            version = first
        elif command == 0x32:  # LC_BUILD_VERSION
            version = second
        elif command == 0x0C:  # LC_LOAD_DYLIB
            needed = header[offset + first : offset + size].rstrip(b"\0").decode()
            if not needed.startswith(("/usr/lib/", "/System/")):
                raise Failure(f"{library} requires {needed}, which is not part of macOS")
        offset += size
    if not version:
        raise Failure(f"{library} has no deployment target; set MACOSX_DEPLOYMENT_TARGET")
    major, minor = version >> 16, version >> 8 & 0xFF
    # Since macOS 11, installers recognize only major versions.
    return f"macosx_10_{minor}" if major == 10 else f"macosx_{major + (minor > 0)}_0"


def find_library(directory: Path, name: str) -> Path:
    for suffix in ("so", "dylib"):
        if (path := directory / f"{name}.{suffix}").exists():
            return path
    raise Failure(f"{directory} has no {name} library; run `cargo build --workspace --lib`")


def stripped(library: Path) -> bytes:
    option = "-x" if platform_of(library).os == "darwin" else "--strip-unneeded"
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory, library.name)
        run("strip", option, "-o", output, library)
        return output.read_bytes()


def read(directory: str, *patterns: str) -> Files:
    base = HERE / directory
    paths = sorted(path for pattern in patterns for path in base.glob(pattern))
    return {str(path.relative_to(base)): path.read_bytes() for path in paths}


def python_files(name: str, library: bytes) -> Files:
    if name == "aspen":
        sources = read("python/python", "aspen/*.py", "aspen/*.pyi", "aspen/py.typed")
        return {**sources, "aspen/_aspen.abi3.so": library}
    # The library has this name on macOS too.
    files = {**read("embedded", "__init__.py"), "libaspen_embedded.so": library}
    return {f"aspen_embedded/{path}": data for path, data in files.items()}


def node_files(name: str, library: bytes, platform: Platform | None) -> Files:
    manifest: dict[str, object] = {"name": name, "version": VERSION, "private": True}
    manifest |= {"description": SUMMARIES[name], "license": LICENSE}
    if name == "aspen":
        manifest |= json.loads((HERE / "nodejs/package.json").read_bytes())
        files = read("nodejs", "README.md", "lib/*.js", "types/*.ts") | {"lib/aspen.node": library}
    else:
        files = read("embedded", "README.md") | {"libaspen_embedded.so": library}
    if platform:
        manifest |= {"os": [platform.os], "cpu": [platform.cpu]}
        if platform.os == "linux":
            manifest["libc"] = ["glibc"]
    return {"package.json": f"{json.dumps(manifest, indent=2)}\n".encode(), **files}


def wheel(name: str, library: bytes, platform: Platform, licenses: Files, level: int) -> Files:
    # The store's library does not use the interpreter's API.
    abi, directory = ("cp310-abi3", "python") if name == "aspen" else ("py3-none", "embedded")
    stem, tag = f"{name.replace('-', '_')}-{VERSION}", f"{abi}-{platform.tag}"
    info = f"{stem}.dist-info"
    metadata = [
        "Metadata-Version: 2.4",
        f"Name: {name}",
        f"Version: {VERSION}",
        f"Summary: {SUMMARIES[name]}",
        "Requires-Python: >=3.10",
        f"License-Expression: {LICENSE}",
        *(f"License-File: {file}" for file in licenses),
        "Description-Content-Type: text/markdown",
        "",
        (HERE / directory / "README.md").read_text("utf-8"),
    ]
    files = python_files(name, library)
    files |= {f"{info}/licenses/{file}": text for file, text in licenses.items()}
    files[f"{info}/METADATA"] = "\n".join(metadata).encode()
    files[f"{info}/WHEEL"] = (
        f"Wheel-Version: 1.0\nGenerator: aspen\nRoot-Is-Purelib: false\nTag: {tag}\n".encode()
    )
    record = ""
    for path, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        record += f"{path},sha256={digest},{len(data)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    output = io.BytesIO()
    with zipfile.ZipFile(output, "w") as archive:
        for path, data in files.items():
            entry = zipfile.ZipInfo(path, time.gmtime(TIMESTAMP)[:6])
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED, level)
    return {f"{stem}-{tag}.whl": output.getvalue()}


def tarball(name: str, library: bytes, platform: Platform, licenses: Files, level: int) -> Files:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for path, data in (node_files(name, library, platform) | licenses).items():
            entry = tarfile.TarInfo(f"package/{path}")
            entry.size, entry.mtime = len(data), TIMESTAMP
            archive.addfile(entry, io.BytesIO(data))
    compressed = gzip.compress(output.getvalue(), level, mtime=TIMESTAMP)
    return {f"{name}-{VERSION}-{platform.os}-{platform.cpu}.tgz": compressed}


def write(directory: Path, files: Files) -> None:
    for path, data in files.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_bytes(data)


def build(args: argparse.Namespace) -> None:
    names = "lib_aspen", "libaspen_javascript", "libaspen_embedded"
    python, node, store = libraries = [find_library(args.libraries, name) for name in names]
    contents = {it: it.read_bytes() if args.unpacked else stripped(it) for it in libraries}
    for client in python, node:
        size, limit = len(contents[client]), args.max_client_bytes
        if limit is not None and size > limit:
            raise Failure(f"{client} is {size} bytes; the limit is {limit}")
    licenses = read("../..", "LICENSE-*") | {it.name: it.read_bytes() for it in args.notices}
    level = 1 if args.fast else 9
    for name, for_python, for_node in ("aspen", python, node), ("aspen-embedded", store, store):
        if args.unpacked:
            write(args.out, python_files(name, contents[for_python]))
            write(args.out / "node_modules" / name, node_files(name, contents[for_node], None))
            continue
        for archive, library in (wheel, for_python), (tarball, for_node):
            files = archive(name, contents[library], platform_of(library), licenses, level)
            write(args.out, files)
            print(*(args.out / path for path in files), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("libraries", type=Path, help="the directory with the libraries, such as target/dist")
    add("out", type=Path, help="the output directory")
    add("--notices", type=Path, action="append", default=[], help="another license file to include")
    add("--max-client-bytes", type=int, metavar="N", help="fail if a client's library is larger")
    add("--fast", action="store_true", help="use the fastest compression")
    add("--unpacked", action="store_true", help="install into OUT and OUT/node_modules instead")
    try:
        build(parser.parse_args())
    except (Failure, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()
