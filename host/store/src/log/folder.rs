//! The files of a log: the log, its journal, and a copy that may take its place.
//!
//! Promises that a file has its name on disk when a function of this file returns. Leaves out the content
//! of the files (`writer.rs`, `copier.rs`). A trait, so that tests can cut the power at each step.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use redb::backends::FileBackend;
use redb::{Builder, Database, DatabaseError};

use super::journal::JournalFile;
use crate::error::{StoreError, chain};
use crate::files::{self, DoomedFile};

/// The files of one log.
pub trait LogFolder: Send + Sync + 'static {
    /// Opens the log, and makes it if none exists.
    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError>;

    /// Opens the journal; makes an empty file if none exists.
    fn open_journal(&self) -> Result<JournalFile, DatabaseError>;

    /// Deletes the journal of a log that is closed.
    fn remove_journal(&self) -> Result<(), StoreError>;

    /// Makes an empty copy, in place of an earlier one.
    fn make_copy(&self, builder: &Builder) -> Result<Database, DatabaseError>;

    /// Holds the log's file before a copy replaces it.
    fn hold(&self) -> Option<DoomedFile> {
        None
    }

    /// Gives the copy the name of the log. After an error a start finds the one or the other.
    fn publish_copy(&self) -> Result<(), StoreError>;

    /// Deletes the copy, if one exists.
    fn remove_copy(&self) -> Result<(), StoreError>;

    /// Returns the bytes that the log takes on its disk.
    fn disk_bytes(&self) -> u64;
}

/// The log in the file of this name; the journal and the copy are beside it.
pub struct LogFile(pub PathBuf);

/// Returns the bytes that a file takes on its disk. redb's files have holes, which take nothing.
pub fn disk_bytes(path: &Path) -> u64 {
    // It is only a figure.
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

impl LogFolder for LogFile {
    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        let is_new = !self.0.exists();
        let log = builder.create(&self.0)?;
        if is_new {
            files::sync_folder(&self.0).map_err(as_io)?;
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
        files::sync_folder(&path).map_err(as_io)?;
        Ok(Box::new(FileBackend::new(file)))
    }

    fn remove_journal(&self) -> Result<(), StoreError> {
        files::remove(&self.journal())
    }

    fn make_copy(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        self.remove_copy().map_err(as_io)?;
        // A copy is made when less than half of the file is in use.
        if !files::has_room(&self.0, self.disk_bytes() / 2) {
            return Err(DatabaseError::Storage(io::Error::from(io::ErrorKind::StorageFull).into()));
        }
        let copy = builder.create(self.copy())?;
        // The copy has the same content as the log, and the same readers.
        std::fs::set_permissions(self.copy(), std::fs::metadata(&self.0)?.permissions())?;
        files::sync(&self.copy()).map_err(as_io)?;
        Ok(copy)
    }

    fn hold(&self) -> Option<DoomedFile> {
        Some(DoomedFile::hold(&self.0))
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
