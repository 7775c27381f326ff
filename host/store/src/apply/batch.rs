//! Applying entries in batches.
//!
//! Guarantees that a batch becomes visible atomically before it is acknowledged, and that a verify
//! entry hashes the state immediately after that entry. A fault or a panic names its log entry.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::vec;

use aspen_core::apply::AppliedEntry;
use aspen_core::entry::{Command, Entry};
use aspen_core::function::CallReport;
use aspen_core::ids::LogIndex;
use aspen_core::panic::catch;
use aspen_core::state::State;
use aspen_core::two_phase::{CommitReply, Decide, Decision, Requester};
use aspen_core::view::HostError;
use bytes::BytesMut;
use openraft::storage::EntryResponder;

use super::entry::apply_entry;
use super::speculation::Speculation;
use super::worker::ApplyWorker;
use crate::buffer::BufferedState;
use crate::limits::APPLY_BATCH_ENTRIES_MAX;
use crate::replica::{CallOrigin, CallRecorder};
use crate::state::to_io_error;
use crate::types::{EncodedOutcomes, LogId, RaftEntry, TypeConfig, weight};

impl ApplyWorker {
    /// Applies entries and replies to their proposers.
    pub(super) fn apply(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let _busy = self.policy.threads.occupy();
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            let mut last = None;
            match catch(|| self.apply_batch(&mut entries, &mut last)) {
                Ok(applied) => applied.map_err(|fault| self.stopped(last, &fault))?,
                Err(message) => self.panicked(last, &message),
            }
        }
        Ok(())
    }

    /// Continues a panic with the position of its entry. The entry is committed, so the panic is
    /// likely to recur on every replica and at every start.
    #[expect(clippy::panic, reason = "a bug must still end a server, and close an embedded store")]
    fn panicked(&self, log_id: Option<LogId>, message: &str) -> ! {
        let shard = self.shared.owner.shard;
        let index = log_id.map_or(0, |log_id| log_id.index);
        let error = io::Error::other(format!(
            "entry {index} of {shard} cannot be applied: {message}; if this recurs, keep the data \
             directories and follow the runbook \"A log entry cannot be applied\" \
             (docs/operations/runbooks/failing-entry.md)"
        ));
        self.shared.fail(&error);
        panic!("{error}")
    }

    /// Converts a fault into an error for Raft.
    fn stopped(&self, log_id: Option<LogId>, fault: &HostError) -> io::Error {
        let shard = self.shared.owner.shard;
        let path = self.shared.live.lock().file.path.clone();
        let at = log_id.map_or(0, |log_id| log_id.index);
        let path = path.display();
        to_io_error(&format!("{shard} entry {at}, state {path}: "), fault)
    }

    /// Applies the next entries as one batch. Keeps `last` at the entry that it is applying.
    fn apply_batch(
        &mut self,
        entries: &mut vec::IntoIter<EntryResponder<TypeConfig>>,
        last: &mut Option<LogId>,
    ) -> Result<(), HostError> {
        self.state.begin();
        let locks = self.shared.live.lock().locks.clone();
        let mut replies = vec![];
        let length = batch_length(entries.as_slice());
        let upcoming = entries.as_slice()[..length].iter().map(|(entry, _)| entry);
        let Self { policy, shared, functions, state, .. } = self;
        let mut speculation = Speculation::start(policy, shared, functions, state, upcoming);
        for (entry, responder) in entries.take(length) {
            *last = Some(entry.log_id);
            let (outcomes, verify) =
                self.apply_one(entry, responder.is_some(), speculation.as_mut())?;
            replies.extend(responder.map(|responder| (responder, outcomes)));
            if let Some(index) = verify {
                self.finish_speculation(speculation.take());
                self.verify(index)?;
            }
        }
        self.finish_speculation(speculation);
        self.state.commit()?;
        self.shared.changed.notify_one();
        if !self.state.resident().locks.is_as_in(&locks) {
            self.shared.locks_changed.notify_waiters();
        }
        replies.into_iter().for_each(|(responder, outcomes)| responder.send(outcomes));
        Ok(())
    }

    fn finish_speculation(&mut self, speculation: Option<Speculation>) {
        if let Some(speculation) = speculation {
            speculation.finish(&mut self.policy, &self.shared);
        }
    }

    /// Finishes the batch, starts hashing the state as of `index`, and begins a new batch.
    fn verify(&mut self, index: LogIndex) -> Result<(), HostError> {
        self.shared.verifications.begin(index, self.state.header().keys);
        self.state.commit()?;
        self.verifier.hash(&self.shared, &self.state, index);
        self.state.begin();
        Ok(())
    }

    /// Applies a Raft entry. Returns its outcomes if a proposer is waiting for them, and its index
    /// if the entry requests a state hash.
    fn apply_one(
        &mut self,
        entry: RaftEntry,
        is_awaited: bool,
        speculation: Option<&mut Speculation>,
    ) -> Result<(EncodedOutcomes, Option<LogIndex>), HostError> {
        let index = LogIndex::new(entry.log_id.index);
        let shard = self.shared.owner.shard;
        let calls = &self.shared.calls;
        let policy = &mut self.policy;
        let count = weight(&entry);
        self.state.reserve(count);
        let awaited = if is_awaited { count } else { 0 };
        let mut outcomes = Vec::with_capacity(awaited);
        let mut verify = None;
        let mut observed = None;
        // Reserve enough space for the encoded outcomes of plain writes.
        let mut buffer = BytesMut::with_capacity(24 * awaited);
        let each =
            |state: &BufferedState, entry: &Entry, AppliedEntry { outcome, called }, took| {
                if let Some(id) = entry.request {
                    let entry = index.get();
                    tracing::debug!(target: "aspen::request", %id, %shard, entry, "applied");
                }
                if matches!(entry.command, Command::Verify) {
                    verify = Some(index);
                }
                if matches!(entry.command, Command::Transact(_) | Command::Prepare(_))
                    && observed.replace(entry.owner()) != Some(entry.owner())
                    && let Some(observer) = calls.observer.get()
                {
                    observer(shard, entry.owner(), None);
                }
                if matches!(entry.command, Command::Call(_)) {
                    policy.record_call(took);
                }
                record_call(calls, took, policy.speedup(), index, state, entry, called);
                if is_awaited {
                    buffer.extend_from_slice(&outcome);
                    outcomes.push(buffer.split().freeze());
                }
            };
        apply_entry(&mut self.state, &*self.functions, shard, entry, speculation, each)?;
        self.shared.batched.fetch_add(count as u64 - 1, Ordering::Relaxed);
        Ok((EncodedOutcomes(outcomes), verify))
    }
}

/// Returns how many of `entries` form the next batch.
fn batch_length(entries: &[EntryResponder<TypeConfig>]) -> usize {
    let mut count = 0;
    for (at, (entry, _)) in entries.iter().enumerate() {
        count += weight(entry);
        if count >= APPLY_BATCH_ENTRIES_MAX {
            return at + 1;
        }
    }
    entries.len()
}

/// Records the entry's function call, if any, with its index and timestamp.
fn record_call(
    calls: &CallRecorder,
    took: Duration,
    speedup: f32,
    index: LogIndex,
    state: &BufferedState,
    entry: &Entry,
    mut called: Option<CallReport>,
) {
    let Entry { request, quantum, .. } = *entry;
    let time = state.header().clock;
    let owner = entry.owner();
    let at = |caller| CallOrigin { index, time, caller, owner, request, quantum, speedup };
    match (called.as_mut().and_then(|called| called.timer.take()), &entry.command) {
        (Some(timer), _) => calls.applied(took, at(timer.1), &timer.0, called),
        (None, Command::Call(call)) => calls.applied(took, at(entry.caller), call, called),
        (None, Command::Decide(Decide { txn, replies, .. }))
            if matches!(state.resident().locks.decision(txn), Some(Decision::Commit { .. })) =>
        {
            for (Requester { caller, request, .. }, reply) in replies {
                let CommitReply::Function(ran) = reply else { continue };
                let took = Duration::from_micros(ran.micros);
                let origin = CallOrigin { request: *request, ..at(*caller) };
                calls.record(took, origin, (&ran.named, &ran.function), ran.called());
            }
        }
        _ => {}
    }
}
