//! Change log retention.

use aspen_core::entry::CatalogChange;
use aspen_core::ids::ShardId;
use aspen_core::state::{ChangeLogStatus, Retention};
use aspen_protocol::request;

use crate::error::Error;
use crate::handles::Admin;

impl Admin<'_> {
    /// Sets the change log retention of every shard, including those that a reshard has removed.
    /// Changes outside the new limits are discarded immediately.
    ///
    /// # Errors
    /// `OutcomeUnknown` if a shard is unavailable; the cluster completes a committed change by
    /// itself.
    pub async fn set_retention(self, retention: Retention) -> Result<(), Error> {
        self.client.change_catalog(CatalogChange::SetRetention(retention)).await
    }

    /// Returns the range of history retained in each shard's change log.
    pub async fn change_logs(self) -> Result<Vec<(ShardId, ChangeLogStatus)>, Error> {
        self.client.read_all_shards(|shard| request::ChangeLog { shard }).await
    }
}
