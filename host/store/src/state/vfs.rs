//! A SQLite VFS shim that adds a checksum to every page of a database and its write-ahead log.
//!
//! ```text
//! on disk     | content 4088 | SeaHash of the content XOR the file offset, 8, little-endian |
//! in memory   | content 4088 | zeros                                                        |
//! ```
//!
//! Guarantees that SQLite never sees a modified, zeroed, truncated or misplaced page: the read
//! fails with `SQLITE_CORRUPT`. The checksum is zero in memory because SQLite computes a WAL
//! frame's own checksum before it writes the page. Out of scope: a lost write, which leaves an
//! older valid page. See `docs/design/page-checksums.md`.

#![allow(unsafe_code, reason = "implements SQLite's VFS interface")]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::Once;
use std::{ptr, slice};

use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};

#[cfg(madsim)]
use crate::files::sim_files::{self, FileOperation};

pub const PAGE_BYTES: usize = 4096;

/// The reserved space at the end of each page ("Database File Format", section 1.3.4).
pub const CHECKSUM_BYTES: usize = 8;

const CONTENT_BYTES: usize = PAGE_BYTES - CHECKSUM_BYTES;
const DATABASE_HEADER_BYTES: usize = 100;
const FRAME_HEADER_BYTES: usize = 24;
const NAME: &CStr = c"aspen-checksums";

/// A copy of the default VFS with another `xOpen`.
#[repr(C)]
struct Vfs {
    vfs: sqlite3_vfs,
    base: *mut sqlite3_vfs,
}

/// Follows the default VFS's file in memory. That file's `pMethods` points here.
#[repr(C)]
struct Shim {
    methods: sqlite3_io_methods,
    base: sqlite3_io_methods,
    /// Valid until the file is closed.
    name: *const c_char,
    is_wal: bool,
}

/// Registers the VFS and returns its name. The process's default VFS does not change.
pub fn checksum_vfs() -> &'static str {
    static REGISTER: Once = Once::new();
    // SAFETY: both VFS objects live until the process exits. If registration fails, opening a
    // database reports that the VFS is unknown.
    REGISTER.call_once(|| unsafe {
        let base = ffi::sqlite3_vfs_find(c"unix".as_ptr());
        let Some(&default) = base.as_ref() else { return };
        let vfs = sqlite3_vfs {
            szOsFile: (shim_offset(&default) + size_of::<Shim>()) as c_int,
            pNext: ptr::null_mut(),
            zName: NAME.as_ptr(),
            xOpen: Some(open),
            ..default
        };
        ffi::sqlite3_vfs_register(Box::into_raw(Box::new(Vfs { vfs, base })).cast(), 0);
    });
    NAME.to_str().expect("the name is ASCII")
}

fn shim_offset(base: &sqlite3_vfs) -> usize {
    (base.szOsFile as usize).next_multiple_of(align_of::<Shim>())
}

fn checksum(content: &[u8], offset: i64) -> [u8; CHECKSUM_BYTES] {
    (seahash::hash(content) ^ offset.cast_unsigned()).to_le_bytes()
}

/// Returns true, and clears the checksum, if it is correct.
fn verify(page: &mut [u8], offset: i64) -> bool {
    let (content, stored) = page.split_at_mut(CONTENT_BYTES);
    let is_valid = *stored == checksum(content, offset);
    if is_valid {
        stored.fill(0);
    }
    is_valid
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: `vfs` was registered above, so `file` has space for a shim. A successful open sets
    // `pMethods`.
    unsafe {
        let default = (*vfs.cast::<Vfs>()).base;
        let Some(open) = (*default).xOpen else { return ffi::SQLITE_MISUSE };
        #[cfg(madsim)]
        if is_failing(FileOperation::Open, name) {
            (*file).pMethods = ptr::null();
            return ffi::SQLITE_CANTOPEN;
        }
        let code = open(default, name, file, flags, out_flags);
        let is_wal = flags & ffi::SQLITE_OPEN_WAL != 0;
        let has_pages = is_wal || flags & ffi::SQLITE_OPEN_MAIN_DB != 0;
        if code == ffi::SQLITE_OK && has_pages && !name.is_null() {
            let base = *(*file).pMethods;
            let methods = sqlite3_io_methods {
                // Version 3 would allow memory-mapped reads.
                iVersion: base.iVersion.min(2),
                xRead: Some(read),
                xWrite: Some(write),
                xDeviceCharacteristics: Some(characteristics),
                ..base
            };
            let shim = file.byte_add(shim_offset(&*default)).cast::<Shim>();
            shim.write(Shim { methods, base, name, is_wal });
            (*file).pMethods = shim.cast();
        }
        code
    }
}

unsafe extern "C" fn read(file: *mut sqlite3_file, to: *mut c_void, size: c_int, at: i64) -> c_int {
    // SAFETY: only a shim's methods refer to this function.
    let shim = unsafe { &*(*file).pMethods.cast::<Shim>() };
    // SAFETY: these are SQLite's own arguments.
    let code = shim.base.xRead.map_or(ffi::SQLITE_MISUSE, |it| unsafe { it(file, to, size, at) });
    // SAFETY: SQLite keeps the name until the file is closed.
    #[cfg(madsim)]
    let code = match unsafe { is_failing(FileOperation::Read, shim.name) } {
        true => ffi::SQLITE_IOERR_CORRUPTFS,
        false => code,
    };
    if code == ffi::SQLITE_IOERR_CORRUPTFS {
        // This stands for EIO. SQLite would report it as a malformed database, which is permanent.
        return ffi::SQLITE_IOERR_READ;
    }
    if code != ffi::SQLITE_OK && code != ffi::SQLITE_IOERR_SHORT_READ {
        return code;
    }
    // SAFETY: even a short read initializes the whole buffer.
    let bytes = unsafe { slice::from_raw_parts_mut(to.cast::<u8>(), size as usize) };
    match bytes.len() {
        // SQLite verifies the WAL's headers, and reads the database's again as part of page 1.
        ..=DATABASE_HEADER_BYTES => code,
        PAGE_BYTES if verify(bytes, at) => code,
        // Recovery reads whole frames, and treats an invalid one as the end of the log.
        length if shim.is_wal && length == FRAME_HEADER_BYTES + PAGE_BYTES => {
            verify(&mut bytes[FRAME_HEADER_BYTES..], at + FRAME_HEADER_BYTES as i64);
            code
        }
        _ => {
            // SAFETY: SQLite keeps the name until the file is closed.
            let name = unsafe { CStr::from_ptr(shim.name) }.to_string_lossy();
            tracing::warn!("page checksum mismatch in {name} at offset {at}");
            ffi::SQLITE_CORRUPT
        }
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    from: *const c_void,
    size: c_int,
    at: i64,
) -> c_int {
    // SAFETY: only a shim's methods refer to this function.
    let shim = unsafe { &*(*file).pMethods.cast::<Shim>() };
    // SAFETY: SQLite keeps the name until the file is closed.
    #[cfg(madsim)]
    if unsafe { is_failing(FileOperation::Write, shim.name) } {
        return ffi::SQLITE_IOERR_WRITE;
    }
    // SAFETY: SQLite passes a buffer of this size.
    let mut bytes = unsafe { slice::from_raw_parts(from.cast::<u8>(), size as usize) };
    let mut page = [0; PAGE_BYTES];
    if !shim.is_wal || bytes.len() > DATABASE_HEADER_BYTES {
        // A checksum must never overwrite data.
        if bytes.get(CONTENT_BYTES..) != Some(&[0; CHECKSUM_BYTES]) {
            return ffi::SQLITE_IOERR_WRITE;
        }
        page.copy_from_slice(bytes);
        page[CONTENT_BYTES..].copy_from_slice(&checksum(&bytes[..CONTENT_BYTES], at));
        bytes = &page;
    }
    let Some(write) = shim.base.xWrite else { return ffi::SQLITE_MISUSE };
    // SAFETY: `bytes` has the size that SQLite passed.
    unsafe { write(file, bytes.as_ptr().cast(), size, at) }
}

/// Makes SQLite read overflow pages in full, so that they can be verified.
unsafe extern "C" fn characteristics(file: *mut sqlite3_file) -> c_int {
    // SAFETY: only a shim's methods refer to this function.
    unsafe {
        let base = (*(*file).pMethods.cast::<Shim>()).base.xDeviceCharacteristics;
        base.map_or(0, |it| it(file)) & !ffi::SQLITE_IOCAP_SUBPAGE_READ
    }
}

/// Returns true if the simulator fails an operation on the file `name`, which is null or a string.
#[cfg(madsim)]
unsafe fn is_failing(operation: FileOperation, name: *const c_char) -> bool {
    if name.is_null() {
        return false;
    }
    // SAFETY: see above.
    let path = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    sim_files::attempt(operation, std::path::Path::new(&*path)).is_err()
}
