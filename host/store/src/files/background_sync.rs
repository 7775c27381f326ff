//! Syncs a large file while SQLite is still writing it.
//!
//! Guarantees that the file is written out incrementally, so that syncing another file never waits
//! for all of it. Out of scope: the last increment, which needs a final [`sync`](super::sync).

use std::path::Path;

use crate::error::StoreError;

/// Runs `work`, which writes the large file `path`, while periodically syncing the file in the
/// background. Sync errors are propagated because the kernel reports them only once. The caller
/// must do a final [`sync`](super::sync).
#[cfg(not(madsim))]
pub fn with_background_sync<T>(path: &Path, work: impl FnOnce() -> T) -> Result<T, StoreError> {
    use std::fs::File;
    use std::io;
    use std::sync::mpsc::{RecvTimeoutError, channel};

    use snafu::ResultExt;

    use crate::error::FileSnafu;
    use crate::limits::FILE_SYNC_INTERVAL;

    let sync = || match File::open(path).and_then(|file| file.sync_data()) {
        // The file does not exist yet.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    };
    let (done, synced) = std::thread::scope(|scope| {
        let (working, ended) = channel::<()>();
        let syncer = scope.spawn(move || {
            let mut synced = Ok(());
            while synced.is_ok()
                && ended.recv_timeout(FILE_SYNC_INTERVAL) == Err(RecvTimeoutError::Timeout)
            {
                synced = sync();
            }
            synced
        });
        let done = work();
        drop(working);
        (done, syncer.join())
    });
    let synced = synced.unwrap_or_else(|_| Err(io::Error::other("the syncing thread panicked")));
    synced.context(FileSnafu { what: "syncing", path })?;
    Ok(done)
}

/// Runs `work` directly, since the simulator has no threads and its files are small.
#[cfg(madsim)]
pub fn with_background_sync<T>(_path: &Path, work: impl FnOnce() -> T) -> Result<T, StoreError> {
    Ok(work())
}
