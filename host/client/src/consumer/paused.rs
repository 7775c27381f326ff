//! Consumers in a restored cluster, whose cursors point into the old cluster's change log.
//!
//! ```text
//! old cluster   .. cursor .... moment of the backup
//!                     missed  | new cluster: its changes begin here
//! ```
//!
//! A backup contains records but no change log, so changes after a cursor cannot be delivered.
//! Guarantees that the consumer stays paused until an operator resumes it, and that the operator
//! sees every key with a missed write. Out of scope: missed deletes, which leave no record.

use std::collections::BTreeMap;

use aspen_core::key::{Key, KeyRange};
use aspen_core::protocol::{Item, WatchToken};

use super::{TAG, is_of_consumer, place_of};
use crate::client::Client;
use crate::error::*;
use crate::scan::ScanOptions;
use crate::watch::{WatchFrom, WatchOptions};

/// A consumer that is paused after a restore.
#[derive(Clone, Debug)]
pub struct PausedConsumer {
    pub name: String,
    cursor: Item,
    /// The position in the old cluster.
    place: WatchToken,
    /// The oldest position in this cluster.
    start: WatchToken,
}

impl Client {
    /// Returns the consumers paused by a restore, sorted by name.
    pub async fn paused_consumers(&self) -> Result<Vec<PausedConsumer>, RequestError> {
        let mut paused = vec![];
        for cursor in self.cursors().await? {
            let key = cursor.key.to_string();
            let name = key.strip_prefix(TAG).and_then(|rest| rest.strip_suffix("}cursor"));
            let place = place_of(cursor.record.value.as_bytes()).ok();
            let place = place.filter(|place| place.cluster() != self.cluster_id());
            let Some((name, place)) = name.zip(place) else { continue };
            let (range, _) = place.clone().open(place.cluster()).map_err(Invalid::from)?;
            let options = WatchOptions { from: WatchFrom::Start, before: false, keys_only: true };
            let start = self.watch(range, options).await?.token();
            paused.push(PausedConsumer { name: name.into(), cursor, place, start });
        }
        Ok(paused)
    }

    /// Returns all consumer cursors. Skips effect keys with the same tags, of which there may be
    /// millions.
    pub(super) async fn cursors(&self) -> Result<Vec<Item>, RequestError> {
        let first = || ScanOptions { limit: 1, ..ScanOptions::default() };
        let (mut rest, mut cursors) = (KeyRange::prefix(TAG), vec![]);
        while let Some(item) = self.scan(rest.clone(), first()).await?.pop() {
            rest = rest.beyond(&item.key, false);
            let key = item.key.as_bytes();
            let Some(end) = key.iter().position(|byte| *byte == b'}') else { continue };
            let tag = &key[..=end];
            if let Ok(cursor) = Key::new([tag, &b"cursor"[..]].concat()) {
                let range = KeyRange::prefix(cursor.as_bytes().to_vec());
                cursors.extend(self.scan(range, first()).await?);
            }
            let Some(next) = KeyRange::prefix(tag.to_vec()).end else { break };
            rest.start = next;
        }
        Ok(cursors)
    }
}

impl PausedConsumer {
    /// Calls `found`, in key order, for each key whose last write will never be delivered. After a
    /// restore to a different shard count, that is every restored key in the range.
    pub async fn missed(
        &self,
        client: &Client,
        mut found: impl FnMut(Key),
    ) -> Result<(), RequestError> {
        let open = |token: &WatchToken| token.clone().open(token.cluster()).map_err(Invalid::from);
        let ((range, reported), (_, start)) = (open(&self.place)?, open(&self.start)?);
        let (reported, start) = (BTreeMap::from_iter(reported), BTreeMap::from_iter(start));
        let options = ScanOptions { keys_only: true, ..ScanOptions::default() };
        let mut scan = client.scan_stream(range, options).await?;
        while let Some(items) = scan.next_page().await? {
            for Item { key, record } in items {
                let (shard, written) =
                    (client.router().shard(key.as_bytes()), Some(&record.mod_revision));
                if reported.get(&shard) < written
                    && written <= start.get(&shard)
                    && !is_of_consumer(key.as_bytes())
                {
                    found(key);
                }
            }
        }
        Ok(())
    }

    /// Resumes the consumer at this cluster's oldest change, unless its cursor has since moved.
    pub async fn unpause(&self, client: &Client) -> Result<(), WriteError> {
        let Item { key, record } = &self.cursor;
        let moved = client
            .transaction()
            .read(key, &Some(record.clone()))
            .write(key, self.start.to_string());
        moved.commit().await.map(drop)
    }
}
