//! Simulates power failure by reverting each file to its last synced contents.
//!
//! The simulator uses real files and keeps shadow copies in a second directory. A file is copied
//! whenever Aspen or SQLite syncs it, and renames and deletions are mirrored. [`lose_unsynced`]
//! replaces the originals with the copies. Guarantees that no unsynced data survives.
//!
//! Out of scope: unsynced directory entries and torn writes. SQLite files and snapshots have
//! checksums, and the log has its own simulated disk.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aspen_core::sync::Mutex;

use super::with_suffix;

/// The source and shadow directories.
static DIRECTORIES: Mutex<Option<(PathBuf, PathBuf)>> = Mutex::new(None);

/// Enables shadow copies: whenever a file under `root` is synced, it is copied to `copies`.
pub fn keep_synced(root: &Path, copies: &Path) {
    let mut directories = DIRECTORIES.lock();
    *directories = Some((root.to_path_buf(), copies.to_path_buf()));
}

/// Reverts all files under `directory` to their last synced contents.
pub fn lose_unsynced(directory: &Path) -> io::Result<()> {
    let copies = copy_of(directory).expect("keep_synced must be called first");
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    if copies.exists() { copy_directory(&copies, directory) } else { Ok(()) }
}

/// Deletes the copies of all files under `directory`.
pub fn lose_all(directory: &Path) -> io::Result<()> {
    match copy_of(directory) {
        Some(copies) if copies.exists() => fs::remove_dir_all(copies),
        _ => Ok(()),
    }
}

/// Copies a directory with everything in it.
pub fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?
        } else {
            fs::copy(entry.path(), target).map(|_| ())?
        }
    }
    Ok(())
}

/// Records that `path` was synced.
pub fn synced(path: &Path) -> io::Result<()> {
    let Some(copy) = copy_of(path) else { return Ok(()) };
    if path.is_file() {
        copy.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::copy(path, copy)?;
    }
    Ok(())
}

/// Records that the database at `path` and its write-ahead log were synced.
pub fn database_synced(path: &Path) -> io::Result<()> {
    let wal = with_suffix(path, "-wal");
    if wal.exists() {
        synced(&wal)?
    } else {
        removed(&wal)
    }
    synced(path)
}

/// Records that `from` was renamed to `to`.
pub fn renamed(from: &Path, to: &Path) {
    if let (Some(from), Some(to)) = (copy_of(from), copy_of(to)) {
        // A file that was never synced has no copy.
        let _: io::Result<()> = fs::rename(from, to);
    }
}

/// Records that `path` was deleted.
pub fn removed(path: &Path) {
    if let Some(copy) = copy_of(path) {
        // A file that was never synced has no copy to delete.
        let _: io::Result<()> = fs::remove_file(copy);
    }
}

fn copy_of(path: &Path) -> Option<PathBuf> {
    let directories = DIRECTORIES.lock();
    let (root, copies) = directories.as_ref()?;
    Some(copies.join(path.strip_prefix(root).ok()?))
}
