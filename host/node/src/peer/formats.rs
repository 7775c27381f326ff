//! The types that nodes exchange, listed so that `tests/tests/formats` can freeze their encodings.

use std::time::Duration;

use aspen_core::ids::ProfileId;
use aspen_store::TypeConfig;
use openraft::raft::{TransferLeaderResponse, VoteResponse};
use serde::{Deserialize, Serialize};

use crate::peer::leader_message::LeaderReply;
use crate::peer::message::AppendReply;
use crate::peer::message::{
    CompileReply, ConfirmedShard, DigestReply, Envelope, PeerError, PlacementMap, SpaceReport,
};
use crate::peer::snapshot_message::{SnapshotPart, SnapshotProgress};

/// The request envelope, and each reply that is not a number or a boolean. Append new ones.
#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "only a test constructs it")]
pub enum PeerFormats {
    Request(Envelope),
    Error(PeerError),
    Append(AppendReply),
    Vote(VoteResponse<TypeConfig>),
    TransferLeader(TransferLeaderResponse<TypeConfig>),
    Snapshot(SnapshotProgress),
    SnapshotPart(Option<SnapshotPart>),
    Digests(DigestReply),
    Map(PlacementMap),
    Leader(LeaderReply),
    Compile(CompileReply),
    Profiles(Vec<ProfileId>),
    Confirmed(Vec<ConfirmedShard>),
    Moved(Vec<String>),
    Ping((Duration, SpaceReport)),
}
