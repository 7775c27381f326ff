//! Expires due leases before an entry's command runs.

use bytes::Bytes;

use crate::apply::writer::Writer;
use crate::change::Cause;
use crate::ids::{LeaseId, ShardId, Timestamp};
use crate::limits::EXPIRE_KEYS_MAX;
use crate::state::{Resident, State};
use crate::view::HostError;

/// Expires due leases at a revision before the command's. Handles up to [`EXPIRE_KEYS_MAX`] keys
/// and empty leases; the rest wait for the next entry.
pub(super) fn expire_leases<S: State>(
    state: &mut S,
    shard: ShardId,
    now: Timestamp,
) -> Result<(), HostError> {
    let Some(mut lease) = first_due(state.resident(), now) else { return Ok(()) };
    let mut writer = Writer::begin(state);
    let mut gone = 0;
    loop {
        // A lease without keys takes time too.
        gone += writer.end_lease(lease)?.max(1);
        match first_due(writer.state().resident(), now) {
            Some(next) if (gone as usize) < EXPIRE_KEYS_MAX => lease = next,
            _ => break,
        }
    }
    writer.finish(shard, || Cause::Expiry, |_| Bytes::new());
    Ok(())
}

/// Returns the first lease that is due and has no locked key.
fn first_due(resident: &Resident, now: Timestamp) -> Option<LeaseId> {
    let Resident { leases, locks, .. } = resident;
    let is_locked = |lease: &LeaseId| leases.keys(*lease).any(|key| locks.holder(key).is_some());
    leases.due(now).find(|lease| locks.is_free() || !is_locked(lease))
}
