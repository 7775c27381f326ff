//! The figures of this node, for monitoring.
//!
//! Promises an answer at once, from the knowledge of this node.

use std::collections::BTreeMap;

use aspen_core::codec::decode;
use aspen_core::function::FunctionStatistics;
use aspen_core::ids::{ComponentHash, Name, ShardId};
use aspen_core::protocol::{
    ClientUsage, ErrorReply, NodeActivity, NodeMetrics, Outcome, OutcomeKind, Request, RequestKind,
    Response,
};

use crate::context::NodeContext;
use crate::limits::CLIENTS_MEASURED_MAX;
use crate::requests::status::disk_use;

/// Returns the figures of this node.
pub fn metrics(node: &NodeContext) -> NodeMetrics {
    NodeMetrics {
        node: node.id(),
        version: env!("CARGO_PKG_VERSION").into(),
        up_ms: u64::try_from(node.figures().up().as_millis()).unwrap_or(u64::MAX),
        clock_ahead_ms: node.clock().off_ms().unwrap_or(0),
        disk: disk_use(node),
        replicas: node.replicas().map(|replica| replica.status()).collect(),
        requests: node.figures().all(),
        log_commits: node.opener().log.commits(),
        functions: functions(node),
        components: components(node),
        clients: clients(node),
        activity: activity(node),
    }
}

/// Returns the figures of this node's work in the background, and of its conflicts.
fn activity(node: &NodeContext) -> NodeActivity {
    let (mut activity, mut peer_lag) = (node.figures().activity(), BTreeMap::new());
    for replica in node.replicas() {
        let (flushes, snapshots) = replica.reader.flush_and_snapshot_times();
        activity.flushes.add(&flushes);
        activity.snapshots.add(&snapshots);
        for (member, lag) in replica.member_lag() {
            *peer_lag.entry(member).or_default() += lag;
        }
    }
    peer_lag.remove(&node.id());
    NodeActivity { peer_lag: peer_lag.into_iter().collect(), ..activity }
}

/// Counts the keys of an answer that is a conflict.
pub fn note_conflicts(node: &NodeContext, answer: &Result<Response, ErrorReply>) {
    if let Ok(Response::Outcome(outcome)) = answer
        && Outcome::kind_of(outcome) == OutcomeKind::Conflict
        && let Ok(Outcome::Conflict { conflicts, .. }) = decode(outcome)
    {
        conflicts.into_iter().for_each(|conflict| node.figures().note_conflict(conflict.key));
    }
}

/// Returns the figures of each function, of all replicas here together.
fn functions(node: &NodeContext) -> Vec<FunctionStatistics> {
    let mut all: BTreeMap<(ComponentHash, String), FunctionStatistics> = BTreeMap::new();
    for one in node.replicas().flat_map(|replica| replica.reader.statistics()) {
        match all.get_mut(&(one.component, one.function.clone())) {
            Some(sum) => sum.add(&one),
            None => drop(all.insert((one.component, one.function.clone()), one)),
        }
    }
    all.into_values().collect()
}

/// Returns the components that names point to, by some replica here: as a rule all have the same.
fn components(node: &NodeContext) -> Vec<(Name, ComponentHash)> {
    let Some(replica) = node.replicas().find(|replica| replica.id != ShardId::SYSTEM) else {
        return vec![];
    };
    let aliases = replica.reader.read(|view, _| view.components().aliases());
    // Without names the figures have the hashes.
    let aliases = aliases.unwrap_or_default().into_iter();
    aliases.map(|(name, alias)| (name, alias.now().component)).collect()
}

/// Returns the principals that have asked for most.
fn clients(node: &NodeContext) -> Vec<(Name, ClientUsage)> {
    let mut all = node.access().grants().named_usage();
    all.retain(|(_, usage)| usage.requests + usage.denied + usage.over_budget > 0);
    all.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.units));
    all.truncate(CLIENTS_MEASURED_MAX);
    all
}

/// Returns the kind of a request.
pub fn kind_of(request: &Request) -> RequestKind {
    use aspen_core::protocol::Command;
    match request {
        Request::Get { .. } => RequestKind::Get,
        Request::Scan(_) => RequestKind::Scan,
        Request::Write { command: Command::Call(_), .. } | Request::CallAcross { .. } => {
            RequestKind::Call
        }
        Request::Write { command: Command::Transact(_), .. } | Request::Across { .. } => {
            RequestKind::Write
        }
        Request::Query(_) | Request::QueryPast { .. } => RequestKind::Query,
        Request::Changes(_) => RequestKind::Watch,
        _ => RequestKind::Other,
    }
}

/// Returns how a request ended; `None` if the node did not do the request.
pub fn end_of(answer: &Result<Response, ErrorReply>) -> Option<OutcomeKind> {
    match answer {
        Err(_) | Ok(Response::Error(_)) => None,
        Ok(Response::Outcome(outcome)) => Some(Outcome::kind_of(outcome)),
        Ok(_) => Some(OutcomeKind::Done),
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::ShardId;
    use aspen_core::protocol::Consistency;

    use super::*;

    #[test]
    fn get_is_counted_as_its_own_kind() {
        let (keys, reads, consistency) = (vec![], vec![], Consistency::Linearizable);
        let kind = kind_of(&Request::Get { shard: ShardId::new(0), keys, reads, consistency });
        assert_eq!(kind, RequestKind::Get);
    }
}
