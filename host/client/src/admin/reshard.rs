//! Changing the number of shards: the plan, its checks, and the progress of the job.
//!
//! Out of scope: the job itself, which the cluster runs (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::limits::{LEASES_MAX, QUOTAS_MAX};
use aspen_core::placement::{LayoutChange, Placement, PlacementChange, Reshard, ReshardPhase};
use aspen_core::state::ReshardStage;
use aspen_protocol::{ReshardStatus, request};
use futures::future::try_join_all;
use tokio::time::timeout;

use crate::error::Error;
use crate::handles::Admin;

/// The approximate size of the state of a shard without records.
const EMPTY_SHARD_BYTES: u64 = 128 << 10;

/// The size of a replica's write-ahead log: one flush, and what awaits a checkpoint.
const RECENT_WRITES_BYTES: u64 = 192 << 20;

/// The size up to which a Raft log may be as large as its state, instead of half as large.
const SMALL_SHARD_LOG_BYTES: u64 = 512 << 20;

/// How long a progress report waits for the shards outside the layout. The job ends without them if
/// they have no quorum.
const OUTSIDE_SHARDS_WAIT: Duration = Duration::from_secs(1);

/// What a reshard would do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReshardPlan {
    /// The current number of shards.
    pub from: u16,
    /// The requested number of shards.
    pub to: u16,
    /// The number of keys in the cluster.
    pub keys: u64,
    /// The expected number of keys that move, if tags are of similar size.
    pub moving_keys: u64,
    /// The expected size of those keys on disk, in bytes per replica.
    pub moving_bytes: u64,
    /// The disk space that each receiving node needs until the job ends. This includes each new
    /// shard's copy of the components and the replicated tables.
    pub nodes: Vec<ReshardSpace>,
    /// The reasons that the reshard would be refused.
    pub problems: Vec<String>,
}

/// The additional disk space that a reshard needs on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReshardSpace {
    pub node: NodeId,
    /// The space in bytes.
    pub needed: u64,
    /// The node's free bytes above its reserve, or `None` if they cannot be measured.
    pub available: Option<u64>,
}

/// The state of the latest reshard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReshardProgress {
    pub job: Reshard,
    /// The number of keys that the current phase has visited.
    pub scanned: u64,
    /// The approximate number of keys that the current phase visits.
    pub keys: u64,
}

impl Admin<'_> {
    /// Returns what [`Self::reshard`] would move, and what prevents it. Changes nothing.
    ///
    /// # Errors
    /// `FailedPrecondition` if the count is out of range, a node is down, or a reshard is running.
    pub async fn plan_reshard(self, shards: u16) -> Result<ReshardPlan, Error> {
        let mut placement = self.wait_for_placement(|_| true).await?.placement;
        let from = placement.router().ok_or_else(Error::protocol)?.shards();
        let statuses = self.status().await.into_iter().filter_map(|(_, status)| status.ok());
        let space = BTreeMap::from_iter(statuses.map(|status| (status.node, *status.space)));
        let alive: BTreeSet<NodeId> = space.keys().copied().collect();
        let was_running = placement.reshard.as_ref().is_some_and(Reshard::is_running);
        let changed = placement.change(&PlacementChange::Reshard { shards }, &alive);
        changed.map_err(|error| Error::precondition(error.to_string()))?;
        let mut plan = ReshardPlan {
            from,
            to: shards,
            keys: 0,
            moving_keys: 0,
            moving_bytes: 0,
            nodes: vec![],
            problems: vec![],
        };
        let job = placement.reshard.as_ref().filter(|job| job.is_running() && !was_running);
        let Some(change) = job.map(|job| job.change) else { return Ok(plan) };
        let all = self.shard_statuses(change.from.all(), Some(change)).await?;
        let (moving, of) = change.moving_share();
        let share = |total: u64| total / u64::from(of) * u64::from(moving);
        plan.keys = all.iter().map(|it| it.keys).sum();
        plan.moving_keys = plan.keys * u64::from(moving) / u64::from(of);
        let shared: u64 = all.iter().map(|status| status.shared_bytes).sum();
        plan.moving_bytes = share(all.iter().map(|it| it.bytes.saturating_sub(shared)).sum());
        for (node, needed) in needed_space(&placement, change, plan.moving_bytes, shared) {
            let measured = space.get(&node).filter(|space| space.total > 0);
            let available = measured.map(|space| space.free.saturating_sub(space.reserve));
            plan.nodes.push(ReshardSpace { node, needed, available });
            if let Some(available) = available.filter(|available| *available < needed) {
                let [needed, available] = [needed.div_ceil(1 << 20), available >> 20];
                plan.problems.push(format!(
                    "{node} needs {needed} MiB of disk space, but has {available} MiB: add disk \
                     space or nodes"
                ));
            }
        }
        let split = all.iter().filter_map(|it| it.split_lease);
        plan.problems.extend(split.map(ReshardStatus::split_lease_message));
        let leases = all.iter().map(|it| it.leases).sum::<u64>() / u64::from(shards);
        if leases > LEASES_MAX as u64 {
            plan.problems.push(format!(
                "each shard would have {leases} leases and keys with a TTL; the limit is \
                 {LEASES_MAX}: use more shards"
            ));
        }
        let quotas = self.quotas().await?;
        let homes = quotas.iter().flat_map(|it| change.to.range_shards(&it.prefix.prefix_range()));
        let mut counts = vec![0; shards.into()];
        homes.for_each(|shard| counts[usize::from(shard.get())] += 1);
        if let Some(count) = counts.into_iter().max().filter(|count| *count > QUOTAS_MAX) {
            plan.problems.push(format!(
                "a shard would have {count} quotas; the limit is {QUOTAS_MAX}: use more shards"
            ));
        }
        for job in self.client.tables().jobs().await?.iter().filter(|job| job.is_running()) {
            plan.problems.push(format!("schema change {} is running: wait for it", job.id));
        }
        Ok(plan)
    }

    /// Starts changing the number of shards, and returns the plan. The cluster runs the job; see
    /// [`Self::reshard_progress`]. Does nothing if the cluster has or is changing to this number.
    ///
    /// # Errors
    /// `FailedPrecondition` if the plan fails or has a problem; nothing has changed.
    pub async fn reshard(self, shards: u16) -> Result<ReshardPlan, Error> {
        let plan = self.plan_reshard(shards).await?;
        if !plan.problems.is_empty() {
            let problems = plan.problems.join("; ");
            return Err(Error::precondition(format!("cannot reshard: {problems}")));
        }
        self.place(PlacementChange::Reshard { shards }).await.map(|_| plan)
    }

    /// Cancels the running reshard. The cluster then deletes what it has copied.
    ///
    /// # Errors
    /// `FailedPrecondition` if the reshard has already switched to the new shard count.
    pub async fn cancel_reshard(self) -> Result<(), Error> {
        self.place(PlacementChange::CancelReshard).await.map(drop)
    }

    /// Returns the state of the latest reshard, or `None` if there has never been one.
    pub async fn reshard_progress(self) -> Result<Option<ReshardProgress>, Error> {
        let Some(job) = self.wait_for_placement(|_| true).await?.placement.reshard else {
            return Ok(None);
        };
        let change = job.change;
        let (stage, is_source) = match job.phase {
            ReshardPhase::Copying => (ReshardStage::Copying, true),
            ReshardPhase::Switched => (ReshardStage::Sweeping, true),
            _ => (ReshardStage::Sweeping, false),
        };
        let shards =
            change.shards().filter(|it| job.is_running() && change.is_source(*it) == is_source);
        let layout = if job.has_switched() { change.to } else { change.from };
        let (inside, outside): (Vec<ShardId>, Vec<ShardId>) =
            shards.partition(|shard| layout.has(*shard));
        let mut statuses = self.shard_statuses(inside.into_iter(), None).await?;
        let asked = self.shard_statuses(outside.into_iter(), None);
        if let Ok(Ok(others)) = timeout(OUTSIDE_SHARDS_WAIT, asked).await {
            statuses.extend(others);
        }

        let mut progress = ReshardProgress { job: job.clone(), scanned: 0, keys: 0 };
        for ReshardStatus { keys, progress: it, .. } in statuses {
            let is_later = it.stage == ReshardStage::Idle || it.stage == ReshardStage::Sealed;
            let has_begun = it.to == change.to && (it.stage == stage || is_later);
            let scanned = if has_begun { it.scanned } else { 0 };
            progress.scanned += scanned;
            progress.keys += if has_begun && it.is_scanned { scanned } else { keys.max(scanned) };
        }
        Ok(Some(progress))
    }

    async fn shard_statuses(
        self,
        shards: impl Iterator<Item = ShardId>,
        plan: Option<LayoutChange>,
    ) -> Result<Vec<ReshardStatus>, Error> {
        let status = |shard| self.client.send(shard, request::Resharding { shard, plan });
        try_join_all(shards.map(status).collect::<Vec<_>>()).await
    }
}

/// Returns the bytes that each node needs for the targets, among which the `moving` bytes are
/// divided. A new shard also gets all of the `shared` bytes.
fn needed_space(
    placement: &Placement,
    change: LayoutChange,
    moving: u64,
    shared: u64,
) -> BTreeMap<NodeId, u64> {
    let targets = Vec::from_iter(change.shards().filter(|shard| change.is_target(*shard)));
    let grows = change.new_shards().next().is_some();
    let mut bytes = moving / targets.len() as u64;
    if grows {
        bytes += shared + EMPTY_SHARD_BYTES;
    }

    let mut needed = BTreeMap::new();
    for replicas in targets.iter().filter_map(|shard| placement.replicas(*shard)) {
        for node in &replicas.target {
            // A node's reserve includes its largest shard. A new shard is smaller than a source.
            let has_larger = grows && change.from.all().any(|shard| placement.hosts(*node, shard));
            let more_reserve = if has_larger { 0 } else { bytes };
            *needed.entry(*node).or_insert(more_reserve) += replica_space(bytes);
        }
    }
    needed
}

/// Returns the most disk space that a replica uses to receive `bytes` of records; see
/// `docs/operations/disk-space.md`.
fn replica_space(bytes: u64) -> u64 {
    let state_and_snapshot = 2 * bytes;
    let write_ahead_log = bytes.min(RECENT_WRITES_BYTES);
    let raft_log = bytes.min(SMALL_SHARD_LOG_BYTES).max(bytes / 2);
    state_and_snapshot + write_ahead_log + raft_log
}
