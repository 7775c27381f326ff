//! Stops a shard from growing before one of its disks is full, like etcd's `NOSPACE` alarm.
//!
//! ```text
//! n2 has less free space than its reserve, and says so in its responses to pings
//! n1 leads a shard in which n2 votes, and proposes SpaceAlarm(true)
//! every replica refuses the later entries that add data, until SpaceAlarm(false)
//! ```
//!
//! Guarantees that free space affects outcomes only through the log. A node that is unreachable or
//! has halted raises no alarm, so the others continue without it. The system group is exempt, so
//! nodes can still be added and removed. Out of scope: reclaiming space (`compaction.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, NodeId, ShardId};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Operation, Transact, WriteOp};
use aspen_protocol::SpaceStatus;
use aspen_store::DiskSpace;
use openraft::async_runtime::WatchReceiver;

use crate::replica::Replica;
use crate::replication::local_node::LocalNode;
use crate::replication::periodic::PeriodicWork;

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
        let is_running = node.disk_failure().is_none();
        node.space.report(node.id(), node.space.status().is_alarmed && is_running);
        work.start(
            &node,
            |replica| must_toggle(&node, replica),
            |replica| {
                let wanted = is_wanted(&node, &replica);
                propose_alarm(replica, wanted)
            },
        );
    }
}

/// Returns true if a shard's alarm disagrees with its voters' disks, and this node can change it.
fn must_toggle(node: &LocalNode, replica: &Replica) -> bool {
    replica.id != ShardId::SYSTEM
        && is_wanted(node, replica) != is_raised(replica)
        && node.serves(replica.id)
        && replica.has_quorum()
}

fn is_wanted(node: &LocalNode, replica: &Replica) -> bool {
    let members = replica.raft.metrics().borrow_watched().membership_config.clone();
    let voters = members.membership().voter_ids().map(NodeId::new);
    node.space.shard_alarm(is_raised(replica), voters)
}

async fn propose_alarm(replica: Arc<Replica>, is_raised: bool) {
    let entry = replica.encoded_entry(Caller::LOCAL, None, Command::SpaceAlarm(is_raised));
    // After a failure, this leader or the next one tries again.
    let _ = replica.propose(entry).await;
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
    if is_large && is_raised(replica) {
        Command::Conclude(Box::new(Outcome::Refused(Refusal::DiskFull)))
    } else {
        command
    }
}

fn is_large_put(transact: &Transact) -> bool {
    let mut bytes = 0;
    for operation in transact.operations() {
        match operation {
            Operation::Write(WriteOp::Set { value, .. }) => bytes += value.as_bytes().len(),
            Operation::Write(WriteOp::Delete { .. }) => return false,
            _ => {}
        }
    }
    bytes > ALARM_WRITE_BYTES_MAX
}

fn is_raised(replica: &Replica) -> bool {
    replica.reader.status().header.space_alarm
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
