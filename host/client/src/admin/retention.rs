//! Change log retention.

use aspen_core::entry::Command;
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::state::{CatalogChange, ChangeLogStatus, Retention};
use aspen_protocol::request;

use crate::error::Error;
use crate::handles::Admin;

impl Admin<'_> {
    /// Sets the change log retention of every shard. Changes outside the new limits are
    /// discarded immediately. After an error, repeat the request to update the remaining shards.
    ///
    /// # Errors
    /// `OutcomeUnknown` if some shards may have been updated; repeat the request to update the
    /// remaining shards.
    pub async fn set_retention(self, retention: Retention) -> Result<(), Error> {
        let command = &Command::Retain(retention);
        self.client
            .update_all_shards(
                |client, shard| async move { client.must_propose(shard, command).await },
            )
            .await
            .map(|_| ())
    }

    /// Returns the range of history retained in each shard's change log.
    pub async fn change_logs(self) -> Result<Vec<(ShardId, ChangeLogStatus)>, Error> {
        self.client.read_all_shards(|shard| request::ChangeLog { shard }).await
    }

    /// Returns changes to a shard's aliases, quotas and retention since `after`, oldest
    /// first. Requires the `backup` permission.
    pub async fn catalog_log(
        self,
        shard: ShardId,
        after: Timestamp,
    ) -> Result<Vec<CatalogChange>, Error> {
        self.client.send(shard, request::CatalogLog { shard, after }).await
    }
}
