//! Removing all keys of a range: in steps, while others work.
//!
//! Promises that each step is one transaction of one shard, and that a shard rests after each step for as long as the step took:
//! other clients have at least half of its time. Leaves out atomicity: a reader sees the range shrink, and a key that is written
//! meanwhile may stay or go. After an error the same call goes on.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_core::key::KeyRange;
use aspen_core::protocol::{Command, Consistency, Request, Response, ScanRequest};
use aspen_core::transaction::{Transact, WriteOp};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::error::*;

/// Keys of one step: apply takes about a millisecond for them, and other writes of the shard wait so long.
const STEP_KEYS: u32 = 128;

/// The least time between two steps of all shards together, which share the nodes' cores: a million keys take a minute.
const STEP_EVERY: Duration = Duration::from_millis(8);

impl Client {
    /// Removes every key of a range, and returns how many there were. `removed` hears of each step.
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
        let (mut rest, mut all) = (range.clone(), 0);
        loop {
            let begun = Instant::now();
            let Response::Page(page) = self.ask(shard, &first_keys(shard, rest.clone())).await?
            else {
                return Err(RequestError::Protocol.into());
            };
            let Some(last) = page.items.last().map(|item| item.key.clone()) else { return Ok(all) };
            let keys = page.items.into_iter().map(|item| WriteOp::Delete { key: item.key });
            let step = Transact::writes(keys);
            let count = step.then.len() as u64;
            self.must_propose(shard, &Command::Transact(step)).await?;
            removed(count);
            all += count;
            if !page.more {
                return Ok(all);
            }
            rest = rest.beyond(&last, false);
            sleep_until(book(next_step).max(Instant::now() + begun.elapsed())).await;
        }
    }
}

/// Returns the next free time for a step, and takes it.
fn book(next_step: &Mutex<Instant>) -> Instant {
    let mut next = next_step.lock().unwrap_or_else(PoisonError::into_inner);
    *next = Instant::now().max(*next + STEP_EVERY);
    *next
}

/// Asks for the keys of one step.
fn first_keys(shard: ShardId, range: KeyRange) -> Request {
    let (reads, consistency, view) = (vec![], Consistency::Linearizable, None);
    let (limit, bytes) = (STEP_KEYS, u32::MAX);
    let (reverse, keys_only) = (false, true);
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
