//! Incremental, throttled range deletion.
//!
//! Guarantees that each step is a single-shard transaction followed by an equally long pause, which
//! leaves at least half of the shard's time for other clients. Out of scope: atomicity. Readers see
//! the range shrink, and concurrently written keys may or may not be deleted. After an error,
//! repeat the call to resume.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_core::key::KeyRange;
use aspen_core::protocol::{Command, Consistency, Item, Request, Response, ScanRequest};
use aspen_core::transaction::{Transact, WriteOp};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::error::*;

/// Keys per step. Applying them blocks the shard's other writes for about a millisecond.
const STEP_KEYS: usize = 128;

/// Bytes of keys and values that one step removes, unless its first record is larger. The change
/// log keeps the old values of a revision only up to a limit, and historical reads need them.
const STEP_BYTES: usize = 1 << 20;

/// Keys fetched per request. Request overhead dominates, and reads do not block other clients.
const PAGE_KEYS: u32 = 7 * STEP_KEYS as u32;

/// Minimum interval between steps across all shards, since they share CPU cores. A million keys
/// take a minute.
const STEP_EVERY: Duration = Duration::from_millis(8);

impl Client {
    /// Deletes every key in a range and returns the count. Calls `removed` after each step.
    pub async fn delete_range(
        &self,
        range: impl Into<KeyRange>,
        removed: impl Fn(u64) + Sync,
    ) -> Result<u64, WriteError> {
        let (range, next_step) = (range.into(), Mutex::new(Instant::now()));
        let each = self
            .shards_of(&range)
            .into_iter()
            .map(|shard| self.empty(shard, &range, &next_step, &removed));
        Ok(try_join_all(each).await?.into_iter().sum())
    }

    async fn empty(
        &self,
        shard: ShardId,
        range: &KeyRange,
        next_step: &Mutex<Instant>,
        removed: &(impl Fn(u64) + Sync),
    ) -> Result<u64, WriteError> {
        let (mut rest, mut all, mut rested) = (range.clone(), 0, Instant::now());
        loop {
            let Response::Page(page) = self.ask(shard, &first_keys(shard, rest.clone())).await?
            else {
                return Err(RequestError::Protocol.into());
            };
            for items in steps(&page.items) {
                if all > 0 {
                    sleep_until(book(next_step).max(rested)).await;
                }
                let keys = items.iter().map(|item| WriteOp::Delete { key: item.key.clone() });
                let begun = Instant::now();
                self.must_propose(shard, &Command::Transact(Transact::writes(keys))).await?;
                rested = Instant::now() + begun.elapsed();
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

/// Splits a page into steps.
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
fn book(next_step: &Mutex<Instant>) -> Instant {
    let mut next = next_step.lock().unwrap_or_else(PoisonError::into_inner);
    *next = Instant::now().max(*next + STEP_EVERY);
    *next
}

/// Asks for the records of the next steps.
fn first_keys(shard: ShardId, range: KeyRange) -> Request {
    let (reads, consistency, view) = (vec![], Consistency::Linearizable, None);
    let (limit, bytes) = (PAGE_KEYS, u32::MAX);
    let (reverse, keys_only) = (false, false);
    Request::Scan(ScanRequest {
        shard,
        range,
        reverse,
        keys_only,
        limit,
        bytes,
        reads,
        consistency,
        view,
    })
}
