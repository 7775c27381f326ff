//! The names of a shard's state files.
//!
//! State files are numbered, and the file with the highest number is the current one. A single
//! rename therefore activates a new state, and an old state's WAL can never be mistaken for the new
//! state's WAL.

use std::path::{Path, PathBuf};

use crate::error::StoreError;
use crate::files;

/// A state file and its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateFile {
    pub number: u64,
    pub path: PathBuf,
}

impl StateFile {
    /// Returns state file `number` in directory `dir`.
    pub fn new(dir: &Path, number: u64) -> Self {
        Self { number, path: dir.join(format!("state-{number}.db")) }
    }

    /// Returns the directory of the file.
    pub fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new(""))
    }

    /// Returns the temporary name under which this file is created, and deletes any earlier
    /// attempt.
    pub fn temporary(&self) -> Result<Self, StoreError> {
        let path = files::with_suffix(&self.path, ".new");
        files::remove_database(&path)?;
        files::remove(&files::with_suffix(&self.path, files::CHECKPOINT_SUFFIX))?;
        Ok(Self { path, ..*self })
    }

    /// Returns this file's successor.
    pub fn next(&self) -> Self {
        Self::new(self.dir(), self.number + 1)
    }
}

/// Returns the state file with the highest number. Older and unfinished ones are deleted, as is a
/// WAL without a database, which SQLite would otherwise apply to a new file of the same name.
pub fn newest(dir: &Path) -> Result<Option<StateFile>, StoreError> {
    let names = files::names(dir)?;
    let highest = numbers(&names, ".db").max();
    let all = numbers(&names, ".db").chain(numbers(&names, ".db-wal"));
    for number in all.filter(|number| Some(*number) != highest) {
        files::remove_database(&StateFile::new(dir, number).path)?;
        files::sync(dir)?;
    }
    for name in names.iter().filter(|name| name.contains(".db.new")) {
        files::remove(&dir.join(name))?;
    }
    Ok(highest.map(|number| StateFile::new(dir, number)))
}

/// Like [`newest`], but does not delete any files.
pub fn find_newest(dir: &Path) -> Result<Option<StateFile>, StoreError> {
    let highest = numbers(&files::names(dir)?, ".db").max();
    Ok(highest.map(|number| StateFile::new(dir, number)))
}

fn numbers(names: &[String], suffix: &str) -> impl Iterator<Item = u64> {
    names.iter().filter_map(move |it| it.strip_prefix("state-")?.strip_suffix(suffix)?.parse().ok())
}
