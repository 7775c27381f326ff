//! Runs the Python package's tests (`host/bindings/python/tests`) against a real cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

use aspen_tests::guests;
use aspen_tests::typed::table_fixture;
use serde_json::json;

use crate::process::server::{ASPEN, path, reported, require};
use crate::process::sql::create;
use crate::process::txn::Node;

pub const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../host/bindings/python");

const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/python-tools/bin");

/// Fails unless a compatible version of Python is installed.
pub fn require_python() {
    let new_enough = "import sys; sys.exit(sys.version_info < (3, 10))";
    let found = Command::new("python3").args(["-c", new_enough]).status();
    require(found.is_ok_and(|status| status.success()), "Python 3.10 or later")
}

/// Runs a Python program and asserts success.
fn python(args: &[&str], packages: &Path, ticket: &Path) {
    let mut command = Command::new("python3");
    command.args(args).current_dir(PACKAGE);
    command.env("PYTHONPATH", packages).env("ASPEN_CONNECT", ticket);
    command.env("ASPEN_COMPONENTS", ticket);
    let (code, output, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{args:?}: {output}{errors}");
}

#[test]
fn process_python_package_passes_its_tests() {
    require_python();
    let node = Node::start(3);
    node.with_client(table_fixture::load);
    for name in ["bank", "echo"] {
        let file = node.dir.join(name);
        std::fs::write(&file, guests::component(name)).unwrap();
        node.ok(&["upload", path(&file), "--name", name]);
    }
    let packages = tempfile::tempdir().unwrap();
    assemble(packages.path());
    python(&["-B", "-m", "unittest", "discover", "-s", "tests"], packages.path(), &node.dir);
    python(&["-B", "unasync.py", "--check"], packages.path(), &node.dir);
    let gunicorn = Path::new(TOOLS).join("gunicorn");
    require(gunicorn.exists(), "gunicorn");
    python(&["-B", "tests/prefork.py", path(&gunicorn)], packages.path(), &node.dir);
    let uvicorn = Path::new(TOOLS).join("uvicorn");
    require(uvicorn.exists(), "uvicorn");
    let env = [("PYTHON", Path::new(TOOLS).join("python")), ("PYTHONPATH", packages.path().into())];
    run_shop("python", &node.dir, &env);
    python(&["-B", "tests/reshard.py", ASPEN], packages.path(), &Node::start(1).dir);
}

#[test]
fn process_python_reads_tables_into_data_frames_and_yields_to_greenlets() {
    let node = Node::start(3);
    let optional = [
        ("price", r#"{"decimal":[12,2]}"#),
        ("at", r#""timestamp""#),
        ("uuid", r#""uuid""#),
        ("day", r#""date""#),
        ("wide", r#"{"decimal":[28,2]}"#),
        ("raw", r#""bytes""#),
        ("state", r#"{"enum":["Open"]}"#),
        ("list", r#"{"list":{"option":{"list":"u8"}}}"#),
        ("map", r#"{"map":"f32"}"#),
        ("point", r#"{"record":{"x":"s8","y":"string"}}"#),
        ("shape", r#"{"variant":{"none":null,"circle":"u8"}}"#),
    ];
    let optional = optional.map(|(name, ty)| format!(r#"{name} {{"option":{ty}}}"#)).join(";");
    create(&node, "kinds", &format!("id u64; small s32; {optional}"), &["id"], json!([]));
    create(&node, "many", "tag u32; id u32; text string", &["tag", "id"], json!([]));
    let job = r#"id u32; rate {"decimal":null}; level {"enum":["low","normal","high"]};
        x f32; y f64"#;
    create(&node, "job", job, &["id"], json!([]));
    let rest = r#"id u64; flag bool; a u8; b u16; c u32; d s8; e s16; f s64; x f32; y f64;
        text string; rate {"decimal":null}; rates {"list":{"decimal":null}};
        pair {"tuple":["u8","string"]}; rights {"flags":["read","write"]};
        levels {"list":{"enum":["low","high"]}}"#;
    let every = format!("{rest}; {optional}");
    for name in ["every", "from_parquet", "from_arrow", "from_arrows"] {
        create(&node, name, &every, &["id"], json!([]));
    }
    let plain = r#"id s64; text {"option":"string"}; price {"decimal":[12,2]}; at timestamp;
        day date; x f64; tags {"list":"string"}"#;
    for name in ["by_pyarrow", "by_polars", "by_duckdb"] {
        create(&node, name, plain, &["id"], json!([]));
    }
    let packages = tempfile::tempdir().unwrap();
    assemble(packages.path());
    for script in [include_str!("frames.py"), include_str!("greenlets.py")] {
        let mut command = with_tools();
        command.args(["-B", "-c", script, ASPEN]);
        command.env("PYTHONPATH", packages.path()).env("ASPEN_CONNECT", &node.dir);
        let (code, output, errors) = reported(command.output().unwrap());
        assert_eq!(code, 0, "{output}{errors}");
    }
}

#[test]
fn process_python_client_in_the_readme_runs_as_printed() {
    let node = Node::start(1);
    let file = node.dir.join("stock");
    std::fs::write(&file, guests::component("stock")).unwrap();
    node.ok(&["upload", path(&file), "--name", "stock"]);
    node.ok(&["call", "stock", "add", "tea", "5"]);
    let packages = tempfile::tempdir().unwrap();
    assemble(packages.path());
    let readme = crate::process::documents::read("README.md").replace(".aspen", path(&node.dir));
    let shown = readme.split("```python").nth(1).unwrap().split("```").next().unwrap();
    let script = format!("import aspen{shown}    break\nassert left == 3");
    python(&["-B", "-c", &script], packages.path(), &node.dir);
}

/// Returns a Python that has the packages of `make setup`.
pub fn with_tools() -> Command {
    let python = Path::new(TOOLS).join("python");
    require(python.exists(), "Polars, DuckDB, pyarrow and pandas");
    Command::new(python)
}

/// Assembles all language packages in a directory, using the libraries built for this test.
pub fn assemble(directory: &Path) {
    let script = Path::new(PACKAGE).join("../package.py");
    let built = PathBuf::from(ASPEN).with_file_name("deps");
    let mut command = Command::new("python3");
    command.arg(script).arg("--unpacked").arg(built).arg(directory);
    let (code, _, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{errors}");
    // Node.js resolves packages relative to the test files.
    let mut command = Command::new("cp");
    command.arg("-R").arg(Path::new(PACKAGE).join("../nodejs/tests"));
    assert!(command.arg(directory.join("node_modules/aspen")).status().unwrap().success());
}

/// Runs the `shop` example with its service implemented in the given language.
pub fn run_shop(language: &str, ticket: &Path, env: &[(&str, PathBuf)]) {
    let script = Path::new(PACKAGE).join("../../../examples/shop/run.sh");
    let mut command = Command::new("sh");
    command.arg(script).arg(language).env("ASPEN", ASPEN).env("ASPEN_CONNECT", ticket);
    let env = env.iter().map(|(name, value)| (name, value));
    let (code, output, errors) = reported(command.envs(env).output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
}

#[test]
fn process_python_package_type_checks() {
    let mypy = Path::new(TOOLS).join("mypy");
    require(mypy.exists(), "mypy");
    let shop = "../../../examples/shop/server.py";
    let mut command = Command::new(mypy);
    command.args([
        "--strict",
        "--cache-dir=/dev/null",
        "python/aspen",
        "tests",
        "unasync.py",
        "../package.py",
        shop,
    ]);
    let (code, output, errors) =
        reported(command.current_dir(PACKAGE).env("MYPYPATH", "python").output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
    // Check the type hints. Pyright is configured in pyrightconfig.json.
    let pyright = Path::new(crate::process::javascript::TOOLS).join(".bin/pyright");
    require(pyright.exists(), "pyright");
    let mut command = Command::new(pyright);
    command.args(["python/aspen", "tests"]).current_dir(PACKAGE);
    let (code, output, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
}
