//! [`Reshard`]: the job that changes the shard count. [`LayoutChange`]: where its keys go.
//!
//! ```text
//! grow 2 -> 4      s0 s1 --> s2 s3      every old shard is a source, every new one a target
//! shrink 4 -> 2    s2 s3 --> s0 s1      s2 and s3 are emptied, and keep their Raft groups
//!
//! Copying --> Switched --> Done         the map's switch to the new layout is the commit point
//!    \------> Canceling -> Canceled
//! ```
//!
//! Guarantees that at most one job runs, that no shard is both a source and a target, and that a
//! layout number is never reused. Out of scope: the steps on each shard (`apply/reshard.rs`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Revision, ShardId, Timestamp};
use crate::key::Key;
use crate::placement::router::ShardRouter;
use crate::placement::table_keys::{first_copy_on, is_shared_key};

/// A shard layout and the point at which it took effect on all shards. A revision or a timestamp
/// therefore identifies its layout, and tokens and backups do not need to name one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLayout {
    pub router: ShardRouter,
    /// The first revision under this layout; 0 for the first layout.
    pub revision: Revision,
    /// The first entry time under this layout; 0 for the first layout.
    pub time: Timestamp,
}

/// The latest change of the shard count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reshard {
    pub change: LayoutChange,
    pub phase: ReshardPhase,
    /// The number of the only attempt that may switch. Shards are unsealed only after it has grown.
    pub attempt: u32,
    /// What the job is waiting for, or why it canceled itself.
    pub problem: Option<String>,
}

/// The phase of a [`Reshard`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardPhase {
    /// Records are being copied. The job can be canceled.
    Copying,
    /// The new layout is in effect, and the sources are deleting the records that have moved.
    Switched,
    Done,
    /// The targets are deleting their copies.
    Canceling,
    Canceled,
}

/// The layouts before and after a change of the shard count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutChange {
    pub from: ShardRouter,
    pub to: ShardRouter,
}

impl Reshard {
    /// Returns a job that has not begun.
    pub(super) fn new(from: ShardRouter, to: ShardRouter) -> Self {
        let change = LayoutChange { from, to };
        Self { change, phase: ReshardPhase::Copying, attempt: 0, problem: None }
    }

    /// True once the new layout is in effect.
    pub fn has_switched(&self) -> bool {
        matches!(self.phase, ReshardPhase::Switched | ReshardPhase::Done)
    }

    /// True until the job has finished or has been undone.
    pub fn is_running(&self) -> bool {
        !matches!(self.phase, ReshardPhase::Done | ReshardPhase::Canceled)
    }
}

impl fmt::Display for Reshard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] = [self.change.from, self.change.to].map(|router| router.shards());
        let state = match self.phase {
            ReshardPhase::Copying if self.problem.is_some() => "is waiting",
            ReshardPhase::Copying => "is copying",
            ReshardPhase::Switched => "has switched, and is deleting the old copies",
            ReshardPhase::Done => "is complete",
            ReshardPhase::Canceling => "is canceled, and is deleting its copies",
            ReshardPhase::Canceled => "was canceled",
        };
        let unit = if to == 1 { "shard" } else { "shards" };
        write!(f, "the reshard from {from} to {to} {unit} {state}")?;
        self.problem.iter().try_for_each(|problem| write!(f, ": {problem}"))
    }
}

impl LayoutChange {
    /// Returns the shards of either layout.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.from.shards().max(self.to.shards())).map(ShardId::new)
    }

    /// Returns the shards that only the new layout has.
    pub fn new_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (self.from.shards()..self.to.shards()).map(ShardId::new)
    }

    /// True if keys move away from the shard.
    pub fn is_source(&self, shard: ShardId) -> bool {
        self.from.has(shard) && (self.grows() || !self.to.has(shard))
    }

    /// True if keys move to the shard.
    pub fn is_target(&self, shard: ShardId) -> bool {
        self.to.has(shard) && !self.is_source(shard)
    }

    fn grows(&self) -> bool {
        self.to.shards() > self.from.shards()
    }

    /// Returns the share of all keys that move, as a numerator and a denominator.
    pub fn moving_share(&self) -> (u16, u16) {
        let [from, to] = [self.from, self.to].map(|router| router.shards());
        (from.abs_diff(to), from.max(to))
    }

    /// Returns the copies to make of a key of `source`. Keys that every shard has do not move.
    /// A new shard gets shard 0's copy of a replicated table, and descriptors from the catalog.
    pub fn copies(&self, source: ShardId, key: &[u8]) -> Vec<(ShardId, Key)> {
        if is_shared_key(key) {
            let targets = self.new_shards().filter(|_| source == ShardId::new(0));
            return targets.filter_map(|it| Some((it, first_copy_on(key, it)?))).collect();
        }
        let target = Some(self.to.shard(key)).filter(|target| *target != source);
        Vec::from_iter(target.and_then(|target| Some((target, Key::new(key).ok()?))))
    }
}
