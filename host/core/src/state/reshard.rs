//! [`Resharding`]: a shard's part in a change of the shard count.
//!
//! While a shard takes part, it may store *hidden* records, which it does not own: a target's
//! copies before the switch, and a source's originals after it. Guarantees that scans skip them
//! ([`Ownership`]). Gets need no filter, because requests are routed by their keys. Out of scope:
//! the steps (`apply/reshard.rs`).

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::bug::{Bug, is_injected};
use crate::codec::decode;
use crate::ids::{Revision, ShardId, Timestamp};
use crate::key::{INTERNAL_PREFIX, Key, KeyRange, RESHARD, is_shard_local};
use crate::placement::ShardRouter;
use crate::view::{HostError, View};

/// A shard's progress in the latest change of the shard count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resharding {
    pub shard: ShardId,
    /// The layout that the job leads to. Its number identifies the job.
    pub to: ShardRouter,
    pub stage: ReshardStage,
    /// The only attempt that may seal the shard.
    pub attempt: u32,
    /// The entry time at which the shard was sealed.
    pub sealed_at: Timestamp,
    /// The number of keys that the copy or the sweep has visited.
    pub scanned: u64,
    /// True once the copy or the sweep has visited all keys.
    pub is_scanned: bool,
}

/// The stage of a [`Resharding`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardStage {
    /// The shard has no hidden records.
    #[default]
    Idle,
    /// The shard serves requests, and sends or receives copies.
    Copying,
    /// The shard serves no request. Only transactions that are already prepared can finish.
    Sealed,
    /// The shard serves requests, and deletes its hidden records.
    Sweeping,
}

/// The keys that a shard owns under one layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub router: ShardRouter,
    pub shard: ShardId,
}

impl Ownership {
    /// True if the shard owns the key.
    pub fn has(&self, key: &[u8]) -> bool {
        let is_kept = is_injected(Bug::TimerOnBoth) && key.starts_with(INTERNAL_PREFIX);
        is_shard_local(key) || is_kept || self.router.shard(key) == self.shard
    }

    /// True if the shard may own keys of the range.
    pub fn overlaps(&self, range: &KeyRange) -> bool {
        self.router.range_shard(range).map_or(self.router.has(self.shard), |it| it == self.shard)
    }
}

impl Resharding {
    /// True before the job has switched or been canceled.
    pub fn is_undecided(&self) -> bool {
        matches!(self.stage, ReshardStage::Copying | ReshardStage::Sealed)
    }

    /// Returns the first key that the copy or the sweep has not visited.
    pub fn cursor(view: &dyn View) -> Result<Bytes, HostError> {
        read(view, &Self::cursor_key())
    }

    /// Returns the revision of `source` at which it read its latest import.
    pub(crate) fn imported(view: &dyn View, source: ShardId) -> Result<Revision, HostError> {
        read(view, &Self::imported_key(source))
    }

    pub(crate) fn cursor_key() -> Key {
        local_key(&[])
    }

    pub(crate) fn imported_key(source: ShardId) -> Key {
        local_key(&source.get().to_be_bytes())
    }

    /// Returns the range of [`Self::cursor_key`] and [`Self::imported_key`].
    pub(crate) fn records() -> KeyRange {
        KeyRange::prefix(Self::cursor_key())
    }
}

fn local_key(body: &[u8]) -> Key {
    Key::new([INTERNAL_PREFIX, &[RESHARD], body].concat()).expect("the key is short")
}

fn read<T: Default + DeserializeOwned>(view: &dyn View, key: &Key) -> Result<T, HostError> {
    let Some(record) = view.get(key)? else { return Ok(T::default()) };
    decode(record.value.as_bytes())
        .map_err(|error| HostError::new("reading the progress of a reshard", error))
}
