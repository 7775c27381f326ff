//! [`KeyValueStore`]: the operations common to all Aspen stores.
//!
//! Code written against this trait works with a remote [`Client`] and with an embedded node
//! (`aspen_node::ShardedRaftNode`), standalone or clustered. Guarantees linearizable reads and
//! strictly serializable, exactly-once writes across any number of shards. Out of scope:
//! pagination, leases, closures and administration.

use std::future::Future;

use aspen_core::key::KeyRange;
use aspen_core::transaction::Transact;
use aspen_core::val::Val;
use aspen_core::view::Item;
use aspen_core::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::functions::CallReply;
use crate::options::ScanOptions;
use crate::writes::{Commit, WriteReply};

/// A strictly serializable key-value store with functions.
pub trait KeyValueStore: Send + Sync {
    /// Returns the record of a key, if it exists.
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Record>, Error>> + Send;

    /// Returns the entries of a range in key order.
    fn scan(
        &self,
        range: KeyRange,
        options: ScanOptions,
    ) -> impl Future<Output = Result<Vec<Item>, Error>> + Send;

    /// Writes one key.
    fn put(
        &self,
        key: &[u8],
        value: &[u8],
    ) -> impl Future<Output = Result<WriteReply, Error>> + Send;

    /// Deletes one key. It is not an error if the key does not exist.
    fn delete(&self, key: &[u8]) -> impl Future<Output = Result<WriteReply, Error>> + Send;

    /// Executes a single-shard or cross-shard transaction.
    fn write(&self, transact: Transact) -> impl Future<Output = Result<Commit, Error>> + Send;

    /// Calls a function on the shard of `key`.
    fn call(
        &self,
        component: &str,
        function: &str,
        key: &[u8],
        args: &[Val],
    ) -> impl Future<Output = Result<CallReply, Error>> + Send;
}

impl KeyValueStore for Client {
    async fn get(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        Client::get(self, key).await
    }

    async fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Vec<Item>, Error> {
        Client::scan_all(self, range, options).await
    }

    async fn put(&self, key: &[u8], value: &[u8]) -> Result<WriteReply, Error> {
        Client::put(self, key, value).await
    }

    async fn delete(&self, key: &[u8]) -> Result<WriteReply, Error> {
        Client::delete(self, key).await
    }

    async fn write(&self, transact: Transact) -> Result<Commit, Error> {
        Client::commit(self, transact).await
    }

    async fn call(
        &self,
        component: &str,
        function: &str,
        key: &[u8],
        args: &[Val],
    ) -> Result<CallReply, Error> {
        Client::call(self, component, function, key, args).await
    }
}
