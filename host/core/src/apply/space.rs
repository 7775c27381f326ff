//! Enforces the space alarm, under which a shard's state grows by no more than a few allowances.
//!
//! ```text
//! keys, timers, TTLs, leases   refused, unless the same writes remove as much
//! idempotency keys, uploads    refused (`idempotency.rs`, `uploads.rs`, `catalog.rs`, `import.rs`)
//! consumers' keys and leases   refused beyond the allowance
//! keys that replace others     refused beyond the allowance, because each leaves a tombstone
//! sums that get longer         share that allowance, because a row's delete can cause them
//! records of timers' runs      beyond the allowance, timers wait
//! change log, sessions         beyond the allowance, the oldest are discarded
//! ```
//!
//! Guarantees that deletes are never refused, and that the system group refuses nothing, so nodes
//! can still be added and removed. Out of scope: the Raft log, and raising the alarm
//! (`aspen-node`). See `docs/design/space-alarm.md`.

use std::collections::BTreeMap;

use crate::apply::context::Context;
use crate::bug::{Bug, is_injected};
use crate::entry::Entry;
use crate::ids::ShardId;
use crate::key::{Key, Kind, Value, is_consumer_key, is_internal};
use crate::limits::{ALARM_SESSION_BYTES, ROW_OVERHEAD_BYTES};
use crate::placement::{is_change_marker, is_index_key};
use crate::state::{Header, Internal, SpaceAlarm, State};
use crate::transaction::{Expiry, Operation, Transact, WriteOp};
use crate::view::HostError;

/// The bytes that a lease counts as: its row, and the numbers in it.
pub const LEASE_BYTES: u32 = 2 * ROW_OVERHEAD_BYTES;

/// Raises the alarm with this allowance, or clears it.
pub fn set_alarm<S: State>(state: &mut S, allowance: Option<u32>) {
    let header = state.header();
    // A repeated entry must not grant the allowance again.
    if let (Some(alarm), Some(allowance)) = (header.space_alarm, allowance)
        && alarm.allowance <= allowance
    {
        return;
    }

    let resident = state.resident_mut();
    resident.change_log.limit_growth(allowance.map(u64::from));
    let (sessions, outcomes) = resident.sessions.held();
    let space_alarm = allowance.map(|allowance| SpaceAlarm {
        allowance,
        consumers: 0,
        timers: 0,
        new_keys: 0,
        sessions_max: (sessions.total() as u32).saturating_add(allowance / ALARM_SESSION_BYTES),
        session_bytes_max: (outcomes.total() as u32).saturating_add(allowance),
    });
    state.set_header(Header { space_alarm, ..header });
}

/// Returns true if the alarm is raised, and refuses these writes.
pub fn refuses_writes<'a, S: State>(
    state: &S,
    context: &Context,
    writes: impl Iterator<Item = &'a WriteOp>,
) -> Result<bool, HostError> {
    let Some(alarm) = refusing_alarm(state, context) else { return Ok(false) };

    let mut data = Change::default();
    let mut consumers = Change::default();
    let mut new_keys = 0;
    let mut sums = 0;
    let mut written: BTreeMap<&Key, Footprint> = BTreeMap::new();
    for write in writes {
        let key = write.key();
        let before = match written.get(key) {
            Some(footprint) => *footprint,
            None => Footprint::read(state, key)?,
        };
        let after = before.after(write);
        written.insert(key, after);

        let change = if is_consumer_key(key.as_bytes()) { &mut consumers } else { &mut data };
        change.added += after.bytes();
        change.removed += before.bytes();
        if before.record == 0 && after.record > 0 {
            new_keys += u64::from(tombstone_bytes(key));
        }
        sums += u64::from(sum_growth(key, before.record, after.record));
    }
    Ok(data.growth() > sums
        || !alarm.allows(alarm.consumers, consumers.growth())
        || !alarm.allows(alarm.new_keys, new_keys + data.growth()))
}

/// Returns true if the alarm is raised, and refuses the leases that a branch of `transact` grants.
/// A consumer's worker needs a lease, and names its key in the same transaction.
pub fn refuses_grants<S: State>(
    state: &S,
    context: &Context,
    transact: &Transact,
    branch: &[Operation],
) -> bool {
    let Some(alarm) = refusing_alarm(state, context) else { return false };
    let grants = branch.iter().filter(|operation| matches!(operation, Operation::Grant { .. }));
    let bytes = grants.count() as u64 * u64::from(LEASE_BYTES);
    if transact.keys().any(|key| is_consumer_key(key.as_bytes())) {
        !alarm.allows(alarm.consumers, bytes)
    } else {
        bytes > 0
    }
}

/// Counts a write that changes the value of `key` toward the allowances.
pub fn count(alarm: &mut SpaceAlarm, key: &Key, before: Option<&Value>, after: Option<&Value>) {
    let used = if is_timer_key(key) {
        &mut alarm.timers
    } else if is_consumer_key(key.as_bytes()) {
        &mut alarm.consumers
    } else {
        let bytes = match before {
            None => tombstone_bytes(key),
            Some(_) => sum_growth(key, record_bytes(key, before), record_bytes(key, after)),
        };
        alarm.new_keys = alarm.new_keys.saturating_add(bytes);
        return;
    };
    *used = used.saturating_add(record_bytes(key, after)).saturating_sub(record_bytes(key, before));
}

/// Closes the sessions that exceed the alarm's limits, except for that of the entry.
pub fn limit_sessions<S: State>(state: &mut S, alarm: &SpaceAlarm, entry: &Entry) {
    let active = match &entry.request {
        Some(request) => request.session,
        None => state.header().last_session,
    };
    let sessions = &mut state.resident_mut().sessions;
    sessions.shrink(active, alarm.sessions_max as usize, alarm.session_bytes_max as usize);
}

/// The bytes that writes add and remove.
#[derive(Default)]
struct Change {
    added: u64,
    removed: u64,
}

impl Change {
    fn growth(&self) -> u64 {
        self.added.saturating_sub(self.removed)
    }
}

/// What is stored for one key.
#[derive(Clone, Copy)]
struct Footprint {
    /// The size of the record, or 0 if there is none.
    record: u32,
    /// True if the key has a lease of its own.
    has_ttl: bool,
}

impl Footprint {
    fn read<S: State>(state: &S, key: &Key) -> Result<Footprint, HostError> {
        let Some(record) = state.get(key)? else {
            return Ok(Footprint { record: 0, has_ttl: false });
        };
        let lease = state.resident().leases.get(record.lease);
        let has_ttl = lease.is_some_and(|lease| lease.is_private);
        Ok(Footprint { record: record_bytes(key, Some(&record.value)), has_ttl })
    }

    fn after(self, write: &WriteOp) -> Footprint {
        let record = match write {
            WriteOp::Set { key, value, .. } => record_bytes(key, Some(value)),
            WriteOp::Expire { .. } => self.record,
            WriteOp::Delete { .. } => 0,
        };
        let has_ttl = match write.expiry() {
            Expiry::After(_) => record > 0,
            Expiry::Keep => self.has_ttl,
            Expiry::Never | Expiry::Lease(_) => false,
        };
        Footprint { record, has_ttl }
    }

    fn bytes(self) -> u64 {
        u64::from(if self.has_ttl { self.record + LEASE_BYTES } else { self.record })
    }
}

/// Returns the alarm, if it is raised and the shard refuses writes under it.
fn refusing_alarm<S: State>(state: &S, context: &Context) -> Option<SpaceAlarm> {
    state.header().space_alarm.filter(|_| context.shard != ShardId::SYSTEM)
}

/// Returns the approximate size on disk of a key with this value, or 0 for an absent key.
fn record_bytes(key: &Key, value: Option<&Value>) -> u32 {
    let Some(value) = value else { return 0 };
    let row = key.as_bytes().len() as u32 + ROW_OVERHEAD_BYTES;
    let mut rows = 1;
    if is_timer_key(key) {
        if is_injected(Bug::UncountedTimers) {
            return 0;
        }
        // A timer has an entry in the index of due times, and a second one while it is failing.
        let is_failing = Internal::of(value).is_ok_and(|record| record.is_failing);
        rows += 1 + u32::from(is_failing);
    }
    rows * row + value.as_bytes().len() as u32
}

/// Returns the size of the tombstone that a new key counts as. Internal records leave none. Change
/// markers are exempt, because deleting a row during a schema change writes one.
fn tombstone_bytes(key: &Key) -> u32 {
    let key = key.as_bytes();
    if is_internal(key) || is_consumer_key(key) || is_change_marker(key) {
        return 0;
    }
    key.len() as u32 + ROW_OVERHEAD_BYTES
}

/// Returns the bytes by which a write lengthens an existing sum. Deleting a row can do that to a
/// global sum, whose shard removes nothing in return.
fn sum_growth(key: &Key, before: u32, after: u32) -> u32 {
    if before > 0 && is_index_key(key.as_bytes()) { after.saturating_sub(before) } else { 0 }
}

fn is_timer_key(key: &Key) -> bool {
    matches!(key.internal_parts(), Some((Kind::Timer, _)))
}
