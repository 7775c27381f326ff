//! Runs the shell blocks in `docs/`, each page as one script in an empty directory.
//!
//! A comment after `aspen get`, `call` or `query` gives the expected output. Any text in that
//! comment after a colon and a space is ignored. Lines that build the binary are skipped. The Rust
//! blocks are run by `tests/documents`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::server::{ASPEN, guests, path, reported, require};

/// Prepended to every script to stop background processes on exit.
pub const PRELUDE: &str = r#"set -e
trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT
same() { [ "$1" = "$2" ] || { echo "expected $2, got $1"; exit 1; }; }
"#;

/// Starts a cluster for a page that requires one.
const CLUSTER: &str =
    "aspen dev --nodes 3 &\nuntil aspen status > /dev/null 2>&1; do sleep 1; done\n";

/// Starts PostgreSQL until the script ends, and sets the variables with which `psql` finds it.
const POSTGRESQL: &str = r#"mkfifo variables running
pg_virtualenv -t sh -c 'env | sed -n "s/^PG/export PG/p" > variables; cat running' &
. ./variables
exec 9> running
trap 'exec 9>&-; kill %1 || true; wait' EXIT
"#;

/// Starts a cluster and PostgreSQL. Concurrent tests would choose the same free port.
fn with_postgresql(port: u16) -> String {
    format!("{CLUSTER}export PGPORT={port}\n{POSTGRESQL}")
}

/// Defines one test per page, given a script that sets up the page's prerequisites.
macro_rules! pages {
    ($($name:ident: $page:literal, $setup:expr;)*) => {$(
        #[test]
        fn $name() {
            run($page, $setup);
        }
    )*};
}

pages! {
    command_line: "docs/guides/command-line.md", "";
    testing_functions: "docs/guides/testing-functions.md", "";
    edit_loop: "docs/guides/edit-loop.md", "";
    deploy: "docs/operations/deploy.md", "";
    declarative: "docs/operations/declarative.md", "";
    zones: "docs/operations/zones.md", "";
    replica_count: "docs/operations/replica-count.md", "";
    retention: "docs/operations/retention.md", "";
    calling_functions: "docs/guides/calling-functions.md", CLUSTER;
    rust_exports: "docs/guides/rust-exports.md", CLUSTER;
    exact_types: "docs/guides/exact-types.md", CLUSTER;
    deleting_keys: "docs/guides/deleting-keys.md", CLUSTER;
    idempotency: "docs/guides/idempotency.md", CLUSTER;
    from_etcd: "docs/guides/from-etcd.md", CLUSTER;
    historical_reads: "docs/guides/historical-reads.md", CLUSTER;
    audit: "docs/operations/audit.md", CLUSTER;
    export_import: "docs/operations/export-import.md", CLUSTER;
    quotas: "docs/operations/quotas.md", CLUSTER;
    managing_tables: "docs/operations/tables.md", &users();
    sql: "docs/guides/sql.md", &users();
    gateway: "docs/guides/gateway.md", &bank();
    importing_dumps: "docs/guides/importing-dumps.md", &with_postgresql(25434);
    from_postgresql: "docs/guides/from-postgresql.md", &with_postgresql(25433);
    tables: "docs/guides/table-migrations.md", &seats();
    canaries: "docs/guides/canaries.md", &counter();
    debugging_functions: "docs/guides/debugging-functions.md", &counter();
    deploying_functions: "docs/guides/deploying-functions.md", &counter();
    timers: "docs/guides/timers.md", CLUSTER;
    typed_clients: "docs/guides/typed-clients.md", &counter();
    access_control: "docs/operations/access-control.md", &counter();
    key_scopes: "docs/operations/key-scopes.md", &counter();
    signing: "docs/operations/signing.md", &counter();
    backup: "docs/operations/backup.md", &nodes(3, "");
    point_in_time_recovery: "docs/operations/point-in-time-recovery.md", &nodes(3, "");
    reshard: "docs/operations/reshard.md", &nodes(3, "");
    scaling: "docs/operations/scaling.md", &nodes(3, "");
}

/// Returns a script that starts a cluster, then uploads and calls `counter`.
fn counter() -> String {
    let page = read("docs/guides/calling-functions.md");
    CLUSTER.to_string() + &script(page.split("\n## ").next().unwrap())
}

/// Returns a script that starts a cluster and provides `examples/users` as `users.wasm`.
fn users() -> String {
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/users.wasm");
    std::fs::write(file, aspen_tests::guests::component("users")).unwrap();
    format!("{CLUSTER}cp '{file}' users.wasm\n")
}

/// Returns a script that starts a cluster and uploads `examples/bank`.
fn bank() -> String {
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/bank.wasm");
    std::fs::write(file, aspen_tests::guests::component("bank")).unwrap();
    format!("{CLUSTER}aspen upload '{file}' --name bank\n")
}

/// Returns a script that starts a cluster, then uploads and calls `seats`.
fn seats() -> String {
    CLUSTER.to_string() + &script(&read("docs/guides/tables.md"))
}

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap()
}

/// Starts `$nodes` nodes and writes one key. `stop N` kills a node, and `follow` starts a backup.
const DRILL: &str = r#"export ASPEN_CONNECT=n1
stop() { kill -9 "${pid[$1]}"; wait "${pid[$1]}" || true; }
start() { n=$1; shift
    aspen node --data "n$n" --listen "127.0.0.1:400$n" "$@" > "out$n" & pid[$n]=$!
  until grep -qs ready "out$n"; do sleep 0.1; done; }
saved() { before=$(date -u +%FT%T.%3NZ)
    until aspen backup check all --at "$before"; do sleep 0.2; done; }
follow() { aspen backup follow all --every 200ms & pid[0]=$!
    until aspen backup check all; do sleep 0.2; done; }
start 1 --init --shards 4
for n in $(seq 2 "$nodes"); do start "$n" --join n1/ticket; done
aspen cluster rebalance
aspen put important data
until aspen status; do sleep 0.2; done
"#;

/// Returns a script that starts one process per node, then runs the `disaster` commands.
fn nodes(count: u8, disaster: &str) -> String {
    format!("nodes={count}\n{DRILL}{disaster}\n")
}

#[test]
fn process_runbook_for_a_lost_node_runs_as_printed() {
    run("docs/operations/runbooks/lost-node.md", &nodes(3, "stop 3"));
}

#[test]
fn process_runbook_for_a_lost_quorum_runs_as_printed() {
    run(
        "docs/operations/runbooks/lost-quorum.md",
        &nodes(5, "for n in 5 4 3 2 1; do stop $n; done"),
    );
}

#[test]
fn process_runbook_for_a_restored_directory_runs_as_printed() {
    let disaster = "stop 3; cp -a n3 older; rm out3; start 3; aspen put k v; aspen cluster verify
        stop 3; aspen put k w; rm -r n3; mv older n3";
    run("docs/operations/runbooks/restored-directory.md", &nodes(3, disaster));
}

#[test]
fn process_runbook_for_an_accidental_change_runs_as_printed() {
    run(
        "docs/operations/runbooks/accidental-change.md",
        &nodes(1, "follow; saved; aspen delete --all"),
    );
}

#[test]
fn process_runbook_for_a_corrupt_backup_runs_as_printed() {
    let disaster = "follow; saved; good=$before; aspen put k v; saved; stop 0; before=$good
        rm \"$(ls -t all/changes/*.changes.gz | head -1)\"";
    run("docs/operations/runbooks/corrupt-backup.md", &nodes(1, disaster));
}

/// Assembles release files from this build, and installs them as "docs/operations/install.md"
/// describes, then follows "docs/getting-started.md". Only `make release` tests the crates and new
/// Rust and TypeScript projects, which takes minutes.
#[test]
fn process_release_files_install_without_rust() {
    let tools = "python3 -c 'import ensurepip, tomllib' && command -v npm && command -v dpkg-deb";
    let found = Command::new("sh").args(["-c", tools]).output().unwrap().status.success();
    require(found, "Python 3.11 with venv, npm or dpkg-deb");
    // Cargo leaves the libraries that it builds for tests in `deps`.
    let script = r#"ln -s "$1" "$1-sql" "$(dirname "$1")"/deps/lib*aspen*.so "$2"
        release/assemble.py --trial "$2" "$2/files"
        release/verify.py "$2/files" checksums debian client getting_started sql"#;
    let directory = tempfile::tempdir().unwrap();
    let mut sh = Command::new("sh");
    sh.args(["-ec", script, "sh", ASPEN, path(directory.path())]).current_dir(root());
    let (code, output, errors) = reported(sh.output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
}

/// Every page with shell blocks must be listed in this file; `tests/documents` runs the guides'
/// Rust blocks.
#[test]
fn process_documents_with_code_blocks_are_all_run() {
    let mut paths = vec!["docs".to_string()];
    while let Some(path) = paths.pop() {
        for entry in root().join(&path).read_dir().into_iter().flatten() {
            paths.push(format!("{path}/{}", entry.unwrap().file_name().to_string_lossy()));
        }
        // The SDK references contain signatures, which cannot be run.
        if !path.ends_with(".md") || path.starts_with("docs/reference/sdk-") {
            continue;
        }
        let is_listed = include_str!("documents.rs").contains(&format!("\"{path}\""));
        let is_guide = Path::new(&path).parent() == Some(Path::new("docs/guides"));
        for (fence, is_run) in [("```sh", is_listed), ("```rust", is_guide)] {
            let has_block = read(&path).lines().any(|line| line == fence);
            assert!(is_run || !has_block, "{path}: {fence} is not run");
        }
    }
}

/// Concatenates the shell blocks in `text`.
fn script(text: &str) -> String {
    let blocks = text.split("\n```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap());
    blocks.flat_map(str::lines).filter(|line| !installs_aspen(line)).map(checked).collect()
}

/// Runs the script `before`, followed by the page's shell blocks.
fn run(page: &str, before: &str) {
    let script = script(&read(page));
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
    let binaries = Path::new(ASPEN).parent().unwrap().display();
    bash.env("PATH", format!("{binaries}:{}", std::env::var("PATH").unwrap()));
    // Share one target directory, because the functions on all pages depend on the same crates.
    bash.env("ASPEN_TARGET_DIR", guests()).env("CARGO_TARGET_DIR", guests());
    let output = bash.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{page}: {}\n{script}", String::from_utf8_lossy(&printed));
}

/// Returns true if the line runs `rustup` or `cargo build`, or adds the binary to the search path.
fn installs_aspen(line: &str) -> bool {
    ["rustup ", "cargo build ", "export PATH="].iter().any(|start| line.starts_with(start))
}

/// Returns a script line, adding an output check if the page specifies the expected output.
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
