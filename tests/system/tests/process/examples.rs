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
        ("bank-js", "node_modules/@bytecodealliance/componentize-js"),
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

/// The expected output of the SDK tour, which is identical for TypeScript and Python.
const TOUR: &str = include_str!("../languages/tour/tour.json");

/// Runs a program and returns its exit code, stdout and stderr.
fn run_in(directory: &Path, program: &str, args: &[&str]) -> (Option<i32>, String, String) {
    let output = Command::new(program).args(args).current_dir(directory).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_string();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Adds the functions and tests of `languages/typescript` to a project created by `aspen new`. They
/// share one component, because a component takes a minute to build and compile.
fn add_typescript_tests(project: &Path) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let languages = root.join("tests/languages");
    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap();
    let files = std::fs::read_dir(languages.join("typescript")).unwrap();
    let shared = [
        languages.join("tour/tour.json"),
        root.join("../../guest-sdk/vectors.json"),
        root.join("../../guest-sdk/table-vectors.json"),
    ];
    for file in files.map(|entry| entry.unwrap().path()).chain(shared) {
        std::fs::copy(&file, project.join(file.file_name().unwrap())).unwrap();
    }
    let guide = read(root.join("../../docs/guides/tables-typescript.md"));
    let blocks = guide.split("```ts\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    std::fs::write(project.join("guide.ts"), blocks.collect::<String>()).unwrap();
    let exports = "export * from './probes.ts';\nexport * from './tour.ts';\n";
    std::fs::write(project.join("app.ts"), read(project.join("app.ts")) + exports).unwrap();
    let wit = project.join("wit/typescript.wit");
    let world = read(wit.clone()).trim_end().strip_suffix('}').unwrap().to_string();
    let exports = ["typescript/probes.wit", "tour/tour.wit"].map(|file| read(languages.join(file)));
    std::fs::write(wit, format!("{world}\n{}", exports.concat())).unwrap();
}

/// Creates version 1 of the TypeScript guide's `passenger` table, with more rows than a call has
/// the fuel to migrate.
fn add_old_passengers(directory: &Path, cluster: &Path) {
    let text = r#"(component
        (core module $m (func (export "f") (param i32) (result i32) local.get 0))
        (core instance $i (instantiate $m))
        (func (export "same-u32") (param "n" u32) (result u32) (canon lift (core func $i "f"))))"#;
    let schema = serde_json::json!({
        "name": "passenger", "version": 1, "key": ["id"],
        "fields": [{"name": "id", "type": "string"}, {"name": "name", "type": "string"}],
    });
    let mut component = wat::parse_str(text).unwrap();
    aspen_tables::component::append_schemas(&mut component, &schema.to_string());
    std::fs::write(directory.join("old.wasm"), component).unwrap();
    let rows: String = (0..150).map(|id| format!("p{id},Ann Lee\n")).collect();
    std::fs::write(directory.join("old.csv"), format!("id,name\n{rows}")).unwrap();
    for args in
        [["upload", "old.wasm", "--name", "ts"], ["table", "import", "passenger", "old.csv"]]
    {
        let args = [&["--connect", cluster.to_str().unwrap()], &args[..]].concat();
        let (code, _, errors) = run_in(directory, ASPEN, &args);
        assert_eq!(code, Some(0), "{errors}");
    }
}

/// Runs the SDK's tests with `aspen test`, then shows that a node gives the same results.
#[test]
fn process_typescript_function_behaves_the_same_in_tests_and_on_a_node() {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/bank-js/node_modules");
    require(tools.exists(), "componentize-js");
    let temporary = tempfile::tempdir().unwrap();
    let (directory, dir) = (temporary.path(), temporary.path().join("cluster"));
    let succeed = |args: &[&str]| {
        let (code, output, errors) = run_in(directory, ASPEN, args);
        assert_eq!(code, Some(0), "{args:?}: {output}\n{errors}");
        errors
    };
    succeed(&["new", "typescript", "--lang", "typescript"]);
    let project = directory.join("typescript");
    std::os::unix::fs::symlink(tools.canonicalize().unwrap(), project.join("node_modules"))
        .unwrap();
    add_typescript_tests(&project);
    succeed(&["test", "typescript"]);
    let rebuilt = succeed(&["build", "typescript"]);
    assert!(!rebuilt.contains("JavaScript engine"), "unchanged source is built again: {rebuilt}");

    let _cluster = Server::start(&["dev", path(&dir), "--nodes", "1", "--shards", "1"]);
    let aspen = |args: &[&str]| {
        run_in(directory, ASPEN, &[&["--connect", dir.to_str().unwrap()], args].concat())
    };
    add_old_passengers(directory, &dir);
    let (code, _, warnings) =
        aspen(&["upload", "typescript/typescript.wasm", "--name", "ts", "--allow-data-loss"]);
    assert_eq!(code, Some(0), "{warnings}");
    assert!(!warnings.contains("JavaScript"), "{warnings}");
    let (_, rows, errors) = aspen(&["table", "export", "passenger"]);
    assert_eq!(rows.matches(r#""names":["Ann","Lee"],"miles":0"#).count(), 150, "{rows}{errors}");
    let call = |args: &[&str]| aspen(&[&["call", "ts", "--key", "{t}"], args].concat());
    assert_eq!(aspen(&["call", "ts", "add", "t", "5"]).1, "5");
    assert_eq!(call(&["same-u32", "2147483648"]).1, "2147483648");
    assert_eq!(call(&["same-s64", "--", "-5"]).1, "-5");
    assert_eq!(call(&["evaluate", "tables.book('t', 'p1', '7A', 90)"]).1, "1");
    let ids = [(); 2].map(|()| call(&["evaluate", "crypto.randomUUID()"]).1);
    assert_ne!(ids[0], ids[1]);
    assert_eq!(aspen(&["delete", "t"]).0, Some(0));
    let results: Vec<String> = serde_json::from_str(TOUR).unwrap();
    for (step, result) in (1..).zip(results) {
        let (_, returned, refused) = call(&["tour", "t", &step.to_string()]);
        assert!(returned == result || refused.contains(&result), "{step}: {returned} {refused}");
    }
    assert_eq!(aspen(&["auth", "role", "reader", "read"]).0, Some(0));
    assert_eq!(call(&["tour", "t", "0"]).1, "root admin");
    assert_eq!(aspen(&["put", "t", "x"]).0, Some(0));
    let (_, _, fault) = aspen(&["call", "ts", "add", "t", "5"]);
    assert!(fault.contains("app.ts:5: RangeError: value is not 8 bytes long"), "{fault}");

    let source = std::fs::read_to_string(project.join("app.ts")).unwrap();
    for (mistake, message) in [
        ("Buffer.from('a');", "Cannot find name 'Buffer'"),
        ("(async () => store.put('k', ''))();", "no-floating-promises"),
        ("['k'].forEach(async (key) => store.put(key, ''));", "no-misused-promises"),
    ] {
        std::fs::write(project.join("app.ts"), format!("{source}{mistake}\n")).unwrap();
        let (code, _, errors) = run_in(directory, ASPEN, &["build", "typescript"]);
        assert!(code != Some(0) && errors.contains(message), "{errors}");
    }
}
