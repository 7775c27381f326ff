//! Compiled code on disk, one file for each component.
//!
//! Guarantees that code is loaded only if its checksum and file name match. The name is derived
//! from the wasmtime version, profile, engine settings and component. A file that fails these
//! checks is replaced. Compiled code is never accepted from another machine.

use std::hash::{Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{fs, io};

use aspen_core::ids::ComponentHash;
use sha2::{Digest, Sha256};
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::profile::{PROFILE_VERSION, WASMTIME_VERSION};

/// Change the number whenever the instrumentation changes.
const MAGIC: &[u8; 16] = b"aspen compiled 2";
const CHECKSUM_BYTES: usize = 32;

/// Loads a component's compiled code from disk, if it is valid.
pub(super) fn load(engine: &Engine, dir: &Path, hash: &ComponentHash) -> Option<Component> {
    let path = path(engine, dir, hash);
    let bytes = fs::read(&path).ok()?;
    let Some(code) = verify(&bytes) else {
        tracing::warn!(path = %path.display(), "cached code is corrupt; recompiling");
        return None;
    };
    // SAFETY: this node owns the directory, the checksum matches, and the file name shows that this
    // engine produced the code.
    match unsafe { Component::deserialize(engine, code) } {
        Ok(component) => Some(component),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot load cached code");
            None
        }
    }
}

/// Returns the path of a component's compiled code. The file name is derived from every input that
/// affects compilation.
pub(super) fn path(engine: &Engine, dir: &Path, hash: &ComponentHash) -> PathBuf {
    let mut key = KeyHasher(Sha256::new());
    key.write(MAGIC);
    key.write(WASMTIME_VERSION.as_bytes());
    key.write(&PROFILE_VERSION.to_le_bytes());
    engine.precompile_compatibility_hash().hash(&mut key);
    key.write(hash.as_bytes());
    let key = ComponentHash::new(key.0.finalize().into());
    dir.join(format!("{key}.compiled"))
}

/// Caches compiled code on disk. If this fails, the only consequence is that the component must be
/// compiled again later.
pub(crate) fn store(engine: &Engine, dir: &Path, hash: &ComponentHash, code: &[u8]) {
    let path = path(engine, dir, hash);
    if let Err(error) = write(dir, &path, code) {
        tracing::warn!(path = %path.display(), %error, "cannot cache compiled code");
    }
}

/// Writes a file atomically by renaming a temporary file.
fn write(dir: &Path, path: &Path, code: &[u8]) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let part = path.with_extension(format!("{}.part", std::process::id()));
    let checksum = Sha256::digest(code);
    fs::write(&part, [MAGIC, &checksum[..], code].concat())?;
    fs::rename(part, path)
}

/// Verifies a cache file's header and checksum, and returns the compiled code.
fn verify(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, code) = bytes.strip_prefix(MAGIC)?.split_at_checked(CHECKSUM_BYTES)?;
    (Sha256::digest(code)[..] == *checksum).then_some(code)
}

/// Adapts SHA-256 to the standard `Hasher` trait.
struct KeyHasher(Sha256);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let hash = self.0.clone().finalize();
        u64::from_le_bytes(hash[..8].try_into().expect("a hash has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupt_code_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        write(dir.path(), &path, b"code").unwrap();
        let good = fs::read(&path).unwrap();
        assert_eq!(verify(&good), Some(&b"code"[..]));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert_eq!(verify(&bad), None, "byte {at}");
            assert_eq!(verify(&good[..at]), None, "cut at {at}");
        }
    }
}
