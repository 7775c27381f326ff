//! The directory that holds a log's files.
//!
//! ```text
//! 00000007.redb   a sealed segment
//! 00000009.redb   the active segment, which has the highest number
//! next.tmp        a segment that is being created
//! journal         the latest entries; removed on clean shutdown
//! ```
//!
//! Guarantees that directory entries are durable after [`LogDirectory::sync`]. Out of scope: file
//! contents. The directory is a trait so that tests can simulate a power failure at each step.

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Builder, Database, DatabaseError, ReadOnlyDatabase, StorageBackend};

use crate::files;

pub const JOURNAL: &str = "journal";
pub const NEXT_SEGMENT: &str = "next.tmp";

/// The files of one Raft log.
pub trait LogDirectory: Send + Sync + 'static {
    /// Returns the directory's path, for error messages and metrics.
    fn path(&self) -> &Path;

    /// Returns the names of all files.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Opens a plain file, creating it if necessary.
    fn open_file(&self, name: &str) -> io::Result<Box<dyn StorageBackend>>;

    /// Opens a database for writing, creating it if necessary.
    fn open(&self, name: &str, with: &Builder) -> Result<Database, DatabaseError>;

    /// Opens an existing database for reading.
    fn view(&self, name: &str, with: &Builder) -> Result<ReadOnlyDatabase, DatabaseError>;

    /// Writes an existing database to disk again, including any pages that a failed sync has left
    /// only in the page cache. Does nothing if the database is open.
    fn rewrite(&self, name: &str) -> io::Result<()>;

    /// Renames a file, which may be open.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creations, renames and deletions durable.
    fn sync(&self) -> io::Result<()>;
}

/// A directory in the file system.
pub struct LogFiles(pub PathBuf);

impl LogDirectory for LogFiles {
    fn path(&self) -> &Path {
        &self.0
    }

    fn names(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.0)?.map(|file| Ok(file?.file_name().to_string_lossy().into())).collect()
    }

    fn open_file(&self, name: &str) -> io::Result<Box<dyn StorageBackend>> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        Ok(Box::new(FileBackend::new(options.open(self.0.join(name))?)))
    }

    fn open(&self, name: &str, with: &Builder) -> Result<Database, DatabaseError> {
        with.create(self.0.join(name))
    }

    fn view(&self, name: &str, with: &Builder) -> Result<ReadOnlyDatabase, DatabaseError> {
        with.open_read_only(self.0.join(name))
    }

    fn rewrite(&self, name: &str) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(self.0.join(name))?;
        let lock = FileBackend::new(file.try_clone()?);
        // The caller reports the conflict when it opens the database. Like redb, this continues on
        // a file system that has no locks.
        if let Ok(false) = lock.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
            return Ok(());
        }
        let rewritten = files::rewrite(&file);
        // A child process that is being started may share the descriptor, and would keep the lock.
        // If this fails, closing the file releases it.
        let _ = lock.close();
        rewritten
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }
}

pub fn segment_name(number: u64) -> String {
    format!("{number:08}.redb")
}

/// The inverse of [`segment_name`]. Returns `None` for any other file.
pub fn segment_number(name: &str) -> Option<u64> {
    name.strip_suffix(".redb")?.parse().ok().filter(|number| segment_name(*number) == name)
}
