//! The names of a shard's state files.
//!
//! State files are numbered, and the highest number is current. A single rename therefore activates
//! a new state, and an old state's WAL can never be mistaken for the new one's.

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

    /// Returns this file's successor.
    pub fn next(&self) -> Self {
        Self::new(self.dir(), self.number + 1)
    }
}

/// Returns the state file with the highest number. Older ones, and unfinished ones, are deleted.
pub fn newest(dir: &Path) -> Result<Option<StateFile>, StoreError> {
    let names = files::names(dir)?;
    let numbers = numbers(&names);
    let highest = numbers.iter().copied().max();
    for number in numbers.into_iter().filter(|number| Some(*number) != highest) {
        files::remove_database(&StateFile::new(dir, number).path)?;
    }
    for name in names.iter().filter(|name| name.contains(".db.new")) {
        files::remove(&dir.join(name))?;
    }
    Ok(highest.map(|number| StateFile::new(dir, number)))
}

/// Like [`newest`], but does not delete any files.
pub fn find_newest(dir: &Path) -> Result<Option<StateFile>, StoreError> {
    let highest = numbers(&files::names(dir)?).into_iter().max();
    Ok(highest.map(|number| StateFile::new(dir, number)))
}

fn numbers(names: &[String]) -> Vec<u64> {
    let number = |name: &String| name.strip_prefix("state-")?.strip_suffix(".db")?.parse().ok();
    names.iter().filter_map(number).collect()
}
