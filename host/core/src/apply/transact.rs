//! Applies a transaction's checks and then its operations, at one log position.
//!
//! Guarantees atomicity: all refusals are detected before the first write.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use crate::access::{KeyAccess, any_covers, is_within_share};
use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::writer::{Writer, operate};
use crate::apply::{guard, quotas, reads, space};
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::entry::{Entry, Outcome};
use crate::ids::{LayoutId, LeaseId, Owner};
use crate::key::{Key, Pattern};
use crate::limits::{
    CHANGE_OVERHEAD_BYTES, CHANGE_SET_BYTES_MAX, LEASE_KEYS_MAX, LEASED_KEYS_BYTES_MAX, LEASES_MAX,
    RESULTS_BYTES_MAX,
};
use crate::refusal::{Refusal, Resource};
use crate::state::{Leases, Resident, State};
use crate::transaction::{Expiry, Operation, Transact, WriteOp};
use crate::view::{HostError, View};

/// Runs one transaction.
pub fn run<S: State>(
    state: &mut S,
    context: &Context,
    transact: &Transact,
    checks_quotas: bool,
) -> Result<Effect, HostError> {
    if let Err(refusal) = transact.check().and_then(|()| context.check_transact(transact)) {
        return Ok(refusal.into());
    }
    if let Some(by) = guard::blocks(state, transact) {
        return Ok(Refusal::Locked { by }.into());
    }

    // The read set selects the branch. Without an else branch, a conflict ends the transaction.
    let revision = state.header().revision;
    let Transact { reads, then, otherwise, return_values, reservation } = transact;
    let checked = reads::check(state, state.resident(), revision, reads, *return_values)?;
    let conflicts = match checked {
        Ok(conflicts) => conflicts,
        Err(refusal) => return Ok(refusal.into()),
    };
    let succeeded = conflicts.is_empty();
    let operations = match (succeeded, otherwise) {
        (true, _) => then,
        (false, Some(otherwise)) => otherwise,
        (false, None) => return Ok(Outcome::Conflict { revision, conflicts }.into()),
    };

    // The writer cannot undo a write, so every reason to refuse the branch is checked first.
    let writes = quotas::writes_of(operations);
    let locks = &state.resident().locks;
    let held = reservation.filter(|txn| txn.is_held_by_client() && locks.prepared(txn).is_some());
    let priority = held.map_or(context.priority, |txn| txn.holder_priority());
    if let Some(by) = locks.reserver(priority, writes) {
        return Ok(Refusal::Locked { by }.into());
    }
    if let Err(refusal) = check_leases(state.resident(), context, operations) {
        return Ok(refusal.into());
    }
    if space::refuses_grants(state, context, transact, operations) {
        return Ok(Refusal::DISK_FULL.into());
    }
    if let Some(refusal) = check_results(state, operations)? {
        return Ok(refusal.into());
    }
    if checks_quotas
        && let Some(refusal) = quotas::check(state, context, quotas::writes_of(operations))?
    {
        return Ok(refusal.into());
    }

    let mut writer = Writer::begin(state).owned_by(context.owner);
    let mut results = SmallVec::<[_; 2]>::with_capacity(operations.len());
    for operation in operations {
        results.push(operate(&mut writer, context.shard, operation)?);
    }
    let outcome = writer.finish(
        context.shard,
        || Cause::Transaction { caller: context.caller },
        |revision| Outcome::encode_committed(revision, context.time, succeeded, &results),
    );
    Ok(Effect::Done { outcome, called: None })
}

/// Checks that a tenant may write every key of its own leases that a transaction revokes.
pub fn check_revocable<S: State>(
    state: &S,
    entry: &Entry,
    transact: &Transact,
) -> Result<(), Refusal> {
    let Some(tenant) = &entry.tenant else { return Ok(()) };
    let leases = &state.resident().leases;
    let mut seen = BTreeSet::new();
    let mut count = 0;
    for operation in transact.operations() {
        let Operation::Revoke(lease) = *operation else { continue };
        // `check_leases` refuses a lease that is unknown or belongs to another owner.
        let is_own = leases.get(lease).is_some_and(|held| held.owner == tenant.owner);
        if !is_own || !seen.insert(lease) {
            continue;
        }
        for key in leases.keys(lease).map(Pattern::of_key) {
            if !any_covers(&tenant.write, &key, KeyAccess::Write) {
                return Err(Refusal::LeaseKeyDenied { lease });
            }
            count += 1;
        }
        // Each of the two branches may revoke a full lease.
        if count > 2 * LEASE_KEYS_MAX {
            return Err(Refusal::RevokesTooMany);
        }
    }
    Ok(())
}

/// Validates a transaction's use of leases. Each referenced lease must belong to this shard and
/// owner, and must exist when its operation runs. The limits on the number of leases and on
/// their keys must not be exceeded. A transaction cannot reference the private lease that
/// implements a key's TTL; that lease is removed together with the key.
fn check_leases(
    resident: &Resident,
    context: &Context,
    operations: &[Operation],
) -> Result<(), Refusal> {
    // Most transactions use no lease.
    if operations.iter().all(is_plain_write) {
        return Ok(());
    }

    let leases = &resident.leases;
    let owner = context.owner;
    let mut revoked = BTreeSet::new();
    let mut granted = 0;
    let mut attached: BTreeMap<LeaseId, usize> = BTreeMap::new();
    let mut attached_bytes = 0;
    for operation in operations {
        let named = match operation {
            Operation::Get(_) => None,
            Operation::Grant { .. } => {
                granted += 1;
                None
            }
            Operation::KeepAlive(lease) | Operation::Revoke(lease) => Some(*lease),
            Operation::Write(write) => match write.expiry() {
                Expiry::Never | Expiry::Keep => None,
                Expiry::After(_) => {
                    granted += 1;
                    None
                }
                Expiry::Lease(lease) => {
                    *attached.entry(lease).or_default() += 1;
                    attached_bytes += Leases::bytes_of_key(write.key());
                    Some(lease)
                }
            },
        };
        let Some(lease) = named else { continue };
        check_usable(leases, context, lease, &revoked)?;
        if matches!(operation, Operation::Revoke(_)) {
            revoked.insert(lease);
        }
    }

    check_grants(resident, owner, granted)?;
    // A revocation deletes keys, so it adds to the change log like a write.
    if !owner.is_admin() && !revoked.is_empty() {
        if let Some(refusal) = resident.change_log.check_rate(owner, context.time) {
            return Err(refusal);
        }
        check_revoked(leases, &revoked, operations)?;
    }
    for (lease, more) in attached {
        if !leases.has_capacity_for_keys(lease, more) {
            return Err(Refusal::LeaseFull { lease });
        }
    }
    if leases.shared_key_bytes().admits(owner, attached_bytes, LEASED_KEYS_BYTES_MAX) {
        Ok(())
    } else if owner.is_admin() {
        Err(Refusal::TooManyLeasedKeys)
    } else {
        Err(Refusal::OverShare { resource: Resource::LeasedKeyBytes })
    }
}

fn is_plain_write(operation: &Operation) -> bool {
    matches!(operation, Operation::Write(write) if write.expiry() == Expiry::Never)
}

/// Checks that an operation may name a lease, after earlier ones have revoked those in `revoked`.
fn check_usable(
    leases: &Leases,
    context: &Context,
    lease: LeaseId,
    revoked: &BTreeSet<LeaseId>,
) -> Result<(), Refusal> {
    // A reshard moves a lease without changing its id, and a restore leaves it there.
    let may_be_here = context.router.layout() != LayoutId::FIRST || leases.is_stored(lease);
    if lease.shard().is_some_and(|home| home != context.shard) && !may_be_here {
        return Err(Refusal::LeaseElsewhere { lease });
    }
    let held = match leases.get(lease) {
        Some(held) if !held.is_private && !revoked.contains(&lease) => held,
        _ => return Err(Refusal::LeaseUnknown { lease }),
    };
    if !context.owner.may_use(held.owner) && !is_injected(Bug::OwnerlessLease) {
        return Err(Refusal::LeaseNotOwned { lease });
    }
    Ok(())
}

/// Checks that `owner` can be granted `more` leases in addition to those reserved for prepared
/// transactions.
pub fn check_grants(resident: &Resident, owner: Owner, more: usize) -> Result<(), Refusal> {
    if more == 0 {
        return Ok(());
    }
    let held = resident.leases.held();
    let reserved = resident.locks.leases();
    let own = held.held(owner) + reserved.held(owner) + more;
    let total = held.total() + reserved.total() + more;
    if is_within_share(owner, own, total, LEASES_MAX) {
        Ok(())
    } else if owner.is_admin() {
        Err(Refusal::TooManyLeases)
    } else {
        Err(Refusal::OverShare { resource: Resource::Leases })
    }
}

/// Rejects lease revocations that would stall the shard or produce an oversized change set. An
/// oversized change set resets the change log, which invalidates the position of every watch and
/// backup on the shard.
fn check_revoked(
    leases: &Leases,
    revoked: &BTreeSet<LeaseId>,
    operations: &[Operation],
) -> Result<(), Refusal> {
    let mut count = 0;
    let mut bytes = 0;
    for key in revoked.iter().flat_map(|lease| leases.keys(*lease)).take(LEASE_KEYS_MAX + 1) {
        count += 1;
        bytes += key.as_bytes().len() + CHANGE_OVERHEAD_BYTES;
    }
    // Count each written key twice: it may be attached to a revoked lease, in which case it is also
    // deleted.
    for write in quotas::writes_of(operations) {
        bytes += write.bytes() + write.key().as_bytes().len() + 2 * CHANGE_OVERHEAD_BYTES;
    }
    let fits = count <= LEASE_KEYS_MAX && bytes <= CHANGE_SET_BYTES_MAX;
    if fits { Ok(()) } else { Err(Refusal::RevokesTooMany) }
}

/// Returns a refusal if the results of the get operations do not fit in an outcome.
fn check_results(view: &impl View, operations: &[Operation]) -> Result<Option<Refusal>, HostError> {
    if !operations.iter().any(|operation| matches!(operation, Operation::Get(_))) {
        return Ok(None);
    }
    // A get sees the transaction's earlier writes.
    let mut written: BTreeMap<&Key, usize> = BTreeMap::new();
    let mut bytes = 0;
    for operation in operations {
        match operation {
            Operation::Get(key) => {
                bytes += key.as_bytes().len();
                bytes += match written.get(key) {
                    Some(bytes) => *bytes,
                    None => view.get(key)?.map_or(0, |record| record.value.as_bytes().len()),
                };
            }
            Operation::Write(WriteOp::Set { key, value, .. }) => {
                written.insert(key, value.as_bytes().len());
            }
            Operation::Write(WriteOp::Delete { key }) => {
                written.insert(key, 0);
            }
            _ => {}
        }
    }
    let too_large = bytes > RESULTS_BYTES_MAX;
    Ok(too_large.then_some(Refusal::ResultsTooLarge { bytes: bytes as u64 }))
}
