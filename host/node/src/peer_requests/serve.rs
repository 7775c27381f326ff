//! Decodes peer messages, checks their cluster and shard, and dispatches them to the replica.
//!
//! Guarantees that messages for another cluster or for a shard not hosted here are not delivered to
//! any replica.

use std::sync::Arc;

use aspen_core::codec::{decode, encode};
use aspen_core::ids::ShardId;
use aspen_net::PeerId;
use bytes::Bytes;
use openraft::raft::AppendEntriesResponse;
use serde::Serialize;

use crate::authorization;
use crate::context::NodeContext;
use crate::functions;
use crate::limits::DIGESTS_ASKED_MAX;
use crate::peer::{
    ConfirmedShard, DigestReply, Envelope, PeerError, PeerMessage, ReadIndex, parse_address,
};
use crate::placement;
use crate::replica::Replica;

/// Handles a message sent by `from`.
pub async fn serve(node: &Arc<NodeContext>, from: PeerId, body: Bytes) -> Bytes {
    let envelope = match decode::<Envelope>(&body) {
        Ok(envelope) => envelope,
        Err(error) => return refuse(PeerError::Malformed { reason: error.to_string() }),
    };
    drop(body);
    let Envelope { cluster, shard, message } = envelope;
    if cluster != node.cluster() {
        return refuse(PeerError::OtherCluster { cluster: node.cluster() });
    }
    // These messages do not require a local replica.
    match message {
        PeerMessage::Map => return reply(&*node.map()),
        PeerMessage::LeadCount if node.is_leaving() => {
            return refuse(PeerError::Stopped { reason: "the node is stopping".into() });
        }
        PeerMessage::LeadCount => return reply(node.lead_count() as u32),
        PeerMessage::Confirmed => return reply(confirmed(node)),
        PeerMessage::Profiles => return reply(node.functions().profiles()),
        PeerMessage::Moved { address } => return reply(note_move(node, from, &address)),
        PeerMessage::Protocol => return reply(node.known_protocol()),
        PeerMessage::Clock => return reply(node.clock().machine_ms()),
        PeerMessage::Access { epoch } => {
            return reply(Box::pin(authorization::is_settled(node, epoch)).await);
        }
        PeerMessage::Host { epoch } => {
            return reply(Box::pin(placement::host(node, shard, epoch)).await);
        }
        _ => {}
    }
    match node.replica(shard) {
        Some(replica) => answer(node, &replica, message).await,
        None => refuse(PeerError::NoShard { shard }),
    }
}

/// Handles a message for a local replica.
async fn answer(node: &NodeContext, replica: &Replica, message: PeerMessage) -> Bytes {
    let raft = &replica.raft;
    match message {
        PeerMessage::Append(request) => {
            let appended = raft.append_entries(request).await;
            if !matches!(appended, Err(_) | Ok(AppendEntriesResponse::HigherVote(_))) {
                replica.note_leader();
            }
            reply_or_stopped(appended)
        }
        PeerMessage::Vote(_) | PeerMessage::PreVote(_) | PeerMessage::TransferLeader(_)
            if replica.log.promised().is_some() =>
        {
            refuse(PeerError::Promised)
        }
        PeerMessage::Vote(request) => reply_or_stopped(raft.vote(request).await),
        PeerMessage::PreVote(request) => reply_or_stopped(raft.pre_vote(request).await),
        PeerMessage::TransferLeader(request) => {
            reply_or_stopped(raft.handle_transfer_leader(request).await)
        }
        PeerMessage::Reverted { acknowledged } => {
            reply_or_stopped(replica.note_reverted(acknowledged).await)
        }
        PeerMessage::ReadIndex => reply(ReadIndex(replica.read_index().await.ok())),
        PeerMessage::Digests(at) => digests(replica, at),
        PeerMessage::Compile { component, source } => {
            reply(Box::pin(functions::compile(node, replica, component, source)).await)
        }
        PeerMessage::Leader(request) => reply(node.serve_leader(replica.id, request).await),
        PeerMessage::SnapshotPart(wanted) => reply_or_stopped(replica.snapshot_part(wanted).await),
        PeerMessage::Snapshot(chunk) => reply_or_stopped(replica.receive(chunk).await),
        // Handled by `serve`.
        PeerMessage::Map
        | PeerMessage::LeadCount
        | PeerMessage::Confirmed
        | PeerMessage::Profiles
        | PeerMessage::Moved { .. }
        | PeerMessage::Clock
        | PeerMessage::Protocol
        | PeerMessage::Access { .. }
        | PeerMessage::Host { .. } => refuse(PeerError::NoShard { shard: replica.id }),
    }
}

/// Records the address announced by a member, which is authenticated by its key. Returns the
/// addresses of this node and the other members, since the sender may not know them.
fn note_move(node: &NodeContext, from: PeerId, address: &str) -> Vec<String> {
    if let Some(address) = parse_address(address).filter(|address| address.id == from) {
        tracing::info!("a member is at {address} now");
        node.access().note_address(address);
    }
    let members = node.access().addresses().into_iter();
    let members = members.chain([node.opener().identity.address]);
    members.map(|member| node.access().present(&member).to_string()).collect()
}

/// Returns the freshness of the shards that this node leads.
fn confirmed(node: &NodeContext) -> Vec<ConfirmedShard> {
    let led = node.router().all().chain([ShardId::SYSTEM]).filter_map(|shard| node.replica(shard));
    let reported = led.filter_map(|replica| {
        let (index, ago) = replica.confirmed()?;
        // Round up: readers may overestimate staleness but must not underestimate it.
        Some(ConfirmedShard { shard: replica.id, index, ago_ms: ago.as_millis() as u64 + 1 })
    });
    reported.collect()
}

fn digests(replica: &Replica, mut at: Vec<u64>) -> Bytes {
    // A failed replica does not report digests.
    if let Some(reason) = replica.reader.failed() {
        return refuse(PeerError::Stopped { reason });
    }
    at.truncate(DIGESTS_ASKED_MAX);
    let window = replica.reader.digest_window();
    reply(DigestReply { window, at: replica.reader.digests(&at) })
}

/// Returns the response for a node that is no longer a member.
pub fn refuse_non_member() -> Bytes {
    refuse(PeerError::NotMember)
}

fn reply<T: Serialize>(answer: T) -> Bytes {
    encode(&Ok::<_, PeerError>(answer))
}

fn refuse(error: PeerError) -> Bytes {
    encode(&Err::<(), PeerError>(error))
}

fn reply_or_stopped<T: Serialize, E: std::fmt::Display>(result: Result<T, E>) -> Bytes {
    encode(&result.map_err(|error| PeerError::Stopped { reason: error.to_string() }))
}
