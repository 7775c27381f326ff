//! Chunked snapshot transfer between nodes.
//!
//! A leader pushes chunks to a lagging follower; a replica that lost its state pulls them. Out of
//! scope: the sender and receiver (`raft_network.rs`, `replica/snapshots.rs`).

use aspen_store::{SnapshotMeta, TypeConfig, Vote};
use bytes::Bytes;
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};

/// A snapshot chunk sent by a leader.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct SnapshotChunk {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    /// Total size of the snapshot, in bytes.
    pub bytes: u64,
    /// Checksum of the entire snapshot.
    pub checksum: [u8; 32],
    pub offset: u64,
    pub data: Bytes,
}

/// The response to a chunk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum SnapshotProgress {
    /// The receiver is ready for the next chunk.
    More,
    /// The chunk was the last, and the snapshot is installed.
    Installed(SnapshotResponse<TypeConfig>),
}

/// Identifies a snapshot chunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotPartRequest {
    /// The snapshot must include this entry.
    pub at_least: u64,
    /// The checksum of the snapshot that the requester has partially fetched.
    pub checksum: Option<[u8; 32]>,
    pub offset: u64,
}

/// A requested snapshot chunk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct SnapshotPart {
    pub meta: SnapshotMeta,
    /// Total size of the snapshot, in bytes.
    pub bytes: u64,
    /// Checksum of the entire snapshot.
    pub checksum: [u8; 32],
    pub data: Bytes,
}
