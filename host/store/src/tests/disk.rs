//! Tests the log's durability on a disk that loses and tears unsynced sectors.
//!
//! Each run writes until the power fails mid-operation, keeps a random subset of the unsynced
//! sectors, reopens the log and checks all acknowledged writes. The seed determines the run.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use aspen_core::ids::ShardId;
use aspen_core::sync::Mutex;
use futures::FutureExt;
use openraft::impls::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redb::{Builder, Database, DatabaseError, ReadOnlyDatabase};

use super::{ME, SHARD, append, entry, log_id, run};
use crate::limits::LOG_SEGMENT_BYTES;
use crate::{Log, LogDirectory};

const SECTOR: usize = 512;

#[derive(Debug, Default)]
pub struct Disk {
    durable: Vec<u8>,
    view: Vec<u8>,
    unsynced: Vec<Change>,
    /// The number of operations left before the power fails or the disk fills up.
    pub budget: Option<u32>,
    powered: u32,
    pub syncs: u32,
    /// The value of `syncs` at which one fails. As on Linux, its writes stay readable and are never
    /// retried.
    failing_sync: Option<u32>,
}

#[derive(Debug)]
enum Change {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

type File = Arc<Mutex<Disk>>;

/// A directory of log files. Syncing one file affects neither the other files nor the directory.
#[derive(Clone, Debug, Default)]
pub struct Disks {
    /// The first segment.
    pub log: File,
    pub journal: File,
    pub outage: Arc<Mutex<Option<Outage>>>,
    /// File deletions block while this mutex is locked.
    pub deletion: Arc<futures::lock::Mutex<()>>,
    names: Arc<Mutex<Names>>,
}

/// Makes all writes fail after `steps` more operations. `in_cleaner` selects whether the cleaner's
/// operations or those of the other threads are counted.
#[derive(Debug)]
pub struct Outage {
    pub steps: i32,
    pub in_cleaner: bool,
}

#[derive(Debug, Default)]
struct Names {
    durable: BTreeMap<String, File>,
    view: BTreeMap<String, File>,
    /// Directory changes that have not been synced. Each change is atomic, removes one file name
    /// and may add another.
    unsynced: Vec<(String, Option<(String, File)>)>,
    has_created: bool,
}

impl Disks {
    pub fn open(&self) -> Log {
        Log::open_in(Arc::new(self.clone()), ME, LOG_SEGMENT_BYTES).unwrap()
    }

    /// Simulates a power failure. Each unsynced change to the directory is randomly kept or lost.
    pub fn crash(&self, rng: &mut SmallRng) {
        let names = &mut *self.names.lock();
        for (old, new) in names.unsynced.drain(..).filter(|_| rng.random()) {
            names.durable.remove(&old);
            names.durable.extend(new);
        }
        names.view = names.durable.clone();
        names.view.values().for_each(|file| crash(file, rng));
    }

    fn step(&self) -> io::Result<()> {
        let mut outage = self.outage.lock();
        let Some(Outage { steps, in_cleaner }) = &mut *outage else { return Ok(()) };
        let is_cleaner = std::thread::current().name() == Some("aspen-log-clean");
        *steps -= i32::from(is_cleaner == *in_cleaner);
        if *steps < 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn change(&self, old: &str, new: Option<(String, File)>) -> io::Result<()> {
        self.step()?;
        let mut names = self.names.lock();
        names.view.remove(old);
        names.view.extend(new.clone());
        names.unsynced.push((old.into(), new));
        Ok(())
    }

    fn existing(&self, name: &str) -> io::Result<Power> {
        let file = self.names.lock().view.get(name).cloned();
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        let powered = file.lock().powered;
        Ok(Power(file, powered, self.clone()))
    }

    fn create(&self, name: &str, file: File) -> io::Result<Power> {
        if self.existing(name).is_err() {
            *file.lock() = Disk::default();
            self.change(name, Some((name.into(), file)))?;
        }
        self.existing(name)
    }
}

impl LogDirectory for Disks {
    fn path(&self) -> &Path {
        Path::new("log")
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.names.lock().view.keys().cloned().collect())
    }

    fn open_file(&self, name: &str) -> io::Result<Box<dyn redb::StorageBackend>> {
        Ok(Box::new(self.create(name, self.journal.clone())?))
    }

    fn open(&self, name: &str, with: &Builder) -> Result<Database, DatabaseError> {
        let is_later = std::mem::replace(&mut self.names.lock().has_created, true);
        let file = if is_later { File::default() } else { self.log.clone() };
        with.create_with_backend(self.create(name, file)?)
    }

    fn view(&self, name: &str, with: &Builder) -> Result<ReadOnlyDatabase, DatabaseError> {
        with.open_read_only_with_backend(self.existing(name)?)
    }

    fn rewrite(&self, name: &str) -> io::Result<()> {
        self.existing(name)?.with(1, |disk| {
            disk.unsynced.clear();
            disk.durable = disk.view.clone();
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(from, Some((to.into(), self.existing(from)?.0)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        while self.deletion.try_lock().is_none() {
            std::thread::yield_now();
        }
        self.change(name, None)
    }

    fn sync(&self) -> io::Result<()> {
        self.step()?;
        let mut names = self.names.lock();
        names.durable = names.view.clone();
        names.unsynced.clear();
        Ok(())
    }
}

/// A file handle for one run of the node. It stops working after a power failure.
#[derive(Debug)]
struct Power(File, u32, Disks);

impl Power {
    fn with<T>(&self, cost: u32, operate: impl FnOnce(&mut Disk) -> T) -> io::Result<T> {
        if cost > 0 {
            self.2.step()?;
        }
        let mut disk = self.0.lock();
        if let Some(budget) = &mut disk.budget {
            let left = budget.checked_sub(cost);
            *budget = left.ok_or_else(|| io::Error::from(io::ErrorKind::StorageFull))?;
        }
        if disk.powered == self.1 {
            Ok(operate(&mut disk))
        } else {
            Err(io::Error::other("no power"))
        }
    }
}

/// Truncates an image or pads it with zeros. Unoptimized, `Vec::resize` writes one byte at a time.
fn resize(image: &mut Vec<u8>, len: usize) {
    image.truncate(len);
    image.extend_from_slice(&vec![0; len - image.len()]);
}

fn write(image: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    if image.len() < at + bytes.len() {
        resize(image, at + bytes.len());
    }
    image[at..at + bytes.len()].copy_from_slice(bytes);
}

impl redb::StorageBackend for Power {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.with(0, |disk| disk.view.len() as u64)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let at = offset as usize;
        let range = at..at + out.len();
        let found = self.with(0, |disk| disk.view.get(range).map(|it| out.copy_from_slice(it)))?;
        found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        Ok(self.with(1, |disk| {
            resize(&mut disk.view, len as usize);
            disk.unsynced.push(Change::Length(len as usize));
        })?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        Ok(self.with(1, |disk| {
            write(&mut disk.view, offset as usize, data);
            disk.unsynced.push(Change::Bytes(offset as usize, data.to_vec()));
        })?)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        let has_failed = self.with(1, |disk| {
            let has_failed = disk.failing_sync == Some(disk.syncs);
            for change in std::mem::take(&mut disk.unsynced) {
                match change {
                    Change::Length(len) => resize(&mut disk.durable, len),
                    Change::Bytes(..) if has_failed => {}
                    Change::Bytes(at, bytes) => write(&mut disk.durable, at, &bytes),
                }
            }
            disk.syncs += 1;
            has_failed
        })?;
        if has_failed { Err(io::Error::from_raw_os_error(libc::EIO).into()) } else { Ok(()) }
    }
}

/// Simulates a power failure. Each unsynced sector is randomly kept or lost.
fn crash(disk: &File, rng: &mut SmallRng) {
    let mut disk = disk.lock();
    let mut image = std::mem::take(&mut disk.durable);
    for change in std::mem::take(&mut disk.unsynced) {
        match change {
            Change::Length(len) if rng.random_bool(0.5) => resize(&mut image, len),
            Change::Length(_) => {}
            Change::Bytes(at, bytes) => {
                for (sector, bytes) in bytes.chunks(SECTOR).enumerate() {
                    if rng.random_bool(0.5) {
                        write(&mut image, at + sector * SECTOR, bytes);
                    }
                }
            }
        }
    }
    disk.view = image.clone();
    disk.durable = image;
    disk.powered += 1;
    disk.budget = None;
}

/// Appends entries and saves votes until the disk fails. Returns the last acknowledged entry and
/// vote.
async fn write_until_failure(log: &Log, mut index: u64, mut term: u64) -> (u64, u64) {
    let mut shard = log.shard(SHARD);
    loop {
        let entries = (index + 1..=index + 3).map(|index| entry(1, index, 300)).collect();
        let flushed = append(&mut shard, entries).await;
        match flushed.await {
            Ok(Ok(())) => index += 3,
            _ => return (index, term),
        }
        match shard.save_vote(&Vote::new(term + 1, 1)).await {
            Ok(()) => term += 1,
            Err(_) => return (index, term),
        }
        if index > 3_000 {
            return (index, term);
        }
    }
}

#[test]
fn storage_acknowledged_log_writes_survive_power_failure() {
    for seed in 0..20 {
        run(async {
            let mut rng = SmallRng::seed_from_u64(seed);
            let disks = Disks::default();
            let mut index = 0;
            let mut term = 0;
            for _ in 0..4 {
                let log = disks.open();
                let mut shard = log.shard(SHARD);
                let kept = shard.try_get_log_entries(0..=index).await.unwrap();
                let want: Vec<_> = (1..=index).map(|index| entry(1, index, 300)).collect();
                assert!(kept == want, "seed {seed}: acknowledged entries were lost");
                let vote = shard.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
                assert!(vote == term || vote == term + 1, "seed {seed}: vote {term}, found {vote}");
                term = vote;
                // An unacknowledged entry may have survived; Raft would overwrite it.
                let last = (index > 0).then(|| log_id(1, index));
                shard.truncate_after(last).await.unwrap();
                disks.log.lock().budget = Some(rng.random_range(1..200));
                (index, term) = write_until_failure(&log, index, term).await;
                assert!(log.failed().is_some());
                disks.crash(&mut rng);
            }
        });
    }
}

#[test]
fn storage_log_rejects_writes_on_a_full_disk_and_recovers_once_space_is_freed() {
    run(async {
        let disks = Disks::default();
        let log = disks.open();
        disks.log.lock().budget = Some(100);
        let (index, term) = write_until_failure(&log, 0, 0).await;
        let failed = log.failed().unwrap();
        assert!(failed.contains("writing failed"), "{failed}");
        let mut shard = log.shard(SHARD);
        disks.log.lock().budget = None;
        let error = shard.save_vote(&Vote::new(99, 1)).await.unwrap_err();
        assert_eq!(error.to_string(), failed, "a failed log rejects writes");
        drop(shard);
        assert_eq!(log.close().await.unwrap_err().to_string(), failed, "and can be closed");
        let mut shard = disks.open().shard(SHARD);
        let kept = shard.try_get_log_entries(0..=index).await.unwrap();
        assert_eq!(kept.len() as u64, index);
        assert!(shard.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term) >= term);
    });
}

/// Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020.
#[test]
fn storage_log_survives_a_reboot_after_resuming_from_a_failed_sync() {
    // A large append syncs its segment several times. Each of these syncs fails in one round.
    let mut resumed = 0;
    for skipped in 0.. {
        let disks = Disks::default();
        let entries: Vec<_> = (1..=3).map(|index| entry(1, index, 300_000)).collect();
        let has_failed = run(async {
            let log = disks.open();
            let mut shard = log.shard(SHARD);
            append(&mut shard, entries[..1].to_vec()).await.await.unwrap().unwrap();
            let syncs = disks.log.lock().syncs;
            disks.log.lock().failing_sync = Some(syncs + skipped);
            let appended = append(&mut shard, entries[1..2].to_vec()).await.await.unwrap();
            disks.log.lock().failing_sync = None;
            drop(shard);
            assert_eq!(log.close().await.is_err(), appended.is_err());
            appended.is_err()
        });
        if !has_failed {
            break;
        }

        run(async {
            // The node restarts, and may find the unacknowledged entry in the page cache.
            let log = disks.open();
            let mut shard = log.shard(SHARD);
            let found = shard.last().unwrap().index as usize;
            resumed += usize::from(found == 2);
            append(&mut shard, entries[found..].to_vec()).await.await.unwrap().unwrap();
            drop(shard);
            log.close().await.unwrap();

            disks.crash(&mut SmallRng::seed_from_u64(0));
            let kept = disks.open().shard(SHARD).try_get_log_entries(..).await.unwrap();
            assert!(kept == entries, "acknowledged entries were lost after sync {skipped} failed");
        });
    }
    assert!(resumed > 0, "no round resumed from the page cache");
}

/// Group commit: appends from all shards queue while the writer is busy, then share one fsync.
#[test]
fn storage_group_commit_uses_one_sync() {
    run(async {
        let disks = Disks::default();
        let log = disks.open();
        let waiting = {
            // The writer is blocked on the disk, so at most one write has begun. (More than 128
            // appends would exhaust tokio's cooperative task budget.)
            let mut disk = disks.journal.lock();
            disk.syncs = 0;
            let append = |shard| {
                let mut log = log.shard(ShardId::new(shard));
                append(&mut log, vec![entry(1, 1, 10)]).now_or_never().unwrap()
            };
            (0..100).map(append).collect::<Vec<_>>()
        };
        for flushed in waiting {
            flushed.await.unwrap().unwrap();
        }
        let syncs = disks.journal.lock().syncs;
        assert!((1..=2).contains(&syncs), "{syncs} syncs");
    });
}
