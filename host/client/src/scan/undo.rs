//! [`Undo`]: extends a historical read to a point before a reshard.
//!
//! ```text
//! old shards' change logs   t | a: 1 -> 2   c: - -> 7 | switch at revision R
//! new shards as of R                                    a: 2   b: 5   c: 7
//! as of t                                               a: 1   b: 5
//! ```
//!
//! A shard has no history of the keys that it received. However, all shards switch at one revision,
//! and the change logs stay where they are. The earlier state is therefore the state at the switch,
//! with the last changes of the old shards undone.
//!
//! Guarantees the exact keys, values, versions and revisions, or an error. Out of scope: what a
//! reshard changes without logging it, which is the lease that implements a TTL, and the copies of
//! descriptors and replicated tables on the shards that it adds or removes. Those are omitted.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::CHANGES_PAGE_BYTES;
use aspen_core::placement::{ShardLayout, ShardRouter, is_shared_key};
use aspen_core::view::{At, Item, Record};
use aspen_protocol::{ChangesFrom, ChangesRequest, Consistency, ErrorReply, ScanRequest};
use tokio::time::{Instant, sleep};

use crate::arguments::to_value;
use crate::client::Client;
use crate::error::Error;

/// Maximum memory for the earlier records. A node allows a historical view as much.
const UNDO_BYTES_MAX: usize = 64 << 20;

/// The approximate memory of a record, apart from its key and value.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// The pause before asking an old shard again whether it has applied the switch.
const SWITCH_POLL: Duration = Duration::from_millis(10);

/// The records of a range that changed between a point in time and a later switch.
pub struct Undo {
    at: At,
    /// The router of the layout that the switch began.
    router: ShardRouter,
    /// The routers of the earlier layouts since `at`.
    earlier: Vec<ShardRouter>,
    /// Each key's record before its first later change; `None` if it did not exist.
    records: BTreeMap<Key, Option<Record>>,
    bytes: usize,
    revision: Revision,
}

impl Undo {
    /// Returns the switch to the layout of `client`, if a read of `range` at `at` must undo changes
    /// from there.
    pub fn switch_after(client: &Client, range: &KeyRange, at: At) -> Option<ShardLayout> {
        let layout = client.layouts().into_iter().find(|it| it.router == client.router())?;
        let is_later = match at {
            At::Revision(revision) => revision < layout.revision,
            At::Time(time) => time < layout.time,
        };
        // Backups read the internal records, and need the exact leases. The node refuses them.
        (is_later && !range.has_internal()).then_some(layout)
    }

    /// Reads the changes to `range` from `at` until `switch`.
    pub async fn read(
        client: &Client,
        range: &KeyRange,
        at: At,
        switch: ShardLayout,
    ) -> Result<Undo, Error> {
        let (first, start) = match at {
            At::Revision(after) => (client.layout_at_revision(after), ChangesFrom::After(after)),
            At::Time(time) => (client.layout_at_time(time), ChangesFrom::Time(time)),
        };
        if matches!(at, At::Revision(_)) && first.router.range_shard(range).is_none() {
            return Err(Error::revision_spans_shards());
        }

        let mut layouts = client.layouts();
        layouts.retain(|layout| (first.revision..switch.revision).contains(&layout.revision));
        let mut undo = Undo {
            at,
            router: switch.router,
            earlier: layouts.iter().map(|layout| layout.router).collect(),
            records: BTreeMap::new(),
            bytes: 0,
            revision: switch.revision,
        };
        // Under one layout a key has one shard, so this order finds its first change first.
        for layout in layouts {
            let from = if layout == first { start } else { ChangesFrom::After(layout.revision) };
            let client = client.pinned_to(&layout);
            for shard in layout.router.range_shards(range) {
                let request = ChangesRequest {
                    shard,
                    from,
                    range: range.clone(),
                    keys_only: false,
                    before: true,
                    bytes: u32::try_from(CHANGES_PAGE_BYTES).unwrap_or(u32::MAX),
                    wait_ms: 0,
                    consistency: Consistency::Linearizable,
                };
                let read = undo.read_log(&client, request).await;
                read.map_err(|error| error.about(shard))?;
            }
        }
        Ok(undo)
    }

    /// Reads one shard's change log up to the end of the layout of `client`.
    async fn read_log(
        &mut self,
        client: &Client,
        mut request: ChangesRequest,
    ) -> Result<(), Error> {
        let shard = request.shard;
        let timeout = client.link().timeout();
        let mut progressed = Instant::now();
        loop {
            let page = client.send(shard, request.clone()).await?;
            self.revision = self.revision.min(page.after);
            for set in page.sets {
                self.add(set)?;
            }
            if page.next_layout.is_some() {
                return Ok(());
            }

            request.from = ChangesFrom::After(page.through);
            if page.more {
                progressed = Instant::now();
            } else if progressed.elapsed() < timeout {
                sleep(SWITCH_POLL).await;
            } else {
                return Err(Error::timed_out(timeout, &format!("{shard} has not switched yet")));
            }
        }
    }

    fn add(&mut self, set: ChangeSet) -> Result<(), Error> {
        // A cross-shard transaction may be logged after a change with a later timestamp.
        if matches!(self.at, At::Time(time) if set.time <= time) {
            return Ok(());
        }
        for change in set.changes {
            if self.records.contains_key(&change.key) || is_injected(Bug::SkipUndo) {
                continue;
            }
            let mut record = None;
            if let Some(before) = &change.before {
                let not_kept = || ErrorReply::ValueNotKept { key: change.key.clone() };
                let kept = before.record().ok_or_else(not_kept)?;
                self.bytes += kept.value.as_bytes().len();
                record = Some(kept);
            }
            self.bytes += change.key.as_bytes().len() + RECORD_OVERHEAD_BYTES;
            self.records.insert(change.key, record);
        }

        if self.bytes > UNDO_BYTES_MAX {
            let mib = UNDO_BYTES_MAX >> 20;
            return Err(Error::invalid(format!(
                "more than {mib} MiB of changes were made to the range between that time and the \
                 last reshard; read fewer keys or use a later timestamp"
            )));
        }
        Ok(())
    }

    /// Returns a revision that is not after the point in time on any shard. It precedes the switch,
    /// so a transaction that depends on the read must read again.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the earlier entries of `covered` on the shard of `scan`. `stored` is all that the
    /// shard had in that range at the switch.
    pub fn apply(
        &self,
        scan: &ScanRequest,
        covered: &KeyRange,
        stored: Vec<Item>,
    ) -> Result<Vec<Item>, Error> {
        let mut items = stored;
        items.retain(|item| !self.records.contains_key(&item.key));
        if !covered.is_empty() {
            for (key, record) in self.records.range::<[u8], _>(covered.bounds()) {
                if let Some(record) = record
                    && self.router.shard(key.as_bytes()) == scan.shard
                {
                    let mut record = record.clone();
                    if scan.keys_only {
                        record.value = to_value("")?;
                    }
                    items.push(Item { key: key.clone(), record });
                }
            }
        }

        items.retain(|item| self.has_history(item.key.as_bytes()));
        items.sort_by(|one, other| one.key.cmp(&other.key));
        if scan.reverse {
            items.reverse();
        }
        Ok(items)
    }

    /// Returns false for a shard's own copy of a table's key, unless every layout has that shard.
    fn has_history(&self, key: &[u8]) -> bool {
        !is_shared_key(key)
            || self.earlier.iter().all(|router| router.shard(key) == self.router.shard(key))
    }
}
