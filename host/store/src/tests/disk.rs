//! Tests the log's durability on a disk that loses and tears unsynced sectors.
//!
//! Each run writes until the power fails mid-operation, keeps a random subset of the unsynced
//! sectors, reopens the log and checks all acknowledged writes. The seed determines the run.

use std::io;
use std::sync::{Arc, Mutex};

use aspen_core::ids::ShardId;
use futures::FutureExt;
use openraft::impls::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{ME, SHARD, append, entry, log_id, run};
use crate::Log;

const SECTOR: usize = 512;

#[derive(Debug, Default)]
pub struct Disk {
    durable: Vec<u8>,
    view: Vec<u8>,
    unsynced: Vec<Change>,
    /// Operations until the power fails, or the disk is full.
    pub budget: Option<u32>,
    powered: u32,
    pub syncs: u32,
    pub read_bytes: usize,
}

#[derive(Debug)]
enum Change {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

/// The log's two files. Syncing one does not affect the other.
#[derive(Default)]
pub struct Disks {
    pub log: Arc<Mutex<Disk>>,
    pub journal: Arc<Mutex<Disk>>,
}

impl Disks {
    pub fn open(&self) -> Log {
        Log::with_backend(Power::on(&self.log), Power::on(&self.journal), ME).unwrap()
    }

    pub fn crash(&self, rng: &mut SmallRng) {
        crash(&self.log, rng);
        crash(&self.journal, rng);
    }
}

/// A disk handle for one run of the node. It stops working after a power failure.
#[derive(Clone, Debug)]
pub struct Power(Arc<Mutex<Disk>>, u32);

impl Power {
    pub fn on(disk: &Arc<Mutex<Disk>>) -> Power {
        Power(disk.clone(), disk.lock().unwrap().powered)
    }

    fn with<T>(&self, cost: u32, operate: impl FnOnce(&mut Disk) -> T) -> io::Result<T> {
        let mut disk = self.0.lock().unwrap();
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

fn write(image: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    if image.len() < at + bytes.len() {
        image.resize(at + bytes.len(), 0);
    }
    image[at..at + bytes.len()].copy_from_slice(bytes);
}

impl redb::StorageBackend for Power {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.with(0, |disk| disk.view.len() as u64)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let at = offset as usize;
        Ok(self.with(0, |disk| {
            disk.read_bytes += out.len();
            out.copy_from_slice(&disk.view[at..at + out.len()]);
        })?)
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        Ok(self.with(1, |disk| {
            disk.view.resize(len as usize, 0);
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
        Ok(self.with(1, |disk| {
            disk.unsynced.clear();
            disk.syncs += 1;
            disk.durable = disk.view.clone();
        })?)
    }
}

/// Cuts the power. Each unsynced sector is randomly kept or lost.
pub fn crash(disk: &Arc<Mutex<Disk>>, rng: &mut SmallRng) {
    let mut disk = disk.lock().unwrap();
    let mut image = std::mem::take(&mut disk.durable);
    for change in std::mem::take(&mut disk.unsynced) {
        match change {
            Change::Length(len) if rng.random_bool(0.5) => image.resize(len, 0),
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

/// Appends and votes until the disk fails. Returns the last acknowledged entry and vote.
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
            let (mut index, mut term) = (0, 0);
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
                disks.log.lock().unwrap().budget = Some(rng.random_range(1..200));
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
        disks.log.lock().unwrap().budget = Some(100);
        let (index, term) = write_until_failure(&log, 0, 0).await;
        let failed = log.failed().unwrap();
        assert!(failed.contains("writing failed"), "{failed}");
        let mut shard = log.shard(SHARD);
        disks.log.lock().unwrap().budget = None;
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

/// Group commit: appends from all shards queue while the writer is busy, then share one fsync.
#[test]
fn storage_group_commit_uses_one_sync() {
    run(async {
        let disks = Disks::default();
        let log = disks.open();
        let waiting = {
            // The writer is blocked on the disk, so at most one write has begun. (More than 128
            // appends would exhaust tokio's cooperative task budget.)
            let mut disk = disks.journal.lock().unwrap();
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
        let syncs = disks.journal.lock().unwrap().syncs;
        assert!((1..=2).contains(&syncs), "{syncs} syncs");
    });
}
