//! This build is compatible with its own golden set, and with that of every release.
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
//! Guarantees that a set never changes once it is listed in [`RELEASED`]. Additions, such as a new
//! last variant, pass without a new set. Out of scope: running two released binaries together, and
//! fuel (`host/functions/tests/golden`). The policy is in `docs/reference/compatibility.md`.

mod backups;
mod components;
mod content;
mod directories;
mod encodings;
mod generate;
mod archive;
mod reading;
mod refusals;
mod resume;
mod tracer;
mod types;

use std::fs;
use std::path::{Path, PathBuf};

/// The version and the checksum of each released set, oldest first. Never edit an entry.
const RELEASED: &[(&str, u64)] = &[("0.1.0", 0x8293_79c8_8254_5ea0)];

const VERSION: &str = env!("CARGO_PKG_VERSION");

const REMEDY: &str = "A failure of this test means that a format has changed. If that is intended \
    and the format is unreleased, run `make golden`. See \"Change a format\" in CONTRIBUTING.md.";

fn set_of(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(version)
}

/// Returns the directory of each set. Prints the remedy, which appears if the test fails.
fn sets() -> Vec<PathBuf> {
    eprintln!("{REMEDY}");
    let earlier = RELEASED.iter().map(|(version, _)| *version).filter(|it| *it != VERSION);
    earlier.chain([VERSION]).map(set_of).collect()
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
    let mut files = archive::files(set);
    files.retain(|name, _| !name.starts_with('.'));
    let contents = files.iter().flat_map(|(name, bytes)| [name.as_bytes(), bytes]);
    seahash::hash(&Vec::from_iter(contents).concat())
}

/// With `UPDATE_GOLDEN` set, first replaces the set for this version, unless it is released.
#[tokio::test(flavor = "multi_thread")]
async fn golden_sets_exist_and_released_ones_are_unchanged() {
    let is_released = RELEASED.iter().any(|(version, _)| *version == VERSION);
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !is_released {
        create().await;
    }
    assert!(set_of(VERSION).exists(), "run `make golden`");
    for (version, sum) in RELEASED {
        assert_eq!(checksum(&set_of(version)), *sum, "restore tests/golden/{version} from git");
    }
}

async fn create() {
    let set = set_of(VERSION);
    if set.exists() {
        fs::remove_dir_all(&set).unwrap();
    }
    fs::create_dir_all(&set).unwrap();
    types::create(&set);
    encodings::create(&set).await;
    components::create(&set).await;
    generate::make(&set).await;
    backups::create(&set).await;
    println!("to freeze the set, add ({VERSION:?}, {:#018x}) to RELEASED", checksum(&set));
}
