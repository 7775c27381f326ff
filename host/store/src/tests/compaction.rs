//! Tests that log compaction loses no data when the power fails at any step.
//!
//! ```text
//! steps   create the copy | write and sync it ... | rename | sync the directory | close old file
//! power   fails after 0, 1, 2, 3 ... steps
//! ```
//!
//! Unsynced sectors are lost or torn (`disk.rs`), and recent directory changes may be lost.
//! Concurrently, entries are appended, replaced and deleted, votes change, and a replica is removed
//! and re-added.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use aspen_core::ids::ShardId;
use openraft::impls::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redb::{Builder, Database, DatabaseError, StorageBackend};
use snafu::ResultExt;

use super::disk::{Disk, Power, crash};
use super::{ME, SHARD, entry, run, try_append};
use crate::error::FileSnafu;
use crate::log::{CopyBounds, JournalFile, LogDirectory};
use crate::types::RaftEntry;
use crate::{Log, ShardLog, StoreError};

/// The shard whose replica is removed and re-added.
const MOVES: ShardId = ShardId::new(1);
/// A removed shard, of which only the vote remains.
const GONE: ShardId = ShardId::new(2);

/// The number of the journal's file.
const JOURNAL: usize = 1;

/// The directory entries.
#[derive(Clone, Copy, Debug)]
struct Names {
    log: usize,
    copy: Option<usize>,
}

#[derive(Debug)]
struct Machine {
    files: Vec<Arc<Mutex<Disk>>>,
    /// The synced directory entries, followed by each unsynced version.
    names: Vec<Names>,
    /// Compaction steps remaining until the power fails.
    budget: u32,
    is_on: bool,
    compactions: u32,
}

impl Machine {
    fn now(&self) -> Names {
        *self.names.last().unwrap()
    }

    fn step(&mut self, cost: u32) -> io::Result<()> {
        self.is_on &= self.budget >= cost;
        if self.is_on {
            self.budget -= cost
        } else {
            return Err(io::Error::other("no power"));
        }
        Ok(())
    }

    /// Restores power. The directory reverts to a random version since its last sync.
    fn restart(&mut self, rng: &mut SmallRng) {
        self.files.iter().for_each(|file| crash(file, rng));
        self.names = vec![self.names[rng.random_range(0..self.names.len())]];
        self.is_on = true;
    }
}

#[derive(Clone, Debug)]
struct Directory(Arc<Mutex<Machine>>);

/// A file of the directory.
#[derive(Debug)]
struct File {
    directory: Directory,
    number: usize,
    disk: Power,
}

impl Directory {
    fn new() -> Directory {
        let names = vec![Names { log: 0, copy: None }];
        let machine = Machine { files: vec![], names, budget: 0, is_on: true, compactions: 0 };
        let directory = Directory(Arc::new(Mutex::new(machine)));
        directory.file();
        assert_eq!(directory.file(), JOURNAL);
        directory
    }

    /// Creates an unlinked file.
    fn file(&self) -> usize {
        let mut machine = self.0.lock().unwrap();
        machine.files.push(Arc::default());
        machine.files.len() - 1
    }

    fn start(&self, builder: &Builder, number: usize) -> Result<Database, DatabaseError> {
        let disk = Power::on(&self.0.lock().unwrap().files[number]);
        builder.create_with_backend(File { directory: self.clone(), number, disk })
    }

    fn rename(&self, names: impl FnOnce(Names) -> Names) -> io::Result<()> {
        let mut machine = self.0.lock().unwrap();
        machine.step(1)?;
        let names = names(machine.now());
        machine.names.push(names);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut machine = self.0.lock().unwrap();
        machine.step(1)?;
        machine.names = vec![machine.now()];
        machine.compactions += 1;
        Ok(())
    }
}

impl LogDirectory for Directory {
    fn open(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        let log = self.0.lock().unwrap().now().log;
        self.start(builder, log)
    }

    fn open_journal(&self) -> Result<JournalFile, DatabaseError> {
        let disk = Power::on(&self.0.lock().unwrap().files[JOURNAL]);
        Ok(Box::new(File { directory: self.clone(), number: JOURNAL, disk }))
    }

    /// The power fails before the directory is synced.
    fn remove_journal(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn create_copy(&self, builder: &Builder) -> Result<Database, DatabaseError> {
        let new = self.file();
        self.rename(|names| Names { copy: Some(new), ..names })?;
        self.start(builder, new)
    }

    fn publish_copy(&self) -> Result<(), StoreError> {
        let renamed = self.rename(|names| Names { log: names.copy.unwrap(), copy: None });
        let synced = renamed.and_then(|()| self.sync());
        synced.context(FileSnafu { what: "renaming", path: PathBuf::from("copy") })
    }

    fn remove_copy(&self) -> Result<(), StoreError> {
        let removed = self.rename(|names| Names { copy: None, ..names });
        removed.context(FileSnafu { what: "deleting", path: PathBuf::from("copy") })
    }

    /// Reports a size that always triggers compaction.
    fn disk_bytes(&self) -> u64 {
        u64::MAX
    }
}

impl File {
    /// Counts an operation toward the power failure, unless it is on the current log file or the
    /// journal.
    fn step(&self) -> io::Result<()> {
        let mut machine = self.directory.0.lock().unwrap();
        let cost = u32::from(![machine.now().log, JOURNAL].contains(&self.number));
        machine.step(cost)
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, redb::BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        self.step()?;
        self.disk.set_len(len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        self.step()?;
        self.disk.write(offset, data)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        self.step()?;
        self.disk.sync_data()
    }
}

/// Everything that the log has acknowledged.
#[derive(Default)]
struct Answers {
    /// The expected entries of [`SHARD`], starting at index 1.
    entries: Vec<RaftEntry>,
    purged: u64,
    term: u64,
    /// The entries appended to [`MOVES`] since its replica was re-added.
    moved: Vec<RaftEntry>,
}

impl Answers {
    /// Changes the log until the power fails.
    async fn write(&mut self, log: &Log) -> io::Result<()> {
        let (mut shard, mut moves) = (log.shard(SHARD), log.shard(MOVES));
        loop {
            let next = self.entries.len() as u64 + 1;
            self.term += 1;
            shard.save_vote(&Vote::new(self.term, 1)).await?;
            // The second entry spans several rows and is later replaced.
            let two = [entry(self.term, next, 300), entry(self.term, next + 1, 9_000)];
            append(&mut shard, &two).await?;
            self.entries.push(two[0].clone());
            shard.truncate_after(Some(two[0].log_id)).await?;
            let other = entry(self.term, next + 1, 5_000);
            append(&mut shard, std::slice::from_ref(&other)).await?;
            self.entries.push(other);
            if let Some(upto) = next.checked_sub(6).filter(|upto| *upto > self.purged) {
                self.purged = upto;
                shard.purge(self.entries[upto as usize - 1].log_id).await?;
            }
            // The replica is removed, then re-added with the same indexes.
            self.moved.clear();
            moves.forget().await?;
            for index in 1..=3 {
                let entry = entry(self.term, index, 100);
                append(&mut moves, std::slice::from_ref(&entry)).await?;
                self.moved.push(entry);
            }
        }
    }

    /// Checks the acknowledged entries and truncates the rest of the log.
    async fn check(&mut self, log: &Log, steps: u32) {
        let (mut shard, mut moves) = (log.shard(SHARD), log.shard(MOVES));
        let found = shard.try_get_log_entries(self.purged + 1..u64::MAX).await.unwrap();
        let want = &self.entries[self.purged as usize..];
        let ids = |entries: &[RaftEntry]| {
            let ids = entries.iter().map(|entry| entry.log_id.to_string());
            ids.collect::<Vec<_>>().join(" ")
        };
        let is_whole = found.starts_with(want);
        assert!(is_whole, "{steps} steps: of {} only {} are left", ids(want), ids(&found));
        let term = shard.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
        assert!(term == self.term || term + 1 == self.term, "{steps} steps: {term}");
        self.term = term;
        shard.truncate_after(self.entries.last().map(|entry| entry.log_id)).await.unwrap();
        let found = moves.try_get_log_entries(..).await.unwrap();
        assert!(found.starts_with(&self.moved), "{steps} steps: a new replica lost entries");
        let gone = log.shard(GONE).read_vote().await.unwrap();
        assert_eq!(gone, Some(Vote::new(77, 1)), "{steps} steps: a vote is forgotten");
    }
}

/// Appends entries and waits until they are on disk.
async fn append(log: &mut ShardLog, entries: &[RaftEntry]) -> io::Result<()> {
    let flushed = try_append(log, entries.to_vec()).await?;
    flushed.await.unwrap_or_else(|_| Err(io::Error::other("never answered")))
}

#[test]
fn storage_log_loses_nothing_when_the_power_fails_at_any_step_of_a_compaction() {
    let bounds = CopyBounds { waste_bytes_max: 0, final_pass_bytes_max: 12_000 };
    let mut compactions = 0;
    for steps in 0..300 {
        let mut rng = SmallRng::seed_from_u64(steps.into());
        let (directory, mut answered) = (Directory::new(), Answers::default());
        let open = || Log::open_in(Arc::new(directory.clone()), PathBuf::from("log"), ME, bounds);
        run(async {
            directory.0.lock().unwrap().budget = u32::MAX;
            let log = open().unwrap();
            log.shard(GONE).save_vote(&Vote::new(77, 1)).await.unwrap();
            log.close().await.unwrap();
            for _ in 0..3 {
                let log = open().unwrap();
                directory.0.lock().unwrap().budget = steps;
                answered.write(&log).await.unwrap_err();
                drop(log);
                directory.0.lock().unwrap().restart(&mut rng);
                directory.0.lock().unwrap().budget = u32::MAX;
                let log = open().unwrap();
                answered.check(&log, steps).await;
                log.close().await.unwrap();
            }
        });
        compactions += directory.0.lock().unwrap().compactions;
    }
    assert!(compactions > 300, "only {compactions} compactions");
}
