//! Point reads: current, stale and historical.
//!
//! Guarantees that all keys in one request are read at the same point in time. The cost of a
//! historical read is proportional to the changes on the key's shard since that time.

use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::Record;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::Error;
use crate::options::{ReadAt, ScanOptions};
use crate::reads::Records;

impl Client {
    /// Returns a key's value, version and revisions, or `None` if it does not exist. The read is
    /// linearizable.
    ///
    /// # Errors
    /// `InvalidArgument` if the key is empty or too long.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        self.get_at(key, ReadAt::Latest).await
    }

    /// Like [`Self::get`], for a stale or historical read.
    ///
    /// # Errors
    /// `Compacted` if the requested history is no longer retained.
    pub async fn get_at(&self, key: impl AsRef<[u8]>, at: ReadAt) -> Result<Option<Record>, Error> {
        self.get_many([key], at).await?.records.pop().ok_or_else(Error::protocol)
    }

    /// Atomically reads up to [`aspen_core::limits::TXN_OPS_MAX`] keys.
    ///
    /// A cross-shard read queries each shard twice. If the keys keep changing, the read falls back
    /// to a transaction, which is subject to [`aspen_core::limits::RESULTS_BYTES_MAX`]. A
    /// historical read fetches one key at a time.
    ///
    /// ```no_run
    /// # use aspen_client::{Client, Error, ReadAt};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let both = client.get_many(["{7}/cart", "{7}/total"], ReadAt::Latest).await?;
    /// println!("{:?} at {}", both.records, both.revision);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `InvalidArgument` if there are no keys, or if a stale read or a read at a specific revision
    /// spans shards. `Compacted` if the requested history is no longer retained.
    pub async fn get_many(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        at: ReadAt,
    ) -> Result<Records, Error> {
        let keys = keys.into_iter().map(to_key).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            return Err(Error::invalid("key list is empty"));
        }
        match at.historical() {
            // Box this future because it is large and rarely needed.
            Some(_) => Box::pin(self.read_historical(keys, at)).await,
            None => self.read(keys, at.consistency()).await,
        }
    }

    async fn read_historical(&self, keys: Vec<Key>, at: ReadAt) -> Result<Records, Error> {
        if matches!(at, ReadAt::Revision(_)) && self.common_shard(&keys).is_none() {
            return Err(Error::revision_spans_shards());
        }
        let (mut revision, mut records) = (Revision::default(), vec![]);
        for key in keys {
            let mut page = self.scan_page(only(&key), ScanOptions::default().at(at)).await?;
            revision = page.revision.unwrap_or(revision);
            records.push(page.items.pop().map(|item| item.record));
        }
        Ok(Records { revision, records })
    }
}

/// Returns the range that contains only this key.
pub(crate) fn only(key: &Key) -> KeyRange {
    KeyRange::from(key.as_bytes()..).up_to(key, false)
}
