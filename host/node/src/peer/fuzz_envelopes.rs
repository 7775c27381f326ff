//! Fuzzes peer message decoding. Any input must yield a value or a typed error.
//!
//! Checks that values round-trip and that a declared length cannot force an allocation. Out of
//! scope: well-formed but malicious messages, because members are trusted.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic, also in its helper functions")]

use aspen_core::codec::{decode, encode};
use aspen_core::digest::Digest;
use aspen_core::entry::Command;
use aspen_core::ids::{NodeId, ShardId, Timestamp, TxnId, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::placement::Placement;
use aspen_core::two_phase::Decision;
use aspen_fuzz::{Counting, allocated, mutated};
use aspen_store::{LogId, Proposal, RaftEntry, StoredMembership, Vote};
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use openraft::{EntryPayload, Membership};
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::leader_message::{LeaderReply, LeaderRequest, ViewReply, ViewStep};
use super::message::PlacementMap;
use super::message::{ConfirmedShard, DigestReply, Envelope, PeerError, PeerMessage};
use super::snapshot_message::{SnapshotChunk, SnapshotPart, SnapshotPartRequest, SnapshotProgress};

use crate::peer::message::AppendReply;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Allocation limit for decoding: one capped serde preallocation per nesting level, plus copies of
/// growing lists.
const ALLOC_BYTES_MAX: usize = 8 << 20;

fn log_id(index: u64) -> LogId {
    let leader_id = openraft::impls::leader_id_adv::LeaderId { term: 3, node_id: 1 };
    LogId { leader_id, index }
}

fn map() -> PlacementMap {
    let nodes = [(NodeId::new(1), "00@127.0.0.1:4000".to_string())];
    PlacementMap { epoch: 300, placement: Placement::initial(nodes, 2, 3).unwrap() }
}

fn membership() -> StoredMembership {
    let node = openraft::BasicNode::new("00@127.0.0.1:4000");
    let nodes = std::collections::BTreeMap::from([(1, node.clone()), (2, node)]);
    let learner = Membership::new(vec![[1].into()], nodes);
    StoredMembership::new(Some(log_id(2)), learner.unwrap())
}

fn envelopes() -> Vec<Envelope> {
    let vote = Vote::new_committed(3, 1);
    let normal = EntryPayload::Normal(Proposal(Bytes::from_static(b"some entry")));
    let members = Membership::new_with_defaults(vec![[1, 2].into()], [3]);
    let payloads =
        [normal, EntryPayload::Blank, EntryPayload::Membership(members)].into_iter().enumerate();
    let entry = |(at, payload)| RaftEntry { log_id: log_id(300 + at as u64), payload };
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(log_id(299)),
        entries: payloads.map(entry).collect(),
        leader_commit: Some(log_id(298)),
    };
    let ask = || VoteRequest::new(vote, Some(log_id(300)));
    let last_membership = membership();
    let meta = aspen_store::SnapshotMeta { last_log_id: Some(log_id(300)), last_membership };
    let checksum = [7; 32];
    let data = Bytes::from_static(b"piece");
    let chunk = SnapshotChunk { vote, meta, bytes: 300, checksum, offset: 0, data };
    let wanted = SnapshotPartRequest { at_least: 300, checksum: Some(checksum), offset: 7 };
    let txn = TxnId { started: Timestamp::new(300), coordinator: ShardId::new(2), nonce: 9 };
    let view = ViewId::new(300);
    let messages = [
        PeerMessage::AppendNext(append.clone()),
        PeerMessage::ConfirmLeader(vote),
        PeerMessage::Append(append),
        PeerMessage::Vote(ask()),
        PeerMessage::PreVote(ask()),
        PeerMessage::Snapshot(chunk),
        PeerMessage::ReadIndex,
        PeerMessage::Digests(vec![1, 300]),
        PeerMessage::SnapshotPart(wanted),
        PeerMessage::Map,
        PeerMessage::LeadCount,
        PeerMessage::Confirmed,
        PeerMessage::Access { epoch: 300 },
        PeerMessage::Host { epoch: 300 },
        PeerMessage::Leader(Default::default(), LeaderRequest::Members),
        PeerMessage::Leader(Default::default(), LeaderRequest::Settle(txn)),
        PeerMessage::Leader(Default::default(), LeaderRequest::Propose(Command::Forget(vec![txn]))),
        PeerMessage::Leader(
            Default::default(),
            LeaderRequest::View(ViewStep::Pin(view, KeyRange::prefix("k"), Default::default())),
        ),
        PeerMessage::Leader(
            Default::default(),
            LeaderRequest::View(ViewStep::AwaitTransaction(txn)),
        ),
    ];
    let generation = Default::default();
    let envelope = |message| Envelope { cluster: 7, shard: ShardId::new(0), generation, message };
    messages.into_iter().map(envelope).collect()
}

fn responses() -> Vec<Vec<u8>> {
    let vote = Vote::new_committed(3, 1);
    let stopped = PeerError::Stopped { reason: "why".into() };
    let digest = Digest::new(0x0102_0304_0506_0708);
    let generation = Default::default();
    let confirmed = ConfirmedShard { shard: ShardId::new(2), generation, index: 300, ago_ms: 200 };
    vec![
        encode(&Ok::<_, PeerError>(AppendReply::Ok(Some(log_id(300))))),
        encode(&Ok::<_, PeerError>(VoteResponse::<aspen_store::TypeConfig>::new(
            vote,
            Some(log_id(1)),
            true,
        ))),
        encode(&Ok::<_, PeerError>(Some(300u64))),
        encode(&Ok::<_, PeerError>(SnapshotProgress::More { received: 300 })),
        encode(&Ok::<_, PeerError>(DigestReply {
            window: Some((1, 300)),
            at: vec![None, Some(digest)],
        })),
        encode(&Ok::<_, PeerError>(map())),
        encode(&Ok::<_, PeerError>(300u32)),
        encode(&Ok::<_, PeerError>(vec![confirmed])),
        encode(&Ok::<_, PeerError>(LeaderReply::Members(vec![NodeId::new(300)]))),
        encode(&Ok::<_, PeerError>(LeaderReply::Outcome(
            Bytes::from_static(b"outcome"),
            aspen_core::ids::Timestamp::new(300),
        ))),
        encode(&Ok::<_, PeerError>(LeaderReply::Settled(Some(Decision::Abort)))),
        encode(&Ok::<_, PeerError>(LeaderReply::View {
            response: ViewReply::Full,
            by: "a".into(),
        })),
        encode(&Err::<(), _>(stopped)),
        encode(&Err::<(), _>(PeerError::MissingEntries)),
    ]
    .into_iter()
    .map(|bytes| bytes.to_vec())
    .collect()
}

/// Checks the properties listed in the file header for `bytes` decoded as `T`. Most Raft types
/// cannot be compared.
fn check<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(), TestCaseError> {
    let (asked, decoded) = allocated(|| decode::<T>(bytes));
    prop_assert!(asked <= ALLOC_BYTES_MAX, "{asked} bytes asked for, {} there", bytes.len());
    if let Ok(value) = decoded {
        let once = encode(&value);
        let again = decode::<T>(&once);
        prop_assert_eq!(encode(&again.unwrap()), once);
    }
    Ok(())
}

fn check_responses(bytes: &[u8]) -> Result<(), TestCaseError> {
    type Reply<T> = Result<T, PeerError>;
    check::<Reply<AppendReply>>(bytes)?;
    check::<Reply<VoteResponse<aspen_store::TypeConfig>>>(bytes)?;
    check::<Reply<Option<u64>>>(bytes)?;
    check::<Reply<SnapshotProgress>>(bytes)?;
    check::<Reply<DigestReply>>(bytes)?;
    check::<Reply<Option<SnapshotPart>>>(bytes)?;
    check::<Reply<PlacementMap>>(bytes)?;
    check::<Reply<u32>>(bytes)?;
    check::<Reply<Vec<ConfirmedShard>>>(bytes)?;
    check::<Reply<LeaderReply>>(bytes)
}

fn valid() -> Vec<Vec<u8>> {
    envelopes().iter().map(|envelope| encode(envelope).to_vec()).collect()
}

#[test]
fn fuzz_envelopes_seed_corpus_is_valid() {
    valid().iter().for_each(|bytes| assert!(decode::<Envelope>(bytes).is_ok()));
}

proptest! {
    #![proptest_config(aspen_fuzz::cases(60_000))]

    #[test]
    fn fuzz_envelopes_random(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        // Prepend the format byte, obtained by encoding an empty message.
        let bytes = [&encode(&())[..], &bytes].concat();
        check::<Envelope>(&bytes)?;
        check_responses(&bytes)?;
    }

    #[test]
    fn fuzz_envelopes_mutated(bytes in mutated(valid())) {
        check::<Envelope>(&bytes)?;
    }

    #[test]
    fn fuzz_envelopes_mutated_responses(bytes in mutated(responses())) {
        check_responses(&bytes)?;
    }
}
