//! The Python project template: a module, its tests, and the SDK as the `aspen_guest` package.

use super::template::{Template, sdk_files};

/// The files of the `aspen_guest` package.
const SDK: &[(&str, &[u8])] = sdk_files!(
    "python/aspen_guest",
    [
        "__init__.py",
        "_arguments.py",
        "_columns.py",
        "_derive.py",
        "_entry.py",
        "_heap.py",
        "_hints.py",
        "_messages.py",
        "_sandbox.py",
        "_scalars.py",
        "_types.py",
        "_values.py",
        "_wit.py",
        "aspen.wit",
        "build.py",
        "context.py",
        "formats.py",
        "functions.py",
        "keys.py",
        "store.py",
        "tables.py",
        "testing.py",
        "timers.py",
    ]
);

const REQUIREMENTS: &str = "# Pure-Python dependencies. `aspen build` installs and bundles them.\n";

/// Names the component, and points type checkers to the bindings and the packages.
const PROJECT: &str = r#"[project]
name = "NAME"
version = "0.1.0"

[tool.mypy]
mypy_path = "build/bindings"
python_executable = ".venv/bin/python"

[tool.pyright]
extraPaths = ["build/bindings", "build/lib/site-packages"]
"#;

const CODE: &str = r#""""Named counters. Run the tests with `aspen test`."""

from aspen_guest import U64, Err, mutation, store


@mutation(tag="name")
def add(name: str, amount: U64) -> U64:
    """Adds `amount` to the named counter and returns the new value."""
    total = (store.get_u64(name) or 0) + amount
    if total >= 1 << 64:
        raise Err("overflow")
    store.put_u64(name, total)
    return total
"#;

const TESTS: &str = r#"import unittest

import app
from aspen_guest import Err
from aspen_guest.testing import Harness


class CounterTest(unittest.TestCase):
    def setUp(self) -> None:
        self.shard = Harness()

    def test_counter_increments(self) -> None:
        self.assertEqual(self.shard.call(app.add, "hits", 2), 2)
        self.assertEqual(self.shard.call(app.add, "hits", 3), 5)

    def test_overflow_changes_nothing(self) -> None:
        self.shard.call(app.add, "hits", 2)
        with self.assertRaises(Err):
            self.shard.call(app.add, "hits", (1 << 64) - 1)
        self.assertEqual(self.shard.get_u64("hits"), 2)
"#;

/// Returns the project files for a new function called `name`.
pub(super) fn template(name: &str) -> Template {
    let own = [
        ("app.py".into(), CODE.into()),
        ("test_app.py".into(), TESTS.into()),
        ("requirements.txt".into(), REQUIREMENTS.into()),
        ("pyproject.toml".into(), PROJECT.into()),
        (".gitignore".into(), ".venv\n__pycache__\nbuild\n*.wasm\n".into()),
    ];
    Template {
        own: own.into(),
        sdk_directory: "aspen_guest",
        sdk: SDK,
        component: format!("{name}.wasm"),
    }
}
