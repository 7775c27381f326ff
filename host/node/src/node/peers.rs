//! Decodes peer messages, checks their cluster and shard, and dispatches them to the replica.
//!
//! Guarantees that messages for another cluster, for a shard not hosted here, or for another
//! generation of its Raft group are not delivered to any replica.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use aspen_core::codec::{decode, encode};
use aspen_core::cross_shard::Fetch;
use aspen_core::ids::{LayoutId, ShardId};
use aspen_net::PeerId;
use aspen_protocol::ErrorReply;
use aspen_store::{LogId, Raft, TypeConfig};
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use serde::Serialize;

use crate::catalog::Installer;
use crate::cross_shard::Attempts;
use crate::node::dispatch::Features;
use crate::peer::{Envelope, LeaderReply, LeaderRequest, PeerError, PeerMessage};
use crate::replica::{Replica, ReplicaError};
use crate::replication::{LeaderServer, LocalNode, confirmed_shards, digests, local_replica};
use crate::{access, cross_shard, functions, live, placement, reads, reshard};

/// Handles a message sent by `from`.
pub async fn serve_peer(features: &Features, from: PeerId, body: Bytes) -> Bytes {
    dispatch(features, from, body).await.unwrap_or_else(refuse)
}

async fn dispatch(features: &Features, from: PeerId, body: Bytes) -> Result<Bytes, PeerError> {
    let Envelope { cluster, shard, generation, message } =
        decode(&body).map_err(|error| PeerError::Malformed { reason: error.to_string() })?;
    drop(body);
    let node = &features.node;
    if cluster != node.cluster() {
        return Err(PeerError::OtherCluster { cluster: node.cluster() });
    }
    let replica = node.replica(shard).filter(|replica| replica.generation() == generation);
    let replica = replica.as_deref().ok_or(PeerError::NoShard { shard });
    Ok(match message {
        PeerMessage::Append(request) | PeerMessage::AppendNext(request) if has_gap(&request) => {
            refuse(PeerError::Malformed { reason: "the entries are not consecutive".into() })
        }
        PeerMessage::Append(request) => reply(replica?.append(request).await?),
        PeerMessage::AppendNext(request) => reply(replica?.append_next(request).await?),
        PeerMessage::Applies { index } => reply(replica?.applies(index).await),
        PeerMessage::ConfirmLeader(vote) => reply(replica?.confirms(vote)),
        PeerMessage::Vote(request) => {
            reply_or_stopped(voter(replica?, request.last_log_id)?.vote(request).await)
        }
        PeerMessage::PreVote(request) => {
            reply_or_stopped(voter(replica?, request.last_log_id)?.pre_vote(request).await)
        }
        PeerMessage::TransferLeader(request) => {
            // openraft waits for the leader's last entries in the caller's task.
            let handled = voter(replica?, None)?.handle_transfer_leader(request);
            reply_or_stopped(node.timing().scale().scope(handled).await)
        }
        PeerMessage::Reverted { acknowledged } => {
            reply_or_stopped(replica?.handle_log_reversion(acknowledged).await)
        }
        PeerMessage::ReadIndex => reply(replica?.read_index().await.ok()),
        PeerMessage::Digests(at) => reply(digests(replica?, at)?),
        PeerMessage::Compile { component, source } => {
            reply(Box::pin(functions::compile(node, replica?, component, source)).await)
        }
        PeerMessage::Leader(layout, request) => {
            reply(node.serve_leader(replica?.id, layout, request).await)
        }
        PeerMessage::SnapshotPart(wanted) => reply_or_stopped(replica?.snapshot_part(wanted).await),
        PeerMessage::Snapshot(chunk) => reply_or_stopped(replica?.receive(chunk).await),
        PeerMessage::Map => reply(&*node.map()),
        PeerMessage::LeadCount if node.is_leaving() => {
            refuse(PeerError::Stopped { reason: "the node is shutting down".into() })
        }
        PeerMessage::LeadCount => reply(node.lead_count()),
        PeerMessage::Confirmed => reply(confirmed_shards(node)),
        PeerMessage::Profiles => reply(node.functions().profiles()),
        PeerMessage::Moved { address } => {
            reply(placement::handle_address_change(node, from, &address))
        }
        PeerMessage::Protocol => reply(features.protocol.load(Ordering::Relaxed)),
        PeerMessage::Ping => {
            reply((node.timing().needed(), node.space.reported(node.id()).unwrap_or_default()))
        }
        PeerMessage::Dial { address } => reply(placement::can_dial(node, &address).await),
        PeerMessage::Clock => reply(node.clock().machine_ms()),
        PeerMessage::Access { epoch } => {
            reply(Box::pin(access::is_settled(&features.access, epoch)).await)
        }
        PeerMessage::Host { epoch } => reply(Box::pin(placement::host(node, shard, epoch)).await),
    })
}

/// Returns true if an append skips an index or returns to an earlier term.
fn has_gap(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let mut previous = request.prev_log_id.map(|it| it.index);
    let mut indexes = request.entries.iter().map(|entry| entry.log_id.index);
    indexes.any(|index| index.checked_sub(1) != previous.replace(index))
        || !request.entries.is_sorted_by_key(|entry| entry.log_id)
}

/// Returns the replica's Raft instance for the election of a candidate whose log ends at `last`,
/// or of the replica itself if `last` is `None`.
///
/// A replica that has lost entries votes as if it still had them (Raft's election restriction,
/// Ongaro 2014, section 3.6.1). It must not abstain, because it needs a leader to get them back.
fn voter(replica: &Replica, last: Option<LogId>) -> Result<&Raft, PeerError> {
    if last < replica.log.acknowledged() {
        Err(PeerError::MissingEntries)
    } else {
        Ok(&replica.raft)
    }
}

/// Returns the response for a node that is no longer a member.
pub fn refuse_non_member() -> Bytes {
    refuse(PeerError::NotMember)
}

fn reply<T: Serialize>(response: T) -> Bytes {
    encode(&Ok::<_, PeerError>(response))
}

fn refuse(error: PeerError) -> Bytes {
    encode(&Err::<(), PeerError>(error))
}

fn reply_or_stopped<T: Serialize, E: std::fmt::Display>(result: Result<T, E>) -> Bytes {
    encode(&result.map_err(|error| PeerError::Stopped { reason: error.to_string() }))
}

/// Returns the handler for requests to a shard's leader. A follower redirects them.
pub fn leader_server(attempts: Arc<Attempts>, installer: Arc<Installer>) -> LeaderServer {
    Box::new(move |node, shard, layout, request| {
        Box::pin(serve_leader(node, attempts.clone(), installer.clone(), shard, layout, request))
    })
}

async fn serve_leader(
    node: &LocalNode,
    attempts: Arc<Attempts>,
    installer: Arc<Installer>,
    shard: ShardId,
    layout: LayoutId,
    request: LeaderRequest,
) -> LeaderReply {
    let Ok(replica) = local_replica(node, shard) else { return LeaderReply::Unavailable };
    // A replica whose group was replaced runs until this node has deleted it.
    if !node.knows_time(shard) || replica.generation() < node.generation(shard) {
        return LeaderReply::Unavailable;
    }
    if replica.leader() != Some(node.id()) {
        return LeaderReply::NotLeader(replica.leader_address().map(|(_, address)| address));
    }
    let is_read = request.needs_layout();
    // Either node may be the one with the outdated layout, so the sender retries.
    let is_misrouted =
        || is_read && shard != ShardId::SYSTEM && reads::check_layout(node, shard, layout).is_err();
    if is_misrouted() {
        return LeaderReply::Unavailable;
    }
    let reply = dispatch_leader(node, &attempts, &installer, &replica, layout, request).await;
    if is_misrouted() { LeaderReply::Unavailable } else { reply.unwrap_or_else(LeaderReply::from) }
}

async fn dispatch_leader(
    node: &LocalNode,
    attempts: &Attempts,
    installer: &Installer,
    replica: &Replica,
    layout: LayoutId,
    request: LeaderRequest,
) -> Result<LeaderReply, ReplicaError> {
    Ok(match request {
        LeaderRequest::Propose(command) => {
            let outcome = cross_shard::propose(node, replica, layout, command).await?;
            LeaderReply::Outcome(outcome, replica.reader.entry_time())
        }
        LeaderRequest::Settle(txn) => {
            LeaderReply::Settled(cross_shard::settle(attempts, replica, txn).await?)
        }
        LeaderRequest::Members => LeaderReply::Members(replica.confirmed_members().await?),
        LeaderRequest::View(step) => {
            let by = node.address();
            LeaderReply::View {
                response: reads::run_view_step(node, attempts, replica, step).await?,
                by,
            }
        }
        LeaderRequest::Snapshot(step) => {
            match Box::pin(reads::run_snapshot_step(node, replica, step)).await {
                // The client would mistake this for a redirect for the coordinator's shard.
                Err(ErrorReply::NotLeader { .. } | ErrorReply::OutcomeUnknown) => {
                    LeaderReply::Unavailable
                }
                result => LeaderReply::Snapshot(result),
            }
        }
        LeaderRequest::ChangedKeys { after, wait } => {
            LeaderReply::ChangedKeys(Box::pin(live::changed_keys(replica, after, wait)).await?)
        }
        LeaderRequest::Reshard(change, request) => LeaderReply::Reshard(
            Box::pin(reshard::serve(node, installer, replica, change, request)).await,
        ),
        LeaderRequest::Catalog(request) => Box::pin(installer.serve(replica, request)).await,
        LeaderRequest::Fetch(fetch) => {
            LeaderReply::Fetched(Box::pin(replica.fetch(&fetch, Fetch::read)).await?)
        }
        LeaderRequest::Reserve(reserve) => {
            let (fetched, has_waited) =
                Box::pin(cross_shard::reserve(node, replica, layout, reserve)).await?;
            LeaderReply::Reserved(fetched, has_waited)
        }
    })
}

#[cfg(test)]
mod tests {
    use aspen_store::{RaftEntry, Vote};
    use openraft::EntryPayload;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 9, node_id: 1 }, index)
    }

    #[test]
    fn append_that_skips_an_index_has_a_gap() {
        let skips = |previous: Option<u64>, indexes: &[u64]| {
            let entry =
                |index: &u64| RaftEntry { log_id: id(*index), payload: EntryPayload::Blank };
            has_gap(&AppendEntriesRequest {
                vote: Vote::new_committed(9, 1),
                prev_log_id: previous.map(id),
                entries: indexes.iter().map(entry).collect(),
                leader_commit: None,
            })
        };
        assert!(!skips(None, &[0, 1]) && !skips(Some(4), &[5, 6]) && !skips(Some(4), &[]));
        assert!(skips(None, &[1]) && skips(Some(4), &[6]) && skips(Some(4), &[5, 7]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replica_that_lost_entries_votes_only_for_a_candidate_that_has_them() {
        let directory = tempfile::tempdir().unwrap();
        let store = crate::open(directory.path()).await.unwrap();
        store.client().put("k", "v").await.unwrap();
        let replica = store.node().local().replica(ShardId::new(0)).unwrap();
        replica.log.record_acknowledged(id(50)).await.unwrap();
        let votes = |last: Option<u64>| voter(&replica, last.map(id)).is_ok();
        assert_eq!([None, Some(49), Some(50), Some(51)].map(votes), [false, false, true, true]);
        drop(replica);
        store.close().await;
    }
}
