//! Limits the client's dependency footprint: the crates that an application must compile to use
//! `aspen-client`, and the crates that the Python and Node.js clients link. Also keeps the query
//! engine out of `aspen`.
//!
//! Enforces the bound in `docs/guides/rust-client.md`. Most crates come from iroh, whose relays
//! and name services cannot be disabled. Out of scope: build scripts and tests.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::lint::sources::root;

/// The maximum number of crates. A new dependency of `core`, `net` or `client` that exceeds this
/// limit must be justified.
const CRATES_MAX: usize = 256;

/// Returns the name and version of each crate that a package needs on this platform, including the
/// package itself.
fn crates_of(package: &str) -> BTreeSet<String> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let args = format!("tree --offline --locked --package {package} --edges normal --prefix none");
    let tree = Command::new(cargo).args(args.split(' ')).current_dir(root()).output().unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let text = String::from_utf8(tree.stdout).unwrap();
    let name = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    text.lines().map(name).collect()
}

#[test]
fn client_dependency_count_is_within_the_documented_limit() {
    let crates = crates_of("aspen-client");
    let simulator = crates.iter().find(|name| name.starts_with("madsim"));
    assert_eq!(simulator, None, "the simulator requires `--cfg madsim`");
    assert_eq!(crates.iter().find(|name| name.starts_with("arrow")), None);
    // Also enforce a lower bound, because a limit far above the actual count would hide new crates.
    let allowed = CRATES_MAX - 3..=CRATES_MAX;
    assert!(allowed.contains(&crates.len()), "{} crates, {allowed:?} are allowed", crates.len());
    let page = fs::read_to_string(root().join("docs/guides/rust-client.md")).unwrap();
    assert!(
        page.contains(&format!("compiles {CRATES_MAX} crates at most")),
        "docs/guides/rust-client.md"
    );
}

#[test]
fn main_binary_needs_neither_datafusion_nor_arrow() {
    let crates = crates_of("aspen");
    for prefix in ["datafusion", "arrow", "parquet"] {
        let found = crates.iter().find(|name| name.starts_with(prefix));
        assert_eq!(found, None, "the demo would build it; move its use to `aspen-sql`");
    }
}

#[test]
fn only_the_embedded_library_links_the_node() {
    let node = ["aspen-node", "aspen-store", "aspen-functions", "wasmtime", "rusqlite", "openraft"];
    for (package, links_node) in
        [("aspen-python", false), ("aspen-javascript", false), ("aspen-embedded", true)]
    {
        let crates = crates_of(package);
        for name in node {
            let is_linked = crates.iter().any(|it| it.split(' ').next() == Some(name));
            assert_eq!(is_linked, links_node, "see `cargo tree -p {package} -i {name}`");
        }
    }
}
