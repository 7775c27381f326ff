//! Released data directories open, match their listings, and continue to work.
//!
//! Start reading at `content.rs`; `generate.rs` says how the three directories differ.

use std::fs;
use std::path::{Path, PathBuf};

use aspen_tests::lone_node::{NO_SNAPSHOTS, Store};

use crate::formats::content::BEFORE;
use crate::formats::generate::Kind;
use crate::formats::{archive, assert_same, reading, resume, sets};

/// Unpacks a golden directory into `to` and returns its listing.
pub fn unpack(set: &Path, kind: Kind, to: &Path) -> String {
    let file = |extension: &str| set.join(kind.name()).with_extension(extension);
    archive::unpack(&fs::read(file("tar.gz")).unwrap(), to);
    fs::read_to_string(file("txt")).unwrap()
}

/// Returns the SQLite file in the directory `shard` of a data directory.
pub fn state_file(path: &Path, shard: &str) -> PathBuf {
    let mut names = archive::files(&path.join(shard)).into_keys();
    let name = names.find(|name| name.starts_with("state-") && name.ends_with(".db"));
    path.join(shard).join(name.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn released_directories_open_and_resume() {
    for set in sets() {
        for kind in Kind::ALL {
            let dir = tempfile::tempdir().unwrap();
            let wanted = unpack(&set, kind, dir.path());
            let what = format!("{}, {}", set.display(), kind.name());
            let opened = Store::open(dir.path(), BEFORE, NO_SNAPSHOTS).await;
            assert_same(&what, &wanted, &reading::text(&opened, kind).await);
            resume::reports_changes(&opened, &what).await;
            resume::continues(&set, opened, dir.path(), kind).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn released_snapshots_and_logs_rebuild_a_lost_state() {
    for set in sets() {
        let dir = tempfile::tempdir().unwrap();
        let wanted = unpack(&set, Kind::Stopped, dir.path());
        for shard in ["shard-0", "shard-1"] {
            fs::remove_file(state_file(dir.path(), shard)).unwrap();
        }
        let store = Store::open(dir.path(), BEFORE, NO_SNAPSHOTS).await;
        assert_same("rebuilt", &wanted, &reading::text(&store, Kind::Stopped).await);
        resume::reports_changes(&store, "rebuilt").await;
        store.close().await;
    }
}

/// A node would silently rebuild a state that it cannot read, but the doctor reports it.
#[tokio::test(flavor = "multi_thread")]
async fn released_directories_pass_the_doctor() {
    for set in sets() {
        for kind in Kind::ALL {
            let (dir, mut problems) = (tempfile::tempdir().unwrap(), vec![]);
            unpack(&set, kind, dir.path());
            let examined =
                aspen_node::examine_directory(dir.path(), |_, it| problems.extend(it.problems));
            examined.await.unwrap();
            assert_eq!(problems, [""; 0], "{}, {kind:?}", set.display());
        }
    }
}
