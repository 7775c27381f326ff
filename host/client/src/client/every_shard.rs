//! Runs an operation on every shard, sequentially or concurrently.

use std::future::Future;

use aspen_core::ids::ShardId;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::RequestError;

impl Client {
    /// Runs `each` on every shard in order, stopping at the first error. Changes to earlier shards
    /// remain applied.
    pub(crate) async fn on_each_shard<T, E, F>(
        &self,
        each: impl Fn(ShardId) -> F,
    ) -> Result<Vec<T>, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut all = vec![];
        for shard in self.router().all() {
            all.push(each(shard).await?);
        }
        Ok(all)
    }

    /// Queries all shards concurrently. Returns the responses in shard order, or the first error.
    pub(crate) async fn ask_all_shards<T, F>(
        &self,
        ask: impl Fn(ShardId) -> F,
    ) -> Result<Vec<T>, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        try_join_all(self.router().all().map(ask)).await
    }
}
