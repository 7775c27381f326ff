//! Incremental, throttled range deletion.
//!
//! Guarantees that each step is a single-shard transaction followed by an equally long pause, which
//! leaves at least half of the shard's time for other clients. Out of scope: atomicity. Readers see
//! the range shrink, and concurrently written keys may or may not be deleted. After an error,
//! repeat the call to resume.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aspen_core::entry::Command;
use aspen_core::ids::ShardId;
use aspen_core::key::KeyRange;
use aspen_core::placement::TABLE_PREFIX;
use aspen_core::sync::Mutex;
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::Item;
use aspen_protocol::{Consistency, ScanRequest};
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::error::{Error, ErrorKind};

/// Maximum number of keys deleted per step. Deleting this many keys blocks the shard's other writes
/// for about a millisecond.
const STEP_KEYS: usize = 128;

/// Maximum bytes of keys and values deleted per step, though a step always deletes at least one
/// record. Historical reads need the old values, and the change log limits their total size per
/// revision.
const STEP_BYTES: usize = 1 << 20;

/// Number of keys fetched per request. Pages are large because per-request overhead dominates the
/// cost, and reads do not block other clients.
const PAGE_KEYS: u32 = 7 * STEP_KEYS as u32;

/// Minimum interval between steps across all shards, since they share CPU cores. Deleting a million
/// keys takes a minute.
const STEP_INTERVAL: Duration = Duration::from_millis(8);

impl Client {
    /// Deletes every key in a range and returns the number of keys deleted. Calls `removed` after
    /// each step.
    ///
    /// # Errors
    /// `InvalidArgument` if the range contains keys of tables and the client is not forced.
    /// `OutcomeUnknown` if some keys may have been deleted; repeat the call to finish.
    pub async fn delete_range(
        &self,
        range: impl Into<KeyRange>,
        removed: impl Fn(u64) + Sync,
    ) -> Result<u64, Error> {
        let range = &range.into();
        let total = AtomicU64::new(0);
        let removed = &|keys| {
            total.fetch_add(keys, Ordering::Relaxed);
            removed(keys);
        };
        self.rerouting(|client| async move { client.delete_routed(range, removed).await }).await?;
        Ok(total.into_inner())
    }

    async fn delete_routed(
        &self,
        range: &KeyRange,
        removed: &(impl Fn(u64) + Sync),
    ) -> Result<u64, Error> {
        let next_step = Mutex::new(Instant::now());
        self.check_no_tables(range).await?;
        let has_deleted = AtomicBool::new(false);
        let has_failed = AtomicBool::new(false);
        let removed = |keys| {
            has_deleted.store(true, Ordering::Relaxed);
            removed(keys);
        };
        let next_step = &next_step;
        let removed = &removed;
        let has_failed = &has_failed;
        let each = self.shards_of(range).into_iter().map(|shard| async move {
            let deleted = self.delete_on(shard, range, next_step, has_failed, removed).await;
            deleted.inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
        });
        // Wait for every shard: canceling a step in flight would leave its outcome unknown.
        let results = join_all(each).await;
        let mut errors = results.iter().filter_map(|result| result.as_ref().err());
        if let Some(error) = errors.find(|error| error.kind() == ErrorKind::OutcomeUnknown) {
            return Err(error.clone());
        }
        let total: Result<u64, Error> = results.into_iter().sum();
        total.map_err(|error| error.partial_if(has_deleted.load(Ordering::Relaxed)))
    }

    /// Fails before anything is deleted if the range contains a key that may not be written.
    async fn check_no_tables(&self, range: &KeyRange) -> Result<(), Error> {
        let KeyRange { start, end } = KeyRange::prefix(TABLE_PREFIX);
        let end = end.into_iter().chain(range.end.clone()).min();
        let reserved = KeyRange { start: start.max(range.start.clone()), end };
        if reserved.is_empty() {
            return Ok(());
        }
        let first = |shard| {
            self.send(shard, ScanRequest { limit: 1, ..first_keys(shard, reserved.clone()) })
        };
        for page in try_join_all(self.shards_of(&reserved).into_iter().map(first)).await? {
            let page = page.map_err(|_| Error::protocol())?;
            page.items.iter().try_for_each(|item| self.check_writable(&item.key))?;
        }
        Ok(())
    }

    /// Deletes the range on one shard. Stops early if another shard has failed.
    async fn delete_on(
        &self,
        shard: ShardId,
        range: &KeyRange,
        next_step: &Mutex<Instant>,
        has_failed: &AtomicBool,
        removed: &(impl Fn(u64) + Sync),
    ) -> Result<u64, Error> {
        let mut rest = range.clone();
        let mut all = 0;
        let mut resume_at = Instant::now();
        loop {
            let page = self.send(shard, first_keys(shard, rest.clone())).await?;
            let page = page.map_err(|_| Error::protocol())?;
            for items in steps(&page.items) {
                if all > 0 {
                    sleep_until(reserve_slot(next_step).max(resume_at)).await;
                }
                if has_failed.load(Ordering::Relaxed) {
                    return Ok(all);
                }
                items.iter().try_for_each(|item| self.check_writable(&item.key))?;
                let keys = items.iter().map(|item| WriteOp::Delete { key: item.key.clone() });
                let started = Instant::now();
                self.must_propose(shard, &Command::Transact(Transact::writes(keys))).await?;
                resume_at = Instant::now() + started.elapsed();
                removed(items.len() as u64);
                all += items.len() as u64;
            }
            match page.items.last() {
                Some(last) if page.more => rest = rest.beyond(&last.key, false),
                _ => return Ok(all),
            }
        }
    }
}

/// Splits a page into groups of records, each of which is deleted in one step.
fn steps(mut items: &[Item]) -> impl Iterator<Item = &[Item]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = items.iter().take(STEP_KEYS).take_while(|Item { key, record }| {
            bytes += key.as_bytes().len() + record.value.as_bytes().len();
            bytes <= STEP_BYTES
        });
        items.split_off(..fitting.count().max(1))
    })
}

/// Reserves and returns the next time slot for a step.
fn reserve_slot(next_step: &Mutex<Instant>) -> Instant {
    let mut next = next_step.lock();
    *next = Instant::now().max(*next + STEP_INTERVAL);
    *next
}

/// Builds the request that fetches the next records to delete.
fn first_keys(shard: ShardId, range: KeyRange) -> ScanRequest {
    let reads = vec![];
    let consistency = Consistency::Linearizable;
    let view = None;
    let limit = PAGE_KEYS;
    let bytes = u32::MAX;
    let reverse = false;
    let keys_only = false;
    ScanRequest {
        shard,
        range,
        reverse,
        keys_only,
        fields: None,
        limit,
        bytes,
        reads,
        consistency,
        view,
    }
}
