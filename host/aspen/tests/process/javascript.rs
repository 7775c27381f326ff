//! Runs the Node.js package's tests (`host/bindings/nodejs/tests`) against a real cluster.

use std::path::Path;
use std::process::Command;

use aspen_tests::guests;
use aspen_tests::typed::table_fixture;

use crate::python::{assemble, run_shop};
use crate::server::{is_here, path, reported};
use crate::txn::Node;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../bindings/nodejs");
pub const TOOLS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/node-tools/node_modules");

/// Returns true if a compatible version of Node.js is installed.
pub fn has_node() -> bool {
    let new_enough = "process.exit(Number(parseInt(process.versions.node) < 20))";
    let found = Command::new("node").args(["-e", new_enough]).status();
    is_here(found.is_ok_and(|status| status.success()), "Node.js 20 or later")
}

fn has_tsc() -> bool {
    is_here(Path::new(TOOLS).join(".bin/tsc").exists(), "tsc, see `make language-toolchains`")
}

#[test]
fn process_javascript_package_passes_its_tests() {
    if !has_node() {
        return;
    }
    let node = Node::start(3);
    node.with_client(table_fixture::load);
    for name in ["bank", "echo"] {
        let file = node.dir.join(name);
        std::fs::write(&file, guests::component(name)).unwrap();
        node.ok(&["upload", path(&file), "--name", name]);
    }
    std::fs::create_dir_all(TOOLS).unwrap();
    let program = tempfile::tempdir_in(TOOLS).unwrap();
    assemble(program.path());
    let package = program.path().join("node_modules/aspen");
    let mut command = Command::new("node");
    command.args(["--test", "tests/aspen.test.js", "tests/store.test.js"]).current_dir(&package);
    if has_tsc() {
        // Node.js 20 cannot run TypeScript. Another test checks the types of this file.
        let generated = package.join("tests/tables.ts");
        let options = ["--noCheck", "--noResolve", "--module", "esnext"];
        check_types(program.path(), &[&options[..], &[path(&generated)]].concat());
        command.arg("tests/tables.test.js");
    }
    command.env("ASPEN_CONNECT", &node.dir).env("ASPEN_COMPONENTS", &node.dir);
    let (code, output, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
    if is_here(Path::new(TOOLS).join("express").exists(), "express, see `make language-toolchains`")
    {
        for file in ["shop.js", "inventory.ts"] {
            let from = Path::new(PACKAGE).join("../../../examples/shop").join(file);
            std::fs::copy(from, program.path().join(file)).unwrap();
        }
        std::fs::write(program.path().join("package.json"), "{ \"type\": \"module\" }").unwrap();
        check_types(
            program.path(),
            &[
                "--noEmit",
                "--allowJs",
                "--checkJs",
                "--strict",
                "--skipLibCheck",
                "--module",
                "nodenext",
                "--target",
                "esnext",
                "--types",
                "node",
                "shop.js",
            ],
        );
        run_shop("node", &node.dir, &[("SHOP", program.path().join("shop.js"))]);
    }
}

/// Runs the TypeScript compiler in a directory.
fn check_types(directory: &Path, args: &[&str]) {
    let mut command = Command::new(Path::new(TOOLS).join(".bin/tsc"));
    command.args(args).args(["--typeRoots", &format!("{TOOLS}/@types")]);
    let (code, output, errors) = reported(command.current_dir(directory).output().unwrap());
    assert_eq!(code, 0, "{args:?}: {output}{errors}");
}

#[test]
fn process_javascript_package_type_checks() {
    if !has_tsc() {
        return;
    }
    let types = tempfile::tempdir().unwrap();
    let check = |args: &[&str]| check_types(Path::new(PACKAGE), args);
    check(&["-p", ".", "--outDir", path(types.path())]);
    for file in std::fs::read_dir(&types).unwrap() {
        let name = file.unwrap().file_name();
        let read =
            |directory: &Path| std::fs::read_to_string(directory.join(&name)).unwrap_or_default();
        let kept = Path::new(PACKAGE).join("types");
        assert!(read(types.path()) == read(&kept), "{name:?} is old: run tsc in {PACKAGE}");
    }
    // Type-check the package as applications use it, with the tests and with calls that must not
    // compile.
    check(&["-p", "tests"]);
}
