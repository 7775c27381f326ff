//! A disk that a test can fill: a tmpfs of a few megabytes.
//!
//! The disk is unmounted on drop. Requires Linux and root.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A small dedicated file system, unmounted on drop.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a disk on an existing directory, or returns why this is not possible.
    pub fn mount(at: &Path, megabytes: u32) -> Result<SmallDisk, String> {
        let size = format!("size={megabytes}m");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(at);
        match mount.output() {
            Ok(output) if output.status.success() => Ok(SmallDisk(at.to_path_buf())),
            Ok(output) => {
                let errors = String::from_utf8_lossy(&output.stderr);
                Err(format!("cannot mount a tmpfs, which needs root: {}", errors.trim()))
            }
            Err(error) => Err(format!("cannot run `mount`: {error}")),
        }
    }

    /// Changes the capacity.
    pub fn resize(&self, megabytes: u32) {
        let options = format!("remount,size={megabytes}m");
        let status = Command::new("mount").args(["-o", &options]).arg(&self.0).status();
        assert!(status.is_ok_and(|status| status.success()), "the disk cannot be resized");
    }

    /// Uses up all free space with a filler file.
    pub fn fill(&self) {
        let file = File::options().create(true).append(true).open(self.0.join("filler"));
        let mut file = file.expect("an empty file needs no space");
        while file.write_all(&[0; 4096]).is_ok() {}
    }

    /// Frees the space that [`Self::fill`] has used.
    pub fn remove_filler(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("the disk was filled");
    }

    /// Returns the directory where the disk is mounted.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A leftover mount is harmless and shows up in the next run.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
