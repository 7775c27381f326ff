//! A log's files: the database, the journal, and a compaction copy.
//!
//! Guarantees that directory entries are durable when these functions return. Out of scope: file
//! contents (`writer.rs`, `copier.rs`). This is a trait so that tests can simulate a power failure
//! at each step.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Builder, Database, DatabaseError};

use super::journal::JournalFile;
use crate::error::{StoreError, chain};
use crate::files;

/// The files of one log.
pub trait LogDirectory: Send + Sync + 'static {
    /// Opens the log, creating it if necessary.
    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError>;

    /// Opens the journal, creating an empty file if necessary.
    fn open_journal(&self) -> Result<JournalFile, DatabaseError>;

    /// Deletes the journal of a log that is closed.
    fn remove_journal(&self) -> Result<(), StoreError>;

    /// Creates an empty copy, replacing any previous one.
    fn create_copy(&self, builder: &Builder) -> Result<Database, DatabaseError>;

    /// Renames the copy over the log. After an error, the next startup may find either file.
    fn publish_copy(&self) -> Result<(), StoreError>;

    /// Deletes the copy, if one exists.
    fn remove_copy(&self) -> Result<(), StoreError>;

    /// Returns the log's disk usage in bytes.
    fn disk_bytes(&self) -> u64;
}

/// A log file at this path, with the journal and copy in the same directory.
pub struct LogFile(pub PathBuf);

/// Returns a file's disk usage in bytes, excluding the holes in redb's sparse files.
pub fn disk_bytes(path: &Path) -> u64 {
    // This is only a metric, so ignore errors.
    std::fs::metadata(path).map_or(0, |file| file.blocks() * 512)
}

impl LogFile {
    fn journal(&self) -> PathBuf {
        self.0.with_extension("journal")
    }

    fn copy(&self) -> PathBuf {
        files::with_suffix(&self.0, ".new")
    }
}

impl LogDirectory for LogFile {
    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        let is_new = !self.0.exists();
        let log = builder.create(&self.0)?;
        if is_new {
            files::sync_directory(&self.0).map_err(as_io)?;
        }
        Ok(log)
    }

    fn open_journal(&self) -> Result<JournalFile, DatabaseError> {
        let path = self.journal();
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)?;
        files::sync_directory(&path).map_err(as_io)?;
        Ok(Box::new(FileBackend::new(file)))
    }

    fn remove_journal(&self) -> Result<(), StoreError> {
        files::remove(&self.journal())
    }

    fn create_copy(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        self.remove_copy().map_err(as_io)?;
        // A copy is made when less than half of the file is in use.
        if !files::has_capacity(&self.0, self.disk_bytes() / 2) {
            return Err(DatabaseError::Storage(io::Error::from(io::ErrorKind::StorageFull).into()));
        }
        let copy = builder.create(self.copy())?;
        // The copy holds the same data as the log, so it gets the same permissions.
        std::fs::set_permissions(self.copy(), std::fs::metadata(&self.0)?.permissions())?;
        files::sync(&self.copy()).map_err(as_io)?;
        Ok(copy)
    }

    fn publish_copy(&self) -> Result<(), StoreError> {
        files::publish(&self.copy(), &self.0)
    }

    fn remove_copy(&self) -> Result<(), StoreError> {
        files::remove(&self.copy())
    }

    fn disk_bytes(&self) -> u64 {
        disk_bytes(&self.0)
    }
}

fn as_io(error: StoreError) -> io::Error {
    io::Error::other(chain(&error))
}
