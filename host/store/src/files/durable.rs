//! Changes of files and folders that survive a power cut.
//!
//! Promises that a change is on disk, with the name of the file in its folder, when a function of this
//! file that syncs has returned. [`remove`] alone does not sync.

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

/// Does as [`sync`]; a file that does not exist has nothing to write.
pub fn sync_if_present(path: &Path) -> Result<(), StoreError> {
    if path.exists() { sync(path) } else { Ok(()) }
}

/// Gives a synced file its final name, durably.
pub fn publish(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).context(FileSnafu { what: "renaming", path: from })?;
    #[cfg(madsim)]
    super::sim_files::renamed(from, to);
    sync_folder(to)
}

/// Makes the names in the folder of `path` durable.
pub fn sync_folder(path: &Path) -> Result<(), StoreError> {
    sync(folder_of(path))
}

/// Returns the folder that has `path`; `.` for a name alone.
pub fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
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

/// Deletes a folder and its content, durably; the room of large files comes back in the background. The folder need not exist.
pub fn remove_folder(path: &Path) -> Result<(), StoreError> {
    if !path.exists() {
        return Ok(());
    }
    let files = walk(path);
    #[cfg(madsim)]
    files.iter().for_each(|file| super::sim_files::removed(file));
    shrink_after(&files, || {
        fs::remove_dir_all(path).context(FileSnafu { what: "deleting", path })?;
        sync_folder(path)
    })
}

/// Returns the files in a folder and below it; follows no link.
fn walk(folder: &Path) -> Vec<PathBuf> {
    let files = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => walk(&entry.path()),
        _ => vec![entry.path()],
    };
    fs::read_dir(folder).into_iter().flatten().flatten().flat_map(files).collect()
}

/// Deletes a SQLite database and its side files. The write-ahead log goes first: left alone, it would
/// be taken for the log of the next database of this name.
pub fn remove_database(path: &Path) -> Result<(), StoreError> {
    remove(&with_suffix(path, "-wal"))?;
    remove(&with_suffix(path, "-shm"))?;
    remove(path)
}

/// Does as [`remove_database`]; the room comes back in the background.
pub fn remove_large_database(path: &Path) -> Result<(), StoreError> {
    shrink_after(&[&with_suffix(path, "-wal"), path], || remove_database(path))
}
