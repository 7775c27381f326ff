//! `aspen test` on a Rust project. The tests that it runs are in `languages/rust`.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::process::server::{ASPEN, guests, reported};

/// Enables only the Unicode classes of `regex`, since its other features are not needed here and
/// are slow to compile.
const CRATES: &str = r#"dependency = { path = "dependency" }
regex = { version = "=1.13.2", default-features = false, features = ["std", "unicode-perl"] }
rust_decimal = { version = "=1.43.0", default-features = false, features = ["serde"] }
serde_json = "1"

[workspace]"#;

/// Returns an `aspen test` command for a project, without the settings inherited from Cargo.
pub fn aspen_test(project: &Path) -> Command {
    let mut aspen = Command::new(ASPEN);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO") && text != "CARGO_HOME" || text == "RUSTFLAGS" {
            aspen.env_remove(&name);
        }
    }
    aspen.env("ASPEN_TARGET_DIR", guests());
    aspen.arg("test").arg(project);
    aspen
}

#[test]
fn process_test_runs_rust_tests_against_the_component() {
    let directory = tempfile::tempdir().unwrap();
    let new = Command::new(ASPEN).args(["new", "probes"]).current_dir(&directory).output().unwrap();
    assert!(new.status.success(), "{new:?}");
    let project = directory.path().join("probes");
    let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
    fs::create_dir_all(project.join("dependency/src")).unwrap();
    fs::create_dir_all(project.join("wit")).unwrap();
    for (file, text) in [
        ("Cargo.toml", &*manifest.replace("[workspace]", CRATES)),
        ("dependency/Cargo.toml", "[package]\nname = \"dependency\"\nedition = \"2024\"\n"),
        ("dependency/src/lib.rs", "pub fn double(number: u64) -> u64 { number * 2 }"),
        ("wit/probes.wit", include_str!("../languages/rust/probes.wit")),
        ("src/lib.rs", include_str!("../languages/rust/lib.rs")),
        ("src/tests.rs", include_str!("../languages/rust/tests.rs")),
        ("src/value.rs", include_str!("../languages/rust/value.rs")),
        ("src/vectors.json", include_str!("../../../../guest-sdk/vectors.json")),
    ] {
        fs::write(project.join(file), text).unwrap();
    }
    let tested = aspen_test(&project).args(["--calls", "--", "--lib"]).output().unwrap();
    let (code, output, errors) = reported(tested);
    let tests = include_str!("../languages/rust/tests.rs").matches("#[test]").count();
    assert!(code == 0 && output.contains(&format!(" {tests} passed")), "{output}\n{errors}");
    let lines: Vec<Vec<&str>> = output.lines().map(|it| it.split_whitespace().collect()).collect();
    assert!(lines.contains(&vec!["fault", "withdraw(7)"]), "{output}");
    let bucket = lines.iter().find(|line| line.get(1) == Some(&"bucket(1800000000000)")).unwrap();
    assert!(bucket[0].parse::<u64>().unwrap() > 0);
    assert!(lines.contains(&vec!["bucket", "1", "0", bucket[0], bucket[0]]), "{output}");
}

#[test]
fn process_test_refuses_a_directory_without_a_project() {
    let directory = tempfile::tempdir().unwrap();
    let (code, _, errors) = reported(aspen_test(directory.path()).output().unwrap());
    assert!(code == 1 && errors.contains("is not a project"), "{errors}");
}
