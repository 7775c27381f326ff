//! The history of one key: its versions, and as-of reads.
//!
//! Guarantees an error, never a wrong record, for a point in time that is in the future or before
//! the change log's horizon. The cost is proportional to all changes on the key's shard since then.

use aspen_core::change::ChangeSet;
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::CHANGES_PAGE_BYTES;
use aspen_core::protocol::{At, ChangesFrom, ChangesRequest, Consistency};
use aspen_core::view::Record;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::*;
use crate::scan::ScanOptions;

/// A key's retained changes, paginated.
pub struct Versions {
    client: Client,
    request: ChangesRequest,
    is_through: bool,
}

impl Client {
    /// Returns a key's retained changes, each with its timestamp, cause and previous record.
    pub fn versions(&self, key: impl AsRef<[u8]>) -> Result<Versions, RequestError> {
        let key = to_key(key)?;
        let request = ChangesRequest {
            shard: self.router().shard(key.as_bytes()),
            from: ChangesFrom::Start,
            range: only(&key),
            keys_only: false,
            before: true,
            bytes: u32::try_from(CHANGES_PAGE_BYTES).unwrap_or(u32::MAX),
            wait_ms: 0,
            consistency: Consistency::Linearizable,
        };
        Ok(Versions { client: self.clone(), request, is_through: false })
    }

    /// Returns a key's record as of a point in time, or `None` if it did not exist.
    pub async fn get_at(
        &self,
        key: impl AsRef<[u8]>,
        at: At,
    ) -> Result<Option<Record>, RequestError> {
        let options = ScanOptions { at: Some(at), ..ScanOptions::default() };
        Ok(self.scan(only(&to_key(key)?), options).await?.pop().map(|item| item.record))
    }
}

/// Returns the range that contains only this key.
fn only(key: &Key) -> KeyRange {
    KeyRange::from(key.as_bytes()..).up_to(key, false)
}

impl Versions {
    /// Returns the next changes, oldest first, or `None` at the end. Skips changes that have
    /// expired in the meantime. Can be retried after an error.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ChangeSet>>, RequestError> {
        while !self.is_through {
            let page = match self.client.read_changes(self.request.clone()).await {
                Err(RequestError::Compacted { horizon: Some(_), .. }) => {
                    self.request.from = ChangesFrom::Start;
                    continue;
                }
                page => page?,
            };
            self.is_through = !page.more;
            self.request.from = ChangesFrom::After(page.through);
            if !page.sets.is_empty() {
                return Ok(Some(page.sets));
            }
        }
        Ok(None)
    }
}
