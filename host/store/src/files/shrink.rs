//! Giving the room of a large file back, piece by piece.
//!
//! Deleting a file frees all its pages and blocks at once, and a sync of another file waits meanwhile: 10 to 15 ms for 128 MiB
//! on ext4. So the file is held open while it is deleted, and is shortened then. Promises that a [`DoomedFile`] stays whole
//! while it has a name, or anybody has it open; [`shorten`] itself checks nothing.
//! Other systems than Linux free a deleted file at once.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::pace::{PacedWork, is_hurried, pace};
use crate::limits::SHRINK_BYTES;

/// A file that is about to be deleted or replaced. Its room comes back when this is dropped, at the latest.
pub struct DoomedFile(Option<File>);

impl DoomedFile {
    /// Holds the file in `path`, if it can be opened.
    pub fn hold(path: &Path) -> Self {
        Self(File::options().write(true).open(path).ok())
    }

    /// Shortens the file if it is deleted by now, with rests, until somebody hurries.
    pub fn shrink(self) {
        let is_unused = |file: &File| {
            file.metadata().is_ok_and(|found| found.nlink() == 0) && is_only_opener(file)
        };
        // After an error the close frees the rest.
        let _ = self.0.filter(is_unused).map(|file| shorten(&file));
    }
}

/// Calls `delete`, which deletes these files. Then a thread of its own shrinks the large ones.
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
        // Without the thread the room comes back at once.
        let _ = thread.spawn(|| doomed.into_iter().for_each(DoomedFile::shrink));
    }
    Ok(())
}

/// Cuts piece after piece off the end of a file, with rests, until one piece is left or somebody hurries.
pub fn shorten(file: &File) -> io::Result<()> {
    let (mut bytes, _paced) = (file.metadata()?.len(), PacedWork::begin());
    while bytes > SHRINK_BYTES {
        bytes -= SHRINK_BYTES;
        file.set_len(bytes)?;
        if is_hurried() {
            break;
        }
        pace();
    }
    Ok(())
}

/// Returns true if no other descriptor of any process has the file open: only then Linux grants a write lease (fcntl(2)).
#[cfg(all(target_os = "linux", not(madsim)))]
fn is_only_opener(file: &File) -> bool {
    use std::os::fd::AsRawFd;

    /// Of `asm-generic/fcntl.h`; the crate libc has it for few targets.
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: the calls take numbers alone, and `file` keeps the descriptor open.
    let control = |command, number: libc::c_int| unsafe {
        libc::fcntl(file.as_raw_fd(), command, number) == 0
    };
    // An open during the lease sends a signal. The usual one ends a process; this one is ignored.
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
        // A copy of the descriptor is no other opener.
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
