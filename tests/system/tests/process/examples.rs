//! Runs the example scripts as a reader would: build, upload, call and compare.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::server::{ASPEN, Server, path, require};

#[test]
fn process_example_scripts_produce_the_expected_output() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    let _cluster = Server::start(&["dev", path(&dir), "--nodes", "3", "--shards", "8"]);
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let entries = std::fs::read_dir(&examples).unwrap().map(|entry| entry.unwrap().path());
    // Examples in other languages are covered below and by the package tests in `process`.
    let is_rust = |path: &PathBuf| path.join("run.sh").exists() && path.join("Cargo.toml").exists();
    let mut directories: Vec<_> = entries.filter(is_rust).collect();
    // The package tests run the shop, which needs a web server.
    directories.retain(|path| !path.ends_with("shop") && !path.ends_with("tpcc"));
    directories.sort();
    assert_eq!(directories.len(), 9);
    directories.iter().for_each(|directory| run(directory, &dir));
}

/// This example needs its own cluster, because the inventory also has a table named `stock`.
#[test]
fn process_tpcc_example_meets_the_consistency_conditions() {
    let dir = tempfile::tempdir().unwrap();
    let _cluster = Server::start(&["dev", path(dir.path()), "--nodes", "3", "--shards", "8"]);
    run(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/tpcc"), dir.path());
}

#[test]
fn process_forum_example_produces_the_expected_output() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    require(examples.join("bank-js/node_modules/rolldown").exists(), "rolldown");
    let dir = tempfile::tempdir().unwrap();
    let _cluster = Server::start(&["dev", path(dir.path()), "--nodes", "3", "--shards", "8"]);
    run(&examples.join("forum"), dir.path());
}

/// Runs the script of an example against a cluster.
fn run(directory: &Path, cluster: &Path) {
    let mut command = Command::new("sh");
    command.arg(directory.join("run.sh")).env("ASPEN", ASPEN).env("ASPEN_CONNECT", cluster);
    // The worker binary is built along with the tests of its own package.
    command.env("OUTBOX_WORKER", Path::new(ASPEN).with_file_name("outbox-worker"));
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "{}: {printed}", directory.display());
}

/// Languages run sequentially because compilation is slow.
#[test]
fn process_functions_in_other_languages_match_rust() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let toolchains = [
        ("bank-c", ".clang"),
        ("bank-js", "node_modules/rolldown"),
        ("bank-py", ".venv/bin/componentize-py"),
    ];
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("cluster");
    let _cluster = Server::start(&["dev", path(&dir), "--nodes", "1", "--shards", "2"]);
    for (example, toolchain) in toolchains {
        let directory = examples.join(example);
        require(directory.join(toolchain).exists(), toolchain);
        run(&directory, &dir);
    }
}
