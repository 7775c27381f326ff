//! Budgets: limits on the work per second that a node performs for a client or a key prefix.
//!
//! Client budgets are stored in the access list, and prefix budgets in the system group. A request
//! is charged in full to every prefix that contains one of its keys or ranges. Guarantees that an
//! unauthorized request is never charged to a prefix. Out of scope: the keys that a function
//! accesses. A call is charged based on its function's key scope and its routing key.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use aspen_core::apply::resolve;
use aspen_core::entry::Command;
use aspen_core::function::Call;
use aspen_core::ids::{Caller, Fuel, Owner, ShardId};
use aspen_core::key::{Key, KeyRange, Pattern};
use aspen_core::state::Payer;
use aspen_core::transaction::{Operation, Read};
use aspen_protocol::request::SetBudget;
use aspen_protocol::{BudgetUsage, ErrorReply, Request, cost};

use crate::access::control::AccessControl;
use crate::access::grants::peer;
use crate::access::usage::Meter;
use crate::if_blocked::IfBlocked;
use crate::limits::BUDGETS_MAX;
use crate::replication::system;

/// The system group key that stores the prefix budgets.
pub const BUDGETS_KEY: &str = "budgets";

/// Returns the meters of the prefixes that a request is charged to.
pub async fn of_request(access: &AccessControl, request: &Request) -> Vec<Arc<Meter>> {
    match request.shard().zip(request.call()).filter(|_| !access.budgets.is_empty()) {
        Some((shard, call)) => Box::pin(of_call(access, shard, call)).await,
        None => access.budgets.meters(|prefix| touches_prefix(request, prefix)),
    }
}

/// Returns the meters of the prefixes that a call on `shard` is charged to.
pub async fn of_call(access: &AccessControl, shard: ShardId, call: &Call) -> Vec<Arc<Meter>> {
    let mut default = None;
    if call.scope.keys.is_none() && !access.budgets.is_empty() {
        default = default_scope(access, shard, call).await;
    }
    let scope = call.scope.keys.as_deref().or(default.as_deref());
    access.budgets.meters(|prefix| is_charged_to(&call.key, scope, prefix))
}

/// Charges the caller and the prefixes for the fuel of a run that no response reports.
pub async fn charge_run(
    access: &AccessControl,
    caller: Caller,
    shard: ShardId,
    call: &Call,
    fuel: Fuel,
) {
    let Some(client) = access.grants.find(peer(caller)) else { return };
    let units = cost::of_fuel(Some(fuel));
    client.account.meter.charge(units);
    of_call(access, shard, call).await.iter().for_each(|meter| meter.charge(units));
}

/// Returns the keys of the tenant that deployed a call's component. If the local replica cannot
/// resolve the alias, the call fails anyway.
async fn default_scope(
    access: &AccessControl,
    shard: ShardId,
    call: &Call,
) -> Option<Vec<Pattern>> {
    let replica = access.node.replica(shard)?;
    let component = call.component.clone();
    let key = call.key.clone();
    let found =
        replica.reader.fetch(move |view, _| resolve(view, &component, &key)).await.ok()??;
    found.deployer(call).map(|tenant| [&tenant.read[..], &tenant.write].concat())
}

/// Charges a step of a job to the tenant that started it. Returns that tenant if it has a budget.
pub async fn admit_step(
    access: &AccessControl,
    payer: Payer,
    step: &Request,
    bytes: usize,
) -> Result<Option<Owner>, ErrorReply> {
    let Some(account) = access.grants.budgeted(payer.owner) else { return Ok(None) };
    let units = cost::before(step, bytes);
    if payer.is_urgent {
        account.meter.charge(units);
    } else {
        account.meter.admit(units).await?;
    }
    Ok(Some(payer.owner))
}

/// Deducts `units` from either all of the meters or none.
pub async fn admit(
    meters: &[Arc<Meter>],
    units: u64,
    if_blocked: IfBlocked,
) -> Result<(), ErrorReply> {
    for (taken, meter) in meters.iter().enumerate() {
        let refund = |_: &ErrorReply| meters[..taken].iter().for_each(|it| it.refund(units));
        meter.admit_or_defer(units, if_blocked).await.inspect_err(refund)?;
    }
    Ok(())
}

/// Sets or removes the budget of a prefix.
pub async fn set(
    access: &AccessControl,
    SetBudget { prefix, units }: SetBudget,
) -> Result<Vec<BudgetUsage>, ErrorReply> {
    let change = |budgets: &mut BTreeMap<Pattern, NonZeroU32>| {
        let before = match units {
            Some(units) => budgets.insert(prefix.to_prefix(), units),
            None => budgets.remove(&prefix.to_prefix()),
        };
        let reason =
            format!("too many prefix budgets ({}); the limit is {BUDGETS_MAX}", budgets.len());
        if budgets.len() > BUDGETS_MAX {
            Err(ErrorReply::Invalid { reason })
        } else {
            Ok(before != units)
        }
    };
    // A stale copy of the budgets could make the change look like a no-op.
    system::caught_up(&access.node).await?;
    let changed = system::update(&access.node, BUDGETS_KEY, change).await?;
    access.budgets.set(changed.epoch, changed.value);
    Ok(access.budgets.usage())
}

/// Loads the budgets from the system group's state.
pub async fn reload(access: &AccessControl) {
    if let Ok(Some(stored)) = system::stored(&access.node, BUDGETS_KEY).await {
        access.budgets.set(stored.epoch, stored.value);
    }
}

/// Returns true if a call is charged to a prefix. A caller can choose any routing key without
/// needing permission for it, so the call's key scope, if it has one, takes precedence over the
/// routing key.
fn is_charged_to(key: &Key, scope: Option<&[Pattern]>, prefix: &Pattern) -> bool {
    let has_key = key.as_bytes().starts_with(prefix.begin());
    scope.map_or(has_key, |scope| {
        scope.iter().any(|keys| prefix.includes(keys) || has_key && keys.includes(prefix))
    })
}

/// Returns true if a request specifies a key or range within the prefix.
fn touches_prefix(request: &Request, prefix: &Pattern) -> bool {
    let has = |key: &Key| key.as_bytes().starts_with(prefix.begin());
    let covers = |range: &KeyRange| {
        range.start.starts_with(prefix.begin()) && prefix.includes(&Pattern::around(range))
    };
    let reads = |read: &Read| match read {
        Read::Key { key, .. } => has(key),
        Read::Range { range, .. } => covers(range),
    };
    let touches = |operation: &Operation| match operation {
        Operation::Get(key) => has(key),
        Operation::Write(write) => has(write.key()),
        _ => false,
    };
    match request {
        Request::Get { keys, .. } => keys.iter().any(has),
        Request::Scan(scan) => covers(&scan.range),
        Request::Changes(changes) => covers(&changes.range),
        Request::OpenView { range, .. } | Request::OpenHistorical { range, .. } => covers(range),
        Request::Write { command: Command::Transact(transact), .. }
        | Request::CrossShard { transact, .. } => {
            transact.reads.iter().any(reads) || transact.operations().any(touches)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::transaction::Transact;

    use super::*;

    #[test]
    fn read_only_transaction_counts_toward_the_prefix_budget() {
        let then = vec![Operation::Get(Key::try_from("shop/1").unwrap())];
        let command = Command::Transact(Transact { then, ..Transact::default() });
        let request = Request::Write { shard: ShardId::new(0), request: None, command };
        let found =
            ["shop/*", "bank/*"].map(|prefix| touches_prefix(&request, &prefix.parse().unwrap()));
        assert_eq!(found, [true, false]);
    }
}
