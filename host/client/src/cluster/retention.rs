//! Change log retention.

use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::protocol::{Command, Request, Response};
use aspen_core::state::{CatalogChange, ChangeLogStatus, Retention};

use crate::client::Client;
use crate::error::*;

impl Client {
    /// Sets the change log retention of each shard in turn. Changes outside the new limits are
    /// discarded immediately. After an error, repeat the request to update the remaining shards.
    pub async fn retain(&self, retention: Retention) -> Result<(), WriteError> {
        let command = Command::Retain(retention);
        self.on_each_shard(|shard| self.must_propose(shard, &command)).await.map(|_| ())
    }

    /// Returns the extent of the change log of each shard.
    pub async fn change_logs(&self) -> Result<Vec<(ShardId, ChangeLogStatus)>, RequestError> {
        self.ask_all_shards(|shard| async move {
            match self.ask(shard, &Request::ChangeLog { shard }).await? {
                Response::ChangeLog(log) => Ok((shard, log)),
                _ => ProtocolSnafu.fail(),
            }
        })
        .await
    }

    /// Returns changes to a shard's aliases, schedules, quotas and retention since `after`, oldest
    /// first. Requires the `backup` permission.
    pub async fn catalog_log(
        &self,
        shard: ShardId,
        after: Timestamp,
    ) -> Result<Vec<CatalogChange>, RequestError> {
        match self.ask(shard, &Request::CatalogLog { shard, after }).await? {
            Response::CatalogLog(changes) => Ok(changes),
            _ => ProtocolSnafu.fail(),
        }
    }
}
