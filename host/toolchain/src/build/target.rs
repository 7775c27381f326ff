//! Cargo's target directory, in which several crates may be built.
//!
//! Guarantees that the same source yields the same component and hash in any directory: compiler
//! flags keep local paths out of panic messages. Crates built in one target directory share
//! registry crates, and also the standard library if it is built from source. Cargo would rebuild
//! the shared crates whenever the flags changed, so the flags refer to a file that holds the
//! workspace path instead of containing the path itself. Workspace crates are not shared, because
//! cargo identifies them by name and timestamp and could mistakenly reuse another workspace's
//! artifacts.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::{env, io};

/// The file that holds the workspace-specific compiler flag.
const FILE: &str = "aspen-workspace";

/// A target directory, locked until dropped because concurrent builds may produce modules with the
/// same name.
pub(super) struct TargetDirectory {
    pub path: PathBuf,
    _lock: File,
}

impl TargetDirectory {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        // Cargo runs in the crate's directory, where a relative path would resolve differently.
        let path = path.canonicalize()?;
        let lock = File::create(path.join("aspen-lock"))?;
        lock.lock()?;
        Ok(Self { path, _lock: lock })
    }

    /// Returns true if the directory was last used for the workspace in `root`.
    pub(super) fn is_of(&self, root: &Path) -> bool {
        fs::read_to_string(self.path.join(FILE)).is_ok_and(|flag| flag == renamed(root, "."))
    }

    /// Assigns the directory to the workspace in `root`.
    pub(super) fn claim_for(&self, root: &Path) -> io::Result<()> {
        fs::write(self.path.join(FILE), renamed(root, "."))
    }

    /// Returns the compiler flags for all crates.
    pub(super) fn flags(&self) -> Vec<String> {
        let home = env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| env::home_dir().map(|home| home.join(".cargo")));
        let mut flags = vec![format!("@{}", self.path.join(FILE).display())];
        flags.extend(home.map(|home| renamed(&home, "cargo")));
        flags.push(renamed(&self.path, "target"));
        flags
    }
}

fn renamed(from: &Path, to: &str) -> String {
    format!("--remap-path-prefix={}={to}", from.display())
}
