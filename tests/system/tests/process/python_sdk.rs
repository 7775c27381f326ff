//! The Python SDK, tested inside one built component by `aspen test`.
//!
//! The test adds the exports and the unit tests of `languages/python/` to the project created by
//! `aspen new`. They share one component because building and compiling it takes a minute.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::process::server::{ASPEN, require};

#[test]
fn process_python_sdk_passes_its_tests_in_the_component() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let compiler = package.join("../../examples/bank-py/.venv");
    require(compiler.exists(), "componentize-py");
    let compiler = compiler.canonicalize().unwrap();
    let temporary = tempfile::tempdir().unwrap();
    run(temporary.path(), ASPEN, &["new", "shop", "--lang", "python"]);
    let project = temporary.path().join("shop");
    std::os::unix::fs::symlink(compiler, project.join(".venv")).unwrap();

    let languages = package.join("tests/languages");
    let own = fs::read_dir(languages.join("python")).unwrap().map(|entry| entry.unwrap().path());
    let sdk = package.join("../../guest-sdk");
    let vectors = ["vectors.json", "table-vectors.json"].map(|name| sdk.join(name));
    let shared = vectors.into_iter().chain([languages.join("tour/tour.json")]);
    for file in own.chain(shared).filter(|path| path.is_file()) {
        fs::copy(&file, project.join(file.file_name().unwrap())).unwrap();
    }
    let exports = fs::read_to_string(project.join("probes.wit")).unwrap();
    replace(&project.join("wit/shop.wit"), "\n}\n", &format!("\n{exports}"));
    replace(&project.join("app.py"), "import wit_world", "import probes\nimport wit_world");
    replace(&project.join("app.py"), "class WitWorld(", "class WitWorld(probes.Probes, ");
    run(&project, "python3", &["wheels.py"]);
    let requirements = "--no-index\n--find-links wheels\npinned==1.0\ntzdata==1.0\n";
    fs::write(project.join("requirements.txt"), requirements).unwrap();

    let printed = run(&project, ASPEN, &["test", "--", "--verbose"]);
    for module in ["app", "build", "differences", "harness", "tables", "vectors"] {
        assert!(printed.contains(&format!("(test_{module}.")), "{module} did not run: {printed}");
    }
}

/// Runs a program that must succeed, and returns all of its output.
fn run(dir: &Path, program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).current_dir(dir).output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{args:?}: {printed}");
    printed
}

fn replace(file: &Path, old: &str, new: &str) {
    let text = fs::read_to_string(file).unwrap();
    assert!(text.contains(old), "{text}");
    fs::write(file, text.replacen(old, new, 1)).unwrap();
}
