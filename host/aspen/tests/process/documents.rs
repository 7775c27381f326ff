//! The shell blocks of the README and of `docs/` run as printed, each page as one script in an empty folder.
//!
//! A comment behind `aspen get`, `call` and `query` is the output, up to a colon and a space; the output must be the same.
//! Left out are the lines that build the program, which is built already. The Rust blocks are run by
//! `tests/documents`.

use std::path::Path;
use std::process::Command;

use crate::server::{ASPEN, guests};

/// The beginning of every script: what was started ends with the script.
pub const PRELUDE: &str = r#"set -e
trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT
same() { [ "$1" = "$2" ] || { echo "the page says $2, the program $1"; exit 1; }; }
"#;

/// A cluster for a page that expects one.
const CLUSTER: &str = "aspen dev &\nuntil aspen status > /dev/null 2>&1; do sleep 1; done\n";

#[test]
fn process_documents_readme_runs_as_printed() {
    run("README.md", "");
}

#[test]
fn process_documents_functions_runs_as_printed() {
    run("docs/functions.md", "");
}

#[test]
fn process_documents_operations_runs_as_printed() {
    run("docs/operations.md", "");
}

#[test]
fn process_documents_from_etcd_runs_as_printed() {
    run("docs/from-etcd.md", CLUSTER);
}

#[test]
fn process_documents_security_runs_as_printed() {
    run("docs/security.md", CLUSTER);
}

/// The pages that are run are named by hand: here, and in `tests/documents/build.rs`.
#[test]
fn process_documents_with_blocks_are_all_run() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let rust = std::fs::read_to_string(root.join("tests/documents/build.rs")).unwrap();
    let lists = [("```sh", include_str!("documents.rs")), ("```rust", rust.as_str())];
    for file in root.join("docs").read_dir().unwrap() {
        let page = format!("docs/{}", file.unwrap().file_name().to_string_lossy());
        if !page.ends_with(".md") {
            continue;
        }
        let text = std::fs::read_to_string(root.join(&page)).unwrap();
        for (fence, list) in lists {
            let has_block = text.lines().any(|line| line == fence);
            assert!(
                !has_block || list.contains(&format!("\"{page}\"")),
                "{page}: {fence} is not run"
            );
        }
    }
}

/// Runs the shell blocks of a page, one after the other.
fn run(page: &str, before: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let text = std::fs::read_to_string(root.join(page)).unwrap();
    let blocks = text.split("\n```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap());
    let lines = blocks.flat_map(str::lines).filter(|line| !builds_the_program(line));
    let script: String = lines.map(checked).collect();
    // Loopback has 16 million addresses: the ports of the pages are free on one of this process's own.
    let id = std::process::id();
    let own = format!("127.{}.{}.{}", 1 + (id >> 16) % 254, (id >> 8) % 256, 1 + id % 254);
    let script = script.replace("127.0.0.1", &own);

    let folder = tempfile::tempdir().unwrap();
    let mut bash = Command::new("bash");
    bash.arg("-c").arg([PRELUDE, before, &script].concat()).current_dir(folder.path());
    for (name, _) in std::env::vars_os() {
        // The settings that an outer cargo gives its tests are not those of a reader.
        if name.to_string_lossy().starts_with("CARGO") && name != "CARGO_HOME" {
            bash.env_remove(name);
        }
    }
    let programs = Path::new(ASPEN).parent().unwrap().display();
    bash.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
    // The functions of all pages need the same crates.
    bash.env("ASPEN_TARGET_DIR", guests()).env("CARGO_TARGET_DIR", guests());
    let output = bash.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{page}: {}\n{script}", String::from_utf8_lossy(&printed));
}

/// `make`, `cargo build`, and the search path of what was built.
fn builds_the_program(line: &str) -> bool {
    ["make ", "cargo build ", "export PATH="].iter().any(|start| line.starts_with(start))
}

/// A line of the script, with a comparison if the page says what the line prints.
pub fn checked(line: &str) -> String {
    let prints =
        ["aspen get ", "aspen call ", "aspen query "].iter().any(|start| line.starts_with(start));
    let shows_more = line.contains("--json") || line.contains("--dry-run");
    match line.split_once(" # ") {
        Some((command, output)) if prints && !shows_more => {
            let output = output.split(": ").next().unwrap_or(output);
            format!("same \"$({})\" '{output}'\n", command.trim_end())
        }
        _ => format!("{line}\n"),
    }
}
