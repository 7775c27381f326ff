"""Measures a node's CPU time per call in each guest language, and the cost of a TypeScript edit.

One node with one shard serves 16 calls at a time. A transfer reads and writes two rows, and a page
has rows of ten fields. A tally only computes: it formats 10,000 keys and adds to a map. Guarantees
that the run fails unless all guests return the same page. A baseline runs in alternating turns,
with its own SDKs and client.
"""

import contextlib
import json
import os
import resource
import shutil
import sys
from argparse import Namespace
from collections import defaultdict

import revisions
import tpcc
from stores import Aspen
from system import ROOT, Failure, log, run

SOURCES = ROOT / "benches/languages"
GUESTS = ("rust", "typescript", "typescript-migration", "python")
CALLS = {
    "transfer": ("call", "transfer", ["a", 1, 2, 1]),
    "page of 20": ("query", "page", ["a", 20]),
    "page of 1,000": ("query", "page", ["a", 1000]),
    "tally": ("query", "tally", ["a", 10_000]),
}
LINE = dict(
    shop="a", item="green tea", color="green", size="s", note="a gift", units=1, cents=250,
    paid=True, labels=["new", "hot"])


class Node(Aspen):
    """A node with the guests and their data."""

    def prepare(self):
        self.start(1)
        self.packages = self.directory / "packages"
        tree = self.options.tree
        run(sys.executable, tree / "host/bindings/package.py", "--unpacked",
            self.options.aspen.parent, self.packages)
        for guest in self.options.guests:
            log(f"building {guest} with {self.options.aspen}")
            self.create(guest)
            self.deploy(guest)
            # A baseline may need more than the default for a page.
            self.command("function", "limit", guest, "--fuel", 5_000_000_000)

        accounts = [dict(bank="a", id=number, balance=0) for number in (1, 2)]
        lines = [LINE | dict(id=number) for number in range(1, 1001)]
        for table, rows in dict(account=accounts, line=lines).items():
            file = self.directory / f"{table}.jsonl"
            file.write_text("".join(json.dumps(row) + "\n" for row in rows))
            self.command("table", "import", table, file)
        pages = {self.command("query", guest, "page", "a", 1000) for guest in self.options.guests}
        if len(pages) > 1:
            raise Failure("the guests return different pages")

    def command(self, *words):
        return run(self.options.aspen, "--connect", self.address(), "--timeout", "10m", *words)

    def project(self, guest):
        return self.directory / guest.partition("-")[0] / "app"

    def create(self, guest):
        """Writes the sources of a guest to the project of its language."""
        language, project = guest.partition("-")[0], self.project(guest)
        if not project.exists():
            project.parent.mkdir()
            run(self.options.aspen, "new", "app", "--lang", language, cwd=project.parent)
        if language == "rust":
            shutil.copy(SOURCES / "lib.rs", project / "src")
            return

        suffix = {"typescript": "ts", "python": "py"}[language]
        (project / "app.test.ts").unlink(missing_ok=True)
        shutil.copy(SOURCES / f"tables.{suffix}", project)
        if (project / "wit").exists():
            shutil.copy(SOURCES / "wit/app.wit", project / "wit")
            shutil.copy(SOURCES / f"wit/app.{suffix}", project)
        else:
            shutil.copy(SOURCES / f"app.{suffix}", project)
        if guest.endswith("-migration"):
            with open(project / "tables.ts", "a") as file:
                file.write((SOURCES / "migration.ts").read_text())

    def deploy(self, guest):
        run(self.options.aspen, "build", self.project(guest))
        self.command("upload", self.project(guest) / "app.wasm", "--name", guest)

    def micros_per_call(self, guest, kind, function, arguments):
        words = (self.address(), self.processes[1].pid, self.options.seconds, kind, guest, function)
        environment = os.environ | dict(PYTHONPATH=self.packages)
        load = SOURCES / "load.py"
        return float(run(sys.executable, load, *words, json.dumps(arguments), env=environment))

    def fuel(self, guest, kind, function, arguments):
        return json.loads(self.command(kind, guest, function, *arguments, "--json"))["fuel"]

    def seconds_per_edit(self):
        """Returns the CPU time of the build, the upload and the node after a change to a string."""
        self.create("typescript")
        source = self.project("typescript") / "tables.ts"
        # The code cache must not have the result from an earlier run.
        source.write_text(source.read_text().replace("no such", os.urandom(4).hex()))
        before = self.all_cpu_seconds()
        self.deploy("typescript")
        return self.all_cpu_seconds() - before

    def all_cpu_seconds(self):
        tpcc.wait_until_idle([self])
        return tpcc.cpu_seconds(self) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def compare(options, directory):
    if unknown := set(options.guests) - set(GUESTS):
        raise Failure(f"unknown guest {min(unknown)}; use {', '.join(GUESTS)}")
    guests = options.guests or GUESTS
    builds = {"this tree": (options.aspen, ROOT)}
    if options.base:
        tree = revisions.check_out(options.base)
        builds = {"base": (options.base_aspen or build(tree), tree)} | builds

    results = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        nodes = []
        for side, (aspen, tree) in builds.items():
            settings = Namespace(aspen=aspen, tree=tree, guests=guests, seconds=options.seconds)
            node = stack.enter_context(Node(directory / side.replace(" ", "-"), settings, 1, 0))
            node.prepare()
            nodes.append((side, node))

        for number in range(options.rounds):
            log(f"round {number + 1} of {options.rounds}")
            turns = nodes[::-1] if number % 2 else nodes
            for guest in guests:
                for name, call in CALLS.items():
                    for side, node in turns:
                        micros = node.micros_per_call(guest, *call)
                        results[f"{guest}: {name} (us of CPU)"][side].append(micros)
                        fuel = node.fuel(guest, *call) / 1e6
                        results[f"{guest}: {name} (million fuel)"][side].append(fuel)
            for side, node in turns if "typescript" in guests else ():
                results["typescript: edit (s of CPU)"][side].append(node.seconds_per_edit())
    revisions.print_table(results, list(builds))


def build(tree):
    log(f"building {tree}")
    targets = ("--workspace", "--exclude", "aspen-sql", "--bin", "aspen", "--lib")
    run("cargo", "build", "--release", "--target-dir", "target", *targets, cwd=tree, stderr=None)
    return tree / "target/release/aspen"
