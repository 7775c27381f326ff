//! File and directory operations that survive a power failure, and incremental write-back.
//!
//! Guarantees that a change, including its directory entry, is durable when a syncing function
//! returns. [`remove`] and [`write_back`] do not sync. After a sync has failed, only [`rewrite`]
//! makes the file durable. Out of scope: file contents.

#![allow(unsafe_code, reason = "calls sync_file_range")]

#[cfg(madsim)]
pub mod sim_files;

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use snafu::ResultExt;

#[cfg(madsim)]
use self::sim_files::FileOperation;
use crate::error::{FileSnafu, StoreError};
use crate::throttle::IoThrottle;

/// Size of the chunks in which state files are written back to disk. Writing one chunk delays a
/// Raft log write by less than a millisecond.
const WRITE_BACK_BYTES: u64 = 256 << 10;

/// Amount of write-back in flight while throttling is suspended. It keeps the disk busy, and delays
/// a Raft log write by a few milliseconds.
const WRITE_BACK_WINDOW_BYTES: u64 = 1 << 20;

/// Minimum interval between checks of a growing file's size. Each check is a system call, which
/// costs more than copying a few small rows.
const WRITE_BACK_CHECK_INTERVAL: Duration = Duration::from_micros(500);

/// Number of bytes charged to the throttle for each write-back chunk. The resulting pause leaves
/// the disk idle for a millisecond. The charge is less than the chunk size because each page is
/// either clean or was already charged when it was written.
const WRITE_BACK_COST_BYTES: u64 = 32 << 10;

/// The smallest size of a page in the operating system's cache.
const CACHE_PAGE_BYTES: u64 = 4 << 10;

/// The suffix of a database's checkpoint marker.
pub const CHECKPOINT_SUFFIX: &str = "-checkpoint";

/// Opens a file or a directory for reading.
pub fn open(path: &Path) -> io::Result<File> {
    #[cfg(madsim)]
    sim_files::attempt(FileOperation::Open, path)?;
    File::open(path)
}

/// Fills `buffer` from `offset` in `file`, which has been opened from `path`.
#[cfg_attr(not(madsim), expect(unused_variables, reason = "only the simulator needs the path"))]
pub fn read_at(file: &File, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    #[cfg(madsim)]
    sim_files::attempt(FileOperation::Read, path)?;
    file.read_exact_at(buffer, offset)
}

/// Returns the content of a small file, or `None` if it does not exist.
pub fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    let read = || -> io::Result<Vec<u8>> {
        let file = open(path)?;
        let mut content = vec![0; file.metadata()?.len() as usize];
        read_at(&file, path, &mut content, 0).map(|()| content)
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some).context(FileSnafu { what: "reading", path }),
    }
}

/// Writes everything in `path` to disk.
pub fn sync(path: &Path) -> Result<(), StoreError> {
    let synced = open(path).and_then(|file| file.sync_all());
    #[cfg(madsim)]
    let synced = synced.and_then(|()| sim_files::synced(path));
    synced.context(FileSnafu { what: "syncing", path })
}

/// Like [`sync`], but ignores a missing file.
pub fn sync_if_present(path: &Path) -> Result<(), StoreError> {
    let exists = path.try_exists().context(FileSnafu { what: "syncing", path })?;
    if exists { sync(path) } else { Ok(()) }
}

/// Writes the contents of `file` again, in place, and syncs them. The caller must be the file's
/// only writer. Holes remain holes, so this needs no disk space unless the file system copies on
/// write.
///
/// When a sync fails, Linux marks the pages clean without having written them. They stay readable
/// until they are evicted, and later syncs succeed and skip them (Rebello et al., "Can Applications
/// Recover from fsync Failures?", ATC 2020). A failing disk cannot be relied on to record that this
/// has happened, so every start rewrites the files that the last run was modifying.
pub fn rewrite(file: &File) -> io::Result<()> {
    let mut buffer = vec![0; WRITE_BACK_BYTES as usize];
    let mut offset = 0;
    while let Some(data) = next_data(file, offset)? {
        let wanted = buffer.len().min((data.end - data.start) as usize);
        match file.read_at(&mut buffer[..wanted], data.start) {
            Ok(0) => break,
            Ok(read) => {
                file.write_all_at(&buffer[..read], data.start)?;
                offset = data.start + read as u64;
            }
            // An unreadable page is not in the cache. If it is needed, its reader reports it.
            Err(error) if error.raw_os_error() == Some(libc::EIO) => {
                offset = data.start + CACHE_PAGE_BYTES;
            }
            Err(error) => return Err(error),
        }
    }
    file.sync_data()
}

/// Like [`rewrite`], but ignores a missing file.
pub fn rewrite_if_present(path: &Path) -> Result<(), StoreError> {
    let rewritten = match File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.and_then(|file| rewrite(&file)),
    };
    #[cfg(madsim)]
    let rewritten = rewritten.and_then(|()| sim_files::rewritten(path));
    rewritten.context(FileSnafu { what: "rewriting", path })
}

/// Returns the first range at or after `offset` that is not a hole.
fn next_data(file: &File, offset: u64) -> io::Result<Option<Range<u64>>> {
    match seek(file, SeekFrom::Data(offset)) {
        Ok(start) => Ok(Some(start..seek(file, SeekFrom::Hole(start))?)),
        Err(Errno::NXIO) => Ok(None),
        // The file system does not report holes.
        Err(Errno::INVAL | Errno::NOTSUP) => {
            let length = file.metadata()?.len();
            Ok((offset < length).then_some(offset..length))
        }
        Err(error) => Err(error.into()),
    }
}

/// Durably renames a synced file to its final name.
pub fn publish(from: &Path, to: &Path) -> Result<(), StoreError> {
    #[cfg(madsim)]
    sim_files::attempt(FileOperation::Unlink, from)
        .context(FileSnafu { what: "renaming", path: from })?;
    fs::rename(from, to).context(FileSnafu { what: "renaming", path: from })?;
    #[cfg(madsim)]
    sim_files::renamed(from, to);
    sync_directory(to)
}

/// Replaces the content of `path` atomically and durably, through a file with the suffix `.new`.
pub fn replace(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let new = with_suffix(path, ".new");
    remove(&new)?;
    fs::write(&new, content).context(FileSnafu { what: "writing", path: &new })?;
    sync(&new)?;
    publish(&new, path)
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
    sim_files::attempt(FileOperation::Unlink, path)
        .context(FileSnafu { what: "deleting", path })?;
    #[cfg(madsim)]
    sim_files::removed(path);
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).context(FileSnafu { what: "deleting", path })
        }
        _ => Ok(()),
    }
}

/// Durably deletes a directory tree if it exists.
pub fn remove_directory(path: &Path) -> Result<(), StoreError> {
    if !path.exists() {
        return Ok(());
    }
    #[cfg(madsim)]
    walk(path).iter().try_for_each(|file| remove(file))?;
    fs::remove_dir_all(path).context(FileSnafu { what: "deleting", path })?;
    sync_directory(path)
}

/// Lists files recursively, without following symlinks, in a deterministic order.
#[cfg(madsim)]
fn walk(directory: &Path) -> Vec<PathBuf> {
    let files = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => walk(&entry.path()),
        _ => vec![entry.path()],
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.flat_map(files).collect();
    paths.sort();
    paths
}

/// Deletes a SQLite database and its auxiliary files. The write-ahead log is deleted first, so that
/// a later database with the same name cannot pick it up.
pub fn remove_database(path: &Path) -> Result<(), StoreError> {
    remove(&with_suffix(path, "-wal"))?;
    remove(&with_suffix(path, "-shm"))?;
    remove(&with_suffix(path, CHECKPOINT_SUFFIX))?;
    remove(path)
}

/// Writes the dirty pages of `file` from offset `from` to disk, [`WRITE_BACK_BYTES`] at a time. A
/// single 64 MiB sync would block Raft log writes for up to a second. While throttling is
/// suspended, several chunks are in flight. Durability still requires a subsequent sync.
pub fn write_back(file: &File, from: u64, throttle: &IoThrottle) -> io::Result<()> {
    let range = from..file.metadata()?.len();
    write_back_with(range, throttle, |offset, wait| write_back_chunk(file, offset, wait))
}

/// `write` starts writing the chunk at an offset, and waits for it if passed true.
fn write_back_with(
    range: Range<u64>,
    throttle: &IoThrottle,
    mut write: impl FnMut(u64, bool) -> io::Result<()>,
) -> io::Result<()> {
    for offset in range.step_by(WRITE_BACK_BYTES as usize) {
        let is_boosted = throttle.is_boosted();
        if is_boosted && let Some(oldest) = offset.checked_sub(WRITE_BACK_WINDOW_BYTES) {
            write(oldest, true)?;
        }
        write(offset, !is_boosted)?;
        throttle.acquire(WRITE_BACK_COST_BYTES);
    }
    Ok(())
}

/// Writes a file back while SQLite appends to it, so that the final sync has little left to write.
pub struct GrowingFile {
    file: File,
    written: u64,
    checked_at: Instant,
}

impl GrowingFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { written: file.metadata()?.len(), file, checked_at: Instant::now() })
    }

    /// Writes back the appended data if it amounts to a chunk, and returns its size.
    pub fn write_back(&mut self, throttle: &IoThrottle) -> io::Result<u64> {
        // Simulated time stands still while SQLite runs.
        if !cfg!(madsim) && self.checked_at.elapsed() < WRITE_BACK_CHECK_INTERVAL {
            return Ok(0);
        }
        self.checked_at = Instant::now();
        let appended = self.file.metadata()?.len().saturating_sub(self.written);
        if appended < WRITE_BACK_BYTES {
            return Ok(0);
        }
        write_back(&self.file, self.written, throttle)?;
        self.written += appended;
        Ok(appended)
    }
}

#[cfg(all(target_os = "linux", not(madsim)))]
fn write_back_chunk(file: &File, offset: u64, wait: bool) -> io::Result<()> {
    let fd = std::os::fd::AsRawFd::as_raw_fd(file);
    let wait = if wait { libc::SYNC_FILE_RANGE_WAIT_AFTER } else { 0 };
    let flags = libc::SYNC_FILE_RANGE_WRITE | wait;
    // SAFETY: the call takes only integers, and `file` keeps the descriptor open.
    if unsafe { libc::sync_file_range(fd, offset as _, WRITE_BACK_BYTES as _, flags) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // Some sandboxes do not support this call.
    if error.kind() == io::ErrorKind::Unsupported { Ok(()) } else { Err(error) }
}

/// Only Linux has sync_file_range(2). Elsewhere, the next sync writes the data.
#[cfg(not(all(target_os = "linux", not(madsim))))]
fn write_back_chunk(_file: &File, _offset: u64, _wait: bool) -> io::Result<()> {
    Ok(())
}

/// Appends `suffix` to the file name, as SQLite does for its auxiliary files.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Returns the names of the files in directory `dir`, sorted.
pub fn names(dir: &Path) -> Result<Vec<String>, StoreError> {
    let read = || -> io::Result<Vec<String>> {
        #[cfg(madsim)]
        sim_files::attempt(FileOperation::Open, dir)?;
        let mut names = vec![];
        for file in fs::read_dir(dir)? {
            names.extend(file?.file_name().into_string().ok());
        }
        names.sort();
        Ok(names)
    };
    read().context(FileSnafu { what: "listing", path: dir })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_write_back_bounds_the_data_in_flight_even_when_boosted() {
        for (throttle, bound) in [
            (IoThrottle::new(), WRITE_BACK_BYTES),
            (IoThrottle::unlimited(), WRITE_BACK_WINDOW_BYTES),
        ] {
            let mut started = 0;
            let mut finished = 0;
            let mut peak = 0;
            let write = |offset, wait| {
                started = u64::max(started, offset + WRITE_BACK_BYTES);
                peak = u64::max(peak, started - finished);
                finished += if wait && offset == finished { WRITE_BACK_BYTES } else { 0 };
                Ok(())
            };
            write_back_with(0..8 << 20, &throttle, write).unwrap();
            assert_eq!((started, peak), (8 << 20, bound));
        }
    }

    #[test]
    fn storage_rewrite_keeps_the_contents_and_the_holes() {
        use std::os::unix::fs::MetadataExt;

        let file = tempfile::NamedTempFile::new().unwrap();
        let data: Vec<u8> = (0..WRITE_BACK_BYTES + 5).map(|at| (at % 251) as u8).collect();
        file.as_file().set_len(8 << 20).unwrap();
        for offset in [0, 4 << 20] {
            file.as_file().write_all_at(&data, offset).unwrap();
        }
        file.as_file().sync_all().unwrap();
        let before = fs::read(file.path()).unwrap();
        let blocks = file.as_file().metadata().unwrap().blocks();

        rewrite_if_present(file.path()).unwrap();
        assert!(fs::read(file.path()).unwrap() == before);
        assert_eq!(file.as_file().metadata().unwrap().blocks(), blocks);
        rewrite_if_present(&with_suffix(file.path(), "-missing")).unwrap();
    }

    #[test]
    fn storage_growing_file_writes_back_only_new_chunks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let chunk = WRITE_BACK_BYTES;
        file.as_file().set_len(chunk).unwrap();
        let mut growing = GrowingFile::open(file.path()).unwrap();
        for (length, written) in
            [(2 * chunk - 1, 0), (3 * chunk, 2 * chunk), (3 * chunk, 0), (0, 0)]
        {
            file.as_file().set_len(length).unwrap();
            growing.checked_at -= WRITE_BACK_CHECK_INTERVAL;
            assert_eq!(growing.write_back(&IoThrottle::unlimited()).unwrap(), written);
        }
    }
}
