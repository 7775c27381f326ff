//! Sending a file that was written without a sync to its disk, piece by piece.
//!
//! One sync of 64 MiB keeps a disk busy for up to a second, and every write of the Raft log waits behind it. Promises that
//! the disk gets [`WRITE_BACK_BYTES`] at a time, with rests if the work is paced, until somebody hurries: one sync of the rest is faster.
//! Makes nothing durable: a sync follows. Source: sync_file_range(2); other systems than Linux skip this.

use std::fs::File;
use std::io;
use std::os::fd::RawFd;

/// Writes the changed pages of `file` to its disk.
#[cfg(all(target_os = "linux", not(madsim)))]
pub fn write_back(file: &File) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    use crate::limits::WRITE_BACK_BYTES;

    let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let bytes = file.metadata()?.len();
    for at in (0..bytes).step_by(WRITE_BACK_BYTES).take_while(|_| !super::is_hurried()) {
        // SAFETY: the call takes numbers alone, and `file` keeps the descriptor open.
        let result = unsafe {
            libc::sync_file_range(file.as_raw_fd(), at as _, WRITE_BACK_BYTES as _, flags)
        };
        if result != 0 {
            let error = io::Error::last_os_error();
            // Some sandboxes lack the call.
            return if error.kind() == io::ErrorKind::Unsupported { Ok(()) } else { Err(error) };
        }
        super::pace();
    }
    Ok(())
}

/// Does nothing.
#[cfg(not(all(target_os = "linux", not(madsim))))]
pub fn write_back(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Notes that this thread writes `bytes` to `file`. Paced work sends the file's changes on their way after each
/// [`WRITE_BACK_BYTES`]: that work takes seconds, and a sync by another thread or by the system would write them all at once.
#[cfg(all(target_os = "linux", not(madsim)))]
pub fn write_behind(file: RawFd, bytes: usize) {
    thread_local! {
        static WRITTEN: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
    }
    let written = WRITTEN.get() + bytes;
    WRITTEN.set(written % crate::limits::WRITE_BACK_BYTES);
    if written >= crate::limits::WRITE_BACK_BYTES && super::pace::may_rest() {
        // SAFETY: the call takes numbers alone. It does not wait, so the next sync still reports an error of the disk.
        unsafe { libc::sync_file_range(file, 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    }
}

/// Does nothing.
#[cfg(not(all(target_os = "linux", not(madsim))))]
pub fn write_behind(_file: RawFd, _bytes: usize) {}
