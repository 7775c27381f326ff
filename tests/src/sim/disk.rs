//! The disk under a simulated node's log and journal. It outlives the node and loses all writes
//! that were not synced.
//!
//! Guarantees only what a real disk does: synced data survives. On power failure, each unsynced
//! 512-byte sector is randomly kept or lost, so writes can be lost, torn or reordered. Power fails
//! after a given number of operations, and the node can no longer communicate from that point. A
//! disk has a fixed capacity; it can fill up, fail writes, and suffer bit rot while detached. The
//! log simulates latency (`Log::slow_down`).
//!
//! A sync can fail. As on Linux, the writes that it covered stay readable until the power fails,
//! and no later sync makes them durable. Other operations can fail too, and then have no effect.
//!
//! Each creation, rename and deletion since the last directory sync is also randomly kept or lost.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aspen_store::sim_files::{FileFault, FileOperation};
use aspen_store::{Identity, Log, LogDirectory, StoreError};
use madsim::net::NetSim;
use madsim::task::NodeId;
use madsim::time::timeout;
use rand::RngExt;
use redb::{Builder, Database, DatabaseError, ReadOnlyDatabase};
use tokio::sync::Notify;

/// The unit of atomic disk writes.
const SECTOR_BYTES: usize = 512;

/// The error number of an I/O error, on every Unix system.
const EIO: i32 = 5;

/// An upper bound on the operations needed to create a segment and seal the previous one.
const ROLL_OPERATIONS: u32 = 60;

/// How long a power failure waits for a segment to be created or deleted.
const ROLL_WAIT: Duration = Duration::from_secs(1);

/// A simulated disk. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SimDisk {
    image: Arc<Mutex<Image>>,
    power_lost: Arc<Notify>,
    /// The capacity in bytes.
    capacity: usize,
    segment_bytes: u64,
}

#[derive(Debug, Default)]
struct File {
    durable: Vec<u8>,
    /// The contents visible to a reader: the durable bytes plus all unsynced changes.
    view: Vec<u8>,
    unsynced: Vec<Change>,
    /// The end of the last byte that has been written. The rest of the file is a hole.
    written: usize,
}

#[derive(Debug, Default)]
struct Image {
    /// Every file ever created, by inode number. Syncing one does not affect the others.
    files: Vec<File>,
    /// The visible directory entries.
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    /// Atomic directory changes, each of which removes one name and may add another.
    unsynced_names: Vec<(String, Option<(String, usize)>)>,
    /// The number of power failures. A node started before the latest failure loses access to the
    /// disk.
    failures: u64,
    cut: Option<Cut>,
    trouble: Option<Trouble>,
    sync_fault: Option<SyncFault>,
    fault: Option<FileFault>,
}

/// The syncs of files that fail with `EIO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFault {
    Next,
    /// The next sync of a file other than the journal, which has most of them.
    NextSegment,
    All,
}

/// A fault in a running disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The disk is out of space.
    Full,
    /// Writes fail.
    Broken,
}

impl From<Trouble> for io::Error {
    fn from(trouble: Trouble) -> Self {
        match trouble {
            Trouble::Full => io::ErrorKind::StorageFull.into(),
            Trouble::Broken => io::Error::other("the simulated disk does not write"),
        }
    }
}

#[derive(Debug)]
enum Change {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

#[derive(Clone, Copy, Debug)]
struct Cut {
    operations_left: u32,
    machine: NodeId,
    /// True if the countdown to the power failure starts only at the next directory change.
    is_deferred: bool,
}

/// A directory handle that is valid for one run of a node.
#[derive(Clone, Debug)]
struct Attachment {
    disk: SimDisk,
    failures: u64,
}

#[derive(Debug)]
struct OpenFile {
    directory: Attachment,
    inode: usize,
}

impl SimDisk {
    /// Creates an empty disk of `capacity` bytes, for a log with segments of the given size.
    pub fn new(capacity: usize, segment_bytes: u64) -> SimDisk {
        SimDisk { image: Arc::default(), power_lost: Arc::default(), capacity, segment_bytes }
    }

    /// Opens the log for a starting node.
    pub fn open_log(&self, identity: Identity) -> Result<Log, StoreError> {
        let directory = Attachment { disk: self.clone(), failures: self.image().failures };
        let log = Log::open_in(Arc::new(directory), identity, self.segment_bytes)?;
        // A machine with a corrupt log is replaced only if it fails to start.
        log.verify().map(|()| log)
    }

    /// Cuts power to `machine` after `operations` more operations or after `patience`, whichever
    /// comes first, and waits for the failure. Unless `operations` is zero, half of the failures
    /// instead interrupt the next segment rollover or purge, which random timing would rarely hit.
    pub async fn fail_power(&self, machine: NodeId, operations: u32, patience: Duration) {
        let is_deferred = operations > 0 && rand::random_bool(0.5);
        let (operations_left, patience) = if is_deferred {
            (rand::random_range(0..ROLL_OPERATIONS), ROLL_WAIT)
        } else {
            (operations, patience)
        };
        self.image().cut = Some(Cut { operations_left, machine, is_deferred });
        if timeout(patience, self.power_lost.notified()).await.is_err() {
            self.detach();
        }
    }

    /// Revokes a killed node's access to the disk.
    pub fn detach(&self) {
        let mut image = self.image();
        image.failures += 1;
        image.cut = None;
        image.trouble = None;
    }

    /// Sets or clears a disk fault.
    pub fn trouble(&self, trouble: Option<Trouble>) {
        self.image().trouble = trouble;
    }

    /// Sets or clears a fault of syncs. It outlasts a restart.
    pub fn fail_syncs(&self, fault: Option<SyncFault>) {
        self.image().sync_fault = fault;
    }

    /// Sets or clears a fault of other operations. It outlasts a restart.
    pub fn set_fault(&self, fault: Option<FileFault>) {
        self.image().fault = fault;
    }

    /// Returns the size of the files without their holes.
    pub fn used_bytes(&self) -> u64 {
        let image = self.image();
        let files = image.names.values().map(|inode| &image.files[*inode]);
        files.map(|file| file.written.min(file.view.len()) as u64).sum()
    }

    /// Flips one bit in each of several sectors per file. The disk must not be in use.
    pub fn rot(&self, sectors: u32) {
        for file in self.image().files.iter_mut().filter(|file| !file.durable.is_empty()) {
            for _ in 0..sectors {
                let bit = rand::rng().random_range(0..file.durable.len() * 8);
                file.durable[bit / 8] ^= 1 << (bit % 8);
            }
            file.view = file.durable.clone();
        }
    }

    /// Replaces the disk with an empty one.
    pub fn replace(&self) {
        let mut image = self.image();
        *image = Image { failures: image.failures + 1, ..Image::default() };
    }

    /// Copies the visible contents of another disk. This disk must not be in use.
    pub fn copy_from(&self, other: &SimDisk) {
        let (mut image, other) = (self.image(), other.image());
        let copy = |it: &File| File {
            durable: it.view.clone(),
            view: it.view.clone(),
            unsynced: vec![],
            written: it.written,
        };
        image.files = other.files.iter().map(copy).collect();
        image.names = other.names.clone();
        image.sync_names();
    }

    /// Returns a new disk with the same visible contents.
    pub fn duplicate(&self) -> SimDisk {
        let copy = SimDisk::new(self.capacity, self.segment_bytes);
        copy.copy_from(self);
        copy
    }

    /// Updates the durable contents to whatever survives the power failure. Returns the counts of
    /// sectors kept and lost.
    pub fn settle(&self) -> (u32, u32) {
        let mut image = self.image();
        image.names = image.durable_names.clone();
        for (old, new) in std::mem::take(&mut image.unsynced_names) {
            if rand::random_bool(0.5) {
                image.change_name(&old, new);
            }
        }
        image.sync_names();
        let counts = image.files.iter_mut().map(File::settle);
        counts.fold((0, 0), |sum, (kept, lost)| (sum.0 + kept, sum.1 + lost))
    }

    fn image(&self) -> MutexGuard<'_, Image> {
        self.image.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn write(image: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if image.len() < end {
        image.resize(end, 0);
    }
    image[offset..end].copy_from_slice(bytes);
}

impl Image {
    fn change_name(&mut self, old: &str, new: Option<(String, usize)>) {
        self.names.remove(old);
        self.names.extend(new.clone());
        self.unsynced_names.push((old.into(), new));
        if let Some(cut) = &mut self.cut {
            cut.is_deferred = false;
        }
    }

    /// Makes the directory durable, and frees the contents of deleted files.
    fn sync_names(&mut self) {
        self.durable_names = self.names.clone();
        self.unsynced_names.clear();
        for (inode, file) in self.files.iter_mut().enumerate() {
            if !file.view.is_empty() && !self.names.values().any(|named| *named == inode) {
                *file = File::default();
            }
        }
    }

    /// Syncs a file, unless a fault prevents it.
    fn sync_file(&mut self, inode: usize) -> io::Result<()> {
        let is_journal = self.names.get("journal") == Some(&inode);
        match self.sync_fault {
            None => {}
            Some(SyncFault::NextSegment) if is_journal => {}
            Some(fault) => {
                self.sync_fault.take_if(|_| fault != SyncFault::All);
                let file = &mut self.files[inode];
                file.unsynced.retain(|change| matches!(change, Change::Length(_)));
                file.unsynced.push(Change::Length(file.view.len()));
                file.sync();
                return Err(io::Error::from_raw_os_error(EIO));
            }
        }
        self.files[inode].sync();
        Ok(())
    }

    /// Counts one operation toward a pending power failure. Returns the machine if its power fails
    /// now.
    fn take_operation(&mut self) -> Option<NodeId> {
        let cut = self.cut.as_mut().filter(|cut| !cut.is_deferred)?;
        if cut.operations_left > 0 {
            cut.operations_left -= 1;
            return None;
        }
        let machine = cut.machine;
        self.cut = None;
        self.failures += 1;
        Some(machine)
    }
}

impl File {
    fn settle(&mut self) -> (u32, u32) {
        let (mut kept, mut lost) = (0, 0);
        let mut platters = std::mem::take(&mut self.durable);
        for change in std::mem::take(&mut self.unsynced) {
            match change {
                Change::Length(bytes) if rand::rng().random_bool(0.5) => platters.resize(bytes, 0),
                Change::Length(_) => {}
                Change::Bytes(offset, bytes) => {
                    for (sector, bytes) in bytes.chunks(SECTOR_BYTES).enumerate() {
                        match rand::rng().random_bool(0.5) {
                            true => {
                                write(&mut platters, offset + sector * SECTOR_BYTES, bytes);
                                kept += 1;
                            }
                            false => lost += 1,
                        }
                    }
                }
            }
        }
        self.view = platters.clone();
        self.durable = platters;
        (kept, lost)
    }

    fn change(&mut self, change: Change) {
        match &change {
            Change::Length(bytes) => self.view.resize(*bytes, 0),
            Change::Bytes(offset, bytes) => {
                write(&mut self.view, *offset, bytes);
                self.written = self.written.max(offset + bytes.len());
            }
        }
        self.unsynced.push(change);
    }

    fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            match change {
                Change::Length(bytes) => self.durable.resize(bytes, 0),
                Change::Bytes(offset, bytes) => write(&mut self.durable, offset, &bytes),
            }
        }
        assert_eq!(self.durable.len(), self.view.len(), "a sync persists all visible writes");
    }
}

impl Attachment {
    fn existing(&self, name: &str) -> io::Result<OpenFile> {
        let inode = self.read(|image| image.names.get(name).copied())?;
        Ok(OpenFile { directory: self.clone(), inode: inode.ok_or(io::ErrorKind::NotFound)? })
    }

    /// Returns the error of an operation, if a fault prevents it.
    fn attempt(&self, operation: FileOperation) -> io::Result<()> {
        self.read(|image| image.fault.as_mut().map_or(Ok(()), |fault| fault.attempt(operation)))?
    }

    fn create(&self, name: &str) -> io::Result<OpenFile> {
        self.attempt(FileOperation::Open)?;
        if self.existing(name).is_err() {
            self.mutate(|image| {
                image.change_name(name, Some((name.into(), image.files.len())));
                image.files.push(File::default());
            })?;
        }
        self.existing(name)
    }

    /// Performs an operation during which the power may fail.
    fn mutate(&self, operation: impl FnOnce(&mut Image)) -> io::Result<()> {
        let lost = self.read(|image| {
            let lost = image.take_operation();
            match (lost, image.trouble) {
                (Some(machine), _) => Ok(Some(machine)),
                (None, Some(trouble)) => Err(io::Error::from(trouble)),
                (None, None) => {
                    operation(image);
                    Ok(None)
                }
            }
        })??;
        let Some(machine) = lost else { return Ok(()) };
        NetSim::current().clog_node(machine);
        self.disk.power_lost.notify_one();
        Err(no_power())
    }

    fn sync_file(&self, inode: usize) -> io::Result<()> {
        let mut synced = Ok(());
        self.mutate(|image| synced = image.sync_file(inode))?;
        synced
    }

    fn read<T>(&self, operation: impl FnOnce(&mut Image) -> T) -> io::Result<T> {
        let mut image = self.disk.image();
        match image.failures == self.failures {
            true => Ok(operation(&mut image)),
            false => Err(no_power()),
        }
    }
}

fn no_power() -> io::Error {
    io::Error::other("the simulated power failed")
}

impl LogDirectory for Attachment {
    fn path(&self) -> &Path {
        Path::new("(simulated)")
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.attempt(FileOperation::Open)?;
        self.read(|image| image.names.keys().cloned().collect())
    }

    fn open_file(&self, name: &str) -> io::Result<Box<dyn redb::StorageBackend>> {
        Ok(Box::new(self.create(name)?))
    }

    fn open(&self, name: &str, with: &Builder) -> Result<Database, DatabaseError> {
        with.create_with_backend(self.create(name)?)
    }

    fn view(&self, name: &str, with: &Builder) -> Result<ReadOnlyDatabase, DatabaseError> {
        self.attempt(FileOperation::Open)?;
        with.open_read_only_with_backend(self.existing(name)?)
    }

    fn rewrite(&self, name: &str) -> io::Result<()> {
        let inode = self.existing(name)?.inode;
        self.mutate(|image| {
            let file = &mut image.files[inode];
            let contents = file.view[..file.written.min(file.view.len())].to_vec();
            file.change(Change::Bytes(0, contents));
        })?;
        self.sync_file(inode)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.attempt(FileOperation::Unlink)?;
        let inode = self.existing(from)?.inode;
        self.mutate(|image| image.change_name(from, Some((to.into(), inode))))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.attempt(FileOperation::Unlink)?;
        self.mutate(|image| image.change_name(name, None))
    }

    fn sync(&self) -> io::Result<()> {
        self.mutate(Image::sync_names)
    }
}

impl redb::StorageBackend for OpenFile {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.directory.read(|image| image.files[self.inode].view.len() as u64)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        self.directory.attempt(FileOperation::Read)?;
        let offset = offset as usize;
        let range = offset..offset + out.len();
        let copy = |bytes: &[u8]| out.copy_from_slice(bytes);
        let found =
            self.directory.read(|image| image.files[self.inode].view.get(range).map(copy))?;
        found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }

    fn set_len(&self, bytes: u64) -> Result<(), redb::BackendError> {
        let others: usize = self.directory.read(|image| {
            let others = image.names.values().filter(|inode| **inode != self.inode);
            others.map(|inode| image.files[*inode].view.len()).sum()
        })?;
        if others.saturating_add(bytes as usize) > self.directory.disk.capacity {
            return Err(io::Error::from(Trouble::Full).into());
        }
        let change = Change::Length(bytes as usize);
        Ok(self.directory.mutate(|image| image.files[self.inode].change(change))?)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), redb::BackendError> {
        self.directory.attempt(FileOperation::Write)?;
        let change = Change::Bytes(offset as usize, bytes.to_vec());
        Ok(self.directory.mutate(|image| image.files[self.inode].change(change))?)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(self.directory.sync_file(self.inode)?)
    }
}
