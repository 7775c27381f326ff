//! The openraft type configuration, and aliases for the types derived from it.
//!
//! A proposal is opaque here: it is an encoded [`aspen_core::entry::Entry`] or batch, which the
//! apply worker decodes once. Out of scope: the disk and wire formats (`log/entry_codec.rs`).

use std::fmt;

use aspen_core::entry::entry_count;
use bytes::Bytes;
use openraft::{EntryPayload, alias};
use serde::{Deserialize, Serialize};

use crate::runtime::Runtime;

openraft::declare_raft_types!(
    /// Aspen's choice of types for openraft.
    pub TypeConfig:
        D = Proposal,
        R = EncodedOutcomes,
        NodeId = u64,
        Node = openraft::impls::BasicNode,
        AsyncRuntime = Runtime,
);

/// The payload of a log entry: one or more [`aspen_core::entry::Entry`] values encoded by
/// [`aspen_core::entry::EntryBatch`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal(pub Bytes);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({self})")
    }
}

/// The result of applying an entry: an encoded [`aspen_core::entry::Outcome`] for each entry of
/// the proposal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedOutcomes(pub Vec<Bytes>);

/// A vote in a shard's Raft group.
pub type Vote = alias::VoteOf<TypeConfig>;
/// Term, leader and index of an entry.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A Raft log entry. Its payload may hold one or more [`aspen_core::entry::Entry`] values.
pub type RaftEntry = alias::EntryOf<TypeConfig>;
/// The last entry in a snapshot, and the Raft membership as of that entry.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A Raft group's membership, and the log entry that established it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;

/// Returns the number of entries batched in a Raft entry, or 1 if it is not a batch.
pub fn weight(entry: &RaftEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => entry_count(&proposal.0),
        EntryPayload::Blank | EntryPayload::Membership(_) => 1,
    }
}
