//! The history of one key.
//!
//! The cost of reading the history is proportional to the number of retained changes on the key's
//! shard.

use aspen_core::change::ChangeSet;
use aspen_core::limits::CHANGES_PAGE_BYTES;
use aspen_protocol::{ChangesFrom, ChangesRequest, Consistency};

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::Error;
use crate::get::only;

/// A key's retained changes, paginated.
#[derive(Debug)]
pub struct Versions {
    /// The client, pinned to the layout that is being read.
    client: Client,
    request: ChangesRequest,
    is_exhausted: bool,
}

impl Client {
    /// Returns a key's retained changes, each with its timestamp, cause and previous record.
    pub fn versions(&self, key: impl AsRef<[u8]>) -> Result<Versions, Error> {
        let key = to_key(key)?;
        let client = self.pinned_to(&self.layouts().first().copied().unwrap_or_default());
        let request = ChangesRequest {
            shard: client.router().shard(key.as_bytes()),
            from: ChangesFrom::Start,
            range: only(&key),
            keys_only: false,
            before: true,
            bytes: u32::try_from(CHANGES_PAGE_BYTES).unwrap_or(u32::MAX),
            wait_ms: 0,
            consistency: Consistency::Linearizable,
        };
        Ok(Versions { client, request, is_exhausted: false })
    }
}

impl Versions {
    /// Returns the next changes, oldest first, or `None` at the end. Skips changes that have
    /// expired in the meantime. The call can be retried after an error.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ChangeSet>>, Error> {
        while !self.is_exhausted {
            let page = match self.client.read_changes(self.request.clone()).await {
                Err(error) if error.horizon().is_some() => {
                    self.request.from = ChangesFrom::Start;
                    continue;
                }
                page => page?,
            };
            self.is_exhausted = !page.more;
            self.request.from = ChangesFrom::After(page.through);
            if let Some(next) = page.next_layout {
                self.client = self.client.pinned_to(&next);
                self.request.shard = next.router.shard(&self.request.range.start);
                (self.request.from, self.is_exhausted) = (ChangesFrom::Start, false);
            }
            if !page.sets.is_empty() {
                return Ok(Some(page.sets));
            }
        }
        Ok(None)
    }
}
