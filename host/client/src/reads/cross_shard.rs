//! Atomic reads of keys on multiple shards.
//!
//! ```text
//! s1   read a: r7  |            a as at r7?  yes
//! s4     read b: r3 |   b as at r3?  yes
//!                   ^ both reads are valid at this point
//! ```
//!
//! Guarantees a snapshot from some point between the request and the response: after all shards
//! respond, each confirms that its keys are unchanged. Heavily written keys are read by a
//! transaction that locks them. Out of scope: single-shard reads (`reads.rs`).

use std::collections::BTreeMap;

use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::Key;
use aspen_core::transaction::{Expectation, Operation, OperationResult, Read, Transact};
use aspen_core::view::Record;
use aspen_protocol::Consistency;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::reads::Records;

/// Number of times to try reading without locks before falling back to a transaction. Two reads
/// take about 2 ms, so at 300 writes per second half of the attempts succeed. Under more
/// contention, each attempt also waits for locks.
const OPTIMISTIC_ATTEMPTS: u32 = 2;

/// The records of keys; `None` for an absent key.
type RecordsByKey = BTreeMap<Key, Option<Record>>;

impl Client {
    /// Atomically reads keys from multiple shards.
    pub(super) async fn read_cross_shard(&self, keys: Vec<Key>) -> Result<Records, Error> {
        let mut parts: BTreeMap<ShardId, Vec<Key>> = BTreeMap::new();
        for key in &keys {
            parts.entry(self.router().shard(key.as_bytes())).or_default().push(key.clone());
        }
        for _ in 0..OPTIMISTIC_ATTEMPTS {
            if let Some((revision, records)) = self.read_unchanged(&parts).await? {
                let records = keys.iter().map(|key| records.get(key).cloned().flatten()).collect();
                return Ok(Records { revision, records });
            }
        }
        self.read_locked(keys).await
    }

    /// Reads the keys on each shard, then validates the reads. Returns `None` if a key was written
    /// between the two steps.
    async fn read_unchanged(
        &self,
        parts: &BTreeMap<ShardId, Vec<Key>>,
    ) -> Result<Option<(Revision, RecordsByKey)>, Error> {
        let consistency = Consistency::Linearizable;
        let first = parts.iter().map(|(shard, keys)| async move {
            let read = self.read_checked(*shard, keys.clone(), vec![], consistency).await?;
            read.map_err(|_| Error::protocol())
        });
        let first = try_join_all(first).await?;
        let second = parts.iter().zip(&first).map(|((shard, keys), read)| {
            let expected = |record: &Option<Record>| match record {
                Some(record) => Expectation::from(record),
                // Checking that the key is still absent is not enough, because it may have been
                // created and deleted in between.
                None => Expectation::UnchangedSince(read.revision),
            };
            let records = keys.iter().zip(&read.records);
            let reads = records.map(|(key, record)| Read::key(key.clone(), expected(record)));
            self.read_checked(*shard, vec![], reads.collect(), consistency)
        });
        let is_same = try_join_all(second).await?.iter().all(Result::is_ok);
        let revision = first.first().ok_or_else(Error::protocol)?.revision;
        let records = parts.values().flatten().cloned();
        let records = records.zip(first.into_iter().flat_map(|read| read.records));
        Ok(is_same.then(|| (revision, records.collect())))
    }

    /// Reads keys with a cross-shard transaction.
    async fn read_locked(&self, keys: Vec<Key>) -> Result<Records, Error> {
        let then = keys.into_iter().map(Operation::Get).collect();
        let got = self.commit(Transact { then, ..Transact::default() }).await;
        let got = got.map_err(Error::in_read)?;
        let record = |result| match result {
            OperationResult::Got(record) => Some(record),
            _ => None,
        };
        let records: Option<Vec<_>> = got.results.into_iter().map(record).collect();
        Ok(Records { revision: got.revision, records: records.ok_or_else(Error::protocol)? })
    }
}
