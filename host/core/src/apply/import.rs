//! Applies the entries that copy a source's state to a target during a reshard.
//!
//! Guarantees that a record keeps its version and revisions, that an older copy never replaces a
//! newer one, and that nothing imported is visible, expires or enters the change log before the
//! switch. Out of scope: the stages in which imports are accepted (`reshard.rs`).

use crate::apply::context::Context;
use crate::apply::writer::count_usage;
use crate::bug::{Bug, is_injected};
use crate::codec::encode;
use crate::digest::DigestBuilder;
use crate::entry::{Import, Settings};
use crate::ids::{LeaseId, Owner};
use crate::key::{Key, is_internal};
use crate::refusal::Refusal;
use crate::state::{
    Header, Internal, LeaseImage, Resharding, Resident, State, Visibility, put_derived,
};
use crate::view::{HostError, Record};

/// Stores records, or none of them.
pub fn records<S: State>(
    state: &mut S,
    context: &Context,
    import: &Import,
) -> Result<Result<(), Refusal>, HostError> {
    let Import { source, as_of, records, leases } = import;
    let header = state.header();
    let arrives = |key: &Key| {
        let [now, next] = [header.router, header.reshard.to].map(|it| it.shard(key.as_bytes()));
        (now != context.shard || is_injected(Bug::ImportAfterSwitch)) && next == context.shard
    };
    let is_late = *as_of < Resharding::imported(state, *source)? && !is_injected(Bug::LateImport);
    if is_late || !records.iter().all(|(key, _)| arrives(key)) {
        return Ok(Err(Refusal::ReshardOver));
    }
    if header.space_alarm.is_some() {
        return Ok(Err(Refusal::DISK_FULL));
    }
    let has_lease = |record: &&Record| record.lease != LeaseId::NONE;
    let leased = records.iter().filter_map(|(_, record)| record.as_ref()).filter(has_lease);
    if !has_capacity(state.resident(), leased.count()) {
        return Ok(Err(Refusal::TooManyLeases));
    }
    let mut digest = DigestBuilder::after(header.digest);
    for (key, record) in records {
        let before = state.get_for_write(key)?;
        let mut after = record.clone();
        digest.bytes(key.as_bytes()).number(Record::version_of(record.as_ref()).get());
        if let Some(before) = &before {
            state.resident_mut().leases.detach(before.lease, key);
        }
        if let Some(record) = &mut after {
            digest.bytes(record.value.as_bytes());
            record.lease = attach(state, key, record.lease, leases);
        }
        replace_hidden(state, key, before, after)?;
    }
    put_derived(state, &Resharding::imported_key(*source), Some(encode(as_of)), header.revision);
    state.set_header(Header { digest: digest.finish(), ..state.header() });
    Ok(Ok(()))
}

/// True if `more` leases fit beside those that prepared transactions have reserved.
fn has_capacity(resident: &Resident, more: usize) -> bool {
    resident.leases.has_capacity_for(more + resident.locks.leases().total())
}

/// Attaches an imported key to a hidden lease, and returns that lease. Each shard numbers its own
/// private leases, so those get a new id.
fn attach<S: State>(state: &mut S, key: &Key, lease: LeaseId, private: &[LeaseImage]) -> LeaseId {
    if lease == LeaseId::NONE {
        return lease;
    }
    let is_private = lease.shard().is_none();
    let known = private.binary_search_by_key(&lease, |it| it.lease).ok().map(|at| private[at]);
    let mut id = lease;
    if is_private && !is_injected(Bug::KeepLeaseId) {
        let header = state.header();
        id = header.last_lease.next();
        state.set_header(Header { last_lease: id, ..header });
    }
    let leases = &mut state.resident_mut().leases;
    match known {
        Some(image) => leases.import(LeaseImage { lease: id, ..image }),
        None => leases.reserve(id, is_private, Owner::ADMIN),
    }
    leases.attach(id, key);
    id
}

/// Replaces or deletes a hidden record. The caller has updated its lease.
pub fn replace_hidden<S: State>(
    state: &mut S,
    key: &Key,
    before: Option<Record>,
    after: Option<Record>,
) -> Result<(), HostError> {
    let [old, new] = [&before, &after].map(|it| it.as_ref().map(|record| &record.value));
    if is_internal(key.as_bytes()) {
        let revision = state.header().revision;
        Internal::derive(state, key, (old, new), revision)?;
    } else {
        if !is_injected(Bug::UncountedImports) {
            count_usage(state, key, (old, new), Visibility::Hidden)?;
        }
        let header = state.header();
        let keys = header.keys + u64::from(new.is_some()) - u64::from(old.is_some());
        state.set_header(Header { keys, ..header });
    }
    match (before, after) {
        (_, Some(record)) => state.set(key, record),
        (Some(_), None) => state.remove(key),
        (None, None) => {}
    }
    Ok(())
}

/// Stores a source's leases, and whether its timers are paused.
pub fn settings<S: State>(state: &mut S, settings: &Settings) -> Result<(), Refusal> {
    let Settings { leases, timers_paused, .. } = settings;
    if state.header().space_alarm.is_some() && !leases.is_empty() {
        return Err(Refusal::DISK_FULL);
    }
    let resident = state.resident_mut();
    let new = leases.iter().filter(|image| !resident.leases.is_stored(image.lease)).count();
    if !has_capacity(resident, new) {
        return Err(Refusal::TooManyLeases);
    }
    leases.iter().for_each(|image| resident.leases.import(*image));
    let header = state.header();
    state.set_header(Header { timers_paused: header.timers_paused || *timers_paused, ..header });
    Ok(())
}
