//! Stops a shard from growing before one of its disks is full, like etcd's `NOSPACE` alarm.
//!
//! ```text
//! n2 has less free space than its reserve, and says so in its responses to pings
//! n1 leads a shard that n2 has a replica of, and proposes SpaceAlarm with n2's allowance
//! every replica refuses the later entries that add data, until SpaceAlarm(None)
//! ```
//!
//! Guarantees that free space affects outcomes only through the log. A node that is unreachable or
//! has halted raises no alarm, so the others continue without it. A refused write still uses the
//! log, so writes wait while a node reports full logs. Out of scope: what the alarm refuses
//! (`aspen_core::apply`), and reclaiming space (`compaction.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::codec::encode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, NodeId};
use aspen_core::key::{Value, is_consumer_key};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Operation, Transact, WriteOp};
use aspen_protocol::{ErrorReply, Request, Response, SpaceStatus};
use aspen_store::DiskSpace;
use openraft::async_runtime::WatchReceiver;

use crate::peer::{LogSpace, SpaceReport};
use crate::replica::Replica;
use crate::replication::local_node::LocalNode;
use crate::replication::periodic::PeriodicWork;
use crate::replication::space::NodeSpace;

/// How often a node measures its free disk space. At 100 MB/s, it notices a shortage 10 MB late.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Under the space alarm, a transaction that deletes nothing is refused if its values exceed this
/// size, even if it replaces larger ones. Its values then stay out of the log.
const ALARM_WRITE_BYTES_MAX: usize = 1024;

/// Measures the disk and updates the alarm of the shards that this node leads, until it is dropped.
pub async fn monitor_space(node: Weak<LocalNode>) {
    let mut work = PeriodicWork::new(node, SPACE_CHECK_INTERVAL).starting_now();
    while let Some(node) = work.next_pass().await {
        measure(&node);
        close_costly_views(&node);
        let is_copying = node.opener().log.throttle().space().is_copying();
        let report = match node.disk_failure() {
            Some(_) => SpaceReport::Unconstrained,
            None => node.space.own_report(node.replicas().count(), is_copying),
        };
        node.space.report(node.id(), report);
        work.start(
            &node,
            |replica| must_change(&node, replica),
            |replica| {
                let wanted = wanted_allowance(&node, &replica);
                propose_alarm(replica, wanted)
            },
        );
    }
}

/// Returns true if a shard's alarm disagrees with its members' disks, and this node can change it.
fn must_change(node: &LocalNode, replica: &Replica) -> bool {
    let differs = match (current_allowance(replica), wanted_allowance(node, replica)) {
        // Each change grants a new allowance. If it at least halves, their sum is bounded.
        (Some(current), Some(wanted)) => wanted <= current / 2,
        (current, wanted) => current != wanted,
    };
    differs && node.serves(replica.id) && replica.has_quorum()
}

fn wanted_allowance(node: &LocalNode, replica: &Replica) -> Option<u32> {
    let config = replica.raft.metrics().borrow_watched().membership_config.clone();
    let members = config.membership();
    // A learner stores every entry too.
    let ids = members.voter_ids().chain(members.non_write_voter_ids()).map(NodeId::new);
    node.space.shard_allowance(current_allowance(replica), ids)
}

fn current_allowance(replica: &Replica) -> Option<u32> {
    replica.reader.header().space_alarm.map(|alarm| alarm.allowance)
}

async fn propose_alarm(replica: Arc<Replica>, allowance: Option<u32>) {
    let entry = replica.encoded_entry(Caller::LOCAL, None, Command::SpaceAlarm(allowance));
    // After a failure, this leader or the next one tries again.
    let _ = replica.propose(entry).await;
}

/// Rejects a write that would add to the full logs of a node. The client retries it, and succeeds
/// once snapshots have caught up. Deletes wait only while a snapshot is being built, because they
/// may be what makes one fit. Consumers' cursors and administration never wait.
pub fn check_log_space(node: &LocalNode, request: &Request) -> Result<(), ErrorReply> {
    for (member, log) in node.space.with_full_logs() {
        let must_wait = match request {
            Request::Write { shard, command, .. } => {
                command_waits(command, log) && node.map().placement.hosts(member, *shard)
            }
            Request::CrossShard { transact, .. } => transaction_waits(transact, log),
            Request::CrossShardCall { .. } => true,
            _ => false,
        };
        if must_wait {
            let reason = format!(
                "the disk of {member} is nearly full, so writes wait until its log is compacted: \
                 see `aspen status`"
            );
            return Err(ErrorReply::Unavailable { reason });
        }
    }
    Ok(())
}

fn transaction_waits(transact: &Transact, log: LogSpace) -> bool {
    let stores_data = data_values(transact).next().is_some();
    stores_data || (log == LogSpace::Compacting && transact.operations().any(is_delete))
}

fn command_waits(command: &Command, log: LogSpace) -> bool {
    match command {
        Command::Transact(transact) => transaction_waits(transact, log),
        Command::Call(_) | Command::SetTimer(_) | Command::Bind { .. } => true,
        _ => false,
    }
}

/// Under the alarm, replaces a large write with its refusal, so that it does not fill the log. The
/// refusal is still proposed, because another attempt of the same request may have committed.
pub fn shed_large_write(replica: &Replica, command: Command) -> Command {
    let is_large = match &command {
        Command::UploadPart(_) => true,
        Command::Transact(transact) => is_large_put(transact),
        Command::WriteForJob(write) => write.checks_quotas && is_large_put(&write.transact),
        _ => false,
    };
    if is_large && current_allowance(replica).is_some() {
        Command::Conclude(Box::new(Outcome::Refused(Refusal::DISK_FULL)))
    } else {
        command
    }
}

/// Names the nodes that are low on disk space in the alarm's refusals. Those of other shards are
/// included, because a participant may have refused a cross-shard commit.
pub fn name_full_disks(space: &NodeSpace, response: &mut Response) {
    match response {
        Response::Outcome(outcome) if Outcome::refusal_of(outcome) == Some(Refusal::DISK_FULL) => {
            *outcome = encode(&Outcome::Refused(Refusal::DiskFull { nodes: space.alarmed() }));
        }
        Response::Timers(page) => {
            for run in page.timers.iter_mut().filter_map(|timer| timer.last.as_mut()) {
                if let Err(Refusal::DiskFull { nodes }) = &mut run.ended {
                    *nodes = space.alarmed();
                }
            }
        }
        _ => {}
    }
}

fn is_large_put(transact: &Transact) -> bool {
    let bytes: usize = data_values(transact).map(|value| value.as_bytes().len()).sum();
    bytes > ALARM_WRITE_BYTES_MAX && !transact.operations().any(is_delete)
}

fn is_delete(operation: &Operation) -> bool {
    matches!(operation, Operation::Write(WriteOp::Delete { .. }))
}

/// Returns the values that a transaction sets, without the cursors of consumers.
fn data_values(transact: &Transact) -> impl Iterator<Item = &Value> {
    transact.operations().filter_map(|operation| match operation {
        Operation::Write(WriteOp::Set { key, value, .. }) if !is_consumer_key(key.as_bytes()) => {
            Some(value)
        }
        _ => None,
    })
}

/// Under the alarm, closes the views that keep the write-ahead logs from being truncated, once
/// those logs have taken half of the slack. Their clients start again.
fn close_costly_views(node: &LocalNode) {
    let Some(slack) = node.space.alarm_slack() else { return };
    let pinned: Vec<_> = node.replicas().filter(|replica| replica.views.count() > 0).collect();
    let bytes: u64 = pinned.iter().map(|replica| replica.reader.wal_bytes()).sum();
    if bytes > slack / 2
        && let Some(largest) = pinned.iter().max_by_key(|replica| replica.reader.wal_bytes())
    {
        tracing::warn!("the disk is nearly full: closing the read views of {}", largest.id);
        largest.views.close_all();
    }
}

fn measure(node: &LocalNode) {
    let Some(disk) = DiskSpace::of(&node.opener().states) else { return };
    let mut largest: u64 = 0;
    let mut unflushed = 0;
    for replica in node.replicas() {
        largest = largest.max(replica.reader.used_bytes());
        unflushed += replica.reader.unflushed_bytes();
    }
    let was_alarmed = node.space.status().is_alarmed;
    // A flush writes to the write-ahead log, and then to the state file.
    let SpaceStatus { free, reserve, is_alarmed, .. } =
        node.space.update(disk, largest + 2 * unflushed);
    node.opener().log.throttle().space().set_alarm(is_alarmed);
    if is_alarmed && !was_alarmed {
        tracing::warn!(free, reserve, "the disk is nearly full: writes that add data are refused");
    } else if was_alarmed && !is_alarmed {
        tracing::warn!(free, reserve, "the disk has free space again: the alarm is cleared");
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::key::Key;

    use super::*;

    #[test]
    fn refusal_names_the_nodes_whose_disks_are_full() {
        let space = NodeSpace::default();
        let low = SpaceReport::Low { allowance: 1, log: LogSpace::Available };
        space.report(NodeId::new(1), SpaceReport::Sufficient { available: 1 });
        space.report(NodeId::new(2), low);
        space.report(NodeId::new(3), low);
        let mut response = Response::Outcome(encode(&Outcome::Refused(Refusal::DISK_FULL)));
        name_full_disks(&space, &mut response);
        let Response::Outcome(outcome) = response else { panic!("{response:?}") };
        let message = Outcome::refusal_of(&outcome).unwrap().to_string();
        assert!(message.starts_with("the disk is nearly full on n2, n3, "), "{message}");
    }

    #[test]
    fn deletes_wait_only_for_a_compaction_that_is_running() {
        let key = Key::new("old").unwrap();
        let delete = Command::Transact(Transact::writes([WriteOp::Delete { key }]));
        assert!(command_waits(&delete, LogSpace::Compacting));
        assert!(!command_waits(&delete, LogSpace::Full));
        assert!(!command_waits(&Command::OpenSession, LogSpace::Compacting));
    }
}
