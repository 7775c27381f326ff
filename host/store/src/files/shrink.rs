//! Reclaims a large file's space incrementally.
//!
//! Deleting a file frees all its pages and blocks at once, which stalls syncs of other files (10 to
//! 15 ms for 128 MiB on ext4). Instead, the file is held open, unlinked, and then truncated in
//! steps. Guarantees that a [`DoomedFile`] remains intact while it is linked or open elsewhere;
//! [`shorten`] does not check this. On systems other than Linux, the file is freed in one step.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::throttle::{ThrottledWork, is_boosted, throttle};
use crate::limits::SHRINK_BYTES;

/// A file about to be deleted or replaced. Any remaining space is reclaimed on drop.
pub struct DoomedFile(Option<File>);

impl DoomedFile {
    /// Holds the file at `path` open, if possible.
    pub fn hold(path: &Path) -> Self {
        Self(File::options().write(true).open(path).ok())
    }

    /// Truncates the file in throttled steps if it has been unlinked. Stops early on a boost.
    pub fn shrink(self) {
        let is_unused = |file: &File| {
            file.metadata().is_ok_and(|found| found.nlink() == 0) && is_only_opener(file)
        };
        // On error, closing the file frees the remainder.
        let _ = self.0.filter(is_unused).map(|file| shorten(&file));
    }
}

/// Calls `delete` to unlink these files, then shrinks the large ones on a separate thread.
pub fn shrink_after<E>(
    files: &[impl AsRef<Path>],
    delete: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    let is_large = |path: &&Path| path.metadata().is_ok_and(|found| found.len() > SHRINK_BYTES);
    let doomed: Vec<_> =
        files.iter().map(AsRef::as_ref).filter(is_large).map(DoomedFile::hold).collect();
    delete()?;
    if !cfg!(madsim) && !doomed.is_empty() {
        let thread = std::thread::Builder::new().name("aspen-shrink".into());
        // If the thread cannot start, the space is freed immediately.
        let _ = thread.spawn(|| doomed.into_iter().for_each(DoomedFile::shrink));
    }
    Ok(())
}

/// Truncates a file in throttled steps until one chunk remains or a boost begins.
pub fn shorten(file: &File) -> io::Result<()> {
    let (mut bytes, _throttled) = (file.metadata()?.len(), ThrottledWork::begin());
    while bytes > SHRINK_BYTES {
        bytes -= SHRINK_BYTES;
        file.set_len(bytes)?;
        if is_boosted() {
            break;
        }
        throttle();
    }
    Ok(())
}

/// Returns true if the file is not open elsewhere in any process. Linux grants a write lease only
/// in that case (fcntl(2)).
#[cfg(all(target_os = "linux", not(madsim)))]
fn is_only_opener(file: &File) -> bool {
    use std::os::fd::AsRawFd;

    /// From `asm-generic/fcntl.h`. The libc crate defines it for only a few targets.
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: the calls take only integers, and `file` keeps the descriptor open.
    let control = |command, number: libc::c_int| unsafe {
        libc::fcntl(file.as_raw_fd(), command, number) == 0
    };
    // Opening a leased file raises a signal. The default one is fatal, but this one is ignored.
    control(F_SETSIG, libc::SIGURG)
        && control(libc::F_SETLEASE, libc::F_WRLCK)
        && control(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(not(all(target_os = "linux", not(madsim))))]
fn is_only_opener(_file: &File) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn storage_file_shrinks_only_without_a_name_and_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        File::create(&path).unwrap().set_len(3 * SHRINK_BYTES).unwrap();
        // A duplicated descriptor does not count as another open.
        let file = DoomedFile::hold(&path).0.unwrap();
        let shrinks = || {
            DoomedFile(file.try_clone().ok()).shrink();
            file.metadata().unwrap().len() < 3 * SHRINK_BYTES
        };
        assert!(!shrinks(), "it has a name");
        let reader = File::open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        assert!(!shrinks(), "it has a reader");
        drop(reader);
        assert!(shrinks());
    }
}
