#!/usr/bin/env python3
"""Assembles the release files for this platform from binaries that are already built.

Guarantees that SHA256SUMS exists only if every file was written. Out of scope: building the
binaries (`make release`) and testing the files (`verify.py`). Requires Python 3.11 or later.
"""

import argparse
import gzip
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent

# 0.35 times the 44 MB of a library that contains a node.
CLIENT_BYTES_MAX = 15_400_000

# The crates that are distributed as machine code.
BINARY_CRATES = ["aspen", "aspen-sql", "aspen-python", "aspen-javascript", "aspen-embedded"]

COMPLETIONS = {
    "bash": "bash-completion/completions/aspen",
    "zsh": "zsh/site-functions/_aspen",
    "fish": "fish/vendor_completions.d/aspen.fish",
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binaries", type=Path, help="Cargo's output, such as target/dist")
    parser.add_argument("output", type=Path, help="a new or empty directory")
    parser.add_argument(
        "--trial",
        action="store_true",
        help="accept unoptimized binaries and uncommitted changes, and do not compile the crates",
    )
    options = parser.parse_args()
    binaries, output, trial = options.binaries.resolve(), options.output.resolve(), options.trial
    for name in ["aspen", "aspen-sql"]:
        if not (binaries / name).is_file():
            build = "cargo build --workspace --bin aspen --bin aspen-sql --lib"
            sys.exit(f"{binaries} has no `{name}`; run `{build}`")
    os.umask(0o022)
    output.mkdir(parents=True, exist_ok=True)
    if any(output.iterdir()):
        sys.exit(f"{output} is not empty; delete it or choose another directory")
    # Archives record the time of the commit instead of the time of the build.
    os.environ.setdefault("SOURCE_DATE_EPOCH", run("git", "log", "-1", "--format=%ct"))
    host = "--filter-platform=" + run("rustc", "--print=host-tuple")
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", host))

    with tempfile.TemporaryDirectory() as temporary:
        notices = Path(temporary, "THIRD-PARTY-NOTICES")
        notices.write_text(third_party_notices(metadata), encoding="utf-8")
        print("writing the Python and Node.js packages", file=sys.stderr)
        flag = "--fast" if trial else f"--max-client-bytes={CLIENT_BYTES_MAX}"
        script = "host/bindings/package.py"
        run(sys.executable, script, binaries, output, "--notices", notices, flag)
        print("writing the tarball", file=sys.stderr)
        write_tarball(install(binaries / "aspen", notices, Path(temporary)), output, trial)
        if platform.system() == "Linux":
            print("writing the Debian package", file=sys.stderr)
            script, flag = "host/aspen/package/debian.sh", "-Znone" if trial else "-Zxz"
            run(script, binaries / "aspen", output, flag, NOTICES=str(notices))
    write_crates(metadata, output, trial)
    write_checksums(output)


def third_party_notices(metadata: dict) -> str:
    """Returns the license of each linked crate, followed by the license files that they contain."""
    roots = [f"--package={name}" for name in BINARY_CRATES]
    tree = run("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *roots)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    lines = ["Aspen's binaries and libraries contain code from these Rust crates.\n"]
    users: dict[str, list[str]] = {}
    for crate in metadata["packages"]:
        if crate["source"] is None or (crate["name"], crate["version"]) not in linked:
            continue
        name = f"{crate['name']} {crate['version']}"
        lines.append(f"{name}: {crate['license']} {crate['repository'] or ''}".rstrip())
        # Bundled C libraries have their licenses in subdirectories.
        for file in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
            if re.match("(?i)licen[cs]e|copying|copyright|notice", file.name) and file.is_file():
                text = file.read_text(encoding="utf-8", errors="replace").strip()
                users.setdefault(text, []).append(name)
    for text, names in users.items():
        lines += ["", "=" * 80, *dict.fromkeys(names), "", text]
    # `aspen new` writes the JavaScript engine, which the binary contains.
    engine = Path(metadata["workspace_root"], "guest-sdk/typescript/aspen-guest")
    lines += ["", "=" * 80, (engine / "engine-licenses.txt").read_text(encoding="utf-8").strip()]
    return "\n".join(lines) + "\n"


def install(binary: Path, notices: Path, parent: Path) -> Path:
    """Returns a new directory with the layout of an installation prefix, such as /usr/local."""
    prefix = parent / run(binary, "--version").replace(" ", "-")
    (prefix / "bin").mkdir(parents=True)
    # Symbols remain, for backtraces and profiles.
    run("strip", "-S", "-o", prefix / "bin/aspen", binary)
    # A node does not run this binary, and its symbols are large.
    run("strip", "-o", prefix / "bin/aspen-sql", binary.with_name("aspen-sql"))
    run(binary, "debug", "manual", prefix / "share/man/man1")
    for shell, name in COMPLETIONS.items():
        file = prefix / "share" / name
        file.parent.mkdir(parents=True)
        file.write_text(run(binary, "debug", "completions", shell) + "\n", encoding="utf-8")
    documents = prefix / "share/doc/aspen"
    documents.mkdir(parents=True)
    others = ["CHANGELOG.md", "docs/systemd/aspen.service", "wit/aspen.wit"]
    for file in [notices, *ROOT.glob("LICENSE*"), *(ROOT / name for name in others)]:
        shutil.copyfile(file, documents / file.name)
    return prefix


def write_tarball(prefix: Path, output: Path, trial: bool) -> None:
    def normalize(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid = member.gid = 0
        member.uname = member.gname = ""
        member.mtime = int(os.environ["SOURCE_DATE_EPOCH"])
        return member

    # A shell can compute this name with `uname -s` and `uname -m`.
    path = output / f"{prefix.name}-{platform.system()}-{platform.machine()}.tar.gz"
    with gzip.GzipFile(path, "wb", compresslevel=0 if trial else 9, mtime=0) as compressed:
        with tarfile.open(fileobj=compressed, mode="w") as archive:
            archive.add(prefix, prefix.name, filter=normalize)


def write_crates(metadata: dict, output: Path, trial: bool) -> None:
    """Packages every crate whose manifest permits publishing."""
    members = [it for it in metadata["packages"] if it["id"] in metadata["workspace_members"]]
    crates = [it for it in members if it["publish"] != []]
    flags = [f"--package={it['name']}" for it in crates]
    flags += ["--allow-dirty", "--no-verify"] if trial else []
    # Cargo assumes that a version of a registry's crate never changes, and verifies packages
    # through a temporary registry in the target directory. A new directory avoids stale copies.
    with tempfile.TemporaryDirectory() as target:
        flags += ["--locked", "--no-metadata", "--target-dir", target]
        run("cargo", "package", *flags, CARGO_PROFILE_DEV_DEBUG="false", CARGO_INCREMENTAL="0")
        for crate in crates:
            shutil.copy(Path(target, "package", "{name}-{version}.crate".format(**crate)), output)


def write_checksums(output: Path) -> None:
    lines = []
    for file in sorted(output.iterdir()):
        lines.append(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n")
        print(f"{file.stat().st_size / 1e6:7.2f} MB  {file.name}")
    (output / "SHA256SUMS").write_text("".join(lines))


def run(*command: object, **variables: str) -> str:
    """Runs a command in the repository's root and returns its output, or exits if it fails."""
    words, environment = [str(word) for word in command], os.environ | variables
    try:
        done = subprocess.run(words, cwd=ROOT, env=environment, stdout=subprocess.PIPE)
    except FileNotFoundError:
        sys.exit(f"{words[0]} is not installed; RELEASING.md lists the required tools")
    if done.returncode != 0:
        sys.exit(f"`{' '.join(words)}` failed with exit code {done.returncode}")
    return done.stdout.decode().strip()


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
