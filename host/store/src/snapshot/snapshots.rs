//! The snapshot that a shard keeps: one file, and a manifest with its checksum and its last entry.
//!
//! ```text
//! snapshot.meta      names the current file, its checksum, its last entry and its members
//! snapshot-7.db      that file
//! changes-3.log      a segment of the state, which a snapshot built here shares and pins
//! snapshot-8.db      one being built: not in the manifest, deleted at the next start
//! incoming-9.db      one being received: likewise
//! ```
//!
//! Guarantees that the manifest is replaced atomically, and only after the file is durable, so at
//! most one snapshot is current and it is complete. Out of scope: snapshot scheduling (openraft's
//! policy and `due.rs`) and rebuilding lost state (`recovery`).
//!
//! A replica that has no state adopts a peer's snapshot before Raft starts. The state machine then
//! restores from it on open, as it would from a local snapshot. The log is left unchanged (see
//! [`crate::ShardLog::fit`]).

use std::path::{Path, PathBuf};

use aspen_core::sync::Mutex;

use super::file::{Snapshot, SnapshotFile};
use super::manifest::{self, NAME, NEW_NAME};
use super::receiver::SnapshotReceiver;
use crate::error::{StoreError, state_error};
use crate::files;
use crate::state::segments::SegmentPins;
use crate::state::{self, MEMBERSHIP, PROGRESS, Progress, StateFileError};
use crate::throttle::IoThrottle;
use crate::types::{LogId, SnapshotMeta};

const SNAPSHOT_PREFIX: &str = "snapshot-";

/// The snapshots in a shard's directory.
pub struct Snapshots {
    dir: PathBuf,
    pins: SegmentPins,
    /// Held while the manifest changes.
    changing: Mutex<()>,
    /// Network threads take this lock, so it is never held during file operations.
    inner: Mutex<Inner>,
}

struct Inner {
    current: Option<Snapshot>,
    next_file: u64,
}

impl Snapshots {
    /// Finds the current snapshot in `dir` and deletes files left by interrupted operations. A
    /// corrupt snapshot is ignored. The directory's state machine must stay closed until the result
    /// is dropped.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        // Sync before deleting anything, because the previous run may have crashed before syncing
        // the rename that made a file obsolete.
        files::sync(dir)?;
        let current = manifest::current(dir)?;
        let keep = current.as_ref().and_then(|snapshot| snapshot.snapshot.path.file_name());
        let mut next_file = 1;
        for name in files::names(dir)? {
            let is_snapshot = name.starts_with(SNAPSHOT_PREFIX);
            if is_snapshot && keep.is_none_or(|keep| keep == name.as_str()) {
                next_file = next_file.max(number(Path::new(&name)) + 1);
            } else if is_snapshot || name.starts_with("incoming-") || name == NEW_NAME {
                files::remove(&dir.join(name))?;
            }
        }
        let pins = SegmentPins::default();
        if let Some(current) = &current {
            pins.add(&current.snapshot.pin);
        }
        let inner = Mutex::new(Inner { current, next_file });
        Ok(Self { dir: dir.to_path_buf(), pins, changing: Mutex::default(), inner })
    }

    /// Returns the segments needed by snapshots that are current, being built or being sent.
    pub(crate) fn pins(&self) -> SegmentPins {
        self.pins.clone()
    }

    /// Returns the current snapshot.
    pub(crate) fn current(&self) -> Option<Snapshot> {
        self.inner.lock().current.clone()
    }

    /// Returns the last entry in the current snapshot.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.inner.lock().current.as_ref().and_then(|snapshot| snapshot.meta.last_log_id)
    }

    /// Stops using the current snapshot, but keeps its files. If a failed read made it look
    /// corrupt, the next [`Self::open`] finds it again.
    pub(crate) fn ignore(&self) {
        self.inner.lock().current = None;
    }

    /// Deletes the files of an ignored snapshot. No snapshot may be being built.
    pub(crate) fn remove_ignored(&self) -> Result<(), StoreError> {
        let _changing = self.changing.lock();
        if self.current().is_some() {
            return Ok(());
        }
        files::remove(&self.dir.join(NAME))?;
        for name in files::names(&self.dir)? {
            if name.starts_with(SNAPSHOT_PREFIX) {
                files::remove(&self.dir.join(name))?;
            }
        }
        Ok(())
    }

    /// Deletes the current snapshot. No snapshot may be being built.
    pub fn discard(&self) -> Result<(), StoreError> {
        self.ignore();
        self.remove_ignored()
    }

    /// Takes a consistent copy of the state file `from` without blocking flushes. The copy is
    /// complete and synced, but is not yet the current snapshot.
    pub(crate) fn build(
        &self,
        from: &Path,
        throttle: &IoThrottle,
        is_interrupted: impl Fn() -> bool + Send + 'static,
    ) -> Result<Snapshot, StoreError> {
        // Pin all segments, because the ones that the copy refers to are not known until the copy
        // is complete.
        let _all = self.pins.pin_all();
        let path = self.fresh("snapshot");
        let failed = || state_error("creating a snapshot", from);
        let mut db = state::open_read_only(from).map_err(failed())?;
        let meta = state::copy(&mut db, &path, throttle, is_interrupted)
            .and_then(|()| state::close(db).and_then(|()| read_meta(&path)).map_err(failed()));
        if meta.is_err() {
            // Remove the partial copy so that a full disk does not stay full.
            files::remove(&path)?;
        }
        let built = Snapshot { meta: meta?, snapshot: SnapshotFile::seal(&path, throttle)? };
        self.pins.add(&built.snapshot.pin);
        Ok(built)
    }

    /// Durably makes `snapshot` current, unless the current one is newer, and returns the current
    /// snapshot. The file is moved if it is in this directory, and copied otherwise.
    pub fn adopt(&self, snapshot: Snapshot) -> Result<Snapshot, StoreError> {
        let Snapshot { meta, snapshot: file } = snapshot;
        let target = self.fresh("snapshot");
        let changing = self.changing.lock();
        let same = |current: &Snapshot| current.snapshot.path == file.path;
        let newer = |current: &Snapshot| current.meta.last_log_id > meta.last_log_id;
        if let Some(current) = self.current().filter(|c| same(c) || newer(c)) {
            if current.snapshot.path != file.path && self.owns(&file.path) {
                files::remove(&file.path)?;
            }
            return Ok(current);
        }
        let file = if self.owns(&file.path) {
            files::publish(&file.path, &target)?;
            file.moved_to(target)
        } else {
            file.copy_to(&target, file.bytes)?;
            files::sync_directory(&target)?;
            SnapshotFile::open(&target, file.bytes, file.checksum, vec![])?
        };
        let fresh = Snapshot { meta, snapshot: file };
        manifest::write(&self.dir, &fresh)?;
        let replaced = self.inner.lock().current.replace(fresh.clone());
        // Release the lock first, because deleting a large file is slow.
        drop(changing);
        if let Some(replaced) = replaced {
            files::remove(&replaced.snapshot.path)?;
        }
        Ok(fresh)
    }

    /// Starts receiving a snapshot.
    pub fn receive(&self, bytes: u64, checksum: [u8; 32]) -> Result<SnapshotReceiver, StoreError> {
        SnapshotReceiver::new(self.fresh("incoming"), bytes, checksum)
    }

    fn owns(&self, path: &Path) -> bool {
        path.parent() == Some(&self.dir)
    }

    fn fresh(&self, kind: &str) -> PathBuf {
        let mut inner = self.inner.lock();
        let number = inner.next_file;
        inner.next_file += 1;
        self.dir.join(format!("{kind}-{number}.db"))
    }
}

/// Reads the last applied entry and the Raft membership from a state file.
fn read_meta(path: &Path) -> Result<SnapshotMeta, StateFileError> {
    let db = state::open_read_only(path)?;
    let Progress { applied, .. } = state::get(&db, PROGRESS)?;
    let last_membership = state::get(&db, MEMBERSHIP)?;
    state::close(db)?;
    Ok(SnapshotMeta { last_log_id: applied, last_membership })
}

/// Returns the number in a file's name.
fn number(path: &Path) -> u64 {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or_default()
}
