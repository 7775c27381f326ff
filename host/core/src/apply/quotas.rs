//! Computes the initial usage of quotas, and rejects writes that would exceed them.
//!
//! Guarantees that, once a quota's initial usage has been computed, no commit raises its usage
//! above this shard's share of the limit. Writes that do not increase usage are always allowed. A
//! prepared cross-shard transaction can no longer be rejected, so the usage that it will add is
//! reserved. Reservations are not stored: the transaction's keys are locked, so the reserved amount
//! can be recomputed at any time.
//!
//! The same checks ask the space alarm (`space.rs`), which acts like a quota on the whole shard.

use std::collections::BTreeMap;

use crate::apply::context::Context;
use crate::apply::space;
use crate::apply::timer_writes::{is_timer, may_record_run};
use crate::bug::{Bug, is_injected};
use crate::key::{Key, Value, is_internal};
use crate::placement::row_of_shadow;
use crate::refusal::{QuotaUnit, Refusal};
use crate::state::{Amount, CountWork, Quota, Quotas, State, UsageChange};
use crate::transaction::{Operation, Transact, WriteOp};
use crate::two_phase::{Branch, PartVote};
use crate::view::HostError;

/// The increase in quota usage caused by writes, by prefix.
type Growth<'a> = BTreeMap<&'a [u8], Amount>;

/// The last value written to each key, or `None` if it was deleted.
type Written<'a> = BTreeMap<&'a Key, Option<&'a Value>>;

/// Counts the next batch of existing keys for newly created quotas. Small quotas share an entry.
pub fn count<S: State>(state: &mut S) -> Result<(), HostError> {
    let mut work = CountWork::default();
    while work.is_within_limits()
        && let Some(quota) = state.resident().quotas.first_uncounted()
    {
        let quota = quota.count_next(state, &mut work)?;
        state.resident_mut().quotas.set(quota);
    }
    Ok(())
}

/// Like [`count`], for the usage after a reshard. Returns true once every quota is counted.
pub fn count_next_layout<S: State>(state: &mut S) -> Result<bool, HostError> {
    let mut work = CountWork::default();
    while work.is_within_limits()
        && let Some(quota) = state.resident().quotas.first_uncounted_next()
    {
        let quota = quota.count_next_layout(state, &mut work)?;
        state.resident_mut().quotas.set(quota);
    }
    Ok(state.resident().quotas.first_uncounted_next().is_none())
}

/// Returns a refusal if the combined writes exceed a quota or the owner's rate of changes, or add
/// data under the space alarm.
pub fn check<'a, S: State>(
    state: &S,
    context: &Context,
    writes: impl Iterator<Item = &'a WriteOp> + Clone,
) -> Result<Option<Refusal>, HostError> {
    if let Some(refusal) = state.resident().change_log.check_rate(context.owner, context.time)
        && writes.clone().next().is_some()
    {
        return Ok(Some(refusal));
    }
    if space::refuses_writes(state, context, writes.clone())? {
        return Ok(Some(Refusal::DISK_FULL));
    }
    if state.resident().quotas.is_empty() {
        return Ok(None);
    }
    check_growth(state, context, &growth(state, &Written::new(), writes)?)
}

/// The quota usage that the parts of a prepare will add.
pub struct GroupGrowth<'s, 'a, S> {
    state: &'s S,
    written: Written<'a>,
    total: Growth<'s>,
}

impl<'s, 'a, S: State> GroupGrowth<'s, 'a, S> {
    pub fn new(state: &'s S) -> Self {
        Self { state, written: Written::new(), total: Growth::new() }
    }

    /// Adds the next part if it is within quota, and otherwise returns the vote on it.
    pub fn admit(
        &mut self,
        context: &Context,
        part: &'a Transact,
    ) -> Result<Option<PartVote>, HostError> {
        for branch in [Branch::Then, Branch::Otherwise] {
            // The record of a timer's run has an allowance, which was checked when the timer fired.
            let writes = writes_of(branch.of(part))
                .filter(|write| !(is_timer(write) && may_record_run(part, write)));
            if space::refuses_writes(self.state, context, writes)? {
                return Ok(Some(PartVote::Refused(Refusal::DISK_FULL)));
            }
        }
        if self.state.resident().quotas.is_empty() {
            return Ok(None);
        }
        let own = self.of(part, &|_| true)?;
        if let Some(refusal) = check_growth(self.state, context, &own)? {
            return Ok(Some(PartVote::Refused(refusal)));
        }
        let mut total = self.total.clone();
        merge(&mut total, own.clone(), Amount::plus);
        if check_growth(self.state, context, &total)?.is_some() {
            return Ok(Some(PartVote::Deferred));
        }
        self.add(part, own);
        Ok(None)
    }

    /// Returns the growth of the larger branch, since the branch taken depends on other shards.
    fn of(&self, part: &Transact, matters: &dyn Fn(&Key) -> bool) -> Result<Growth<'s>, HostError> {
        let of = |branch: Branch| {
            let writes = writes_of(branch.of(part)).filter(|write| matters(write.key()));
            growth(self.state, &self.written, writes)
        };
        let mut most = of(Branch::Then)?;
        merge(&mut most, of(Branch::Otherwise)?, Amount::at_least);
        Ok(most)
    }

    /// Only calls write a key again within a group, and they have a single branch.
    fn add(&mut self, part: &'a Transact, growth: Growth<'s>) {
        merge(&mut self.total, growth, Amount::plus);
        self.written.extend(last_values(writes_of(&part.then)));
    }
}

/// Returns only the write operations.
pub fn writes_of(operations: &[Operation]) -> impl Iterator<Item = &WriteOp> + Clone {
    operations.iter().filter_map(|operation| match operation {
        Operation::Write(write) => Some(write),
        _ => None,
    })
}

fn check_growth<S: State>(
    state: &S,
    context: &Context,
    growth: &Growth<'_>,
) -> Result<Option<Refusal>, HostError> {
    let resident = state.resident();
    let refusal_with = |reserved: &dyn Fn(&[u8]) -> Amount| {
        growth.iter().find_map(|(prefix, more)| {
            refusal(resident.quotas.get(prefix)?, context, reserved(prefix), *more)
        })
    };
    // When usage is far below the limit, use an upper bound on the amount reserved by prepared
    // transactions to avoid reading their keys.
    let (keys, bytes) = resident.locks.size();
    if refusal_with(&|_| Amount { keys, bytes }).is_none() {
        return Ok(None);
    }
    let refused = refusal_with(&|_| Amount::default());
    if refused.is_some() || is_injected(Bug::UnreservedQuota) {
        return Ok(refused);
    }
    let matters = |key: &Key| {
        covering(&resident.quotas, key).iter().any(|it| growth.contains_key(it.prefix.begin()))
    };
    let mut reserved = Growth::new();
    for (_, prepared) in resident.locks.all_prepared() {
        let mut group = GroupGrowth::new(state);
        for part in prepared.parts() {
            group.add(&part.transact, group.of(&part.transact, &matters)?);
        }
        merge(&mut reserved, group.total, Amount::plus);
    }
    Ok(refusal_with(&|prefix| reserved.get(prefix).copied().unwrap_or_default()))
}

fn refusal(quota: &Quota, context: &Context, reserved: Amount, more: Amount) -> Option<Refusal> {
    let after = quota.used.plus(reserved).plus(more);
    let over = |unit, more: u64, after: u64, limit: Option<u64>, share: Option<u64>| {
        let (limit, share) = limit.zip(share).filter(|(_, share)| more > 0 && after > *share)?;
        Some(Refusal::OverQuota { prefix: Box::new(quota.prefix.clone()), unit, limit, share })
    };
    let limit = quota.limit;
    let share = quota.share(context.router, context.shard);
    over(QuotaUnit::Keys, more.keys, after.keys, limit.keys, share.keys)
        .or_else(|| over(QuotaUnit::Bytes, more.bytes, after.bytes, limit.bytes, share.bytes))
}

fn growth<'s, 'a, S: State>(
    state: &'s S,
    earlier: &Written<'_>,
    writes: impl Iterator<Item = &'a WriteOp>,
) -> Result<Growth<'s>, HostError> {
    let quotas = &state.resident().quotas;
    let mut added = Growth::new();
    let mut removed = Growth::new();
    // A row's usage depends on its shadow, so each write must see those before it.
    let mut applied = Written::new();
    for (key, value) in last_values(writes) {
        if is_internal(key.as_bytes()) || covering(quotas, key).is_empty() {
            continue;
        }
        let read = |key: &Key| -> Result<Option<Value>, HostError> {
            match applied.get(key).or_else(|| earlier.get(key)) {
                Some(value) => Ok(value.cloned()),
                None => Ok(state.get(key)?.map(|record| record.value)),
            }
        };
        let old = read(key)?;
        for change in quotas.changes(key, (old.as_ref(), value), &read)? {
            let UsageChange { quota, before, after, .. } = change;
            merge(&mut removed, [(quota.prefix.begin(), before)], Amount::plus);
            merge(&mut added, [(quota.prefix.begin(), after)], Amount::plus);
        }
        applied.insert(key, value);
    }
    merge(&mut added, removed, Amount::minus);
    Ok(added)
}

/// Returns the quotas whose usage can depend on a key.
fn covering<'s>(quotas: &'s Quotas, key: &Key) -> Vec<&'s Quota> {
    let mut found = quotas.over(key.as_bytes());
    if let Some(row) = row_of_shadow(key.as_bytes()) {
        found.extend(quotas.over(row.as_bytes()));
    }
    found
}

fn last_values<'a>(writes: impl Iterator<Item = &'a WriteOp>) -> Written<'a> {
    let mut last = Written::new();
    last.extend(writes.filter_map(|write| match write {
        WriteOp::Set { key, value, .. } => Some((key, Some(value))),
        WriteOp::Delete { key } => Some((key, None)),
        WriteOp::Expire { .. } => None,
    }));
    last
}

fn merge<'a>(
    into: &mut Growth<'a>,
    from: impl IntoIterator<Item = (&'a [u8], Amount)>,
    by: fn(Amount, Amount) -> Amount,
) {
    for (prefix, amount) in from {
        let held = into.entry(prefix).or_default();
        *held = by(*held, amount);
    }
}
