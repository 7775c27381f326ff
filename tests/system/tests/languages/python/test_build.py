"""The build bundles only the packages of requirements.txt, and checks code against its WIT."""

import tempfile
import unittest
from pathlib import Path
from unittest import mock

import pinned
from aspen_guest import build
from aspen_guest._wit import check_method
from aspen_guest.testing import Harness, _function


class BuildTest(unittest.TestCase):
    def test_component_and_tests_have_the_pinned_version(self) -> None:
        self.assertEqual(Harness().call("evaluate", "pinned.VERSION"), "'1.0'")
        self.assertEqual(pinned.VERSION, "1.0")

    def test_component_excludes_system_packages(self) -> None:
        self.assertEqual(Harness().call("evaluate", "SEES_PIP"), "False")

    def test_method_must_agree_with_the_wit(self) -> None:
        def renamed(name: str | None, _step: float, extra: int = 0) -> None: ...
        def short(tag: str) -> None: ...
        def swapped(step: int, tag: str) -> None: ...
        def mistyped(tag: str, step: str) -> None: ...

        check_method(_function("tour"), renamed)
        for method, message in [
            (short, r"declares tour\(tag, step\), but the method takes \(tag: str\)"),
            (swapped, "has step in place of tag"),
            (mistyped, "parameter step of tour has another type"),
        ]:
            self.assertRaisesRegex(TypeError, message, check_method, _function("tour"), method)

    def test_packages_follow_changes_of_the_requirements(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.multiple(build, ROOT=root, BUILD=root))
        options = f"--no-index\n--find-links {Path('wheels').resolve()}\n"
        (root / "requirements.txt").write_text(options + "-r more.txt\n")

        def installed_after(file: str, text: str) -> list[str]:
            (root / file).write_text(text)
            build.install_packages()
            return [path.stem for path in root.glob("lib/site-packages/*.dist-info")]

        self.assertEqual(installed_after("more.txt", "pinned==1.0"), ["pinned-1.0"])
        self.assertEqual(installed_after("more.txt", "pinned==2.0"), ["pinned-2.0"])
        with mock.patch.object(build, "run", side_effect=AssertionError("pip ran again")):
            self.assertEqual(installed_after("more.txt", "pinned==2.0 # same"), ["pinned-2.0"])
        self.assertEqual(installed_after("requirements.txt", ""), [])
