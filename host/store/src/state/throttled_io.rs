//! Throttles SQLite's page reads, writes and truncations.
//!
//! A commit can write the whole page cache, and a checkpoint the whole WAL, without calling the
//! progress handler (100 ms for 64 MiB). SQLite's `pread` and `pwrite` are therefore replaced with
//! wrappers that [`throttle`] first. Guarantees that only threads doing throttled work pause, and
//! only before full-page I/O, because SQLite writes single bytes under a lock that readers need.
//! `ftruncate` is also replaced: freeing a 64 MiB WAL in one call stalls every sync on the disk for
//! 30 ms. Source: `xSetSystemCall` in "OS Interface Object" in the SQLite manual. Has no effect
//! where SQLite does not support this.

use std::ffi::{CStr, c_int, c_void};
use std::fs::File;
use std::io;
use std::mem::{ManuallyDrop, transmute};
use std::os::fd::FromRawFd;
use std::os::unix::fs::FileExt;
use std::sync::{Once, OnceLock};

use rusqlite::ffi;

use crate::files::{may_rest, shorten, throttle, write_behind};
use crate::limits::SHRINK_BYTES;

/// pread(2) or pwrite(2), with a 64-bit offset.
type Transfer = unsafe extern "C" fn(c_int, *mut c_void, usize, i64) -> isize;

/// ftruncate(2), with a 64-bit length.
type Truncate = unsafe extern "C" fn(c_int, i64) -> c_int;

/// A type-erased system call, as stored by SQLite.
type SystemCall = unsafe extern "C" fn();

/// The smallest page that SQLite allows.
const PAGE_BYTES_MIN: usize = 512;

/// The header of a write-ahead log ("Database File Format", section 4.1).
const WAL_HEADER_BYTES: usize = 32;

static PREAD: OnceLock<SystemCall> = OnceLock::new();
static PWRITE: OnceLock<SystemCall> = OnceLock::new();
static FTRUNCATE: OnceLock<SystemCall> = OnceLock::new();

/// Replaces the calls for the whole process, once.
pub fn install() {
    static ONCE: Once = Once::new();
    if cfg!(all(target_pointer_width = "64", not(madsim))) {
        // SAFETY: on 64-bit targets SQLite calls them with these types.
        ONCE.call_once(|| unsafe {
            replace(c"pread", &PREAD, transmute::<Transfer, SystemCall>(throttled_pread));
            replace(c"pwrite", &PWRITE, transmute::<Transfer, SystemCall>(throttled_pwrite));
            replace(
                c"ftruncate",
                &FTRUNCATE,
                transmute::<Truncate, SystemCall>(throttled_ftruncate),
            );
        });
    }
}

/// # Safety
/// `throttled` must have the type of the call `name`.
unsafe fn replace(
    name: &CStr,
    original: &OnceLock<SystemCall>,
    throttled: SystemCall,
) -> Option<()> {
    // SAFETY: SQLite's default file system lives as long as the process, and from version 3 on it
    // has the two methods.
    unsafe {
        let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
        let methods = vfs.as_ref().filter(|methods| methods.iVersion >= 3)?;
        original.set(methods.xGetSystemCall?(vfs, name.as_ptr())?).ok()?;
        methods.xSetSystemCall?(vfs, name.as_ptr(), Some(throttled));
    }
    Some(())
}

unsafe extern "C" fn throttled_pread(file: c_int, to: *mut c_void, bytes: usize, at: i64) -> isize {
    if bytes >= PAGE_BYTES_MIN {
        throttle();
    }
    // SAFETY: the original has this type, and the arguments are those that SQLite meant for it.
    unsafe { transmute::<SystemCall, Transfer>(*PREAD.wait())(file, to, bytes, at) }
}

unsafe extern "C" fn throttled_pwrite(
    file: c_int,
    from: *mut c_void,
    bytes: usize,
    at: i64,
) -> isize {
    if bytes >= PAGE_BYTES_MIN {
        write_behind(file, bytes);
        throttle();
    }
    // SAFETY: as above.
    unsafe { transmute::<SystemCall, Transfer>(*PWRITE.wait())(file, from, bytes, at) }
}

/// The WAL is the only file that a state truncates to zero, and only after it is fully and durably
/// checkpointed.
unsafe extern "C" fn throttled_ftruncate(file: c_int, length: i64) -> c_int {
    if length == 0 && may_rest() {
        // SAFETY: SQLite keeps the descriptor open during the call, and it is not closed here.
        let wal = ManuallyDrop::new(unsafe { File::from_raw_fd(file) });
        // After an error the original frees the rest, or reports an error of its own.
        let _ = shorten_wal(&wal);
    }
    // SAFETY: as above.
    unsafe { transmute::<SystemCall, Truncate>(*FTRUNCATE.wait())(file, length) }
}

/// Frees most of an obsolete WAL. The header is durably erased first. Otherwise, after a crash,
/// SQLite would treat the remaining prefix as the whole log and overwrite newer database pages with
/// old ones.
fn shorten_wal(wal: &File) -> io::Result<()> {
    if wal.metadata()?.len() <= SHRINK_BYTES {
        return Ok(());
    }
    wal.write_all_at(&[0; WAL_HEADER_BYTES], 0)?;
    wal.sync_data()?;
    shorten(wal)
}

#[cfg(all(test, target_os = "linux", target_pointer_width = "64", not(madsim)))]
mod tests {
    use super::*;

    /// A future SQLite version may use different calls, which would silently disable throttling.
    #[test]
    fn storage_sqlite_reads_and_writes_through_the_throttled_calls() {
        install();
        let calls = [
            (c"pread", throttled_pread as Transfer as usize),
            (c"pwrite", throttled_pwrite as Transfer as usize),
            (c"ftruncate", throttled_ftruncate as Truncate as usize),
        ];
        for (name, throttled) in calls {
            // SAFETY: as in `replace`.
            let current = unsafe {
                let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
                (*vfs).xGetSystemCall.unwrap()(vfs, name.as_ptr())
            };
            assert_eq!(current.unwrap() as usize, throttled);
        }
    }

    /// The files are copied as a crash leaves them: the log is short, but not yet empty.
    #[test]
    fn storage_crash_while_a_write_ahead_log_is_freed_brings_nothing_old_back() {
        let dir = tempfile::tempdir().unwrap();
        let open = |name: &str| rusqlite::Connection::open(dir.path().join(name)).unwrap();
        let db = open("state");
        db.execute_batch(
            "PRAGMA journal_mode = wal; PRAGMA wal_autocheckpoint = 0;
             CREATE TABLE kv (value); INSERT INTO kv VALUES ('old');
             CREATE TABLE large AS SELECT zeroblob(5000000);
             UPDATE kv SET value = 'new'; PRAGMA wal_checkpoint(FULL);",
        )
        .unwrap();
        for (from, to) in [("state", "crashed"), ("state-wal", "crashed-wal")] {
            std::fs::copy(dir.path().join(from), dir.path().join(to)).unwrap();
        }
        let wal = File::options().write(true).open(dir.path().join("crashed-wal")).unwrap();
        // Other tests in this process may boost the throttle.
        while wal.metadata().unwrap().len() > SHRINK_BYTES {
            shorten_wal(&wal).unwrap();
        }
        assert!(wal.metadata().unwrap().len() > 100_000, "the first commits are still there");
        let value = open("crashed").query_row("SELECT value FROM kv", [], |row| row.get(0));
        assert_eq!(value, Ok("new".to_string()));
    }
}
