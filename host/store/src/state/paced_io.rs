//! Rests between the pages that SQLite reads and writes.
//!
//! A commit writes up to a whole page cache, and a checkpoint a whole write-ahead log, without a call of the progress handler:
//! 100 ms for 64 MiB. So SQLite's `pread` and `pwrite` are replaced by calls that [`pace`] first. Promises that only a thread with
//! paced work rests, and only before a whole page: SQLite writes single bytes under a lock that readers need.
//! Source: `xSetSystemCall` in "OS Interface Object" of SQLite's manual. Where SQLite does not offer that, nothing changes.

use std::ffi::{CStr, c_int, c_void};
use std::sync::{Once, OnceLock};

use rusqlite::ffi;

use crate::files::{pace, write_behind};

/// pread(2) or pwrite(2), with an offset of 64 bits.
type Transfer = unsafe extern "C" fn(c_int, *mut c_void, usize, i64) -> isize;

/// Any system call, as SQLite keeps it.
type SystemCall = unsafe extern "C" fn();

/// The smallest page that SQLite allows.
const PAGE_BYTES_MIN: usize = 512;

static PREAD: OnceLock<Transfer> = OnceLock::new();
static PWRITE: OnceLock<Transfer> = OnceLock::new();

/// Replaces the calls for the whole process, once.
pub fn install() {
    static ONCE: Once = Once::new();
    if cfg!(all(target_pointer_width = "64", not(madsim))) {
        ONCE.call_once(|| {
            replace(c"pread", &PREAD, paced_pread);
            replace(c"pwrite", &PWRITE, paced_pwrite);
        });
    }
}

fn replace(name: &CStr, original: &OnceLock<Transfer>, paced: Transfer) -> Option<()> {
    // SAFETY: SQLite's default file system lives as long as the process, and from version 3 on it has the two methods. Its
    // "pread" and "pwrite" have the type `Transfer` on machines of 64 bits.
    unsafe {
        let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
        let methods = vfs.as_ref().filter(|methods| methods.iVersion >= 3)?;
        let found = methods.xGetSystemCall?(vfs, name.as_ptr())?;
        original.set(std::mem::transmute::<SystemCall, Transfer>(found)).ok()?;
        let paced = std::mem::transmute::<Transfer, SystemCall>(paced);
        methods.xSetSystemCall?(vfs, name.as_ptr(), Some(paced));
    }
    Some(())
}

unsafe extern "C" fn paced_pread(file: c_int, to: *mut c_void, bytes: usize, at: i64) -> isize {
    if bytes >= PAGE_BYTES_MIN {
        pace();
    }
    // SAFETY: the arguments are those that SQLite meant for the original.
    unsafe { PREAD.wait()(file, to, bytes, at) }
}

unsafe extern "C" fn paced_pwrite(file: c_int, from: *mut c_void, bytes: usize, at: i64) -> isize {
    if bytes >= PAGE_BYTES_MIN {
        write_behind(file, bytes);
        pace();
    }
    // SAFETY: as above.
    unsafe { PWRITE.wait()(file, from, bytes, at) }
}

#[cfg(all(test, target_os = "linux", target_pointer_width = "64", not(madsim)))]
mod tests {
    use super::*;

    /// A later SQLite may use other calls: then its long work would no longer rest, and nothing else would tell.
    #[test]
    fn storage_sqlite_reads_and_writes_through_the_paced_calls() {
        install();
        for (name, paced) in [(c"pread", paced_pread as Transfer), (c"pwrite", paced_pwrite)] {
            // SAFETY: as in `replace`.
            let current = unsafe {
                let vfs = ffi::sqlite3_vfs_find(std::ptr::null());
                (*vfs).xGetSystemCall.unwrap()(vfs, name.as_ptr())
            };
            assert_eq!(current.unwrap() as usize, paced as usize);
        }
    }
}
