#!/usr/bin/env python3
"""Mutation testing for aspen-store and aspen-node in a single build. Requires cargo-mutants 27.

    tests/mutants.py inject [SEED]   injects, builds and lists a random sample of mutants
    tests/mutants.py test [FILTER]   runs the fastest tests covering each mutant (nextest filter)
    tests/mutants.py remove          restores the sources

ASPEN_MUTANTS=7,12 enables mutants 7 and 12 in `cargo nextest run` or `cargo sim sweep`.

cargo-mutants would recompile both crates for each mutant. Instead, each mutated function gets an
extra line that selects the mutated body at run time (Untch, Offutt and Harrold, "Mutation analysis
using mutant schemata", ISSTA 1993). Out of scope: constants, which cannot be selected at run time.
"""

import json
import os
import random
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DIRECTORY = ROOT / "target/mutants"
CRATES = [ROOT / "host/store/src", ROOT / "host/node/src"]
SAMPLE = 60
# Many mutants do not compile.
DRAWN = 130
TESTS_AT_ONCE = 12
# Running every test for each mutant would take hours; check survivors manually.
TESTS_MAX = 36
RESULT = re.compile(r"^ +(PASS|FAIL|TIMEOUT|SIG[A-Z]+) \[ *([\d.]+)s\] .* (\S+)$", re.MULTILINE)
MARK = re.compile(r" // mutant (\w+)$")

SWITCH = """
fn mutant(number: usize) -> bool {
    use std::{env::var, io::Write, sync::OnceLock};
    static IS_ON: [OnceLock<bool>; DRAWN] = [const { OnceLock::new() }; DRAWN];
    *IS_ON[number].get_or_init(|| {
        if let (Ok(path), Ok(test)) = (var("ASPEN_REACHED"), var("NEXTEST_TEST_NAME")) {
            let file = std::fs::File::options().create(true).append(true).open(path);
            let line = format!("{number} {test}\\n");
            let _ = file.and_then(|mut file| file.write_all(line.as_bytes()));
        }
        var("ASPEN_MUTANTS").is_ok_and(|list| list.split(',').any(|on| on == number.to_string()))
    })
}
"""


def draw(seed):
    """Returns mutants of production functions, in random order."""
    command = "cargo mutants --list --json --package aspen-store --package aspen-node".split()
    mutants = json.loads(subprocess.check_output(command, cwd=ROOT))
    return random.Random(seed).sample(
        [it for it in mutants if it["function"] and "/sim_" not in it["file"]], DRAWN
    )


def mutated_body(mutant):
    """Returns the body's first line number and the mutated body. Assumes rustfmt's layout."""
    lines = (ROOT / mutant["file"]).read_text().splitlines(keepends=True)
    text, function, span = "".join(lines), mutant["function"]["span"], mutant["span"]

    def offset(line, column):
        return len("".join(lines[: line - 1])) + column - 1

    opens = re.compile(" " * (function["end"]["column"] - 2) + r"([^ /].*)?\{\n")
    first = next(
        at for at in range(function["start"]["line"], len(lines)) if opens.fullmatch(lines[at - 1])
    )
    before, after = (
        text[offset(first + 1, 1) : offset(**span["start"])],
        text[offset(**span["end"]) : offset(**function["end"])],
    )
    return first, "{" + before + mutant["replacement"] + after


def remove(is_removed):
    """Removes the injected lines whose marker matches the predicate."""
    for file in (file for crate in CRATES for file in crate.rglob("*.rs")):
        lines = file.read_text().splitlines(keepends=True)
        kept = [line for line in lines if not any(map(is_removed, MARK.findall(line)))]
        if kept != lines:
            file.write_text("".join(kept))


def unviable():
    """Builds the workspace and returns the markers of mutants that do not compile."""
    command = "cargo build --workspace --bins --tests --message-format json".split()
    built = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    messages = (json.loads(line).get("message") for line in built.stdout.splitlines())
    errors = [message for message in messages if message and message["level"] == "error"]
    marks = set(re.findall(r"mutants/(\d+)\.rs", json.dumps(errors)))
    if built.returncode and not marks:
        sys.exit("".join(error["rendered"] for error in errors))
    return marks


def inject(seed):
    mutants = dict(enumerate(draw(seed)))
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    (DIRECTORY / "switch.rs").write_text(SWITCH.replace("DRAWN", str(DRAWN)))
    # Insert from the bottom up to keep line numbers valid.
    for (line, body), number in sorted(
        ((mutated_body(it), number) for number, it in mutants.items()), reverse=True
    ):
        (DIRECTORY / f"{number}.rs").write_text(body)
        file = ROOT / mutants[number]["file"]
        lines = file.read_text().splitlines(keepends=True)
        lines.insert(
            line,
            f'if crate::mutant({number}) {{ return include!("{DIRECTORY}/{number}.rs"); }} // mutant {number}\n',
        )
        file.write_text("".join(lines))
    for crate in CRATES:
        with open(crate / "lib.rs", "a") as root:
            root.write(f'include!("{DIRECTORY}/switch.rs"); // mutant switch\n')
    while marks := unviable():
        remove(lambda mark: mark in marks)
        mutants = {number: it for number, it in mutants.items() if str(number) not in marks}
    sample = "".join(f"{number} {mutants[number]['name']}\n" for number in list(mutants)[:SAMPLE])
    (DIRECTORY / "sample").write_text(sample)
    print(sample, end="")


def nextest(expression, options=(), **env):
    """Runs tests and returns the result, duration and name of each one that finished."""
    listed = [
        "--binaries-metadata",
        DIRECTORY / "binaries.json",
        "--cargo-metadata",
        DIRECTORY / "cargo.json",
    ]
    command = ["cargo", "nextest", "run", *listed, "--color", "never", "-E", expression, *options]
    output = subprocess.run(
        command, cwd=ROOT, env=os.environ | env, capture_output=True, text=True
    ).stderr
    return [(result, float(seconds), name) for result, seconds, name in RESULT.findall(output)]


def judge(number, seconds):
    """Returns the first test that kills a mutant, or `None`. `seconds` maps tests to durations."""
    left = sorted(seconds, key=seconds.get)[:TESTS_MAX]
    # Most mutants fail one of the shortest tests.
    while left:
        names, left = left[:TESTS_AT_ONCE], left[TESTS_AT_ONCE:]
        config = DIRECTORY / f"{number}.toml"
        hung = f'period = "{int(20 + 4 * seconds[names[-1]])}s", terminate-after = 1, grace-period = "0s"'
        config.write_text(f"[profile.default]\nslow-timeout = {{ {hung} }}\n")
        options = ["--config-file", config, "--max-fail", "1:immediate"]
        ended = nextest(
            " | ".join(f"test(={name})" for name in names), options, ASPEN_MUTANTS=number
        )
        if failed := [f"{name} ({result})" for result, _, name in ended if result != "PASS"]:
            return failed[0]


def test(expression):
    lists = {
        "binaries": "nextest list --workspace --list-type binaries-only --message-format json",
        "cargo": "metadata --format-version 1",
    }
    for name, command in lists.items():
        (DIRECTORY / f"{name}.json").write_bytes(
            subprocess.check_output(["cargo", *command.split()], cwd=ROOT)
        )
    reached = DIRECTORY / "reached"
    reached.write_text("")
    seconds = {
        name: seconds
        for result, seconds, name in nextest(expression, ASPEN_REACHED=str(reached))
        if result == "PASS"
    }
    calls = [line.split() for line in reached.read_text().splitlines()]

    def verdict(line):
        number = line.split()[0]
        tests = {
            name: seconds[name] for mutant, name in calls if mutant == number and name in seconds
        }
        print(
            f"{line}\n    {judge(number, tests) or f'MISSED by {min(len(tests), TESTS_MAX)} of {len(tests)} tests'}",
            flush=True,
        )

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(verdict, (DIRECTORY / "sample").read_text().splitlines()))


if sys.argv[1:2] not in (["inject"], ["test"], ["remove"]):
    sys.exit(__doc__)
if sys.argv[1] == "test":
    sys.exit(test(sys.argv[2] if sys.argv[2:] else "all()"))
remove(lambda mark: True)
if sys.argv[1] == "inject":
    inject(int(sys.argv[2]) if sys.argv[2:] else 1)
