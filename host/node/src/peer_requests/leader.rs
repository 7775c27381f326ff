//! Handles peer requests to a shard's leader.
//!
//! Guarantees that a non-leader rejects the request and identifies the leader, if known. Out of
//! scope: leader discovery (`ask.rs`).

use aspen_core::ids::{Caller, ShardId};
use futures::future::BoxFuture;

use crate::context::{NodeContext, find};
use crate::cross_shard;
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::{Replica, ReplicaError};
use crate::requests;
use crate::views;

/// Handles a request to the leader of `shard`. Rejects it if this node is not the leader.
pub fn serve_leader(
    node: &NodeContext,
    shard: ShardId,
    request: LeaderRequest,
) -> BoxFuture<'_, LeaderReply> {
    Box::pin(serve(node, shard, request))
}

async fn serve(node: &NodeContext, shard: ShardId, request: LeaderRequest) -> LeaderReply {
    let Ok(home) = find(node, shard) else { return LeaderReply::Unavailable };
    if !node.knows_time(shard) {
        return LeaderReply::Unavailable;
    }
    if home.leader() != Some(node.id()) {
        return LeaderReply::NotLeader(home.leader_address().map(|(_, address)| address));
    }
    let is_of_a_client = matches!(request, LeaderRequest::Propose(_) | LeaderRequest::Read(_));
    if is_of_a_client && shard != ShardId::SYSTEM {
        node.admission().note_other(shard);
    }
    answer(node, &home, request).await.unwrap_or_else(LeaderReply::from)
}

async fn answer(
    node: &NodeContext,
    home: &Replica,
    request: LeaderRequest,
) -> Result<LeaderReply, ReplicaError> {
    Ok(match request {
        LeaderRequest::Propose(command) => {
            let entry = home.encoded_entry(Caller::LOCAL, None, command);
            let outcome = home.propose(entry).await?;
            LeaderReply::Outcome(outcome, home.reader.entry_time())
        }
        LeaderRequest::Settle(txn) => {
            LeaderReply::Settled(cross_shard::settle(node, home, txn).await?)
        }
        LeaderRequest::Members => LeaderReply::Members(home.confirmed_members().await?),
        LeaderRequest::View(step) => {
            let by = node.address();
            LeaderReply::View { answer: views::take_step(node, home, step).await?, by }
        }
        LeaderRequest::Read(request) => match requests::read(node, request).await {
            Ok(response) => LeaderReply::Read(response, home.reader.entry_time()),
            Err(_) => LeaderReply::Unavailable,
        },
    })
}
