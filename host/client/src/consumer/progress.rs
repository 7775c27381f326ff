//! Read-only consumer progress, for health checks.

use aspen_core::ids::Timestamp;
use futures::FutureExt;

use super::{TAG, parse_cursor, without_consumers};
use crate::error::{Error, ErrorKind};
use crate::handles::Admin;
use crate::watch::{WatchFrom, WatchOptions};

/// A consumer's progress through the change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConsumerProgress {
    /// No changes are pending.
    Current,
    /// The commit time of the oldest change that the consumer has not acknowledged.
    Behind(Timestamp),
    /// The change log has dropped changes that the consumer has not acknowledged.
    Expired,
    /// The consumer is paused after a restore until an operator resumes it.
    Paused,
}

impl Admin<'_> {
    /// Returns each consumer's progress, sorted by name. Requires read permission on the cursors
    /// and on the consumers' ranges.
    pub async fn consumers(self) -> Result<Vec<(String, ConsumerProgress)>, Error> {
        let mut all = vec![];
        for cursor in self.cursors().await? {
            let key = cursor.key.to_string();
            let name = key.strip_prefix(TAG).and_then(|rest| rest.strip_suffix("}cursor"));
            let Some((name, position)) =
                name.zip(parse_cursor(cursor.record.value.as_bytes()).ok())
            else {
                continue;
            };
            let Ok((range, _)) = position.clone().open(self.client.cluster_id()) else {
                all.push((name.into(), ConsumerProgress::Paused));
                continue;
            };
            let from = WatchFrom::Token(position);
            let options = WatchOptions::default().from(from).keys_only(true);
            let progress = match self.client.watch(range, options).await {
                Err(error) if error.kind() == ErrorKind::Compacted => ConsumerProgress::Expired,
                watch => {
                    // A new watch has already fetched the first page from each shard.
                    let mut watch = watch?;
                    let sets = std::iter::from_fn(|| watch.recv().now_or_never()?.ok());
                    let oldest = sets.filter_map(without_consumers).map(|set| set.time).min();
                    oldest.map_or(ConsumerProgress::Current, ConsumerProgress::Behind)
                }
            };
            all.push((name.into(), progress));
        }
        Ok(all)
    }
}
