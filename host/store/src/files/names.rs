//! Helpers for directory listings and SQLite auxiliary file names.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use snafu::ResultExt;

use crate::error::{FileSnafu, StoreError};

/// Appends `suffix` to the file name, as SQLite does for its auxiliary files.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Returns the names of the files in directory `dir`, sorted.
pub fn names(dir: &Path) -> Result<Vec<String>, StoreError> {
    let read = || -> io::Result<Vec<String>> {
        let mut names = vec![];
        for file in fs::read_dir(dir)? {
            names.extend(file?.file_name().into_string().ok());
        }
        names.sort();
        Ok(names)
    };
    read().context(FileSnafu { what: "listing", path: dir })
}
