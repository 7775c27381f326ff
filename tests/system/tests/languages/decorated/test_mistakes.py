"""The build explains a mistake in a declaration."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HEAD = """from dataclasses import dataclass
from typing import Literal
from aspen_guest import mutation
"""

MISTAKES = {
    "def f(a: int) -> None: ...": "exports no function",
    "@mutation\ndef f(a) -> None: ...": "parameter a of f needs a type annotation",
    "@mutation\ndef f(a: int): ...": "f needs a return annotation",
    "@mutation\ndef f(*a: int) -> None: ...": "f cannot take *a",
    "@mutation\ndef f(a: set[int]) -> None: ...": "parameter a of f: set[int] cannot be passed",
    "@mutation\ndef f() -> dict: ...": "result of f: <class 'dict'> cannot be passed",
    "@mutation\ndef f() -> int | str: ...": "each case of a union must be a dataclass",
    "@mutation\ndef f(größe: int) -> None: ...": "'größe' cannot be part of an exported function",
    "@mutation(tag='b')\ndef f(a: str) -> None: ...": "the tag b is not a parameter of f",
    "@mutation('a')\ndef f(a: str) -> None: ...": "options must be named, such as tag='a'",
    "@staticmethod\n@mutation\ndef f() -> None: ...": "must be above the other decorators of f",
    "@mutation\ndef f() -> None:\n '@cross-shard'": "the docstring of f has a routing directive",
    "@mutation\ndef f(a: int | None = 1) -> None: ...": "parameter a of f could never be None",
    "@mutation\ndef f(a: 'Absent') -> None: ...": "an annotation of f: name 'Absent'",
    "@mutation\ndef f(a: dict[list[int], int]) -> None: ...": "are not hashable",
    "@mutation\ndef f(self: int) -> None: ...": "need distinct names other than self",
    "@mutation\nasync def f() -> None: ...": "without async",
    "@mutation\ndef f() -> None: ...\n" * 2: "two functions are named f",
    "@dataclass\nclass Tree: children: 'list[Tree]'\n@mutation\ndef f() -> Tree: ...": (
        "Tree.children: a type cannot be recursive"
    ),
}


class MistakesTest(unittest.TestCase):
    def test_mistake_is_explained(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        command = [sys.executable, "-B", "-m", "aspen_guest._derive", "app", "app.wit"]
        environment = {"PYTHONPATH": f"{Path.cwd()}:{Path('build/bindings').resolve()}"}
        for source, message in MISTAKES.items():
            (directory / "app.py").write_text(HEAD + source)
            done = subprocess.run(command, cwd=directory, env=environment, capture_output=True)
            with self.subTest(source):
                self.assertEqual(done.returncode, 1)
                self.assertIn(message, done.stderr.decode())
