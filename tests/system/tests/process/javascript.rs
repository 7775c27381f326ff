//! Runs the Node.js package's tests (`host/bindings/nodejs/tests`) against a real cluster.

use std::path::Path;
use std::process::Command;

use aspen_tests::guests;
use aspen_tests::typed::table_fixture;

use crate::process::python::{assemble, run_shop};
use crate::process::server::{Server, path, reported, require, run};
use crate::process::txn::Node;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../host/bindings/nodejs");
pub const TOOLS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/node-tools/node_modules");

/// Fails unless a compatible version of Node.js is installed.
pub fn require_node() {
    let new_enough = "process.exit(Number(parseInt(process.versions.node) < 20))";
    let found = Command::new("node").args(["-e", new_enough]).status();
    require(found.is_ok_and(|status| status.success()), "Node.js 20 or later")
}

fn require_tsc() {
    require(Path::new(TOOLS).join(".bin/tsc").exists(), "tsc")
}

#[test]
fn process_javascript_package_passes_its_tests() {
    require_node();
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
    require_tsc();
    // Node.js 20 cannot run TypeScript. Another test checks the types of this file.
    let generated = package.join("tests/tables.ts");
    let options = ["--noCheck", "--noResolve", "--module", "esnext"];
    check_types(program.path(), &[&options[..], &[path(&generated)]].concat());
    command.arg("tests/tables.test.js");
    let esbuild = Path::new(TOOLS).join(".bin/esbuild");
    require(esbuild.exists(), "esbuild");
    command.arg("tests/bundle.test.js").env("ESBUILD", esbuild);
    command.env("ASPEN_CONNECT", &node.dir).env("ASPEN_COMPONENTS", &node.dir);
    let (code, output, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
    require(Path::new(TOOLS).join("express").exists(), "express");
    copy_shop(program.path());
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
            "server.js",
        ],
    );
    run_shop("node", &node.dir, &[("SHOP", program.path().join("server.js"))]);
    let node = Node::start(1);
    let mut command = Command::new("node");
    command.args(["--test", "tests/reshard.test.js"]).current_dir(&package);
    command.env("ASPEN", crate::process::server::ASPEN).env("ASPEN_CONNECT", &node.dir);
    let (code, output, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
}

#[test]
fn process_shop_stays_live_in_two_tabs_while_a_leader_is_killed() {
    let has_browser = Command::new("chromium").arg("--version").output().is_ok()
        && Path::new(TOOLS).join("playwright-core").exists();
    require_node();
    require(has_browser, "Chromium");
    let (program, data) = (tempfile::tempdir_in(TOOLS).unwrap(), tempfile::tempdir().unwrap());
    assemble(program.path());
    copy_shop(program.path());
    let [first, second, third, shop] = ["n1", "n2", "n3", "shop"].map(|it| data.path().join(it));
    std::fs::write(&shop, guests::component("shop")).unwrap();
    let join = |dir| Server::start(&["node", "--data", path(dir), "--join", path(&first)]);
    let init = ["node", "--data", path(&first), "--init", "--shards", "3"];
    let servers = [Server::start(&init), join(&second), join(&third)];
    for args in [&["cluster", "rebalance"][..], &["upload", path(&shop), "--name", "shop"]] {
        let (code, _, errors) = run(&first, args);
        assert_eq!(code, 0, "{args:?}: {errors}");
    }
    let mut command = Command::new("node");
    command.arg("browser-test.js").args(servers.iter().map(|server| server.id().to_string()));
    command
        .env("ASPEN", crate::process::server::ASPEN)
        .env("ASPEN_CONNECT", &first)
        .current_dir(&program);
    let (code, output, errors) = reported(command.output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
}

/// Copies the `shop` example to a directory from which Node.js finds its packages.
fn copy_shop(directory: &Path) {
    std::fs::create_dir(directory.join("public")).unwrap();
    let files = ["server.js", "shop.ts", "browser-test.js", "package.json"];
    for file in files.into_iter().chain(["public/index.html", "public/page.js"]) {
        let from = Path::new(PACKAGE).join("../../../examples/shop").join(file);
        std::fs::copy(from, directory.join(file)).unwrap();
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
    require_tsc();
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
