//! Frozen formats: this build is compatible with the golden set of every release.
//!
//! ```text
//! tests/golden/VERSION/
//!   types.txt, vectors.txt          structure and sample bytes of each serialized type   `types`
//!   encodings.txt                   frames, tickets, tokens, log entries, hashes     `encodings`
//!   stopped, killed, interrupted    data directories, each with a listing          `directories`
//!   backup-*                        streamed, continuous and encrypted backups         `backups`
//!   aspen.wit, *.wasm, calls.txt    the host interface and prebuilt components      `components`
//! ```
//!
//! Guarantees that a set never changes once it is listed in [`SETS`]. Additions, such as a new last
//! variant, pass without a new set. Out of scope: running two released binaries together, and fuel
//! (`host/functions/tests/golden`). The policy is in `docs/reference/compatibility.md`.

#![cfg(not(madsim))]

mod backups;
mod components;
mod content;
mod directories;
mod encodings;
mod generate;
mod pack;
mod reading;
mod refusals;
mod resume;
mod tracer;
mod types;

use std::fs;
use std::path::{Path, PathBuf};

/// The version and the checksum of each set, oldest first. Never edit a released entry.
const SETS: &[(&str, u64)] = &[("0.1.0", 0xf8beb049428141ec)];

const REMEDY: &str = "A failure of this test means that a released format has changed. Do not \
    edit tests/golden. Undo the change, or make it an addition, such as a new last variant. See \
    \"Change a format\" in CONTRIBUTING.md.";

fn set_of(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(version)
}

/// Returns the directory of each set. Prints the remedy, which appears if the test fails.
fn sets() -> Vec<PathBuf> {
    eprintln!("{REMEDY}");
    let sets: Vec<_> = SETS.iter().map(|(version, _)| set_of(version)).collect();
    assert!(!sets.is_empty(), "no golden set is listed");
    sets
}

fn newest() -> PathBuf {
    sets().pop().unwrap()
}

fn read(set: &Path, name: &str) -> String {
    fs::read_to_string(set.join(name)).unwrap()
}

/// Reports where two strings differ.
fn assert_same(what: &str, wanted: &str, found: &str) {
    for (at, (wanted, found)) in wanted.lines().zip(found.lines()).enumerate() {
        assert_eq!(wanted, found, "{what}, line {}", at + 1);
    }
    assert_eq!(wanted.lines().count(), found.lines().count(), "{what}: lines\n{found}");
}

/// Checks that every released line is still present. New lines are compatible.
fn assert_kept(released: &str, current: &str) {
    let only_in = |one: &str, other: &str| {
        let lines = one.lines().filter(|line| !other.lines().any(|it| it == *line));
        lines.collect::<Vec<_>>().join("\n")
    };
    let (lost, new) = (only_in(released, current), only_in(current, released));
    assert!(lost.is_empty(), "released:\n{lost}\nthis build:\n{new}");
}

fn checksum(set: &Path) -> u64 {
    let mut files = pack::files(set);
    files.retain(|name, _| !name.starts_with('.'));
    seahash::hash(&pack::pack(&files))
}

/// With `CREATE_GOLDEN` set, also creates the set for the version in `Cargo.toml`.
#[tokio::test(flavor = "multi_thread")]
async fn golden_sets_are_created_once() {
    for (version, sum) in SETS {
        assert_eq!(checksum(&set_of(version)), *sum, "restore tests/golden/{version} from git");
    }
    if std::env::var_os("CREATE_GOLDEN").is_none() {
        return;
    }
    let version = env!("CARGO_PKG_VERSION");
    let set = set_of(version);
    assert!(!set.exists(), "tests/golden/{version} exists, and a set is never replaced");
    fs::create_dir_all(&set).unwrap();
    types::create(&set);
    encodings::create(&set).await;
    components::create(&set).await;
    generate::make(&set).await;
    backups::create(&set).await;
    println!("append ({version:?}, {:#018x}) to SETS in {}", checksum(&set), file!());
}
