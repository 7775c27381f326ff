#!/usr/bin/env python3
"""Installs each release file in an empty directory and uses it as the manual describes.

Each test has its own directory outside the repository and an empty code cache. Only the tests of
Rust projects have Rust on the PATH. Guest compilers and Rust dependencies are downloaded, as they
are for a user. Out of scope: the Debian package's scripts and service, which need root; see
`tests/system/tests/process/service.rs`.
"""

import argparse
import contextlib
import hashlib
import os
import platform
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import tomllib
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
INSTALL = "docs/operations/install.md"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]

# Ends a script that waits for a cluster that never starts. The slowest one compiles the client.
SCRIPT_SECONDS_MAX = 30 * 60

PRELUDE = """set -euxo pipefail
trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT
"""

CLUSTER = """aspen dev &
until aspen status > /dev/null 2>&1; do kill -0 $!; sleep 0.2; done
"""

PYTHON = """import sys, aspen
with getattr(aspen, sys.argv[1])(sys.argv[2]) as client:
    client.put("greeting", "hello")
    client.functions.upload("bank", open("bank.wasm", "rb").read())
    assert client.get("greeting").value == b"hello"
"""

JAVASCRIPT = """import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import * as aspen from 'aspen';
const client = await aspen[process.argv[2]](process.argv[3]);
await client.put('greeting', 'hello');
await client.functions.upload('bank', readFileSync('bank.wasm'));
assert.equal(String((await client.get('greeting')).value), 'hello');
await client.close();
"""


class Release(unittest.TestCase):
    files: Path

    def setUp(self) -> None:
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.directory = self.scratch / "user"
        self.directory.mkdir()

    def test_checksums_cover_every_file(self) -> None:
        files = [file for file in self.files.iterdir() if file.name != "SHA256SUMS"]
        found = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in files]
        self.assertCountEqual((self.files / "SHA256SUMS").read_text().splitlines(), found)

    def test_getting_started_runs_as_printed(self) -> None:
        self.shell(checked(blocks("docs/getting-started.md", "sh")))

    def test_sql_runs_through_a_link_to_the_binary(self) -> None:
        query = "select value, 0.1 + 0.2 from _keys where key = 'greeting'"
        self.shell(
            install("The binary"),
            CLUSTER,
            "aspen put greeting hello",
            'ln -s "$(command -v aspen)" link',
            f'test "$(./link sql --csv "{query}" | tail -n 1)" = hello,0.3',
        )

    @unittest.skipUnless(platform.system() == "Linux", "the package is built only on Linux")
    def test_debian_package_has_the_same_binaries_as_the_tarball(self) -> None:
        self.shell(
            install("The binary"),
            'dpkg-deb --extract "$RELEASE"/aspen_*_"$(dpkg --print-architecture)".deb root',
            'cmp root/usr/bin/aspen "$(command -v aspen)"',
            'cmp root/usr/bin/aspen-sql "$(command -v aspen-sql)"',
            "grep -q '^datafusion ' root/usr/share/doc/aspen/THIRD-PARTY-NOTICES",
            "grep -q '^wasmtime ' root/usr/share/doc/aspen/THIRD-PARTY-NOTICES",
            'PATH="$PWD/root/usr/bin:$PATH"',
            CLUSTER,
            checked("aspen put greeting hello\naspen get greeting  # hello"),
        )

    def test_python_client_works_with_and_without_the_embedded_store(self) -> None:
        (self.directory / "app.py").write_text(PYTHON)
        self.check_client("Python", ".venv/bin/python app.py")

    def test_nodejs_client_works_with_and_without_the_embedded_store(self) -> None:
        (self.directory / "app.mjs").write_text(JAVASCRIPT)
        (self.directory / "package.json").write_text("{}")
        self.check_client("Node.js", "node app.mjs")

    def test_new_python_project_needs_no_clone(self) -> None:
        self.shell(install("The binary"), new_project("python"))

    def test_new_rust_project_needs_no_clone(self) -> None:
        self.shell(install("The binary"), new_project("rust"), has_rust=True)

    def test_crates_build_a_function_and_an_application(self) -> None:
        page = "docs/guides/rust-client.md"
        (self.directory / "main.rs").write_text(blocks(page, "rust", "Connecting from Rust"))
        dependencies = blocks(page, "toml").removeprefix("[dependencies]\n")
        self.shell(
            install("The binary"),
            install("Rust"),
            "aspen new counter && rm -r counter/aspen",
            f"""sed -i.old 's/^aspen-guest = .*/aspen-guest = "={VERSION}"/' counter/Cargo.toml""",
            "aspen build counter",
            "cargo new --vcs none application && mv main.rs application/src",
            f"echo {shlex.quote(dependencies)} >> application/Cargo.toml",
            "cargo build --manifest-path application/Cargo.toml",
            CLUSTER,
            "aspen upload counter/counter.wasm --name counter",
            "application/target/debug/application",
            checked("aspen get greeting  # hello\naspen call counter add hits 2  # 3"),
            has_rust=True,
        )

    def check_client(self, section: str, application: str) -> None:
        shutil.copy(ROOT / "host/functions/tests/golden/bank.wasm", self.directory)
        *client, embedded = install(section).splitlines()
        self.shell(
            install("The binary"),
            *client,
            CLUSTER,
            f"{application} connect .aspen",
            checked("aspen get greeting  # hello"),
            f"if {application} open data 2> error; then exit 1; fi",
            "grep 'aspen.embedded' error",
            embedded,
            f"{application} open data",
        )

    def shell(self, *parts: str, has_rust: bool = False) -> None:
        """Runs a script that must succeed, and stops every process that it started."""
        log = self.scratch / "log"
        with log.open("wb") as output:
            bash = subprocess.Popen(
                ["bash", "-c", "\n".join([PRELUDE, *parts])],
                cwd=self.directory,
                env=self.environment(has_rust),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                bash.wait(SCRIPT_SECONDS_MAX)
        finally:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(bash.pid, signal.SIGKILL)
            bash.wait()
        self.assertEqual(bash.returncode, 0, "\n" + log.read_text(errors="replace"))

    def environment(self, has_rust: bool) -> dict[str, str]:
        """Returns the environment of a user who has no clone."""
        own = ("ASPEN_", "PYTHONPATH", "NODE_PATH", "CARGO_TARGET_DIR", "MAKEFLAGS")
        found = {name: value for name, value in os.environ.items() if not name.startswith(own)}
        found |= {"RELEASE": str(self.files), "ASPEN_CACHE_DIR": str(self.scratch / "cache")}
        if has_rust:
            pinned = tomllib.loads((ROOT / "rust-toolchain.toml").read_text())["toolchain"]
            found |= {"CARGO_PROFILE_DEV_DEBUG": "false", "RUSTUP_TOOLCHAIN": pinned["channel"]}
        hidden = {"aspen", "aspen-sql"} | (set() if has_rust else {"cargo", "rustc", "rustup"})
        found["PATH"] = os.pathsep.join(self.without(hidden, it) for it in os.get_exec_path())
        self.assertEqual([name for name in hidden if shutil.which(name, path=found["PATH"])], [])
        return found

    def without(self, hidden: set[str], directory: str) -> str:
        """Returns a directory with all commands of `directory` except the hidden ones."""
        if not any(shutil.which(name, path=directory) for name in hidden):
            return directory
        links = tempfile.mkdtemp(dir=self.scratch)
        for name in set(os.listdir(directory)) - hidden:
            Path(links, name).symlink_to(Path(directory, name).absolute())
        return links


def new_project(language: str) -> str:
    return f"""aspen new counter --lang {language}
aspen test counter | grep '^add '
aspen build counter
test -s counter/counter.wasm"""


def install(section: str) -> str:
    return blocks(INSTALL, "sh", section)


def blocks(page: str, language: str, section: str | None = None) -> str:
    """Concatenates the code blocks of a page, or of one of its sections."""
    text = (ROOT / page).read_text(encoding="utf-8")
    if section:
        text = text.partition(f"# {section}\n")[2].partition("\n## ")[0]
    found = re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert found, f"{page} has no {language} block (section: {section})"
    return "".join(found)


def checked(script: str) -> str:
    """Turns each comment after `aspen get`, `call` or `query` into a check of the output."""
    return re.sub(r"(?m)^(aspen (?:get|call|query) .*?) +# (.*)$", r'test "$(\1)" = "\2"', script)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("files", type=Path, help="the directory that assemble.py wrote")
    parser.add_argument("words", nargs="*", help="run only tests whose names contain such a word")
    options = parser.parse_args()
    Release.files = options.files.resolve()
    if not (Release.files / "SHA256SUMS").is_file():
        sys.exit(f"{Release.files} has no SHA256SUMS; run `make release`")
    names = unittest.TestLoader().getTestCaseNames(Release)
    for word in options.words:
        if not any(word in name for name in names):
            sys.exit(f"no test name contains `{word}`; the tests are:\n" + "\n".join(names))
    unittest.main(argv=[sys.argv[0], "--verbose", *(f"-k{word}" for word in options.words)])


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
