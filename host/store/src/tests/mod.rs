//! Tests for the store as a whole, and shared test helpers.

mod buffer;
mod change_log;
mod checksums;
mod conformance;
mod disk;
mod divergence;
mod equality;
mod flush;
mod fuzz_snapshot;
mod journal;
mod log;
mod panics;
mod parallel;
mod pinned;
mod raft;
mod recovery;
mod segments;
mod space;
mod snapshot;
mod verification;
mod workers;

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::function::NoFunctions;
use aspen_core::ids::{
    Caller, CatalogVersion, LogIndex, NodeId, RequestId, SessionId, ShardId, Timestamp,
};
use aspen_core::key::{Key, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{CatalogItem, CatalogUpdate, Retention, Verification};
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::{HostError, Record};
use bytes::Bytes;
use openraft::async_runtime::AsyncRuntime;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{EntryPayload, Membership};
use rusqlite::{Connection, OpenFlags};
use tokio::sync::oneshot;

use crate::throttle::IoThrottle;
use crate::types::RaftEntry;
use crate::{
    Identity, Log, LogId, Proposal, Runtime, ShardLog, StateConfig, StateMachine, StateReader,
    StoreError, TypeConfig,
};

pub const SHARD: ShardId = ShardId::new(0);
pub const ME: Identity = Identity { cluster: 7, node: NodeId::new(1) };

pub fn run<T>(test: impl Future<Output = T>) -> T {
    Runtime::run(test)
}

/// An initial entry that disables the change log, so that its disk usage does not affect the test.
pub fn without_changes() -> RaftEntry {
    proposal(0, None, install_retention(0, Retention::NONE))
}

/// Returns the command with which the entry at `index` sets the retention. It uses no revision.
pub fn install_retention(index: u64, retention: Retention) -> Command {
    let version = CatalogVersion::new(index + 1);
    let items = vec![CatalogItem::Retention(retention)];
    Command::InstallCatalog(CatalogUpdate { version, items, ..CatalogUpdate::default() }.into())
}

pub fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: 1 }, index }
}

pub fn entry(term: u64, index: u64, bytes: usize) -> RaftEntry {
    normal(term, index, Bytes::from(vec![index as u8; bytes]))
}

pub fn normal(term: u64, index: u64, bytes: Bytes) -> RaftEntry {
    RaftEntry { log_id: log_id(term, index), payload: EntryPayload::Normal(Proposal(bytes)) }
}

pub fn members(index: u64, ids: &[u64]) -> RaftEntry {
    let ids: BTreeSet<u64> = ids.iter().copied().collect();
    let membership = Membership::new_with_defaults(vec![ids], []);
    RaftEntry { log_id: log_id(1, index), payload: EntryPayload::Membership(membership) }
}

/// An entry that sets `key` to `value` as request `sequence` of session 1, or without a session if
/// `sequence` is `None`.
pub fn put(index: u64, sequence: Option<u64>, key: &str, value: &str) -> RaftEntry {
    let request = sequence.map(|sequence| RequestId {
        session: SessionId::new(1),
        sequence,
        acknowledged: 0,
    });
    let key = Key::try_from(key).unwrap();
    let value = Value::try_from(value).unwrap();
    let command = Command::Transact(Transact::writes([WriteOp::set(key, value)]));
    proposal(index, request, command)
}

pub fn proposal(index: u64, request: Option<RequestId>, command: Command) -> RaftEntry {
    let stamp = Timestamp::new(index * 10);
    let caller = Caller::LOCAL;
    let entry = aspen_core::entry::Entry {
        layout: Default::default(),
        quantum: None,
        stamp,
        seed: index,
        caller,
        tenant: None,
        claim: None,
        request,
        command,
    };
    normal(1, index, aspen_core::codec::encode(&entry))
}

pub fn open_log(dir: &Path) -> Result<Log, StoreError> {
    Log::open(dir, ME)
}

pub fn open_state(dir: &Path) -> (StateMachine, StateReader) {
    try_open_state(dir, None).unwrap()
}

pub fn try_open_state(
    dir: &Path,
    purged: Option<LogId>,
) -> Result<(StateMachine, StateReader), StoreError> {
    StateMachine::open(config(dir, purged), Arc::new(NoFunctions), IoThrottle::new())
}

/// Opens a state that starts a flush at `memtable_bytes_max` unflushed bytes.
pub fn open_bounded(dir: &Path, memtable_bytes_max: usize) -> (StateMachine, StateReader) {
    let functions = Arc::new(NoFunctions);
    StateMachine::open_bounded(config(dir, None), functions, IoThrottle::new(), memtable_bytes_max)
        .unwrap()
}

fn config(dir: &Path, purged: Option<LogId>) -> StateConfig {
    let router = ShardRouter::new(1).unwrap();
    let dir = dir.join("s0");
    let shard = SHARD;
    let identity = ME;
    let generation = Default::default();
    StateConfig {
        dir,
        shard,
        router,
        generation,
        identity,
        purged,
        memory: Default::default(),
        threads: Default::default(),
    }
}

/// Copies an open state's files as a crash would leave them. The WAL only grows during the copy, so
/// a concurrent flush is included either entirely or not at all. Segments are copied last, and the
/// copy is repeated if a flush creates or deletes one.
pub fn crashed_copy(dir: &Path) -> tempfile::TempDir {
    let from = dir.join("s0");
    loop {
        let copy = tempfile::tempdir().unwrap();
        let names = crate::files::names(&from).unwrap();
        let to = copy.path().join("s0");
        std::fs::create_dir(&to).unwrap();
        let mut files = names.iter().rev().filter(|name| !name.ends_with("-shm"));
        let copied = files.try_for_each(|it| std::fs::copy(from.join(it), to.join(it)).map(drop));
        if crate::files::names(&from).unwrap() == names {
            copied.unwrap();
            return copy;
        }
    }
}

/// Opens a state file. Unlike those of [`Connection::open`], its writes have valid checksums.
pub fn connect(path: &Path) -> Connection {
    Connection::open_with_flags_and_vfs(path, OpenFlags::default(), crate::checksum_vfs()).unwrap()
}

/// Runs a whole pass of the scrub.
pub fn scrub(reader: &StateReader) -> Result<(), HostError> {
    let mut next = Some(crate::Scrub::default());
    while let Some(at) = next {
        next = reader.scrub(at)?;
    }
    Ok(())
}

/// Closes a state so that its directory can be opened again.
pub async fn close_state(machine: StateMachine, reader: StateReader) {
    drop(machine);
    reader.closed().await;
}

pub async fn apply(machine: &mut StateMachine, entries: Vec<RaftEntry>) -> io::Result<()> {
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    machine.apply(futures::stream::iter(entries)).await
}

/// Appends entries. The receiver resolves when they are durable.
pub async fn append(log: &mut ShardLog, entries: Vec<RaftEntry>) -> Flushed {
    try_append(log, entries).await.unwrap()
}

/// Like [`append`], for a log that may have failed.
pub async fn try_append(log: &mut ShardLog, entries: Vec<RaftEntry>) -> io::Result<Flushed> {
    let (done, flushed) = <openraft_rt_tokio::TokioOneshot as openraft_rt::Oneshot>::channel();
    log.append(entries, IOFlushed::<TypeConfig>::signal(done)).await?;
    Ok(flushed)
}
pub type Flushed = oneshot::Receiver<io::Result<()>>;

pub fn read(reader: &StateReader, key: &str) -> Option<Record> {
    let key = Key::try_from(key).unwrap();
    reader.read(|view, _| view.get(&key)).unwrap()
}

pub fn value(reader: &StateReader, key: &str) -> Option<String> {
    let record = read(reader, key)?;
    Some(String::from_utf8(record.value.as_bytes().to_vec()).unwrap())
}

/// Waits for the hash requested by the entry at `index`.
pub async fn verified(reader: &StateReader, index: u64) -> Verification {
    loop {
        match reader.verification(LogIndex::new(index)) {
            Verification::Running { .. } => Runtime::sleep(Duration::from_millis(1)).await,
            found => return found,
        }
    }
}

pub fn outcome(bytes: &Bytes) -> Outcome {
    aspen_core::codec::decode(bytes).unwrap()
}
