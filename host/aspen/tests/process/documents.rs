//! Runs the shell blocks in the README and `docs/`, each page as one script in an empty directory.
//!
//! A comment after `aspen get`, `call` or `query` gives the expected output, up to a colon and a
//! space. Lines that build the binary are skipped. The Rust blocks are run by `tests/documents`.

use std::path::Path;
use std::process::Command;

use crate::server::{ASPEN, guests};

/// Prepended to every script to stop background processes on exit.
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

/// Starts `$nodes` nodes with one key. `stop N` kills a node, and `follow` starts a backup.
const DRILL: &str = r#"export ASPEN_CONNECT=n1
stop() { kill -9 "${pid[$1]}"; wait "${pid[$1]}" || true; }
start() { n=$1; shift; aspen node --data "n$n" --listen "127.0.0.1:400$n" "$@" > "out$n" & pid[$n]=$!
  until grep -qs ready "out$n"; do sleep 0.1; done; }
saved() { before=$(date -u +%FT%T.%3NZ); until aspen backup check all --at "$before"; do sleep 0.2; done; }
follow() { aspen backup follow all --every 200ms & pid[0]=$!; until aspen backup check all; do sleep 0.2; done; }
start 1 --init --shards 4
for n in $(seq 2 "$nodes"); do start "$n" --join n1/ticket; done
aspen cluster rebalance
aspen put important data
until aspen status; do sleep 0.2; done
"#;

/// Causes a disaster, and follows its runbook.
fn drill(page: &str, nodes: u8, disaster: &str) {
    run(&format!("docs/runbooks/{page}.md"), &format!("nodes={nodes}\n{DRILL}{disaster}\n"));
}

#[test]
fn process_runbook_for_a_lost_node_runs_as_printed() {
    drill("lost-node", 3, "stop 3");
}

#[test]
fn process_runbook_for_a_lost_quorum_runs_as_printed() {
    drill("lost-quorum", 5, "for n in 5 4 3 2 1; do stop $n; done");
}

#[test]
fn process_runbook_for_a_restored_directory_runs_as_printed() {
    let disaster = "stop 3; cp -a n3 older; rm out3; start 3; aspen put k v; aspen verify
        stop 3; aspen put k w; rm -r n3; mv older n3";
    drill("restored-directory", 3, disaster);
}

#[test]
fn process_runbook_for_an_accidental_change_runs_as_printed() {
    drill("accidental-change", 1, "follow; saved; aspen delete --all");
}

#[test]
fn process_runbook_for_a_corrupt_backup_runs_as_printed() {
    let disaster = "follow; saved; good=$before; aspen put k v; saved; stop 0; before=$good
        rm \"$(ls -t all/changes/*.changes.gz | head -1)\"";
    drill("corrupt-backup", 1, disaster);
}

/// The pages to run are listed manually, here and in `tests/documents/build.rs`.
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
    // Use a per-process loopback address (there are 16 million) so the documented ports are free.
    let id = std::process::id();
    let own = format!("127.{}.{}.{}", 1 + (id >> 16) % 254, (id >> 8) % 256, 1 + id % 254);
    let script = (before.to_string() + &script).replace("127.0.0.1", &own);

    let directory = tempfile::tempdir().unwrap();
    let mut bash = Command::new("bash");
    bash.arg("-c").arg([PRELUDE, &script].concat()).current_dir(directory.path());
    for (name, _) in std::env::vars_os() {
        // A reader would not have the variables that cargo sets for tests.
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

/// Matches `make`, `cargo build`, and adding the result to the search path.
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
