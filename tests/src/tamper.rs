//! Modifies a node's files without its knowledge.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags};

/// Returns the files in `dir` whose names match `pattern`, which has one `*`, in order.
pub fn files(dir: &Path, pattern: &str) -> Vec<PathBuf> {
    let (prefix, suffix) = pattern.split_once('*').unwrap();
    let names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let names = names.filter(|name| name.starts_with(prefix) && name.ends_with(suffix));
    let mut paths = Vec::from_iter(names.map(|name| dir.join(name)));
    paths.sort();
    paths
}

/// Returns the state file in a replica's directory.
pub fn state_file(dir: &Path) -> PathBuf {
    files(dir, "state-*.db").remove(0)
}

/// Opens a state file. Writes get valid checksums, so the node cannot detect them.
pub fn connect(path: &Path) -> Connection {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE;
    Connection::open_with_flags_and_vfs(path, flags, aspen_store::checksum_vfs()).unwrap()
}

/// Flips the last bit of every occurrence of `text`. The file may be in use.
pub fn flip(path: &Path, text: &str) {
    let bytes = fs::read(path).unwrap();
    let found = (0..bytes.len()).filter(|at| bytes[..=*at].ends_with(text.as_bytes()));
    let found = Vec::from_iter(found);
    assert!(!found.is_empty(), "{text} is not in {}", path.display());
    found.into_iter().for_each(|at| overwrite(path, at, &[bytes[at] ^ 1]));
}

/// Writes `bytes` at an offset. The file may be in use.
pub fn overwrite(path: &Path, at: usize, bytes: &[u8]) {
    File::options().write(true).open(path).unwrap().write_all_at(bytes, at as u64).unwrap();
}
