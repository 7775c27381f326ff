//! Drives one attempt to commit a group to completion, even if its clients disconnect.
//!
//! Guarantees that nothing else aborts an attempt while the node driving it is the leader. The
//! state machine does not rely on this for safety.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::cross_shard::{Action, Coordinator, CoordinatorReply, Event};
use aspen_core::entry::Command;
use aspen_core::ids::{Caller, LayoutId, ShardId, Timestamp};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::oneshot;

use crate::cross_shard::attempts::AttemptGuard;
use crate::limits::{FINISH_WAIT, PREPARE_WAIT};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replication::{LocalNode, send_routed};

/// Returns the reply to each member once the attempt is decided, or none if the node stops. The
/// remaining steps run in the background.
pub async fn drive(
    node: Arc<LocalNode>,
    guard: AttemptGuard,
    layout: LayoutId,
    mut coordinator: Coordinator,
) -> Vec<CoordinatorReply> {
    let (sender, replied) = oneshot::channel();
    let mut sender = Some(sender);
    aspen_store::spawn(async move {
        let mut in_flight = FuturesUnordered::new();
        let mut actions = coordinator.begin();
        loop {
            for action in actions {
                match action {
                    Action::Reply(replies) => {
                        if let Some(sender) = sender.take() {
                            // The receiver may have been dropped.
                            let _ = sender.send(replies);
                        }
                    }
                    Action::Forget => guard.mark_done(),
                    other => in_flight.push(act(&node, layout, other)),
                }
            }
            let Some(event) = in_flight.next().await else { return };
            actions = match event {
                Some(event) => coordinator.step(event),
                // The sweep completes what an abandoned action has left.
                None => vec![],
            };
        }
    });
    replied.await.unwrap_or_default()
}

/// Executes one action and returns the resulting event, or `None` if it was abandoned.
async fn act(node: &LocalNode, layout: LayoutId, action: Action) -> Option<Event> {
    match action {
        Action::Prepare(shard, prepare) => {
            let vote =
                propose_on(node, (shard, layout), Command::Prepare(prepare), PREPARE_WAIT).await;
            match vote {
                Some((outcome, time)) => Some(Event::Voted(shard, outcome, time)),
                None => Some(Event::Unresponsive(shard)),
            }
        }
        Action::Decide(decide) => {
            let replica = node.replica(decide.txn.coordinator)?;
            let entry = replica.encoded_entry(Caller::LOCAL, None, Command::Decide(decide));
            Some(Event::Decided(replica.propose(entry).await.ok()))
        }
        Action::Finish(shard, finish) => {
            let done =
                propose_on(node, (shard, layout), Command::Finish(finish), FINISH_WAIT).await;
            done.map(|_| Event::Finished(shard))
        }
        Action::Forget | Action::Reply(_) => None,
    }
}

/// Proposes a step through a shard's local or remote leader, retrying until it is applied or times
/// out. Returns its outcome and the shard's entry time at that point.
pub async fn propose_on(
    node: &LocalNode,
    route: (ShardId, LayoutId),
    command: Command,
    limit: Duration,
) -> Option<(Bytes, Timestamp)> {
    match send_routed(node, route, LeaderRequest::Propose(command), limit).await? {
        LeaderReply::Outcome(outcome, time) => Some((outcome, time)),
        _ => None,
    }
}
