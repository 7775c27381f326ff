//! The code cache: compiled code on disk, shared by all processes of one user on a machine.
//!
//! ```text
//! KEY.code   a checksum of the key and the code, followed by the code
//! KEY.part   the same, until it is completely written
//! KEY.lock   locked by the process that is compiling
//! ```
//!
//! Guarantees that code is returned only if it is intact, was compiled from the same input with
//! the same settings, and cannot have been written by another user. Every failure is a cache miss.
//! The lock only avoids duplicate work; the checksum covers concurrent writers and power failures.
//! Out of scope: other processes of the same user, which could also modify the data directory.

use std::fs::{DirBuilder, File, TryLockError};
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use std::{env, thread};

use rustix::fs::{AtFlags, Dir, Mode, OFlags, openat, renameat, unlinkat};
use wasmtime::Engine;

use crate::profile::WASMTIME_VERSION;

/// The default capacity, which holds dozens of large components or thousands of small ones.
const CAPACITY_MIB: u64 = 4096;

/// The minimum size that a file counts as, so that the capacity also limits the number of files.
const FILE_BYTES_MIN: u64 = 256 << 10;

/// The interval between attempts to take a lock.
const LOCK_POLL: Duration = Duration::from_millis(10);

/// A directory of compiled code. It may be deleted at any time.
#[derive(Clone, Debug)]
pub struct CodeCache {
    dir: PathBuf,
    /// The size, in bytes, to which the cache is reduced before each compilation.
    capacity: u64,
}

/// The place of one component's code in the cache.
pub(crate) struct Entry {
    dir: Directory,
    capacity: u64,
    key: blake3::Hash,
    lock: Option<File>,
}

/// An open directory that only this user can write to. Files are accessed through its descriptor,
/// so the owner of a parent directory cannot substitute another one after the check.
struct Directory(File);

impl CodeCache {
    /// Returns the cache in `dir`, which is created on first use. `$ASPEN_CACHE_MIB` overrides the
    /// default capacity.
    pub fn at(dir: impl Into<PathBuf>) -> CodeCache {
        let mib = env::var("ASPEN_CACHE_MIB").ok().and_then(|mib| mib.parse().ok());
        CodeCache { dir: dir.into(), capacity: mib.unwrap_or(CAPACITY_MIB).saturating_mul(1 << 20) }
    }

    /// Returns the user's cache, which is in `$ASPEN_CACHE_DIR`, `$XDG_CACHE_HOME/aspen` or
    /// `$HOME/.cache/aspen`. Returns `None` if it is not writable, or is writable by other users.
    pub fn shared() -> Option<CodeCache> {
        let path = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
        let root = path("ASPEN_CACHE_DIR")
            .or_else(|| Some(path("XDG_CACHE_HOME")?.join("aspen")))
            .or_else(|| Some(path("HOME")?.join(".cache/aspen")))?;
        let cache = CodeCache::at(std::path::absolute(root).ok()?.join("code"));
        cache.open().map(|_| cache)
    }

    /// Returns the [shared](Self::shared) cache, or else one in a node's data directory.
    pub fn for_node(data: &Path) -> CodeCache {
        CodeCache::shared().unwrap_or_else(|| CodeCache::at(data.join("modules")))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the entry for an instrumented component. The key covers the compiler's actual input,
    /// so binaries that instrument differently can share the cache.
    pub(crate) fn entry(&self, engine: &Engine, instrumented: &[u8]) -> Option<Entry> {
        let mut key = KeyHasher(blake3::Hasher::new());
        (WASMTIME_VERSION, engine.precompile_compatibility_hash(), instrumented).hash(&mut key);
        let key = key.0.finalize();
        Some(Entry { dir: self.open()?, capacity: self.capacity, key, lock: None })
    }

    fn open(&self) -> Option<Directory> {
        let dir = self.dir.display();
        let opened = Directory::open(&self.dir);
        opened.inspect_err(|error| tracing::warn!(%dir, %error, "cannot use the code cache")).ok()
    }
}

impl Entry {
    /// Returns the code, or `None` if the caller must compile it. Other processes then wait until
    /// the entry is dropped, but only for `wait`, because the holder may have been suspended.
    pub(crate) fn load_or_lock(
        &mut self,
        wait: Duration,
        is_given_up: &dyn Fn() -> bool,
    ) -> Option<Vec<u8>> {
        if let Some(code) = self.load() {
            return Some(code);
        }
        let until = Instant::now() + wait;
        // Each attempt opens the file again, because its holder deletes it.
        while let Ok(file) = self.dir.file(&self.name("lock"), OFlags::CREATE | OFlags::WRONLY) {
            match file.try_lock() {
                Ok(()) => {
                    self.lock = Some(file);
                    break;
                }
                Err(TryLockError::WouldBlock) if Instant::now() < until && !is_given_up() => {
                    thread::sleep(LOCK_POLL);
                }
                Err(_) => break,
            }
        }
        let code = self.load();
        if code.is_none() {
            self.dir.evict(self.capacity);
        }
        code
    }

    /// Stores the code. After a failure, the component is compiled again when it is next needed.
    pub(crate) fn store(&self, code: &[u8]) {
        let part = self.name("part");
        self.dir.remove(&part);
        let write = || {
            let mut file = self.dir.file(&part, OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY)?;
            file.write_all(self.checksum(code).as_bytes())?;
            file.write_all(code)?;
            io::Result::Ok(renameat(&self.dir.0, &part, &self.dir.0, self.name("code"))?)
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "cannot cache compiled code");
            self.dir.remove(&part);
        }
    }

    fn load(&self) -> Option<Vec<u8>> {
        let mut file = self.dir.file(&self.name("code"), OFlags::RDONLY).ok()?;
        let mut checksum = [0; blake3::OUT_LEN];
        let mut code = vec![];
        file.read_exact(&mut checksum).and_then(|()| file.read_to_end(&mut code)).ok()?;
        if self.checksum(&code) != checksum {
            tracing::warn!(key = %self.key, "cached code is corrupt; recompiling");
            return None;
        }
        // The time affects only the order of eviction.
        let _ = file.set_modified(SystemTime::now());
        Some(code)
    }

    fn checksum(&self, code: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(self.key.as_bytes(), code)
    }

    fn name(&self, extension: &str) -> String {
        format!("{}.{extension}", self.key)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if self.lock.is_some() {
            self.dir.remove(&self.name("lock"));
        }
    }
}

impl Directory {
    fn open(path: &Path) -> io::Result<Directory> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?;
        trusted(File::open(path)?).map(Directory)
    }

    fn file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        trusted(openat(&self.0, name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    fn remove(&self, name: &str) {
        // Another process may have deleted the file.
        let _ = unlinkat(&self.0, name, AtFlags::empty());
    }

    /// Deletes the least recently used files, including those that killed processes left behind,
    /// until the rest fit. Files that are not named after a key are never deleted.
    fn evict(&self, capacity: u64) {
        let listed = Dir::read_from(&self.0).into_iter().flatten().map_while(Result::ok);
        let files = listed.filter_map(|file| {
            let name = file.file_name().to_str().ok()?;
            blake3::Hash::from_hex(name.split_once('.')?.0).ok()?;
            let metadata = self.file(name, OFlags::RDONLY).ok()?.metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len(), name.to_string()))
        });
        let mut files: Vec<_> = files.collect();
        files.sort_unstable();
        let mut total = 0;
        for (_, bytes, name) in files.into_iter().rev() {
            total += bytes.max(FILE_BYTES_MIN);
            if total > capacity {
                self.remove(&name);
            }
        }
    }
}

/// Rejects a file or directory that another user can modify.
fn trusted(file: File) -> io::Result<File> {
    let metadata = file.metadata()?;
    if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o022 != 0 {
        return Err(io::Error::other("it must be owned by this user and writable by no other"));
    }
    Ok(file)
}

/// Adapts BLAKE3 to the standard `Hasher` trait.
struct KeyHasher(blake3::Hasher);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let mut prefix = [0; 8];
        self.0.finalize_xof().fill(&mut prefix);
        u64::from_le_bytes(prefix)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use wasmtime::{Config, OperatorCost, OptLevel};

    use super::*;
    use crate::profile::class::Class;
    use crate::profile::engine::{config, config_to_compile};

    const FOREVER: Duration = Duration::from_secs(3600);

    fn cache() -> (tempfile::TempDir, CodeCache) {
        let root = tempfile::tempdir().unwrap();
        let cache = CodeCache { dir: root.path().join("code"), capacity: 3 * FILE_BYTES_MIN };
        (root, cache)
    }

    fn entry(cache: &CodeCache, input: &str) -> Entry {
        let engine = Engine::new(&config(Class::Small, OptLevel::None, false)).unwrap();
        cache.entry(&engine, input.as_bytes()).unwrap()
    }

    fn stored(cache: &CodeCache, input: &str) -> (Entry, PathBuf) {
        let entry = entry(cache, input);
        entry.store(b"code");
        assert_eq!(entry.load().unwrap(), b"code");
        let path = cache.dir.join(entry.name("code"));
        (entry, path)
    }

    #[test]
    fn corrupt_truncated_or_renamed_code_is_not_used() {
        let (_root, cache) = cache();
        let (entry, path) = stored(&cache, "a");
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            for bad in [&flipped, &good[..at]] {
                fs::write(&path, bad).unwrap();
                assert_eq!(entry.load(), None, "byte {at}");
            }
        }
        fs::rename(stored(&cache, "b").1, path).unwrap();
        assert_eq!(entry.load(), None);
    }

    #[test]
    fn code_that_another_user_could_write_is_not_used() {
        let (root, cache) = cache();
        let (entry, path) = stored(&cache, "a");
        assert_eq!([&cache.dir, &path].map(|it| it.metadata().unwrap().mode() & 0o077), [0, 0]);
        fs::rename(&path, root.path().join("elsewhere")).unwrap();
        symlink("../elsewhere", &path).unwrap();
        assert_eq!(entry.load(), None);
        fs::set_permissions(stored(&cache, "a").1, Permissions::from_mode(0o620)).unwrap();
        assert_eq!(entry.load(), None);
        if rustix::process::geteuid().is_root() {
            chown(stored(&cache, "a").1, Some(1), None).unwrap();
            assert_eq!(entry.load(), None);
        }
        fs::set_permissions(&cache.dir, Permissions::from_mode(0o1707)).unwrap();
        assert!(cache.open().is_none());
    }

    #[test]
    fn key_covers_the_settings_that_affect_the_code() {
        let (_root, cache) = cache();
        let key = |it: &Config| cache.entry(&Engine::new(it).unwrap(), b"a").unwrap().name("");
        let usual = || config(Class::Small, OptLevel::None, false);
        let keys = [
            key(&usual()),
            key(&config(Class::Large, OptLevel::None, false)),
            key(usual().cranelift_opt_level(OptLevel::Speed)),
            key(usual().cranelift_nan_canonicalization(false)),
            key(usual().operator_cost(OperatorCost::new())),
        ];
        assert_eq!(BTreeSet::from_iter(&keys).len(), keys.len());
        for class in [Class::Small, Class::Large] {
            let subprocess = config_to_compile(class, OptLevel::None);
            assert_eq!(key(&subprocess), key(&config(class, OptLevel::None, true)));
        }
    }

    #[test]
    fn second_compiler_waits_for_the_first_but_not_forever() {
        let (_root, cache) = cache();
        let [mut first, mut second] = ["a"; 2].map(|input| entry(&cache, input));
        // A killed process leaves these behind.
        for extension in ["lock", "part"] {
            first.dir.file(&first.name(extension), OFlags::CREATE).unwrap();
        }
        assert_eq!(first.load_or_lock(FOREVER, &|| panic!("the lock is free")), None);
        assert_eq!(second.load_or_lock(Duration::ZERO, &|| false), None);
        assert_eq!(second.load_or_lock(FOREVER, &|| true), None);
        let first = Cell::new(Some(first));
        let finish_first = || {
            first.take().unwrap().store(b"code");
            false
        };
        assert_eq!(second.load_or_lock(FOREVER, &finish_first).unwrap(), b"code");
        drop(second);
        assert_eq!(fs::read_dir(&cache.dir).unwrap().count(), 1);
    }

    #[test]
    fn least_recently_used_code_is_evicted() {
        let (_root, cache) = cache();
        let [a, b, c] = ["a", "b", "c"].map(|input| stored(&cache, input));
        let foreign = cache.dir.join("notes.txt");
        a.0.dir.file("notes.txt", OFlags::CREATE).unwrap();
        let paths = [&foreign, &a.1, &b.1, &c.1];
        for (seconds, path) in (0..).zip(paths) {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            File::open(path).unwrap().set_modified(time).unwrap();
        }
        a.0.load().unwrap();
        assert_eq!(entry(&cache, "d").load_or_lock(FOREVER, &|| false), None);
        assert_eq!(paths.map(|path| path.exists()), [true, true, false, true]);
    }
}
