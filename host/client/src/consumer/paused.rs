//! Consumers in a restored cluster, whose cursors point into the old cluster's change log.
//!
//! ```text
//! old cluster   .. cursor .... time of the backup
//!                     missed  | new cluster: its changes begin here
//! ```
//!
//! A backup contains records but no change log, so changes after a cursor cannot be delivered.
//! Guarantees that the consumer stays paused until an operator resumes it, and that the operator
//! sees every key with a missed write. Out of scope: missed deletes, which leave no record.

use std::collections::BTreeMap;

use aspen_core::key::{Key, KeyRange};
use aspen_core::view::Item;
use aspen_protocol::WatchToken;

use super::{TAG, is_consumer_key, parse_cursor};
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::handles::Admin;
use crate::options::ScanOptions;
use crate::watch::{WatchFrom, WatchOptions};

/// A consumer that is paused after a restore.
#[derive(Clone, Debug)]
pub struct PausedConsumer {
    pub name: String,
    cursor: Item,
    /// The consumer's position in the old cluster's change log.
    position: WatchToken,
    /// The oldest position in this cluster's change log.
    start: WatchToken,
}

impl Admin<'_> {
    /// Returns the consumers paused by a restore, sorted by name.
    pub async fn paused_consumers(self) -> Result<Vec<PausedConsumer>, Error> {
        let mut paused = vec![];
        for cursor in self.cursors().await? {
            let key = cursor.key.to_string();
            let name = key.strip_prefix(TAG).and_then(|rest| rest.strip_suffix("}cursor"));
            let position = parse_cursor(cursor.record.value.as_bytes()).ok();
            let position =
                position.filter(|position| position.cluster() != self.client.cluster_id());
            let Some((name, position)) = name.zip(position) else { continue };
            let (range, _) = position.clone().open(position.cluster())?;
            let options = WatchOptions::default().from(WatchFrom::Start).keys_only(true);
            let start = self.client.watch(range, options).await?.token();
            paused.push(PausedConsumer { name: name.into(), cursor, position, start });
        }
        Ok(paused)
    }

    /// Returns all consumer cursors. Skips application keys that share a consumer's tag, since
    /// there may be millions of them.
    pub(super) async fn cursors(self) -> Result<Vec<Item>, Error> {
        let first = || ScanOptions::default().limit(1);
        let mut rest = KeyRange::prefix(TAG);
        let mut cursors = vec![];
        while let Some(item) = self.client.scan_all(rest.clone(), first()).await?.pop() {
            rest = rest.beyond(&item.key, false);
            let key = item.key.as_bytes();
            let Some(end) = key.iter().position(|byte| *byte == b'}') else { continue };
            let tag = &key[..=end];
            if let Ok(cursor) = Key::new([tag, &b"cursor"[..]].concat()) {
                let range = KeyRange::prefix(cursor.as_bytes().to_vec());
                cursors.extend(self.client.scan_all(range, first()).await?);
            }
            let Some(next) = KeyRange::prefix(tag.to_vec()).end else { break };
            rest.start = next;
        }
        Ok(cursors)
    }
}

impl PausedConsumer {
    /// Calls `found`, in key order, for each key whose last write will never be delivered. After a
    /// restore to a different shard count, this applies to every restored key in the range.
    pub async fn missed(&self, client: &Client, mut found: impl FnMut(Key)) -> Result<(), Error> {
        let open = |token: &WatchToken| token.clone().open(token.cluster()).map_err(Error::from);
        let ((range, reported), (_, start)) = (open(&self.position)?, open(&self.start)?);
        let reported = BTreeMap::from_iter(reported);
        let start = BTreeMap::from_iter(start);
        // The oldest position may precede a reshard, and then refers to the shards of that time.
        let oldest = start.values().min().copied().unwrap_or_default();
        let router = client.layout_at_revision(oldest).router;
        let options = ScanOptions::default().keys_only(true);
        let mut scan = client.scan(range, options).await?;
        while let Some(items) = scan.next_page().await? {
            for Item { key, record } in items {
                let shard = router.shard(key.as_bytes());
                let written = Some(&record.mod_revision);
                // The key was on another shard if the cursor precedes a reshard.
                let delivered = if reported.keys().eq(start.keys()) {
                    reported.get(&shard)
                } else {
                    reported.values().min()
                };
                if delivered < written
                    && written <= start.get(&shard)
                    && !is_consumer_key(key.as_bytes())
                {
                    found(key);
                }
            }
        }
        Ok(())
    }

    /// Resumes the consumer at this cluster's oldest change, unless its cursor has since moved.
    pub async fn unpause(&self, client: &Client) -> Result<(), Error> {
        let Item { key, record } = &self.cursor;
        let moved = client
            .transaction()
            .expect(key, &Some(record.clone()))
            .put(key, self.start.to_string());
        match moved.commit().await {
            Err(error) if error.kind() != ErrorKind::Conflict => Err(error),
            _ => Ok(()),
        }
    }
}
