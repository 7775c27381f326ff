//! Reads: keys, and pages of a range on one shard.
//!
//! Guarantees that one `get_many` sees a consistent snapshot, even across shards
//! (`reads/cross_shard.rs`), as does each page from one shard. Out of scope: scans, which combine
//! pages (`scan.rs`).

mod cross_shard;

use aspen_core::entry::Outcome;
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::Key;
use aspen_core::transaction::Read;
use aspen_core::view::Page;
use aspen_core::view::Record;
use aspen_protocol::{Consistency, ScanRequest, request};

use crate::client::Client;
use crate::client::requests::outcome;
use crate::error::Error;

/// Records read at a single point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The shard's revision. For a multi-shard read, the revision of one of the shards.
    pub revision: Revision,
    /// One record per key, in request order; `None` for an absent key.
    pub records: Vec<Option<Record>>,
}

/// The result of a conditional read; `Err` if a condition fails at the read revision.
pub(crate) type ConditionalRead<T> = Result<T, Outcome>;

impl Client {
    /// Reads the current records of `keys` atomically.
    pub(crate) async fn read(
        &self,
        keys: Vec<Key>,
        consistency: Consistency,
    ) -> Result<Records, Error> {
        let shard = match self.common_shard(&keys) {
            Some(shard) => shard,
            None if consistency == Consistency::Linearizable => {
                return Box::pin(self.read_cross_shard(keys)).await;
            }
            None => return Err(Error::invalid("a stale read cannot span different shards")),
        };
        self.read_checked(shard, keys, vec![], consistency).await?.map_err(|_| Error::protocol())
    }

    /// Returns the shard that owns all of `keys`, if there is one.
    pub(crate) fn common_shard(&self, keys: &[Key]) -> Option<ShardId> {
        let mut shards = keys.iter().map(|key| self.router().shard(key.as_bytes()));
        shards.next().filter(|first| shards.all(|shard| shard == *first))
    }

    /// Reads keys if `reads` are still valid. Otherwise returns the outcome that a transaction with
    /// `reads` would get.
    pub(crate) async fn read_checked(
        &self,
        shard: ShardId,
        keys: Vec<Key>,
        reads: Vec<Read>,
        consistency: Consistency,
    ) -> Result<ConditionalRead<Records>, Error> {
        let count = keys.len();
        let request = request::Get { shard, keys, reads, consistency };
        match self.send_read(shard, request, consistency).await? {
            Ok((revision, records)) if records.len() == count => {
                Ok(Ok(Records { revision, records }))
            }
            Ok(_) => Err(Error::protocol()),
            Err(failure) => Ok(Err(outcome(&failure)?)),
        }
    }

    /// Reads one page of a range on one shard, if the conditions of `scan` hold at its revision.
    pub(crate) async fn read_page(
        &self,
        scan: ScanRequest,
    ) -> Result<ConditionalRead<Page>, Error> {
        let shard = scan.shard;
        let consistency = scan.consistency;
        match self.send_read(shard, scan, consistency).await? {
            Ok(page) => Ok(Ok(page)),
            Err(failure) => Ok(Err(outcome(&failure)?)),
        }
    }
}
