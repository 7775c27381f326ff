//! Watermarks, which show when a watch has delivered all changes up to a timestamp.
//!
//! Guarantees that once a watch reaches the watermark's revisions, it has delivered every change at
//! or before the watermark's timestamp. A watermark costs one log entry per shard, unless the shard
//! already has later entries.

use std::cmp::Ordering;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{LayoutId, Revision, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_protocol::request;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;

/// A watermark: a timestamp and the corresponding shard revisions for a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// The commit time up to which the watermark covers all changes.
    pub time: Timestamp,
    /// For each shard, the revision above which all changes are later than `time`.
    revisions: Vec<(ShardId, Revision)>,
    layout: LayoutId,
}

impl Client {
    /// Returns a watermark that covers everything committed to a range before this call.
    pub async fn watermark(&self, range: impl Into<KeyRange>) -> Result<Watermark, Error> {
        let range = &range.into();
        self.rerouting(|client| async move { client.routed_watermark(range).await }).await
    }

    /// Returns a time that is not before any commit that these shards have acknowledged.
    #[doc(hidden)]
    pub async fn latest_time(&self, shards: &[ShardId]) -> Result<Timestamp, Error> {
        let time = async |shard| self.send(shard, request::Time { shard }).await;
        let times = try_join_all(shards.iter().copied().map(time)).await?;
        let time = times.into_iter().max().unwrap_or_default();
        // A shard with a slow clock would otherwise reject this time as being in the future.
        self.link().observe_time(time);
        Ok(time)
    }

    async fn routed_watermark(&self, range: &KeyRange) -> Result<Watermark, Error> {
        let shards = self.shards_of(range);
        let time = self.latest_time(&shards).await?;
        let pass = async |shard| {
            let passed = request::Watermark { shard, range: range.clone(), time };
            let revision = self.send(shard, passed).await?;
            Ok::<_, Error>((shard, revision))
        };
        let revisions = try_join_all(shards.into_iter().map(pass)).await?;
        Ok(Watermark { time, revisions, layout: self.router().layout() })
    }
}

impl Watermark {
    /// Returns the total number of commits on the range's shards.
    pub fn commits(&self) -> u64 {
        self.revisions.iter().map(|(_, revision)| revision.get()).sum()
    }

    /// Returns true if a watch with these positions under `layout` has reached the watermark.
    pub(super) fn is_reached(
        &self,
        layout: LayoutId,
        mut positions: impl Iterator<Item = (ShardId, Revision)>,
    ) -> bool {
        let has_reached = |(shard, reported)| {
            self.revisions.iter().all(|(of, revision)| *of != shard || *revision <= reported)
        };
        let is_audit_log = self.revisions.iter().any(|it| it.0 == ShardId::SYSTEM);
        let order = if is_audit_log { Ordering::Equal } else { layout.cmp(&self.layout) };
        is_injected(Bug::ReorderedWatermark)
            || order.is_gt()
            || (order.is_eq() && positions.all(has_reached))
    }
}
