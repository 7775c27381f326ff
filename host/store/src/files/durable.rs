//! File and directory operations that survive a power failure.
//!
//! Guarantees that a change, including its directory entry, is durable when a syncing function
//! returns. [`remove`] does not sync.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use snafu::ResultExt;

use super::names::with_suffix;
use super::shrink::shrink_after;
use crate::error::{FileSnafu, StoreError};

/// Writes everything in `path` to disk.
pub fn sync(path: &Path) -> Result<(), StoreError> {
    let synced = File::open(path).and_then(|file| file.sync_all());
    #[cfg(madsim)]
    let synced = synced.and_then(|()| super::sim_files::synced(path));
    synced.context(FileSnafu { what: "syncing", path })
}

/// Like [`sync`], but ignores a missing file.
pub fn sync_if_present(path: &Path) -> Result<(), StoreError> {
    if path.exists() { sync(path) } else { Ok(()) }
}

/// Durably renames a synced file to its final name.
pub fn publish(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).context(FileSnafu { what: "renaming", path: from })?;
    #[cfg(madsim)]
    super::sim_files::renamed(from, to);
    sync_directory(to)
}

/// Syncs the parent directory of `path`.
pub fn sync_directory(path: &Path) -> Result<(), StoreError> {
    sync(directory_of(path))
}

/// Returns the parent directory of `path`, or `.` for a bare file name.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(directory) if !directory.as_os_str().is_empty() => directory,
        _ => Path::new("."),
    }
}

/// Deletes `path` if it exists.
pub fn remove(path: &Path) -> Result<(), StoreError> {
    #[cfg(madsim)]
    super::sim_files::removed(path);
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).context(FileSnafu { what: "deleting", path })
        }
        _ => Ok(()),
    }
}

/// Durably deletes a directory tree if it exists. Space used by large files is reclaimed in the
/// background.
pub fn remove_directory(path: &Path) -> Result<(), StoreError> {
    if !path.exists() {
        return Ok(());
    }
    let files = walk(path);
    #[cfg(madsim)]
    files.iter().for_each(|file| super::sim_files::removed(file));
    shrink_after(&files, || {
        fs::remove_dir_all(path).context(FileSnafu { what: "deleting", path })?;
        sync_directory(path)
    })
}

/// Lists files recursively, without following symlinks.
fn walk(directory: &Path) -> Vec<PathBuf> {
    let files = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => walk(&entry.path()),
        _ => vec![entry.path()],
    };
    fs::read_dir(directory).into_iter().flatten().flatten().flat_map(files).collect()
}

/// Deletes a SQLite database and its auxiliary files. The write-ahead log is deleted first, so that
/// a later database with the same name cannot pick it up.
pub fn remove_database(path: &Path) -> Result<(), StoreError> {
    remove(&with_suffix(path, "-wal"))?;
    remove(&with_suffix(path, "-shm"))?;
    remove(path)
}

/// Like [`remove_database`], but reclaims the space in the background.
pub fn remove_large_database(path: &Path) -> Result<(), StoreError> {
    shrink_after(&[&with_suffix(path, "-wal"), path], || remove_database(path))
}
