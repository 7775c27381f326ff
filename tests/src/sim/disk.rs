//! The disk under a simulated node's log and journal. It outlives the node and loses all writes
//! that were not synced.
//!
//! Guarantees only what a real disk does: synced data survives. On power failure, each unsynced
//! 512-byte sector is randomly kept or lost, so writes can be lost, torn or reordered. Power fails
//! after a given number of operations, and the node can no longer communicate from that point. A
//! disk has a fixed capacity; it can fill up, fail writes, and suffer bit rot while detached. The
//! log simulates latency (`Log::slow_down`).

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use madsim::net::NetSim;
use madsim::task::NodeId;
use madsim::time::timeout;
use rand::RngExt;
use tokio::sync::Notify;

/// The unit of atomic disk writes.
const SECTOR_BYTES: usize = 512;

/// A simulated disk. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SimDisk {
    image: Arc<Mutex<Image>>,
    power_lost: Arc<Notify>,
    /// The capacity in bytes.
    capacity: usize,
}

#[derive(Debug, Default)]
struct File {
    durable: Vec<u8>,
    /// The contents visible to a reader: the durable bytes plus all unsynced changes.
    view: Vec<u8>,
    unsynced: Vec<Change>,
}

#[derive(Debug, Default)]
struct Image {
    /// The log and its journal. Syncing one does not affect the other.
    files: [File; 2],
    /// The number of power failures. A node started before the latest one loses access to the disk.
    failures: u64,
    cut: Option<Cut>,
    trouble: Option<Trouble>,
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
}

/// A file handle that is valid for one run of a node.
#[derive(Debug)]
pub struct Attachment {
    disk: SimDisk,
    file: usize,
    failures: u64,
}

impl SimDisk {
    /// Creates an empty disk of `capacity` bytes.
    pub fn new(capacity: usize) -> SimDisk {
        SimDisk { image: Arc::default(), power_lost: Arc::default(), capacity }
    }

    /// Returns the log and journal files for a starting node.
    pub fn attach(&self) -> [Attachment; 2] {
        let failures = self.image().failures;
        [0, 1].map(|file| Attachment { disk: self.clone(), file, failures })
    }

    /// Cuts power to `machine` after `operations` more operations or after `patience`, whichever
    /// comes first, and waits for the failure.
    pub async fn fail_power(&self, machine: NodeId, operations: u32, patience: Duration) {
        self.image().cut = Some(Cut { operations_left: operations, machine });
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
        for (file, of_other) in self.image().files.iter_mut().zip(&other.image().files) {
            (file.durable, file.view) = (of_other.view.clone(), of_other.view.clone());
        }
    }

    /// Returns a new disk with the same visible contents.
    pub fn duplicate(&self) -> SimDisk {
        let copy = SimDisk::new(self.capacity);
        copy.copy_from(self);
        copy
    }

    /// Updates the durable contents to whatever survives the power failure. Returns the counts of
    /// sectors kept and lost.
    pub fn settle(&self) -> (u32, u32) {
        let [log, journal] = self.image().files.each_mut().map(File::settle);
        (log.0 + journal.0, log.1 + journal.1)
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
    /// Consumes one operation from the budget. Returns the machine if its power now fails.
    fn take_operation(&mut self) -> Option<NodeId> {
        let cut = self.cut.as_mut()?;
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
            Change::Bytes(offset, bytes) => write(&mut self.view, *offset, bytes),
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
    /// Performs an operation during which the power may fail.
    fn mutate(&self, operation: impl FnOnce(&mut File)) -> io::Result<()> {
        let lost = self.read(|image| {
            let lost = image.take_operation();
            match (lost, image.trouble) {
                (Some(machine), _) => Ok(Some(machine)),
                (None, Some(trouble)) => Err(io::Error::from(trouble)),
                (None, None) => {
                    operation(&mut image.files[self.file]);
                    Ok(None)
                }
            }
        })??;
        let Some(machine) = lost else { return Ok(()) };
        NetSim::current().clog_node(machine);
        self.disk.power_lost.notify_one();
        Err(no_power())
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

impl redb::StorageBackend for Attachment {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.read(|image| image.files[self.file].view.len() as u64)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let offset = offset as usize;
        let range = offset..offset + out.len();
        let copy = |bytes: &[u8]| out.copy_from_slice(bytes);
        let found =
            Attachment::read(self, |image| image.files[self.file].view.get(range).map(copy))?;
        found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }

    fn set_len(&self, bytes: u64) -> Result<(), redb::BackendError> {
        if bytes > self.disk.capacity as u64 {
            return Err(io::Error::from(Trouble::Full).into());
        }
        Ok(self.mutate(|file| file.change(Change::Length(bytes as usize)))?)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), redb::BackendError> {
        Ok(self.mutate(|file| file.change(Change::Bytes(offset as usize, bytes.to_vec())))?)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(self.mutate(File::sync)?)
    }
}
