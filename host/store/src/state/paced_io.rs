//! Rests between the pages that SQLite reads, writes and frees.
//!
//! A commit writes up to a whole page cache, and a checkpoint a whole write-ahead log, without a call of the progress handler:
//! 100 ms for 64 MiB. So SQLite's `pread` and `pwrite` are replaced by calls that [`pace`] first. Promises that only a thread with
//! paced work rests, and only before a whole page: SQLite writes single bytes under a lock that readers need.
//! `ftruncate` is replaced too: freeing a write-ahead log of 64 MiB at once keeps every sync of the disk waiting for 30 ms.
//! Source: `xSetSystemCall` in "OS Interface Object" of SQLite's manual. Where SQLite does not offer that, nothing changes.

use std::ffi::{CStr, c_int, c_void};
use std::fs::File;
use std::io;
use std::mem::{ManuallyDrop, transmute};
use std::os::fd::FromRawFd;
use std::os::unix::fs::FileExt;
use std::sync::{Once, OnceLock};

use rusqlite::ffi;

use crate::files::{may_rest, pace, shorten, write_behind};
use crate::limits::SHRINK_BYTES;

/// pread(2) or pwrite(2), with an offset of 64 bits.
type Transfer = unsafe extern "C" fn(c_int, *mut c_void, usize, i64) -> isize;

/// ftruncate(2), with a length of 64 bits.
type Truncate = unsafe extern "C" fn(c_int, i64) -> c_int;

/// Any system call, as SQLite keeps it.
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
        // SAFETY: on machines of 64 bits SQLite calls them with these types.
        ONCE.call_once(|| unsafe {
            replace(c"pread", &PREAD, transmute::<Transfer, SystemCall>(paced_pread));
            replace(c"pwrite", &PWRITE, transmute::<Transfer, SystemCall>(paced_pwrite));
            replace(c"ftruncate", &FTRUNCATE, transmute::<Truncate, SystemCall>(paced_ftruncate));
        });
    }
}

/// # Safety
/// `paced` must have the type of the call `name`.
unsafe fn replace(name: &CStr, original: &OnceLock<SystemCall>, paced: SystemCall) -> Option<()> {
    // SAFETY: SQLite's default file system lives as long as the process, and from version 3 on it has the two methods.
    unsafe {
        let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
        let methods = vfs.as_ref().filter(|methods| methods.iVersion >= 3)?;
        original.set(methods.xGetSystemCall?(vfs, name.as_ptr())?).ok()?;
        methods.xSetSystemCall?(vfs, name.as_ptr(), Some(paced));
    }
    Some(())
}

unsafe extern "C" fn paced_pread(file: c_int, to: *mut c_void, bytes: usize, at: i64) -> isize {
    if bytes >= PAGE_BYTES_MIN {
        pace();
    }
    // SAFETY: the original has this type, and the arguments are those that SQLite meant for it.
    unsafe { transmute::<SystemCall, Transfer>(*PREAD.wait())(file, to, bytes, at) }
}

unsafe extern "C" fn paced_pwrite(file: c_int, from: *mut c_void, bytes: usize, at: i64) -> isize {
    if bytes >= PAGE_BYTES_MIN {
        write_behind(file, bytes);
        pace();
    }
    // SAFETY: as above.
    unsafe { transmute::<SystemCall, Transfer>(*PWRITE.wait())(file, from, bytes, at) }
}

/// A state empties no file but its write-ahead log, and that only when the database has all of it, on disk.
unsafe extern "C" fn paced_ftruncate(file: c_int, length: i64) -> c_int {
    if length == 0 && may_rest() {
        // SAFETY: SQLite keeps the descriptor open during the call, and it is not closed here.
        let wal = ManuallyDrop::new(unsafe { File::from_raw_fd(file) });
        // After an error the original frees the rest, or reports an error of its own.
        let _ = shorten_wal(&wal);
    }
    // SAFETY: as above.
    unsafe { transmute::<SystemCall, Truncate>(*FTRUNCATE.wait())(file, length) }
}

/// Frees most of a write-ahead log that is no longer needed. The header goes first, durably: after a crash SQLite would
/// take the first part of the log for all of it, and lay its old pages over the newer ones of the database.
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

    /// A later SQLite may use other calls: then its long work would no longer rest, and nothing else would tell.
    #[test]
    fn storage_sqlite_reads_and_writes_through_the_paced_calls() {
        install();
        let calls = [
            (c"pread", paced_pread as Transfer as usize),
            (c"pwrite", paced_pwrite as Transfer as usize),
            (c"ftruncate", paced_ftruncate as Truncate as usize),
        ];
        for (name, paced) in calls {
            // SAFETY: as in `replace`.
            let current = unsafe {
                let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
                (*vfs).xGetSystemCall.unwrap()(vfs, name.as_ptr())
            };
            assert_eq!(current.unwrap() as usize, paced);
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
        // Other tests of this process may hurry.
        while wal.metadata().unwrap().len() > SHRINK_BYTES {
            shorten_wal(&wal).unwrap();
        }
        assert!(wal.metadata().unwrap().len() > 100_000, "the first commits are still there");
        let value = open("crashed").query_row("SELECT value FROM kv", [], |row| row.get(0));
        assert_eq!(value, Ok("new".to_string()));
    }
}
