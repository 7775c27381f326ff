//! Applies part of a backup to a shard that is not serving clients yet.
//!
//! Guarantees that restored records keep their original versions and revisions, which no other
//! command can set explicitly, and that applying a part twice has no further effect. Lease expiry
//! resumes when the last part is applied. Out of scope: reading backups (`aspen`).

use std::collections::BTreeSet;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::writer::count_usage;
use crate::digest::DigestBuilder;
use crate::entry::{Outcome, RestoredPart};
use crate::ids::LeaseId;
use crate::key::is_internal;
use crate::refusal::Refusal;
use crate::state::{Internal, Resident, State, TimerQueue, Visibility};
use crate::view::HostError;

/// Applies a backup part, skipping anything that the shard already has.
pub fn restore<S: State>(
    state: &mut S,
    context: &Context,
    part: &RestoredPart,
) -> Result<Effect, HostError> {
    if let Err(refusal) = check(state.resident(), context, part) {
        return Ok(refusal.into());
    }
    let mut header = state.header();
    let mut digest = DigestBuilder::after(header.digest);
    for lease in &part.leases {
        header.last_lease = header.last_lease.max(lease.lease.number());
        let leases = &mut state.resident_mut().leases;
        if leases.get(lease.lease).is_none() {
            leases.grant(*lease);
            digest.number(lease.lease.get()).number(lease.due.get());
        }
    }
    for (key, record) in &part.records {
        if state.get(key)?.is_some() {
            continue;
        }
        digest.bytes(key.as_bytes()).bytes(record.value.as_bytes()).number(record.version.get());
        state.set(key, record.clone());
        if is_internal(key.as_bytes()) {
            Internal::derive(state, key, (None, Some(&record.value)), record.mod_revision)?;
            continue;
        }
        header.keys += 1;
        count_usage(state, key, (None, Some(&record.value)), Visibility::Owned)?;
        if record.lease != LeaseId::NONE {
            state.resident_mut().leases.attach(record.lease, key);
        }
    }
    header.revision = header.revision.max(part.revision);
    header.last_lease = header.last_lease.max(part.last_lease);
    // The timers' components are installed just before the last part.
    header.timers_paused =
        (part.pauses_timers || !part.is_last) && TimerQueue::last_change(state)?.is_some();
    header.digest = digest.finish();
    state.set_header(header);
    Internal::set_restoring(state, !part.is_last)?;
    let resident = state.resident_mut();
    // The shard has no history of deletes or changes from before the restore.
    resident.tombstones.compact(header.revision);
    resident.change_log.begin_after(header.revision, context.time);
    if part.is_last {
        resident.leases.rebase(RestoredPart::DUE, context.time);
    }
    Ok(Outcome::Restored.into())
}

fn check(resident: &Resident, context: &Context, part: &RestoredPart) -> Result<(), Refusal> {
    let keys = part.records.iter().map(|(key, _)| key);
    context.check_shard(keys)?;
    if !resident.leases.has_capacity_for(part.leases.len()) {
        return Err(Refusal::TooManyLeases);
    }
    let come: BTreeSet<LeaseId> = part.leases.iter().map(|image| image.lease).collect();
    let is_granted = |lease: LeaseId| {
        let is_there = || come.contains(&lease) || resident.leases.get(lease).is_some();
        lease == LeaseId::NONE || is_there()
    };
    let unknown = part.records.iter().map(|(_, record)| record.lease).find(|it| !is_granted(*it));
    unknown.map_or(Ok(()), |lease| Err(Refusal::LeaseUnknown { lease }))
}
