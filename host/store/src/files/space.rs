//! Free space checks, which keep maintenance copies from filling the disk.

use std::path::Path;

use crate::files::directory_of;
use crate::limits::COPY_FREE_BYTES_MIN;

/// Returns true if the disk holding `path` can fit a copy of this size with [`COPY_FREE_BYTES_MIN`]
/// left for other writes. Also returns true if free space cannot be determined.
pub fn has_capacity(path: &Path, bytes: u64) -> bool {
    let space = rustix::fs::statvfs(directory_of(path))
        .map_or(u64::MAX, |disk| disk.f_bavail * disk.f_frsize);
    space >= bytes + COPY_FREE_BYTES_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_copy_needs_space_for_itself_and_more() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let disk = rustix::fs::statvfs(dir.path()).unwrap();
        assert!(!has_capacity(&path, disk.f_blocks * disk.f_frsize));
        assert!(has_capacity(Path::new("/nowhere/at/all"), 1));
    }
}
