//! Drives one attempt at a cross-shard transaction to completion, even if the client disconnects.
//!
//! Guarantees that nothing else aborts an attempt while the node driving it is the leader. The
//! state machine does not rely on this for safety.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::encode;
use aspen_core::cross_shard::{Action, Coordinator, CoordinatorReply, Event};
use aspen_core::entry::{Claim, Command, Entry};
use aspen_core::ids::{Caller, LayoutId, Owner, RequestId, ShardId, Timestamp, TxnId};
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::two_phase::Decision;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::oneshot;

use crate::cross_shard::attempts::AttemptGuard;
use crate::limits::{FINISH_WAIT, PREPARE_WAIT};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::{Replica, ReplicaError};
use crate::replication::{LocalNode, local_replica, send_to_leader};

/// The client of a transaction, and its request.
#[derive(Clone)]
pub struct Requester {
    pub caller: Caller,
    pub owner: Owner,
    pub request: RequestId,
    pub claim: Option<Arc<Claim>>,
    /// The layout by which the client routed the request.
    pub layout: LayoutId,
}

impl Requester {
    /// Returns the router that the client used. A refusal must pass through `conclude`, because an
    /// earlier attempt may have committed.
    pub fn router(&self, replica: &Replica) -> Result<ShardRouter, Refusal> {
        let router = replica.reader.router();
        let current = router.layout();
        if current == self.layout { Ok(router) } else { Err(Refusal::WrongLayout { current }) }
    }

    /// Encodes a step of the request for the coordinator's log.
    pub fn entry(&self, replica: &Replica, command: Command) -> Bytes {
        let stamp = replica.now();
        let seed = rand::random();
        let request = Some(self.request);
        let claim = self.claim.as_deref().cloned().map(Box::new);
        let Self { caller, layout, .. } = *self;
        encode(&Entry {
            stamp,
            seed,
            caller,
            tenant: None,
            request,
            command,
            claim,
            layout,
            quantum: None,
        })
    }
}

/// An attempt that this node drives.
pub struct Attempt {
    pub node: Arc<LocalNode>,
    pub guard: AttemptGuard,
    pub requester: Requester,
}

impl Attempt {
    /// Executes the coordinator's actions until none remain, and sends its reply.
    pub async fn drive(
        self,
        mut coordinator: Coordinator,
        reply: oneshot::Sender<CoordinatorReply>,
    ) {
        let mut reply = Some(reply);
        let mut in_flight = FuturesUnordered::new();
        let mut actions = coordinator.begin();
        loop {
            for action in actions {
                match action {
                    Action::Reply(response) => {
                        // The receiver may have been dropped.
                        let _ = reply.take().map(|reply| reply.send(response));
                    }
                    Action::Forget => self.guard.mark_done(),
                    other => in_flight.push(self.act(other)),
                }
            }
            let Some(event) = in_flight.next().await else { return };
            actions = event.map(|event| coordinator.step(event)).unwrap_or_default();
        }
    }

    /// Executes one action and returns the resulting event, or `None` if it was abandoned.
    async fn act(&self, action: Action) -> Option<Event> {
        let node = &self.node;
        match action {
            Action::Prepare(shard, prepare) => {
                let is_home = shard == prepare.txn.coordinator;
                let command = Command::Prepare(prepare);
                let vote = if is_home {
                    self.propose(shard, command).await.ok()
                } else {
                    propose_on(node, shard, command, PREPARE_WAIT).await
                };
                Some(match vote {
                    Some((vote, time)) => Event::Voted(shard, vote, time),
                    None => Event::Unresponsive(shard),
                })
            }
            Action::Decide(decide) => {
                let shard = decide.txn.coordinator;
                let txn = decide.txn;
                let decided = match self.propose(shard, Command::Decide(decide)).await {
                    Ok((outcome, _)) => Some((outcome, decision(node, shard, txn).await?)),
                    Err(_) => None,
                };
                Some(Event::Decided(decided))
            }
            Action::Finish(shard, finish) => {
                let command = Command::Finish(finish);
                let done = propose_on(node, shard, command, FINISH_WAIT).await;
                done.map(|_| Event::Finished(shard))
            }
            Action::Forget | Action::Reply(_) => None,
        }
    }

    /// Proposes an entry on the coordinator's shard on behalf of the client. Returns the outcome
    /// and the shard's entry time at that point.
    async fn propose(
        &self,
        shard: ShardId,
        command: Command,
    ) -> Result<(Bytes, Timestamp), ReplicaError> {
        let replica = local_replica(&self.node, shard);
        let replica = replica.map_err(|refused| ReplicaError::Stopped(refused.to_string()))?;
        let outcome = replica.propose(self.requester.entry(&replica, command)).await?;
        Ok((outcome, replica.reader.entry_time()))
    }
}

/// Returns the decision that the coordinator's shard has recorded for an attempt, or `None` if no
/// local replica can provide it.
async fn decision(node: &LocalNode, shard: ShardId, txn: TxnId) -> Option<Option<Decision>> {
    let replica = local_replica(node, shard).ok()?;
    let inspect =
        replica.reader.inspect(move |_, resident, _| Ok(resident.locks.decision(&txn).cloned()));
    inspect.await.ok()
}

/// Proposes a step through a shard's local or remote leader, retrying until it is applied or times
/// out. The return value matches [`Attempt::propose`].
pub async fn propose_on(
    node: &LocalNode,
    shard: ShardId,
    command: Command,
    limit: Duration,
) -> Option<(Bytes, Timestamp)> {
    match send_to_leader(node, shard, LeaderRequest::Propose(command), limit).await? {
        LeaderReply::Outcome(outcome, time) => Some((outcome, time)),
        _ => None,
    }
}
