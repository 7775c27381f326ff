//! Point reads: current, stale and historical.
//!
//! Guarantees that all keys in one request are read at the same point in time. The cost of a
//! historical read is proportional to the changes on the key's shard since that time.

use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::Record;
use aspen_net::Ticket;
use aspen_protocol::{Consistency, Request, TypedRequest, UNROUTED, request};
use futures::future::BoxFuture;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::Error;
use crate::link::Link;
use crate::options::{Options, ReadAt, ScanOptions};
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

    /// Connects and starts to read a key, for a short-lived process that is far from the cluster.
    /// Returns the client and the pending result of [`Self::get`].
    ///
    /// The read is also sent to the ticket's nodes before the client knows the leaders. That saves
    /// a round trip, but the key may be read twice.
    ///
    /// # Errors
    /// The same as [`Self::connect_with`]. `InvalidArgument` if the key is empty or too long.
    pub async fn connect_and_get(
        ticket: &Ticket,
        options: Options,
        key: impl AsRef<[u8]>,
    ) -> Result<(Client, BoxFuture<'static, Result<Option<Record>, Error>>), Error> {
        let key = to_key(key)?;
        let mut replies = Default::default();
        let keys = vec![key.clone()];
        let consistency = Consistency::Linearizable;
        let get = Request::Get { shard: UNROUTED, keys, reads: vec![], consistency };
        let mut send = |link: &Link| replies = link.send_early(&get);
        let connected = Self::connect_early(ticket, options, &mut send).await?;
        let client = connected.clone();
        let record = async move {
            let early = async {
                let response = client.link().first_success(replies).await?;
                request::Get::reply(response)?.ok()?.1.pop()
            };
            // The routed read handles redirects, failover and errors.
            tokio::select! {
                biased;
                Some(record) = early => Ok(record),
                record = client.get(key.as_bytes()) => record,
            }
        };
        Ok((connected, Box::pin(record)))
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
        let keys = &keys;
        self.rerouting(|client| async move {
            match at.historical() {
                // Box this future because it is large and rarely needed.
                Some(_) => Box::pin(client.read_historical(keys.clone(), at)).await,
                None => client.read(keys.clone(), at.consistency()).await,
            }
        })
        .await
    }

    async fn read_historical(&self, keys: Vec<Key>, at: ReadAt) -> Result<Records, Error> {
        if matches!(at, ReadAt::Revision(_)) && self.common_shard(&keys).is_none() {
            return Err(Error::revision_spans_shards());
        }
        let mut revision = Revision::default();
        let mut records = vec![];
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
