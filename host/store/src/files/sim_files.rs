//! Simulates power failure by reverting each file to its last synced contents.
//!
//! The simulator uses real files and keeps shadow copies in a second directory. A file is copied
//! whenever Aspen or SQLite syncs it, and renames and deletions are mirrored. [`lose_unsynced`]
//! replaces the originals with the copies. Guarantees that no unsynced data survives.
//!
//! A sync can fail ([`fail_syncs`]). As on Linux, the pages that it covered stay readable, and
//! later syncs skip them until they are written again. Other operations can fail too
//! ([`set_fault`]), and then have no effect.
//!
//! Out of scope: unsynced directory entries and torn writes. SQLite files and snapshots have
//! checksums, and the log has its own simulated disk.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aspen_core::sync::Mutex;

use super::with_suffix;

/// The source and shadow directories.
static DIRECTORIES: Mutex<Option<(PathBuf, PathBuf)>> = Mutex::new(None);

/// The number of syncs that will fail under each directory.
static FAILURES: Mutex<BTreeMap<PathBuf, u32>> = Mutex::new(BTreeMap::new());

/// The pages of each file that a failed sync has covered: their offsets, and hashes of their bytes.
static SKIPPED: Mutex<BTreeMap<PathBuf, BTreeMap<usize, u64>>> = Mutex::new(BTreeMap::new());

/// The fault of each directory.
static FAULTS: Mutex<BTreeMap<PathBuf, FileFault>> = Mutex::new(BTreeMap::new());

const PAGE_BYTES: usize = 4 << 10;

/// An operation other than a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileOperation {
    /// Opening a file or listing a directory, which fails with `EMFILE`. The others give `EIO`.
    Open,
    Read,
    Write,
    /// Deleting or renaming a file.
    Unlink,
}

/// Makes one in every few operations of a kind fail.
#[derive(Clone, Copy, Debug)]
pub struct FileFault {
    operation: FileOperation,
    period: u32,
    attempts: u32,
}

impl FileFault {
    /// Returns a fault that fails the last of every `period` operations.
    pub fn new(operation: FileOperation, period: u32) -> FileFault {
        FileFault { operation, period, attempts: 0 }
    }

    /// Counts an operation, and returns its error if it fails.
    pub fn attempt(&mut self, operation: FileOperation) -> io::Result<()> {
        if operation != self.operation {
            return Ok(());
        }
        self.attempts += 1;
        if self.attempts % self.period != 0 {
            return Ok(());
        }
        let number = if operation == FileOperation::Open { libc::EMFILE } else { libc::EIO };
        Err(io::Error::from_raw_os_error(number))
    }
}

/// Sets or clears the fault of all files under `directory`.
pub fn set_fault(directory: &Path, fault: Option<FileFault>) {
    match fault {
        Some(fault) => FAULTS.lock().insert(directory.to_path_buf(), fault),
        None => FAULTS.lock().remove(directory),
    };
}

/// Returns the error of an operation on `path`, if a fault prevents it.
pub fn attempt(operation: FileOperation, path: &Path) -> io::Result<()> {
    for (directory, fault) in FAULTS.lock().iter_mut() {
        if path.starts_with(directory) {
            return fault.attempt(operation);
        }
    }
    Ok(())
}

/// Makes the next `count` syncs under `directory` fail with `EIO`.
pub fn fail_syncs(directory: &Path, count: u32) {
    FAILURES.lock().insert(directory.to_path_buf(), count);
}

/// Returns true if a file under `directory` has pages that exist only in the page cache for good.
pub fn has_skipped_pages(directory: &Path) -> bool {
    SKIPPED.lock().iter().any(|(path, pages)| path.starts_with(directory) && !pages.is_empty())
}

/// Enables shadow copies: whenever a file under `root` is synced, it is copied to `copies`.
pub fn keep_synced(root: &Path, copies: &Path) {
    let mut directories = DIRECTORIES.lock();
    *directories = Some((root.to_path_buf(), copies.to_path_buf()));
}

/// Reverts all files under `directory` to their last synced contents.
pub fn lose_unsynced(directory: &Path) -> io::Result<()> {
    let copies = copy_of(directory).expect("keep_synced must be called first");
    SKIPPED.lock().retain(|path, _| !path.starts_with(directory));
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    if copies.exists() { copy_directory(&copies, directory) } else { Ok(()) }
}

/// Deletes the copies of all files under `directory`.
pub fn lose_all(directory: &Path) -> io::Result<()> {
    SKIPPED.lock().retain(|path, _| !path.starts_with(directory));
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

/// Records that `path` was synced, unless the sync is to fail.
pub fn synced(path: &Path) -> io::Result<()> {
    let Some(copy) = copy_of(path) else { return Ok(()) };
    if !take_failure(path) {
        return save(path);
    }
    if path.is_file() {
        let durable = fs::read(copy).unwrap_or_default();
        let mut skipped = BTreeMap::new();
        for (offset, page) in (0..).step_by(PAGE_BYTES).zip(fs::read(path)?.chunks(PAGE_BYTES)) {
            if durable.get(offset..offset + page.len()) != Some(page) {
                skipped.insert(offset, seahash::hash(page));
            }
        }
        SKIPPED.lock().insert(path.to_path_buf(), skipped);
    }
    Err(io::Error::from_raw_os_error(libc::EIO))
}

/// Records that all of `path` was written again and synced.
pub fn rewritten(path: &Path) -> io::Result<()> {
    SKIPPED.lock().remove(path);
    synced(path)
}

/// Records that the database at `path` and its write-ahead log were synced.
pub fn database_synced(path: &Path) -> io::Result<()> {
    let wal = with_suffix(path, "-wal");
    if wal.exists() {
        save(&wal)?
    } else {
        removed(&wal)
    }
    save(path)
}

fn take_failure(path: &Path) -> bool {
    for (directory, count) in FAILURES.lock().iter_mut() {
        if *count > 0 && path.starts_with(directory) {
            *count -= 1;
            return true;
        }
    }
    false
}

/// Copies a file, except for the pages that have not changed since a failed sync covered them.
fn save(path: &Path) -> io::Result<()> {
    let Some(copy) = copy_of(path).filter(|_| path.is_file()) else { return Ok(()) };
    copy.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut all = SKIPPED.lock();
    let Some(skipped) = all.get_mut(path) else { return fs::copy(path, copy).map(drop) };

    let mut contents = fs::read(path)?;
    let mut durable = fs::read(&copy).unwrap_or_default();
    durable.resize(contents.len(), 0);
    skipped.retain(|offset, hash| {
        let page = *offset..contents.len().min(offset + PAGE_BYTES);
        let is_unchanged = !page.is_empty() && seahash::hash(&contents[page.clone()]) == *hash;
        if is_unchanged {
            contents[page.clone()].copy_from_slice(&durable[page]);
        }
        is_unchanged
    });
    fs::write(copy, contents)
}

/// Records that `from` was renamed to `to`.
pub fn renamed(from: &Path, to: &Path) {
    let mut skipped = SKIPPED.lock();
    skipped.remove(to);
    if let Some(pages) = skipped.remove(from) {
        skipped.insert(to.to_path_buf(), pages);
    }
    if let (Some(from), Some(to)) = (copy_of(from), copy_of(to)) {
        // A file that was never synced has no copy.
        let _: io::Result<()> = fs::rename(from, to);
    }
}

/// Records that `path` was deleted.
pub fn removed(path: &Path) {
    SKIPPED.lock().remove(path);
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
