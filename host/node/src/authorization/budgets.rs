//! Budgets: the work that a node does in a second for a client, and for the keys of a prefix.
//!
//! The budget of a client is in the access list. Those of prefixes are a value of the system group. A request counts in full for
//! each prefix of which it names a key or a range. Promises that a request without permission costs no prefix anything. Leaves
//! out the keys that a function touches: a call counts by the reach of its function, and by the key that it is sent with.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use aspen_core::function::Call;
use aspen_core::key::{Key, KeyRange, Pattern};
use aspen_core::protocol::{Command, ErrorReply, Request, Response};
use aspen_core::transaction::{Operation, Read};

use crate::context::{Meter, NodeContext};
use crate::limits::BUDGETS_MAX;
use crate::system;

/// The key of the budgets of prefixes in the system group.
pub const BUDGETS_KEY: &str = "budgets";

/// Returns the meters of the prefixes that a request counts for.
pub fn of_request(node: &NodeContext, request: &Request) -> Vec<Arc<Meter>> {
    node.budgets().meters(|prefix| names(request, prefix))
}

/// Returns the meters of the prefixes that a call counts for.
pub fn of_call(node: &NodeContext, call: &Call) -> Vec<Arc<Meter>> {
    node.budgets().meters(|prefix| reaches(call, prefix))
}

/// Takes `units` from each meter, or from none.
pub async fn admit(meters: &[Arc<Meter>], units: u64) -> Result<(), ErrorReply> {
    for (taken, meter) in meters.iter().enumerate() {
        let refund = |_: &ErrorReply| meters[..taken].iter().for_each(|it| it.refund(units));
        meter.admit(units).await.inspect_err(refund)?;
    }
    Ok(())
}

/// Sets or removes the budget of a prefix.
pub async fn set(
    node: &NodeContext,
    prefix: &Pattern,
    units: Option<NonZeroU32>,
) -> Result<Response, ErrorReply> {
    let change = |budgets: &mut BTreeMap<Pattern, NonZeroU32>| {
        let before = match units {
            Some(units) => budgets.insert(prefix.to_prefix(), units),
            None => budgets.remove(&prefix.to_prefix()),
        };
        let reason =
            format!("prefixes with a budget are {}, limit is {BUDGETS_MAX}", budgets.len());
        if budgets.len() > BUDGETS_MAX {
            Err(ErrorReply::Invalid { reason })
        } else {
            Ok(before != units)
        }
    };
    // An old copy might show that nothing is to do.
    system::caught_up(node).await?;
    let changed = system::update(node, BUDGETS_KEY, change).await?;
    node.budgets().set(changed.epoch, changed.value);
    Ok(Response::Budgets(node.budgets().usage()))
}

/// Takes over the budgets that the state of the system group has.
pub fn look(node: &NodeContext) {
    if let Ok(Some(stored)) = system::stored(node, BUDGETS_KEY) {
        node.budgets().set(stored.epoch, stored.value);
    }
}

/// Returns true if a call counts for a prefix. A caller chooses the key freely, and needs no
/// permission for it, so the key scope decides where there is one.
fn reaches(call: &Call, prefix: &Pattern) -> bool {
    let has_key = call.key.as_bytes().starts_with(prefix.begin());
    call.scope.keys.as_ref().map_or(has_key, |scope| {
        scope.iter().any(|keys| prefix.includes(keys) || has_key && keys.includes(prefix))
    })
}

/// Returns true if a request names a key of the prefix, or a range inside of the prefix.
fn names(request: &Request, prefix: &Pattern) -> bool {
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
        Request::OpenView { range, .. } | Request::OpenPast { range, .. } => covers(range),
        Request::Write { command: Command::Transact(transact), .. }
        | Request::Across { transact, .. } => {
            transact.reads.iter().any(reads) || transact.operations().any(touches)
        }
        Request::Write { command: Command::Call(call), .. } | Request::CallAcross { call, .. } => {
            reaches(call, prefix)
        }
        Request::Query(query) | Request::QueryPast { query, .. } => reaches(&query.call, prefix),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::ShardId;
    use aspen_core::transaction::Transact;

    use super::*;

    #[test]
    fn transaction_that_only_gets_a_key_of_a_prefix_names_the_prefix() {
        let then = vec![Operation::Get(Key::try_from("shop/1").unwrap())];
        let command = Command::Transact(Transact { then, ..Transact::default() });
        let request = Request::Write { shard: ShardId::new(0), request: None, command };
        let found = ["shop/*", "bank/*"].map(|prefix| names(&request, &prefix.parse().unwrap()));
        assert_eq!(found, [true, false]);
    }
}
