//! Generates histories that are correct by construction, by executing transactions serially.
//!
//! Each transaction takes effect at a distinct tick but appears to begin earlier and end later, so
//! transactions overlap. The effects of transactions with unknown outcomes are not recorded. Shares
//! no code with the checker.

use std::collections::BTreeMap;

use aspen_core::placement::ShardRouter;

use crate::history::{History, Operation, Outcome, Record, Transaction};

/// Number of ticks between consecutive serialization points.
const TICKS: u64 = 100;

/// The plan of one transaction.
#[derive(Clone, Debug)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The intended outcome. Revisions are filled in during execution.
    pub outcome: Outcome,
    /// True if the transaction takes effect although its outcome is unknown.
    pub happens: bool,
    /// True if a successful commit reports the written versions.
    pub is_reported: bool,
    /// The number of ticks from invocation until the transaction takes effect, and from then until
    /// completion.
    pub around: (u64, u64),
}

/// A single operation. Keys are identified by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reads a key.
    Get(u8),
    /// Reads the keys from the first number up to but excluding the second.
    Scan(u8, u8),
    /// Writes a key.
    Set(u8),
    /// Removes a key.
    Delete(u8),
}

/// A seeded pseudorandom number generator (splitmix64).
#[derive(Clone, Debug)]
pub struct Choices(u64);

impl Choices {
    /// Creates a generator. Each seed yields a different sequence.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number in `0..limit`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }

    /// Returns a random plan over `keys` keys. Most plans commit, and each overlaps a few others.
    pub fn plan(&mut self, keys: u8) -> Plan {
        let keys = u64::from(keys);
        let steps = (0..=self.below(4)).map(|_| {
            let key = self.below(keys) as u8;
            match self.below(8) {
                0..4 => Step::Get(key),
                4 => Step::Scan(key, key.saturating_add(5)),
                5..7 => Step::Set(key),
                _ => Step::Delete(key),
            }
        });
        let steps = steps.collect();
        let outcome = match self.below(20) {
            0 => Outcome::Unknown,
            1 => Outcome::Aborted,
            _ => Outcome::Committed { revisions: BTreeMap::new() },
        };
        let around = (self.below(8 * TICKS), self.below(8 * TICKS));
        Plan {
            steps,
            outcome,
            happens: self.below(2) == 0,
            is_reported: self.below(10) > 0,
            around,
        }
    }
}

/// A model store that executes one transaction at a time.
#[derive(Clone)]
struct Store {
    router: ShardRouter,
    records: BTreeMap<String, Record>,
    /// Revision of each shard.
    revisions: BTreeMap<u16, u64>,
}

/// Executes plans in order, on keys `k000`, `k001` and so on.
///
/// # Panics
/// If a cluster cannot have that many shards.
pub fn serial(shards: u16, plans: &[Plan]) -> History {
    let router = ShardRouter::new(shards).expect("a cluster must have 1 to 256 shards");
    let mut store = Store { router, records: BTreeMap::new(), revisions: BTreeMap::new() };
    let mut transactions = vec![];
    for (at, plan) in plans.iter().enumerate() {
        let effect = 1_000 + at as u64 * TICKS;
        let happens = match plan.outcome {
            Outcome::Committed { .. } => true,
            Outcome::Aborted => false,
            Outcome::Unknown => plan.happens,
        };
        let before = (!happens).then(|| store.clone());
        let (operations, revisions) = store.execute(at, plan);
        if let Some(before) = before {
            store = before;
        }
        let outcome = match &plan.outcome {
            Outcome::Committed { .. } => Outcome::Committed { revisions },
            other => other.clone(),
        };
        let (process, completed) = (at as u64 % 10, effect + plan.around.1);
        let invoked = effect.saturating_sub(plan.around.0).max(1);
        transactions.push(Transaction { process, invoked, completed, outcome, operations });
    }
    History { shards, reshards: vec![], transactions }
}

fn key(number: u8) -> String {
    format!("k{number:03}")
}

impl Store {
    fn execute(&mut self, at: usize, plan: &Plan) -> (Vec<Operation>, BTreeMap<u16, u64>) {
        let is_reported = plan.is_reported && matches!(plan.outcome, Outcome::Committed { .. });
        let mut changed = BTreeMap::new();
        let mut operations = vec![];
        for (number, step) in plan.steps.iter().enumerate() {
            let value = format!("{at}.{number}");
            operations.push(self.step(*step, value, is_reported, &mut changed));
        }
        let mut revisions = BTreeMap::new();
        for (shard, is_changed) in changed {
            let revision = self.revisions.entry(shard).or_default();
            *revision += u64::from(is_changed);
            revisions.insert(shard, *revision);
        }
        (operations, revisions)
    }

    /// `changed` records each shard that the transaction wrote to, and whether those writes changed
    /// anything.
    fn step(
        &mut self,
        step: Step,
        value: String,
        is_reported: bool,
        changed: &mut BTreeMap<u16, bool>,
    ) -> Operation {
        match step {
            Step::Get(number) => {
                let key = key(number);
                Operation::Get { found: self.records.get(&key).cloned(), key }
            }
            Step::Scan(first, last) => {
                let (start, end) = (key(first.min(last)), key(last.max(first)));
                let found = self.records.range(start.clone()..end.clone());
                let found = found.map(|(key, record)| (key.clone(), record.clone())).collect();
                Operation::Scan { start, end: Some(end), found }
            }
            Step::Set(number) => {
                let key = key(number);
                let mod_revision = self.revision(&key, true, changed);
                let old = self.records.get(&key);
                let version = old.map_or(1, |old| old.version + 1);
                let create_revision = old.map_or(mod_revision, |old| old.create_revision);
                let record =
                    Record { value: value.clone(), version, create_revision, mod_revision };
                self.records.insert(key.clone(), record);
                Operation::Set { key, value, version: is_reported.then_some(version) }
            }
            Step::Delete(number) => {
                let key = key(number);
                let removed = self.records.remove(&key).map_or(0, |record| record.version);
                self.revision(&key, removed > 0, changed);
                Operation::Delete { key, version: is_reported.then_some(removed) }
            }
        }
    }

    /// The revision that the transaction will have on the shard of a key that it writes.
    fn revision(&self, key: &str, changes: bool, changed: &mut BTreeMap<u16, bool>) -> u64 {
        let shard = self.router.shard(key.as_bytes()).get();
        *changed.entry(shard).or_default() |= changes;
        self.revisions.get(&shard).copied().unwrap_or_default() + 1
    }
}
