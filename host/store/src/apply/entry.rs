//! Applies one Raft log entry: an Aspen entry, a batch of them, or an internal Raft entry.
//!
//! Guarantees that an entry is applied only once. An attempt to apply an entry at or before the
//! last applied index is a fault. Out of scope: command semantics (`aspen-core`).

use std::time::{Duration, Instant};

use aspen_core::apply::{AppliedEntry, apply_speculated};
use aspen_core::entry::{Command, Entry, EntryReader};
use aspen_core::function::Functions;
use aspen_core::ids::ShardId;
use aspen_core::view::HostError;
use openraft::EntryPayload;

use super::speculation::Speculation;
use crate::buffer::BufferedState;
use crate::limits::PREFETCH_KEYS_MIN;
use crate::types::{Proposal, RaftEntry, StoredMembership};

/// Applies one Raft entry, calling `each` with the state and result after each Aspen entry in it.
/// `each` also receives the time that the entry took if it is a call, and zero otherwise.
pub fn apply_entry(
    state: &mut BufferedState,
    functions: &dyn Functions,
    shard: ShardId,
    entry: RaftEntry,
    mut speculation: Option<&mut Speculation>,
    mut each: impl FnMut(&BufferedState, &Entry, AppliedEntry, Duration),
) -> Result<(), HostError> {
    let log_id = entry.log_id;
    if state.applied().is_some_and(|applied| applied.index >= log_id.index) {
        return Err(HostError::new("checking the entry order", "the entry was already applied"));
    }
    let mut membership = None;
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Membership(members) => {
            membership = Some(StoredMembership::new(Some(log_id), members));
        }
        EntryPayload::Normal(Proposal(bytes)) => {
            let mut entries = EntryReader::new(&bytes);
            let malformed = |error| HostError::new("decoding the entry", error);
            let mut prefetched = 0_usize;
            for place in 0.. {
                let Some(entry) = entries.read().map_err(malformed)? else { break };
                if let Command::Transact(transact) = &entry.command
                    && transact.then.len() >= PREFETCH_KEYS_MIN
                {
                    let keys = transact.then.iter().filter_map(|it| Some(it.key()?.as_bytes()));
                    state.prefetch_records(&Vec::from_iter(keys));
                    state.reserve(transact.then.len());
                }
                let position = (log_id.index, place);
                let speculation = speculation.as_deref_mut();
                let (applied, took) =
                    apply_timed(state, functions, shard, entry, position, speculation)?;
                state.count_outcome(applied.outcome.len());
                state.count_call_time(took);
                each(state, entry, applied, took);
                prefetched = prefetched.saturating_sub(1);
                if prefetched == 0 {
                    let keys = entries.next_put_keys();
                    state.prefetch_records(&keys);
                    prefetched = keys.len();
                }
            }
        }
    }
    state.advance(log_id, membership);
    Ok(())
}

/// Applies an entry. Also returns the time that it took if it is a call, on whichever thread.
fn apply_timed(
    state: &mut BufferedState,
    functions: &dyn Functions,
    shard: ShardId,
    entry: &Entry,
    position: (u64, usize),
    mut speculation: Option<&mut Speculation>,
) -> Result<(AppliedEntry, Duration), HostError> {
    let is_call = matches!(entry.command, Command::Call(_) | Command::FireTimer(_));
    let mut started = is_call.then(Instant::now);
    let mut ran_ahead = Duration::ZERO;
    let applied = apply_speculated(state, functions, shard, entry, &mut |state| {
        let result = speculation.as_mut()?.result(position, state);
        // The wait for another thread says nothing about the function.
        started = Some(Instant::now());
        let (evaluated, took) = result?;
        ran_ahead = took;
        Some(evaluated)
    })?;
    Ok((applied, started.map_or(Duration::ZERO, |started| started.elapsed() + ran_ahead)))
}
