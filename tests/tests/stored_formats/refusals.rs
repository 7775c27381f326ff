//! Data directories in an unsupported format are rejected and left unchanged.
//!
//! Checks that each error names the file, the actual and supported formats, and the remedy. Out of
//! scope: the log, which only its own crate can write (`store/src/tests/log.rs`), and corrupt files
//! (`cluster::storage`).

use std::path::{Path, PathBuf};

use rusqlite::Connection;

use crate::content::SHARDS;
use crate::unpack_newest;

/// The remedy that every format error must mention.
const REMEDY: &str = aspen_core::codec::FORMAT_REMEDY;

/// Returns the error for opening a directory, and checks that `file` is unchanged.
async fn refused(path: &Path, file: &Path) -> String {
    let before = std::fs::read(file).unwrap();
    let error = aspen_node::open_sharded(path, SHARDS).await.err().unwrap();
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(&error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    assert!(before == std::fs::read(file).unwrap(), "it is unchanged: {text}");
    text
}

fn state_file(path: &Path, shard: &str) -> PathBuf {
    let files = std::fs::read_dir(path.join(shard)).unwrap().map(|entry| entry.unwrap().path());
    let is_state = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with("state-") && name.ends_with(".db")
    };
    files.into_iter().find(is_state).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_formats_identity_of_another_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    unpack_newest(dir.path());
    let path = dir.path().join("node.json");
    let text = std::fs::read_to_string(&path).unwrap();
    // Also rename the address field, because a later format may not have it.
    let text =
        text.replacen("\"format\": ", "\"format\": 7", 1).replacen("\"address\"", "\"at\"", 1);
    std::fs::write(&path, text).unwrap();
    let refused = refused(dir.path(), &path).await;
    assert!(refused.contains("node.json has format 7"), "{refused}");
    assert!(refused.contains("this binary supports format "), "{refused}");
    assert!(refused.contains(REMEDY), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_of_a_development_build_is_refused_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    unpack_newest(dir.path());
    let path = dir.path().join("node.json");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replacen("\"format\"", "\"form\"", 1)).unwrap();
    let refused = refused(dir.path(), &path).await;
    assert!(refused.contains("was written by an older development build"), "{refused}");
    assert!(refused.contains("`aspen data import`"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_formats_directory_of_another_development_build_is_refused() {
    for replacement in ["\"schema\": 1, \"was\"", "\"was\""] {
        let dir = tempfile::tempdir().unwrap();
        unpack_newest(dir.path());
        let path = dir.path().join("node.json");
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, text.replacen("\"schema\"", replacement, 1)).unwrap();
        let refused = refused(dir.path(), &path).await;
        assert!(refused.contains("development build") && refused.contains("`aspen data import`"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_formats_state_of_another_format_is_refused() {
    for shard in ["shard-1", "system"] {
        let dir = tempfile::tempdir().unwrap();
        unpack_newest(dir.path());
        let path = state_file(dir.path(), shard);
        let db = Connection::open(&path).unwrap();
        // The format version is stored with its bitwise complement in the upper half of the value.
        let format = 77;
        db.pragma_update(None, "user_version", format | (!format & 0xffff) << 16).unwrap();
        db.close().unwrap();
        let refused = refused(dir.path(), &path).await;
        assert!(refused.contains(&path.display().to_string()), "{refused}");
        assert!(
            refused.contains("file has format 77, but this binary supports format "),
            "{refused}"
        );
        assert!(refused.contains(REMEDY), "{refused}");
    }
}
