//! Copies a state file, for a snapshot or a vacuum.
//!
//! Guarantees that the copy is throttled and written back as it grows, so that syncing the Raft log
//! never waits for the entire copy to be written. Out of scope: renaming the copy, and deleting it
//! after an error.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rusqlite::Connection;
use snafu::ResultExt;

use crate::error::{FileSnafu, StoreError, state_error};
use crate::files::{self, GrowingFile};
use crate::limits::PROGRESS_INSTRUCTIONS;
use crate::throttle::{IoThrottle, Yielder};

/// Durably copies `db` to the new file `path`, in key order and without free pages. This reads, and
/// therefore validates, every page in use. Fails early if `is_interrupted` returns true.
pub fn copy(
    db: &mut Connection,
    path: &Path,
    throttle: &IoThrottle,
    is_interrupted: impl Fn() -> bool + Send + 'static,
) -> Result<(), StoreError> {
    let context = FileSnafu { what: "writing", path };
    // SQLite accepts an empty file as the target. The file permissions match SQLite's default.
    let file = File::options().write(true).create_new(true).mode(0o644).open(path);
    let file = file.context(context)?;
    // Linux reports a write-back error once per open file description. The progress handler can
    // therefore ignore errors on its own handle, because syncing `file` will still report them.
    let mut growing = GrowingFile::open(path).context(context)?;
    let throttle = throttle.clone();
    let mut yielder = Yielder::new();
    let handler = move || {
        yielder.yield_if_due();
        if let Ok(bytes @ 1..) = growing.write_back(&throttle) {
            throttle.acquire(bytes);
        }
        is_interrupted()
    };
    db.progress_handler(PROGRESS_INSTRUCTIONS, Some(handler))
        .map_err(state_error("copying", path))?;
    let copied = db.execute("VACUUM INTO ?1", [path.to_string_lossy()]);
    let removed = db.progress_handler(0, None::<fn() -> bool>);
    copied.and(removed).map_err(state_error("copying", path))?;
    file.sync_data().context(context)?;
    files::sync(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_interrupted_copy_leaves_the_connection_usable() {
        let dir = tempfile::tempdir().unwrap();
        let throttle = IoThrottle::new();
        let mut db = Connection::open(dir.path().join("state")).unwrap();
        db.execute_batch("CREATE TABLE kv (value)").unwrap();
        db.execute_batch(&"INSERT INTO kv VALUES (zeroblob(100000));".repeat(50)).unwrap();
        let total = |db: &Connection| {
            db.query_row("SELECT sum(length(value)) FROM kv", [], |row| row.get(0))
        };
        copy(&mut db, &dir.path().join("partial"), &throttle, || true).unwrap_err();
        assert_eq!(total(&db), Ok(5_000_000));
        copy(&mut db, &dir.path().join("copy"), &throttle, || false).unwrap();
        assert_eq!(total(&Connection::open(dir.path().join("copy")).unwrap()), Ok(5_000_000));
    }
}
