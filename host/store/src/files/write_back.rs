//! Incremental write-back of unsynced file data.
//!
//! A single 64 MiB sync occupies the disk for up to a second and blocks Raft log writes. Guarantees
//! that data is written [`WRITE_BACK_BYTES`] at a time, with pauses if throttled. A boost stops
//! this, since one sync of the remainder is faster. Durability still requires a sync. Uses
//! sync_file_range(2), and does nothing on systems other than Linux.

use std::fs::File;
use std::io;
use std::os::fd::RawFd;

/// Writes the dirty pages of `file` to disk.
#[cfg(all(target_os = "linux", not(madsim)))]
pub fn write_back(file: &File) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    use crate::limits::WRITE_BACK_BYTES;

    let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let bytes = file.metadata()?.len();
    for at in (0..bytes).step_by(WRITE_BACK_BYTES).take_while(|_| !super::is_boosted()) {
        // SAFETY: the call takes only integers, and `file` keeps the descriptor open.
        let result = unsafe {
            libc::sync_file_range(file.as_raw_fd(), at as _, WRITE_BACK_BYTES as _, flags)
        };
        if result != 0 {
            let error = io::Error::last_os_error();
            // Some sandboxes do not support this call.
            return if error.kind() == io::ErrorKind::Unsupported { Ok(()) } else { Err(error) };
        }
        super::throttle();
    }
    Ok(())
}

/// Does nothing.
#[cfg(not(all(target_os = "linux", not(madsim))))]
pub fn write_back(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Records that this thread is writing `bytes` to `file`. Throttled work starts write-back every
/// [`WRITE_BACK_BYTES`]. It runs for seconds, and a sync by another thread or the kernel would
/// otherwise write all its dirty pages in one burst.
#[cfg(all(target_os = "linux", not(madsim)))]
pub fn write_behind(file: RawFd, bytes: usize) {
    thread_local! {
        static WRITTEN: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
    }
    let written = WRITTEN.get() + bytes;
    WRITTEN.set(written % crate::limits::WRITE_BACK_BYTES);
    if written >= crate::limits::WRITE_BACK_BYTES && super::throttle::may_rest() {
        // SAFETY: the call takes only integers. It does not wait, so the next sync still reports
        // any disk error.
        unsafe { libc::sync_file_range(file, 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    }
}

/// Does nothing.
#[cfg(not(all(target_os = "linux", not(madsim))))]
pub fn write_behind(_file: RawFd, _bytes: usize) {}
