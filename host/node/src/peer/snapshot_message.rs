//! Chunked snapshot transfer between nodes.
//!
//! A leader pushes chunks to a lagging follower; a replica that lost its state pulls them. Out of
//! scope: the sender and receiver (`raft_network.rs`, `replica/snapshots.rs`).

use aspen_store::{SnapshotMeta, TypeConfig, Vote};
use bytes::Bytes;
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};

use crate::limits::SNAPSHOT_CHUNK_BYTES;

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
    /// The receiver has this many bytes, possibly from an interrupted transfer.
    More { received: u64 },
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

/// Returns the offsets of the chunks from `start` that may be pipelined, and the offset of the last
/// chunk. The last chunk ends the transfer, so it must not overtake another.
pub fn chunk_offsets(start: u64, bytes: u64) -> (impl Iterator<Item = u64>, u64) {
    let size = SNAPSHOT_CHUNK_BYTES as u64;
    let last = bytes.saturating_sub(1) / size * size;
    ((start..last).step_by(SNAPSHOT_CHUNK_BYTES), last)
}
