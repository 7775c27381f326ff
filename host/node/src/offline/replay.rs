//! Replays one entry from a stopped node's log and reports its reads, writes, logs and outcome.
//!
//! Guarantees the same result as the original execution: the same code runs on the same state, and
//! the entry supplies the timestamp, random seed and caller. The node's files are not modified. Out
//! of scope: entries already compacted into a snapshot, and cross-shard calls, which ran in the
//! background.

use std::ops::Range;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, thread};

use aspen_core::apply::{AppliedEntry, ReadTrace};
use aspen_core::codec::decode;
use aspen_core::entry::{DryRun, Entry, Outcome};
use aspen_core::function::{Call, CallInput, CallResult, Functions, Manifest};
use aspen_core::ids::{Caller, ComponentHash, Fuel, ProfileId, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_core::sync::Mutex;
use aspen_core::view::{HostError, View};
use aspen_functions::{EngineError, Options, WasmFunctions};
use aspen_store::{APPLY_STACK_BYTES, Log, LogId, Replay, ShardLog, StateConfig, StoreError};
use bytes::Bytes;
use futures::executor::block_on;
use openraft::RaftLogReader;
use snafu::{OptionExt, ResultExt, Snafu, ensure};

use crate::config::directory::Directory;
use crate::error::DirectoryError;

/// Number of log entries read at a time.
const READ_ENTRIES: u64 = 256;

/// The result of replaying an entry.
#[derive(Debug)]
pub struct ReplayReport {
    pub entry: Entry,
    pub outcome: Outcome,
    /// For a call, its component, reads, writes, log lines and fuel used. `None` if the call did
    /// not run because it was rejected or a duplicate.
    pub call: Option<(ComponentHash, DryRun, Fuel)>,
    /// If a timer fired, its call and its author.
    pub timer: Option<(Call, Caller)>,
}

/// An entry cannot be replayed.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ReplayError {
    /// The directory cannot be used.
    #[snafu(display("{source}"))]
    ReplayDirectory { source: DirectoryError },
    /// The directory has no replica of the shard.
    #[snafu(display("{} has no replica of {shard}", path.display()))]
    NoReplica { path: PathBuf, shard: ShardId },
    /// The log, snapshot or state cannot be read.
    #[snafu(display("{source}"))]
    ReplayStore { source: StoreError },
    /// The entry cannot be read or applied.
    #[snafu(display("cannot {what}: {source}"))]
    ReplayIo { what: &'static str, source: io::Error },
    /// The function engine failed to start.
    #[snafu(display("{source}"))]
    ReplayEngine { source: EngineError },
    /// The entry is not in the log.
    #[snafu(display("entry {index} of {shard} cannot be replayed: {}", first_to_last(there)))]
    NotThere {
        shard: ShardId,
        index: u64,
        /// The entries that can be replayed.
        there: Range<u64>,
    },
    /// The entry is an internal Raft entry and contains no command.
    #[snafu(display(
        "entry {index} of {shard} is an internal Raft entry (leader or membership change)"
    ))]
    NotOurs { shard: ShardId, index: u64 },
}

/// Replays entry `index` of `shard` from a stopped node's directory, returning one report per entry
/// in the batch. Reapplies all entries since the snapshot, and needs space for a copy of the
/// shard's state in the system's temporary directory.
pub fn replay(data: &Path, shard: ShardId, index: u64) -> Result<Vec<ReplayReport>, ReplayError> {
    thread::scope(|scope| {
        // Functions need the same stack size as in apply.
        let thread = thread::Builder::new().stack_size(APPLY_STACK_BYTES);
        let thread = thread.spawn_scoped(scope, || replay_here(data, shard, index));
        let thread = thread.context(ReplayIoSnafu { what: "start a thread" })?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn replay_here(data: &Path, shard: ShardId, index: u64) -> Result<Vec<ReplayReport>, ReplayError> {
    let directory = Directory::open_existing(data).context(ReplayDirectorySnafu)?;
    let identity = directory.identity().context(ReplayDirectorySnafu)?;
    let from = directory.shard(shard);
    ensure!(from.exists(), NoReplicaSnafu { path: data, shard });
    let scratch =
        tempfile::tempdir().context(ReplayIoSnafu { what: "create a temporary directory" })?;
    let log_path = directory.log_path().context(ReplayDirectorySnafu)?;
    let log = Log::open(log_path, identity.store()).context(ReplayStoreSnafu)?;
    let router = ShardRouter::new(identity.shards).ok();
    let config = StateConfig {
        dir: scratch.path().to_path_buf(),
        shard,
        router: router.context(NoReplicaSnafu { path: data, shard })?,
        generation: log.shard(shard).generation(),
        identity: identity.store(),
        purged: None,
        memory: Default::default(),
        threads: Default::default(),
    };
    let replay = Replay::open(&from, config).context(ReplayStoreSnafu)?;
    let replayed = run(replay, log.shard(shard), shard, index);
    let closed = block_on(log.close()).context(ReplayIoSnafu { what: "close the log" });
    closed.and(replayed)
}

fn first_to_last(there: &Range<u64>) -> String {
    if there.is_empty() {
        "the log has no entries after the snapshot".into()
    } else {
        format!("only entries {} to {} are available", there.start, there.end - 1)
    }
}

fn run(
    mut replay: Replay,
    mut log: ShardLog,
    shard: ShardId,
    index: u64,
) -> Result<Vec<ReplayReport>, ReplayError> {
    let after = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index + 1);
    let first = after(replay.applied());
    let end = after(log.last());
    // The log is only purged up to a snapshot, so a gap means that the snapshot is corrupt.
    let there = if after(log.purged()) <= first { first..end } else { end..end };
    ensure!(there.contains(&index), NotThereSnafu { shard, index, there });
    let functions = WasmFunctions::new(Options::cached()).context(ReplayEngineSnafu)?;
    let functions = Recorder { functions, call: Mutex::default() };
    let mut next = first;
    loop {
        let upto = (next + READ_ENTRIES).min(index + 1);
        let entries = block_on(log.try_get_log_entries(next..upto));
        for entry in entries.context(ReplayIoSnafu { what: "read the log" })? {
            let is_wanted = entry.log_id.index == index;
            let mut all = vec![];
            let each = |entry, applied| all.push((entry, applied, functions.take()));
            let applied = replay.apply(&functions, entry, each);
            applied.context(ReplayIoSnafu { what: "apply an entry" })?;
            replay.flush_if_full().context(ReplayIoSnafu { what: "write the state" })?;
            if is_wanted {
                ensure!(!all.is_empty(), NotOursSnafu { shard, index });
                return all
                    .into_iter()
                    .map(|(entry, applied, call)| replayed(entry, applied, call))
                    .collect();
            }
        }
        next = upto;
    }
}

fn replayed(
    entry: Entry,
    applied: AppliedEntry,
    call: Option<(ComponentHash, DryRun, Fuel)>,
) -> Result<ReplayReport, ReplayError> {
    let outcome = decode(&applied.outcome).map_err(io::Error::other);
    let outcome = outcome.context(ReplayIoSnafu { what: "read the outcome" })?;
    let timer = applied.called.and_then(|called| called.timer).map(|made| *made);
    Ok(ReplayReport { entry, outcome, call, timer })
}

/// Runs functions, and keeps the reads, writes and log lines of the last call.
struct Recorder {
    functions: WasmFunctions,
    call: Mutex<Option<(ComponentHash, DryRun, Fuel)>>,
}

impl Recorder {
    fn take(&self) -> Option<(ComponentHash, DryRun, Fuel)> {
        self.call.lock().take()
    }
}

impl Functions for Recorder {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        let seen = ReadTrace::new(view);
        let result = self.functions.call(&seen, input)?;
        let (reads, more_reads) = seen.into_reads();
        let writes = result.writes.clone();
        let log = result.clone().take_lines();
        let did = DryRun { reads, more_reads, writes, log };
        let call = (input.component, did, result.fuel);
        *self.call.lock() = Some(call);
        Ok(result)
    }

    fn manifest(
        &self,
        view: &dyn View,
        component: &ComponentHash,
    ) -> Result<Option<Arc<Manifest>>, HostError> {
        self.functions.manifest(view, component)
    }

    fn runs(&self, profile: ProfileId) -> bool {
        self.functions.runs(profile)
    }

    fn prepare(&self, _component: &ComponentHash, _bytes: &Bytes) {}
}
