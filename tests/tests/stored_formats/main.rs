//! Stored formats: this build opens data directories written by earlier builds.
//!
//! `tests/golden/directory-N` holds three small archived data directories for each set of format
//! versions, each with a text description. Checks that each one opens and matches its description,
//! and that its leases, sessions, uploads, timers and calls still work. An unsupported format is
//! rejected with its version and a remedy (`refusals`).
//!
//! A release that changes a stored format keeps the existing directories, increments [`FORMATS`]
//! and generates a new set:
//!
//! ```text
//! UPDATE_DIRECTORIES=1 cargo nextest run --workspace -E 'binary(stored_formats) & test(golden)'
//! ```
//!
//! Start reading at `content.rs`; `generate.rs` says how the three directories differ.

#![cfg(not(madsim))]

mod content;
mod generate;
mod names;
mod resume;
mod pack;
mod reading;
mod refusals;

use std::path::{Path, PathBuf};

use aspen_tests::lone_node::{NO_SNAPSHOTS, Store};
use generate::Kind;

/// The number of the set of format versions that this build writes. `UPDATE_DIRECTORIES`
/// regenerates the golden directories for this set.
const FORMATS: u32 = 1;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden")
}

/// The directories for all sets of format versions.
fn sets() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(golden()).unwrap().map(|entry| entry.unwrap().path());
    let is_set =
        |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("directory-");
    let mut sets: Vec<PathBuf> = entries.filter(is_set).collect();
    sets.sort();
    sets
}

/// Unpacks a golden directory into `to` and returns its expected contents.
fn unpack(set: &Path, kind: Kind, to: &Path) -> String {
    let file = |extension: &str| set.join(kind.name()).with_extension(extension);
    pack::unpack(&std::fs::read(file("pack")).unwrap(), to);
    std::fs::read_to_string(file("txt")).unwrap()
}

/// Unpacks the newest clean-shutdown golden directory into `to`.
fn unpack_newest(to: &Path) {
    unpack(&golden().join(format!("directory-{FORMATS}")), Kind::Stopped, to);
}

/// Reports where two strings differ.
fn assert_same(what: &str, wanted: &str, found: &str) {
    for (at, (wanted, found)) in wanted.lines().zip(found.lines()).enumerate() {
        assert_eq!(wanted, found, "{what}, line {}", at + 1);
    }
    assert_eq!(wanted.lines().count(), found.lines().count(), "{what}: lines\n{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_formats_golden_directories_open_and_resume() {
    if std::env::var_os("UPDATE_DIRECTORIES").is_some() {
        generate::make(&golden().join(format!("directory-{FORMATS}"))).await;
    }
    let sets = sets();
    assert!(sets.len() >= FORMATS as usize, "the directories are found");
    for set in sets {
        for kind in Kind::ALL {
            let dir = tempfile::tempdir().unwrap();
            let wanted = unpack(&set, kind, dir.path());
            let what = format!("{}, {}", set.display(), kind.name());
            let opened = Store::open(dir.path(), content::BEFORE, NO_SNAPSHOTS).await;
            let found = reading::text(&opened, kind).await;
            assert_same(&what, &wanted, &found);
            resume::reports_changes(&opened, &what).await;
            resume::continues(opened, dir.path(), kind).await;
        }
    }
}

/// The newest directory from a killed node has a journal that contains a batch.
#[tokio::test(flavor = "multi_thread")]
async fn stored_formats_crashed_directories_pass_the_doctor() {
    for set in sets() {
        let (dir, mut problems) = (tempfile::tempdir().unwrap(), vec![]);
        unpack(&set, Kind::Killed, dir.path());
        let examined =
            aspen_node::examine_directory(dir.path(), |_, found| problems.extend(found.problems));
        examined.await.unwrap();
        assert_eq!(problems, [""; 0], "{}", set.display());
    }
}
