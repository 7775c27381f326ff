"""Builds the component, and the bindings for tests and editors. `aspen build` runs this.

The compiler lives in `.venv`. The packages of `requirements.txt` live in
`build/lib/site-packages`, which is installed again whenever the requirements change. The component
gets those packages and no others. Prints the path of the component. Also writes to `build`:

    tables.jsonl   the schemas, if the app declares tables
    modules.txt    the modules of those packages
    derived.wit    the WIT of the decorated functions, unless the project has a directory `wit`
"""

import os
import re
import shutil
import subprocess
import sys
import venv
from pathlib import Path

# Pinned here, not by the project: the SDK depends on this version's interpreter and bindings.
COMPILER_VERSION = "0.25.1"

ROOT = Path(__file__).resolve().parent.parent
BUILD = ROOT / "build"
DERIVED = BUILD / "derived.wit"
VENV = ROOT / ".venv"
PIP = [VENV / "bin/python", "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]

# Added to the project's world. The app is loaded only during compilation, so every component gets
# the export, whether or not it has a migration function.
IMPORTS = "include aspen:function/imports@0.1.0;"
MIGRATION = "export aspen-migrate: func(rows: list<u8>) -> result<list<u8>, string>;"


def main() -> None:
    if sys.version_info < (3, 11):
        sys.exit("Python 3.11 or later is required")
    functions = os.environ.get("ASPEN_FUNCTIONS") or sys.exit("run `aspen build` instead")
    BUILD.mkdir(exist_ok=True)
    (BUILD / "functions.json").write_text(functions, encoding="utf-8")
    install_compiler()
    install_packages()
    list_modules()
    has_wit = (ROOT / "wit").is_dir()
    DERIVED.unlink(missing_ok=True)
    if not has_wit:
        # The app imports the SDK, which needs bindings, so this comes before its functions.
        DERIVED.write_text(f"package component:%{project_name()};\nworld %{project_name()} {{}}\n")
    world = extend_world(IMPORTS)
    component = BUILD / f"{world}.component.wasm"
    compiler = [VENV / "bin/componentize-py", "--quiet", "--wit-path=build/wit", "--world", world]
    print(f"building {world} with the Python interpreter", file=sys.stderr)
    shutil.rmtree(BUILD / "bindings", ignore_errors=True)
    run(*compiler, "bindings", "build/bindings")
    use_native_types()
    if not has_wit:
        run(VENV / "bin/python", "-m", "aspen_guest._derive", world, DERIVED)
    extend_world(IMPORTS + MIGRATION)
    (BUILD / "tables.jsonl").unlink(missing_ok=True)
    # componentize-py bundles `site-packages` from VIRTUAL_ENV, or from the system if it is unset.
    arguments = ["componentize", "--stub-wasi", "aspen_guest._entry", "--output", component]
    run(*compiler, *arguments, VIRTUAL_ENV=str(BUILD))
    print(component)


def project_name() -> str:
    """Returns the name in pyproject.toml, or else that of the directory, as a WIT name."""
    import tomllib  # Older versions lack it, and must get to the version check.

    file = ROOT / "pyproject.toml"
    settings = tomllib.loads(file.read_text(encoding="utf-8")) if file.exists() else {}
    words = re.findall("[a-z0-9]+", settings.get("project", {}).get("name", ROOT.name).lower())
    return "-".join(words if words and words[0][0].isalpha() else ["app", *words])


def use_native_types() -> None:
    """Shows tests and editors the classes with which the SDK replaces `aspen:function/types`."""
    native = {
        "decimal_text: str": "from decimal import Decimal",
        "date_text: str": "from datetime import date",
        "unix_micros: int": "from datetime import datetime",
        "uuid_text: str": "from uuid import UUID",
    }
    docstring = r'(?: +"""(?:(?!""")[\s\S])*"""\n)?'
    for file in (BUILD / "bindings").rglob("*.py"):
        text = file.read_text(encoding="utf-8")
        for field, statement in native.items():
            record = rf"@dataclass\nclass (\w+):\n{docstring} +{field}\n(?! +\S)"
            text = re.sub(record, rf"{statement} as _\1\n\1 = _\1\n", text)
        file.write_text(text, encoding="utf-8")


def extend_world(items: str) -> str:
    """Copies the WIT to `build/wit`, adds `items` to its world, and returns the world's name."""
    shutil.rmtree(BUILD / "wit", ignore_errors=True)
    dependency = BUILD / "wit/deps/aspen-function/aspen.wit"
    dependency.parent.mkdir(parents=True)
    shutil.copyfile(ROOT / "aspen_guest/aspen.wit", dependency)
    if DERIVED.exists():
        shutil.copyfile(DERIVED, BUILD / "wit/derived.wit")
    else:
        copy = shutil.copyfile
        shutil.copytree(ROOT / "wit", BUILD / "wit", copy_function=copy, dirs_exist_ok=True)
    for file in sorted((BUILD / "wit").glob("*.wit")):
        text = file.read_text(encoding="utf-8")
        code = re.sub(r"//.*|/\*[\s\S]*?\*/", _blank, text)
        if world := re.search(r"\bworld\s+%?([\w-]+)\s*\{", code):
            # Without comments: the compiler copies them into docstrings, and escapes nothing.
            file.write_text(code[: world.end()] + items + code[world.end() :], encoding="utf-8")
            return world[1]
    sys.exit("the files in wit/ define no world")


def _blank(comment: re.Match[str]) -> str:
    """Keeps the line numbers of the compiler's errors."""
    return "\n" * comment[0].count("\n") or " "


def install_compiler() -> None:
    if not any(VENV.glob(f"lib/*/site-packages/componentize_py-{COMPILER_VERSION}.dist-info")):
        print("installing componentize-py in .venv", file=sys.stderr)
        if not (VENV / "bin/pip").exists():
            venv.create(VENV, with_pip=True)
        run(*PIP, f"componentize-py=={COMPILER_VERSION}")
    # Tests and editors that use `.venv` see the same modules as the component.
    for site in VENV.glob("lib/*/site-packages"):
        paths = "../../../../build/bindings\n../../../../build/lib/site-packages\n"
        (site / "aspen.pth").write_text(paths)


def install_packages() -> None:
    packages, stamp = BUILD / "lib/site-packages", BUILD / "requirements.installed"
    wanted = requirements(ROOT / "requirements.txt", set())
    # A local directory or file can change while its line stays the same.
    is_local = any(re.match(r"\.|/|-e|--editable|.*\bfile:", line) for line in wanted)
    text = "\n".join(wanted)
    if packages.is_dir() and stamp.exists() and stamp.read_text() == text and not is_local:
        return
    stamp.unlink(missing_ok=True)
    shutil.rmtree(packages, ignore_errors=True)
    packages.mkdir(parents=True)
    if wanted:
        print("installing requirements.txt", file=sys.stderr)
        run(*PIP, "--no-compile", "--target", packages, "--requirement", "requirements.txt")
    stamp.write_text(text)


def list_modules() -> None:
    """Writes the names of the installed modules, by which a call detects a missing import."""
    packages = BUILD / "lib/site-packages"
    names = []
    for file in sorted(packages.rglob("*.py")):
        name = ".".join(file.relative_to(packages).with_suffix("").parts)
        names.append(name.removesuffix(".__init__"))
    (BUILD / "modules.txt").write_text("\n".join(["", *names, ""]), encoding="utf-8")


def requirements(file: Path, seen: set[Path]) -> list[str]:
    """Returns the lines of a requirements file and of the files that it includes."""
    if file in seen or not file.is_file():
        return []
    seen.add(file)
    lines = []
    for line in file.read_text(encoding="utf-8").splitlines():
        if line := re.sub(r"(^|\s)#.*", "", line).strip():
            lines.append(line)
        if included := re.fullmatch(r"(?:-r|-c|--requirement|--constraint)[\s=]*(.+)", line):
            lines += requirements((file.parent / included[1]).resolve(), seen)
    return lines


def run(*command: object, **variables: str) -> None:
    # The compiler's own backtrace would bury the cause.
    environment = {**os.environ, "RUST_BACKTRACE": "0", **variables}
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=ROOT, stdout=sys.stderr, env=environment)
    if done.returncode != 0:
        sys.exit(done.returncode)


if __name__ == "__main__":
    main()
