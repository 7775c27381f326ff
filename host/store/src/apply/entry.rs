//! Applying one entry of Raft's log to a state: an entry of Aspen, a pack of them, or one of Raft's own.
//!
//! Promises that an entry is applied once: an entry at or before the last applied one is a fault. Leaves
//! out the rules of commands (`aspen-core`).

use aspen_core::apply::AppliedEntry;
use aspen_core::function::Functions;
use aspen_core::ids::ShardId;
use aspen_core::placement::ShardRouter;
use aspen_core::protocol::{Entry, unpack};
use aspen_core::view::HostError;
use openraft::EntryPayload;

use crate::buffer::BufferedState;
use crate::types::{Proposal, RaftEntry, StoredMembership};

/// Applies one entry of Raft. Calls `each` after each entry of Aspen in it, with the state then and the result.
pub fn apply_entry(
    state: &mut BufferedState,
    functions: &dyn Functions,
    shard: ShardId,
    router: ShardRouter,
    entry: RaftEntry,
    mut each: impl FnMut(&BufferedState, Entry, AppliedEntry),
) -> Result<(), HostError> {
    let log_id = entry.log_id;
    if state.applied().is_some_and(|applied| applied.index >= log_id.index) {
        return Err(HostError::new("applying in order", "the entry was applied before"));
    }
    let mut membership = None;
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Membership(members) => {
            membership = Some(StoredMembership::new(Some(log_id), members));
        }
        EntryPayload::Normal(Proposal(bytes)) => {
            let entries =
                unpack(&bytes).map_err(|error| HostError::new("decoding the entry", error))?;
            for entry in entries {
                let applied = aspen_core::apply::apply(state, functions, shard, router, &entry)?;
                state.count_outcome(applied.outcome.len());
                each(state, entry, applied);
            }
        }
    }
    state.advance(log_id, membership);
    Ok(())
}
