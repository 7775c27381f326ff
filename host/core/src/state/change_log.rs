//! [`ChangeLog`]: tracks which change sets a shard retains.
//!
//! ```text
//! revisions   1 ....... 400 | 401 .. 700 | 701 .. 930 | 931 .. 1002
//!             forgotten     |  part        part         newest part
//!                           horizon: 400
//! ```
//!
//! Change sets are grouped into parts, and the oldest part is discarded when the log exceeds its
//! age or size limit. Retention depends only on the Raft log, so replicas agree on the horizon:
//! every replica returns the same changes or reports that they were discarded. This metadata is
//! held in memory; the storage layer holds the change sets.
//!
//! The changes of tenants with a budget are *metered*. They do not count toward the size limit, so
//! a burst cannot evict anyone's history. Instead, a leaky bucket for each tenant limits their rate
//! (ITU-T I.371, annex A), and a larger limit bounds their disk space.
//!
//! Under the space alarm, a *ceiling* on the total size overrides these limits and any hold.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::change::ChangeSet;
use crate::ids::{Owner, Revision, Timestamp};
use crate::limits::{
    CHANGE_LOG_BYTES_DEFAULT, CHANGE_LOG_HOLD_BYTES_MAX, CHANGE_LOG_MS_DEFAULT, CHANGE_LOG_PARTS,
    METERED_CHANGES_FACTOR, METERED_UNIT_BYTES, SHARE_DIVISOR,
};
use crate::refusal::Refusal;

/// Retention limits. Changes are kept until either limit is exceeded; a limit of 0 disables the
/// change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Maximum age of a change, in milliseconds of entry time.
    pub ms: u64,
    /// Maximum size in bytes, counting keys, old and new values, and
    /// [`crate::limits::CHANGE_OVERHEAD_BYTES`] per change. Tenants with a budget may add
    /// [`METERED_CHANGES_FACTOR`] times as much.
    pub bytes: u64,
}

/// The parts of a shard's change log, with its retention.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLog {
    retention: Retention,
    horizon: Revision,
    /// Entry time of the horizon.
    horizon_time: Timestamp,
    /// Ordered from oldest to newest.
    parts: VecDeque<Part>,
    /// The total size of all parts in bytes.
    bytes: u64,
    /// The share of `bytes` that is metered.
    metered_bytes: u64,
    buckets: BTreeMap<Owner, Bucket>,
    /// See [`ChangeLogStatus::hold`].
    hold: Option<Revision>,
    /// See [`ChangeLogStatus::ceiling`].
    ceiling: Option<u64>,
    #[serde(skip)]
    is_changed: bool,
}

/// Change sets that are discarded together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    /// The revision of the last change set in this part.
    last: Revision,
    /// The entry time at which this part's first change set was recorded.
    started: Timestamp,
    /// The entry time at which this part's last change set was recorded.
    ended: Timestamp,
    bytes: u64,
    metered_bytes: u64,
}

/// The rate limit on one tenant's changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Bucket {
    /// In units per second.
    budget: NonZeroU32,
    /// The bytes that had not drained at entry time `updated`.
    level: u64,
    updated: Timestamp,
}

/// The current extent of a change log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLogStatus {
    pub retention: Retention,
    /// The change sets of all later revisions are kept.
    pub horizon: Revision,
    /// Entry time of the horizon: all later changes are kept.
    pub horizon_time: Timestamp,
    /// The size of the retained changes, as [`Retention::bytes`] counts it.
    pub bytes: u64,
    /// The revision after which a reshard has yet to copy the changes. They are kept regardless of
    /// the retention, up to [`CHANGE_LOG_HOLD_BYTES_MAX`].
    pub hold: Option<Revision>,
    /// Under the space alarm, the size above which changes are discarded, even if they are within
    /// the retention or held.
    pub ceiling: Option<u64>,
}

impl ChangeLogStatus {
    /// Returns the size limit of the retention, or the ceiling if that is lower.
    pub fn bytes_max(&self) -> u64 {
        self.retention.bytes.min(self.ceiling.unwrap_or(u64::MAX))
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self { ms: CHANGE_LOG_MS_DEFAULT, bytes: CHANGE_LOG_BYTES_DEFAULT }
    }
}

impl Retention {
    /// Keeps no changes.
    pub const NONE: Self = Self { ms: 0, bytes: 0 };

    /// Returns true if changes are kept at all.
    pub fn is_on(self) -> bool {
        self.ms > 0 && self.bytes > 0
    }
}

impl Bucket {
    fn level(&self, now: Timestamp) -> u64 {
        let per_second = u64::from(self.budget.get()) * METERED_UNIT_BYTES;
        self.level.saturating_sub(now.since(self.updated).saturating_mul(per_second) / 1_000)
    }
}

impl ChangeLog {
    /// Returns true if change sets are kept.
    pub fn is_on(&self) -> bool {
        self.retention.is_on() || self.hold.is_some()
    }

    /// Keeps all change sets after `revision`, the shard's revision at entry time `now`.
    pub(crate) fn hold(&mut self, revision: Revision, now: Timestamp) {
        if !self.is_on() {
            self.begin_after(revision, now);
        }
        self.hold = Some(revision);
        self.is_changed = true;
    }

    /// Stops holding the change sets up to `revision`.
    pub(crate) fn advance_hold(&mut self, revision: Revision) {
        self.hold = self.hold.map(|held| held.max(revision));
        self.is_changed = true;
    }

    /// Ends a hold, at `revision` and entry time `now`.
    pub(crate) fn release(&mut self, revision: Revision, now: Timestamp) {
        self.hold = None;
        self.retain(self.retention, revision, now);
    }

    /// Lets the log grow by at most `allowance` bytes from its present size, or lifts that limit.
    pub(crate) fn limit_growth(&mut self, allowance: Option<u64>) {
        self.ceiling = allowance.map(|allowance| self.bytes + allowance);
        self.is_changed = true;
    }

    /// Returns the revision through which change sets have been discarded. Not meaningful while the
    /// change log is disabled.
    pub fn horizon(&self) -> Revision {
        self.horizon
    }

    /// Estimates the memory of this metadata, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.parts.len() * size_of::<Part>() + 2 * self.buckets.len() * size_of::<(Owner, Bucket)>()
    }

    /// Returns the change log's retention, horizon and size.
    pub fn status(&self) -> ChangeLogStatus {
        ChangeLogStatus {
            retention: self.retention,
            horizon: self.horizon,
            horizon_time: self.horizon_time,
            bytes: self.bytes,
            hold: self.hold,
            ceiling: self.ceiling,
        }
    }

    /// Returns the tenants whose changes are metered, with their budgets.
    pub fn budgets(&self) -> BTreeMap<Owner, NonZeroU32> {
        self.buckets.iter().map(|(owner, bucket)| (*owner, bucket.budget)).collect()
    }

    /// Replaces the budgets at entry time `now`.
    pub(crate) fn set_budgets(&mut self, budgets: &BTreeMap<Owner, NonZeroU32>, now: Timestamp) {
        let bucket = |(owner, budget): (&Owner, &NonZeroU32)| {
            let level = self.buckets.get(owner).map_or(0, |bucket| bucket.level(now));
            (*owner, Bucket { budget: *budget, level, updated: now })
        };
        self.buckets = budgets.iter().map(bucket).collect();
        self.is_changed = true;
    }

    /// Returns `owner` if its changes are metered, and otherwise the administrators.
    pub(crate) fn payer(&self, owner: Owner) -> Owner {
        if self.buckets.contains_key(&owner) { owner } else { Owner::ADMIN }
    }

    /// Returns a refusal if `owner` is ahead of its rate by more than its share.
    pub(crate) fn check_rate(&self, owner: Owner, now: Timestamp) -> Option<Refusal> {
        let bucket = self.buckets.get(&owner).filter(|_| self.retention.is_on())?;
        (bucket.level(now) > self.share())
            .then_some(Refusal::ChangeRate { budget: bucket.budget.get() })
    }

    /// Returns the tenants that have used half of their share. The leader delays their requests,
    /// so that they rarely reach the refusal.
    pub fn tenants_to_throttle(&self, now: Timestamp) -> Vec<Owner> {
        let ahead = self.buckets.iter().filter(|(_, it)| it.level(now) > self.share() / 2);
        ahead.filter(|_| self.retention.is_on()).map(|(owner, _)| *owner).collect()
    }

    fn share(&self) -> u64 {
        self.metered_max() / SHARE_DIVISOR as u64
    }

    fn metered_max(&self) -> u64 {
        self.retention.bytes.saturating_mul(METERED_CHANGES_FACTOR)
    }

    /// Returns the number of bytes by which the size limits are exceeded.
    fn excess(&self) -> u64 {
        (self.bytes - self.metered_bytes).saturating_sub(self.retention.bytes)
            + self.metered_bytes.saturating_sub(self.metered_max())
    }

    /// Records a change set that `owner` caused at entry time `now`, discarding the oldest change
    /// sets if the retention limit is exceeded.
    pub fn record(&mut self, set: &ChangeSet, owner: Owner, now: Timestamp) {
        let bytes = set.bytes() as u64;
        let mut metered_bytes = 0;
        if let Some(bucket) = self.buckets.get_mut(&owner) {
            *bucket = Bucket { level: bucket.level(now) + bytes, updated: now, ..*bucket };
            metered_bytes = bytes;
        }
        let Retention { mut ms, bytes: mut bytes_max } = self.retention;
        // A hold outlasts the retention, whose parts would be too many.
        if self.hold.is_some() {
            ms = ms.max(CHANGE_LOG_MS_DEFAULT);
            bytes_max = bytes_max.max(CHANGE_LOG_BYTES_DEFAULT);
        }
        // Otherwise the ceiling could discard all changes at once, as a single part.
        if let Some(ceiling) = self.ceiling {
            bytes_max = bytes_max.min(ceiling);
        }
        let has_capacity = |part: &&mut Part| {
            let metered = part.metered_bytes + metered_bytes;
            part.bytes + bytes - metered + metered / METERED_CHANGES_FACTOR
                <= bytes_max / CHANGE_LOG_PARTS
                && now.since(part.started) <= ms / CHANGE_LOG_PARTS
        };
        match self.parts.back_mut().filter(has_capacity) {
            Some(part) => {
                (part.last, part.ended) = (set.revision, now);
                part.bytes += bytes;
                part.metered_bytes += metered_bytes;
            }
            None => {
                let last = set.revision;
                let started = now;
                let ended = now;
                self.parts.push_back(Part { last, started, ended, bytes, metered_bytes });
            }
        }
        self.bytes += bytes;
        self.metered_bytes += metered_bytes;
        self.is_changed = true;
        self.compact(now);
    }

    /// Discards all change sets up to `revision`, the shard's revision at entry time `now`.
    pub fn begin_after(&mut self, revision: Revision, now: Timestamp) {
        self.parts.clear();
        self.bytes = 0;
        self.metered_bytes = 0;
        (self.horizon, self.horizon_time) = (revision, now);
        self.is_changed = true;
    }

    /// Discards the change sets up to `revision`, none of which is later than `time`. No log entry
    /// orders this, so only a shard's sole replica may call it.
    pub fn discard_through(&mut self, revision: Revision, time: Timestamp) {
        while let Some(part) = self.parts.pop_front_if(|part| part.last <= revision) {
            self.bytes -= part.bytes;
            self.metered_bytes -= part.metered_bytes;
        }
        self.horizon = self.horizon.max(revision);
        self.horizon_time = self.horizon_time.max(time);
        self.is_changed = true;
    }

    /// Changes the retention, at `revision` and entry time `now`.
    pub fn retain(&mut self, retention: Retention, revision: Revision, now: Timestamp) {
        let was_on = self.is_on();
        self.retention = retention;
        // A level that the old size allowed could take hours to drain.
        let most = self.share() / 2;
        self.buckets.values_mut().for_each(|bucket| bucket.level = bucket.level.min(most));
        if !(was_on && self.is_on()) {
            self.begin_after(revision, now);
        }
        self.is_changed = true;
        self.compact(now);
    }

    /// Enforces retention at entry time `now`.
    pub fn compact(&mut self, now: Timestamp) {
        while let Some(oldest) = self.parts.front().copied()
            && self.must_discard(&oldest, now)
        {
            self.parts.pop_front();
            self.bytes -= oldest.bytes;
            self.metered_bytes -= oldest.metered_bytes;
            (self.horizon, self.horizon_time) = (oldest.last, oldest.ended);
            self.is_changed = true;
        }
    }

    fn must_discard(&self, oldest: &Part, now: Timestamp) -> bool {
        if self.ceiling.is_some_and(|ceiling| self.bytes > ceiling) {
            return true;
        }
        let is_held = self.hold.is_some_and(|held| oldest.last > held);
        if is_held && self.excess() <= CHANGE_LOG_HOLD_BYTES_MAX {
            return false;
        }
        // The newest part may exceed the size limit, so that a large change set can be kept for the
        // full retention period.
        now.since(oldest.ended) > self.retention.ms || (self.excess() > 0 && self.parts.len() > 1)
    }

    /// Returns the entry time at which the oldest change sets expire.
    pub fn next_due(&self) -> Option<Timestamp> {
        let kept = self.retention.ms.checked_add(1)?;
        let oldest =
            self.parts.front().filter(|it| self.hold.is_none_or(|held| it.last <= held))?;
        oldest.ended.get().checked_add(kept).map(Timestamp::new)
    }

    /// Returns a copy to persist, if anything changed since the last call.
    pub fn take_change(&mut self) -> Option<ChangeLog> {
        std::mem::take(&mut self.is_changed).then(|| self.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Cause, Change, Image};
    use crate::ids::{Caller, LeaseId, ShardId, Version};
    use crate::key::{Key, Value};

    /// A change set of about a kilobyte.
    fn set(revision: u64, time: u64) -> ChangeSet {
        let revision = Revision::new(revision);
        let time = Timestamp::new(time);
        let after = Image {
            value: Some(Value::new(vec![0; 1000]).unwrap()),
            version: Version::new(1),
            create_revision: revision,
            mod_revision: revision,
            lease: LeaseId::NONE,
        };
        let change = Change {
            key: Key::try_from("k").unwrap(),
            before: None,
            after: Some(after),
            terms: None,
        };
        let shard = ShardId::new(0);
        let cause = Cause::Transaction { caller: Caller::LOCAL };
        ChangeSet { shard, revision, time, cause, changes: vec![change] }
    }

    fn log(ms: u64, bytes: u64) -> ChangeLog {
        let mut log = ChangeLog::default();
        log.retain(Retention { ms, bytes }, Revision::default(), Timestamp::default());
        log
    }

    #[test]
    fn change_log_evicts_the_oldest_changes_at_its_size_limit() {
        let mut log = log(u64::MAX, 1 << 20);
        for revision in 1..=3000 {
            log.record(&set(revision, revision), Owner::ADMIN, Timestamp::new(revision));
            let status = log.status();
            assert!(status.bytes <= 1 << 20);
            assert!(revision < 900 || status.bytes > (1 << 20) * 9 / 10, "{status:?}");
            assert!(status.horizon < Revision::new(revision));
        }
        let status = log.status();
        assert_eq!(status.horizon_time.get(), status.horizon.get());
        assert!(log.parts.len() <= 2 * CHANGE_LOG_PARTS as usize);
    }

    #[test]
    fn change_log_expires_by_age_even_when_idle() {
        let mut log = log(1000, u64::MAX);
        for revision in 1..=5000 {
            log.record(&set(revision, revision), Owner::ADMIN, Timestamp::new(revision));
        }
        assert!((3990..=4000).contains(&log.horizon().get()), "{:?}", log.horizon());
        log.compact(Timestamp::new(6001));
        assert_eq!((log.horizon(), log.status().bytes), (Revision::new(5000), 0));
    }

    #[test]
    fn hold_outlasts_the_retention_up_to_a_limit() {
        let mut log = log(u64::MAX, 1 << 20);
        log.hold(Revision::default(), Timestamp::default());
        let mut large = set(0, 0);
        large.changes = vec![large.changes[0].clone(); 4_000];
        let bytes = large.bytes() as u64;
        let limit = CHANGE_LOG_HOLD_BYTES_MAX + (1 << 20);
        for revision in 1..2 * limit / bytes {
            large.revision = Revision::new(revision);
            log.record(&large, Owner::ADMIN, Timestamp::default());
            assert!(log.status().bytes <= limit);
            assert_eq!(log.horizon() == Revision::default(), revision * bytes <= limit);
        }
    }

    #[test]
    fn metered_changes_have_their_own_size_limit() {
        let mut log = log(u64::MAX, 1 << 16);
        let tenant = Owner::new(7);
        log.set_budgets(&[(tenant, NonZeroU32::MAX)].into(), Timestamp::default());
        let limit = METERED_CHANGES_FACTOR << 16;
        for revision in 1..=3000 {
            let set = set(revision, 0);
            log.record(&set, tenant, Timestamp::default());
            assert!(log.status().bytes <= limit);
            assert_eq!(log.horizon().get() == 0, revision * set.bytes() as u64 <= limit);
        }
    }

    #[test]
    fn reenabled_change_log_starts_at_the_current_revision() {
        let mut log = log(1000, 1000);
        let off = Retention { ms: 0, bytes: 1 };
        let on = Retention::default();
        log.retain(off, Revision::new(7), Timestamp::new(7));
        assert!(!log.is_on());
        log.retain(on, Revision::new(9), Timestamp::new(9));
        assert_eq!((log.is_on(), log.horizon()), (true, Revision::new(9)));
        log.record(&set(10, 10), Owner::ADMIN, Timestamp::new(10));
        log.retain(Retention { ms: 5, ..on }, Revision::new(10), Timestamp::new(10));
        assert_eq!(
            log.horizon(),
            Revision::new(9),
            "changing the retention does not itself compact"
        );
    }
}
