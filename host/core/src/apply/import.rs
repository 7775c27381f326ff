//! Applies the entries that copy a source's state to a target during a reshard.
//!
//! Guarantees that a record keeps its version and revisions, that an older copy never replaces a
//! newer one, and that nothing imported is visible, expires or enters the change log before the
//! switch. Out of scope: the stages in which imports are accepted (`reshard.rs`).

use crate::apply::components::import_aliases;
use crate::apply::context::Context;
use crate::apply::{quotas, uploads};
use crate::bug::{Bug, is_injected};
use crate::codec::encode;
use crate::digest::DigestBuilder;
use crate::entry::{Aliases, Import, Outcome, Settings};
use crate::function::Functions;
use crate::ids::{LeaseId, Owner};
use crate::key::{Key, is_internal};
use crate::limits::QUOTAS_MAX;
use crate::refusal::Refusal;
use crate::state::{
    Header, Internal, LeaseImage, Ownership, Resharding, Resident, State, put_derived,
};
use crate::view::{HostError, Record};

/// Stores records, or none of them.
pub fn records<S: State>(
    state: &mut S,
    context: &Context,
    import: &Import,
) -> Result<Outcome, HostError> {
    let Import { source, as_of, records, leases } = import;
    let header = state.header();
    let arrives = |key: &Key| {
        let [now, next] = [header.router, header.reshard.to].map(|it| it.shard(key.as_bytes()));
        (now != context.shard || is_injected(Bug::ImportAfterSwitch)) && next == context.shard
    };
    let is_late = *as_of < Resharding::imported(state, *source)? && !is_injected(Bug::LateImport);
    if is_late || !records.iter().all(|(key, _)| arrives(key)) {
        return Ok(Outcome::Refused(Refusal::ReshardOver));
    }
    if header.space_alarm {
        return Ok(Outcome::Refused(Refusal::DiskFull));
    }
    let has_lease = |record: &&Record| record.lease != LeaseId::NONE;
    let leased = records.iter().filter_map(|(_, record)| record.as_ref()).filter(has_lease);
    if !has_capacity(state.resident(), leased.count()) {
        return Ok(Outcome::Refused(Refusal::TooManyLeases));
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
    Ok(Outcome::resharded(true))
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
        Some(image) => {
            leases.import(LeaseImage {
                lease: id,
                anchor: Some(LeaseImage::key_hash(key)),
                ..image
            });
        }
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
            state.resident_mut().quotas.record_hidden(key, old, new);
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

/// Stores a source's settings. The outcome reports whether all quotas are counted.
pub fn settings<S: State>(
    state: &mut S,
    context: &Context,
    settings: &Settings,
) -> Result<Outcome, HostError> {
    let Settings { sealed_by, quotas: limits, leases, timers_paused, defaults } = settings;
    let mut header = state.header();
    let resident = state.resident_mut();
    let new = leases.iter().filter(|it| !resident.leases.is_stored(it.lease)).count();
    if !has_capacity(resident, new) {
        return Ok(Outcome::Refused(Refusal::TooManyLeases));
    }
    let new = limits.iter().filter(|(prefix, _)| resident.quotas.get(prefix.begin()).is_none());
    if resident.quotas.iter().count() + new.count() > QUOTAS_MAX {
        return Ok(Outcome::Refused(Refusal::TooManyQuotas));
    }
    leases.iter().for_each(|image| resident.leases.import(*image));
    let next = Ownership { router: header.reshard.to, shard: context.shard };
    for (prefix, limit) in limits {
        resident.quotas.import(prefix, *limit, next, *sealed_by);
    }
    if let Some((profile, retention)) = *defaults {
        header.profile = profile;
        resident.change_log.retain(retention, header.revision, context.time);
    }
    header.timers_paused |= *timers_paused;
    state.set_header(header);
    quotas::count_next_layout(state).map(Outcome::resharded)
}

/// Replaces a range of aliases. The outcome names a component that must be uploaded first.
pub fn aliases<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    page: &Aliases,
) -> Result<Outcome, HostError> {
    let missing = import_aliases(state, page, &mut |state, component| {
        uploads::take(state, &(context.caller, *component))
    })?;
    for (name, _) in &page.aliases {
        let Some(alias) = state.alias(name)? else { continue };
        for target in alias.canary.iter().map(|it| &it.target).chain([alias.current()]) {
            // Compile before the switch, so that the first calls do not wait.
            if page.sealed_by.is_none()
                && let Some(bytes) = state.component(&target.component)?
            {
                functions.prepare(&target.component, &bytes);
            }
        }
    }
    Ok(Outcome::Resharded { is_done: missing.is_none(), missing })
}
