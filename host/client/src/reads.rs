//! Reads: keys, and pages of a range on one shard.
//!
//! Guarantees that one `read` sees a consistent snapshot, even across shards
//! (`reads/many_shards.rs`), as does each page from one shard. Out of scope: scans, which combine
//! pages (`scan.rs`).
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use aspen_client::{Consistency, stale};
//! use std::time::Duration;
//! let both = client.read(["{7}/cart", "{7}/total"], Consistency::Linearizable).await?;
//! let near = client.read(["{7}/cart"], stale(Duration::from_secs(2))).await?;
//! println!("{:?} {:?}", both.revision, near.records[0]);
//! # Ok(()) }
//! ```

mod many_shards;

use std::time::Duration;

use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::Key;
use aspen_core::protocol::{Consistency, Outcome, Page, Request, Response, ScanRequest};
use aspen_core::transaction::Read;
use aspen_core::view::Record;
use snafu::{OptionExt, ensure};

use crate::arguments::to_key;
use crate::client::Client;
use crate::client::requests::outcome;
use crate::error::*;

/// Records read at a single point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The shard's revision. For a multi-shard read, the revision of one of the shards.
    pub revision: Revision,
    /// One per key, in request order; `None` for an absent key.
    pub records: Vec<Option<Record>>,
}

/// The result of a conditional read; `Err` if a condition fails at the read revision.
pub(crate) type ConditionalRead<T> = Result<T, Outcome>;

/// Allows a response up to `max_age` old, as measured by the responding node's clock.
pub fn stale(max_age: Duration) -> Consistency {
    Consistency::Stale { max_age_ms: u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX) }
}

impl Client {
    /// Reads the record of a key: its value, version and revisions. Linearizable.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Record>, RequestError> {
        let mut read = self.read([key], Consistency::Linearizable).await?;
        read.records.pop().context(ProtocolSnafu)
    }

    /// Atomically reads up to [`aspen_core::limits::TXN_OPS_MAX`] keys.
    ///
    /// A multi-shard read queries each shard twice and cannot be stale. Under constant writes it
    /// falls back to a transaction, which is subject to [`aspen_core::limits::RESULTS_BYTES_MAX`].
    pub async fn read(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        consistency: Consistency,
    ) -> Result<Records, RequestError> {
        let keys = keys.into_iter().map(to_key).collect::<Result<Vec<_>, _>>()?;
        let mut shards = keys.iter().map(|key| self.router().shard(key.as_bytes()));
        let shard = shards.next().ok_or(Invalid::Empty)?;
        let is_one = shards.all(|other| other == shard);
        drop(shards);
        if !is_one {
            ensure!(consistency == Consistency::Linearizable, StaleShardsSnafu);
            return self.read_many_shards(keys).await;
        }
        let read = self.read_checked(shard, keys, vec![], consistency).await?;
        read.ok().context(ProtocolSnafu)
    }

    /// Reads keys if `reads` are still valid. Otherwise returns the outcome that a transaction with
    /// `reads` would get.
    pub(crate) async fn read_checked(
        &self,
        shard: ShardId,
        keys: Vec<Key>,
        reads: Vec<Read>,
        consistency: Consistency,
    ) -> Result<ConditionalRead<Records>, RequestError> {
        let count = keys.len();
        let request = Request::Get { shard, keys, reads, consistency };
        match self.ask_for(shard, &request, consistency).await? {
            Response::Records { revision, records } if records.len() == count => {
                Ok(Ok(Records { revision, records }))
            }
            Response::Records { .. } => ProtocolSnafu.fail(),
            other => Ok(Err(outcome(other)?)),
        }
    }

    /// Reads one page of a range on one shard, if the conditions of `scan` hold at its revision.
    pub(crate) async fn read_page(
        &self,
        scan: ScanRequest,
    ) -> Result<ConditionalRead<Page>, RequestError> {
        let (shard, consistency) = (scan.shard, scan.consistency);
        match self.ask_for(shard, &Request::Scan(scan), consistency).await? {
            Response::Page(page) => Ok(Ok(page)),
            other => Ok(Err(outcome(other)?)),
        }
    }
}
