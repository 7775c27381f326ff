//! A replica's fields: its shard, Raft instance, storage and timestamps.
//!
//! Out of scope: replica operations, which the other files in this module implement.

use std::sync::Mutex;

use aspen_core::ids::ShardId;
use aspen_store::{Raft, ShardLog, StateReader, TypeConfig};
use openraft::raft::linearizable_read::Linearizer;
use tokio::time::Instant;

use super::batches::Batches;
use super::error::ReplicaError;
use super::open_views::OpenViews;
use super::rate::Rate;
use super::read_rounds::ReadRounds;
use super::snapshot_slots::{IncomingSnapshot, OutgoingSnapshot};
use super::watchers::Watchers;
use crate::clock::ShardClock;
use crate::peer::ShardNetwork;

/// A replica that this node hosts.
pub struct Replica {
    /// The shard.
    pub id: ShardId,
    pub raft: Raft,
    pub reader: StateReader,
    pub log: ShardLog,
    pub(super) incoming: IncomingSnapshot,
    pub outgoing: OutgoingSnapshot,
    /// The connections to the shard's other replicas.
    pub net: ShardNetwork,
    /// Start time of the latest read that found this replica up to date.
    pub(super) fresh: Mutex<Option<Instant>>,
    /// When this replica last heard from the leader.
    pub(super) heard: Mutex<Option<Instant>>,
    /// When this replica last had a quorum or proposed as the leader.
    pub(super) served: Mutex<Option<Instant>>,
    /// Held while proposing the entry that closes a service gap.
    pub(super) resuming: tokio::sync::Mutex<()>,
    pub(super) read_rounds: ReadRounds<Result<Linearizer<TypeConfig>, ReplicaError>>,
    pub(super) batches: Batches,
    pub(super) clock: ShardClock,
    /// A digest mismatch that cannot be attributed to this replica with certainty.
    pub(super) warning: Mutex<Option<String>>,
    /// The replica's apply rate.
    pub rate: Rate,
    /// The replica's open views.
    pub views: OpenViews,
    /// The clients waiting for changes.
    pub watchers: Watchers,
}

impl Replica {
    /// A replica of shard `id` that has just been opened.
    pub fn new(
        id: ShardId,
        raft: Raft,
        reader: StateReader,
        log: ShardLog,
        net: ShardNetwork,
        clock: ShardClock,
    ) -> Replica {
        let (incoming, outgoing, fresh, heard, warning) = Default::default();
        let (served, resuming, rate, views, watchers) = Default::default();
        Replica {
            id,
            raft,
            reader,
            log,
            incoming,
            outgoing,
            net,
            fresh,
            heard,
            served,
            resuming,
            read_rounds: ReadRounds::default(),
            batches: Batches::default(),
            clock,
            warning,
            rate,
            views,
            watchers,
        }
    }

    /// Closes open views, shuts down Raft, and closes the state.
    pub async fn close(&self) {
        self.views.end();
        // Fails only when the group has stopped already.
        let _ = self.raft.shutdown().await;
        self.reader.closed().await;
    }
}
