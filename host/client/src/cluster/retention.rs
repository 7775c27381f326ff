//! The retention of changes: how long every shard keeps them.

use aspen_core::ids::ShardId;
use aspen_core::protocol::{Command, Request, Response};
use aspen_core::state::{ChangeLogStatus, Retention};

use crate::client::Client;
use crate::error::*;

impl Client {
    /// Changes the bounds of the change log of every shard, one after the other. Changes beyond narrower bounds are
    /// forgotten at once. After an error, the same request changes the remaining shards.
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
}
