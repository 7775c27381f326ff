//! [`Quotas`]: per-prefix limits on stored keys and bytes, with exact usage accounting.
//!
//! ```text
//! a/1  a/2  a/3 | a/4  a/5    A new quota counts existing keys in order, thousands per entry.
//!    counted    |  not yet    Writes behind the cursor adjust the count; it finds the rest.
//! ```
//!
//! A prefix that contains a complete tag maps to one shard, which gets the full limit. The limit
//! for any other prefix is split evenly among all shards, because shards do not know each other's
//! usage. Every shard has all quotas of the catalog, so none has to move in a reshard. They are
//! held in memory; [`Quotas::take_changes`] returns the changes to persist.
//!
//! During a reshard, a quota also counts the keys that the shard will own ([`NextUsage`]), so that
//! it is enforced without interruption.
//!
//! A quota on a whole tag, `{TAG}*` or `{TAG}/*`, also covers the rows with that tag in all tables.
//!
//! A migration copies each row to a shadow, and can no longer be refused when it moves the shadows
//! into place. A quota that covers a row but not its shadow therefore counts the larger of the two.
//!
//! Out of scope: rejecting writes (`apply/quotas.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::ShardId;
use crate::key::{Key, KeyRange, Pattern, Value};
use crate::limits::{QUOTA_COUNT_BYTES_MAX, QUOTA_COUNT_KEYS_MAX};
use crate::placement::{
    ShardRouter, TABLE_PREFIX, row_of_shadow, row_tag, rows_with_tag, shadow_of_row,
};
use crate::refusal::QuotaUnit;
use crate::state::reshard::Ownership;
use crate::view::{Components, HostError, Record, View};

/// An amount of stored data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub keys: u64,
    /// The total size of the keys and values, in bytes.
    pub bytes: u64,
}

/// The limits of a quota; `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLimit {
    pub keys: Option<u64>,
    /// The maximum total size of the keys and values, in bytes.
    pub bytes: Option<u64>,
}

/// A quota's state on one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub prefix: Pattern,
    /// The total limit across all shards.
    pub limit: QuotaLimit,
    /// This shard's usage, counting only keys before `cursor`.
    pub used: Amount,
    /// The first key that has not been counted yet, or `None` once all keys have been counted.
    pub cursor: Option<Bytes>,
    /// The usage after the reshard that is in progress, if the quota will apply to this shard.
    pub next: Option<NextUsage>,
}

/// A quota's usage under the next layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextUsage {
    keys: Ownership,
    used: Amount,
    cursor: Option<Bytes>,
}

/// The keys and bytes that one log entry has scanned in order to count quotas.
#[derive(Default)]
pub(crate) struct CountWork(Amount);

/// The start of a quota's scan is charged as this many keys, so an entry counts at most 128 quotas.
const KEYS_PER_SEEK: u64 = QUOTA_COUNT_KEYS_MAX / 128;

impl CountWork {
    /// Returns true if the entry may start another batch.
    pub(crate) fn is_within_limits(&self) -> bool {
        self.0.keys < QUOTA_COUNT_KEYS_MAX && self.0.bytes < QUOTA_COUNT_BYTES_MAX
    }
}

/// The effect of one write on the usage of one quota.
pub(crate) struct UsageChange<'a> {
    pub quota: &'a Quota,
    /// The key that the usage is counted for: the written key, or the row of a written shadow.
    key: Key,
    pub before: Amount,
    pub after: Amount,
}

/// A write to a key: its old and its new value.
pub(crate) type Replacement<'a> = (Option<&'a Value>, Option<&'a Value>);

/// Whether a shard owns a key, or stores it only for a reshard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Visibility {
    Owned,
    Hidden,
}

/// A view that includes hidden records.
struct Stored<'a>(&'a dyn View);

impl View for Stored<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        let mut found = None;
        let range = KeyRange::all().up_to(key, true).up_to(key, false);
        self.0.scan_stored(&range, false, &mut |_, record| {
            found = Some(record);
            false
        })?;
        Ok(found)
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.0.scan_stored(range, reverse, visit)
    }

    fn components(&self) -> &dyn Components {
        self.0.components()
    }
}

impl NextUsage {
    fn new(keys: Ownership) -> Self {
        Self { keys, used: Amount::default(), cursor: Some(Bytes::new()) }
    }
}

/// The quotas of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    by_prefix: BTreeMap<Bytes, Quota>,
    /// The total length of the prefixes.
    prefix_bytes: usize,
    /// The prefixes of the quotas whose initial usage is still being computed.
    uncounted: BTreeSet<Bytes>,
    changed: BTreeSet<Bytes>,
}

impl Amount {
    /// Returns the quota usage of a key with this value, or zero if `value` is `None`.
    pub fn of(key: &[u8], value: Option<&Value>) -> Amount {
        let bytes = |value: &Value| (key.len() + value.as_bytes().len()) as u64;
        Amount { keys: value.is_some().into(), bytes: value.map_or(0, bytes) }
    }

    /// Returns the usage of a row, which is at least what it will be once its shadow replaces it.
    fn of_row(key: &[u8], row: Option<&Value>, shadow: Option<&Value>) -> Amount {
        Amount::of(key, row).at_least(Amount::of(key, row.and(shadow)))
    }

    /// Returns the sum.
    pub fn plus(self, other: Amount) -> Amount {
        self.combine(other, u64::saturating_add)
    }

    /// Subtracts `other`, saturating at 0.
    pub fn minus(self, other: Amount) -> Amount {
        self.combine(other, u64::saturating_sub)
    }

    /// Returns the field-wise maximum of the two amounts.
    pub fn at_least(self, other: Amount) -> Amount {
        self.combine(other, u64::max)
    }

    fn combine(self, other: Amount, by: fn(u64, u64) -> u64) -> Amount {
        Amount { keys: by(self.keys, other.keys), bytes: by(self.bytes, other.bytes) }
    }
}

impl Quota {
    /// Creates a quota that has counted none of the keys `own`. `next` is set during a reshard.
    pub fn new(
        prefix: &Pattern,
        limit: QuotaLimit,
        own: Ownership,
        next: Option<Ownership>,
    ) -> Self {
        let range = prefix.prefix_range();
        let next = next.filter(|keys| keys.overlaps(&range)).map(NextUsage::new);
        let cursor = own.overlaps(&range).then(Bytes::new);
        Self { prefix: prefix.to_prefix(), limit, used: Amount::default(), cursor, next }
    }

    /// Returns a shard's share of the limit. The shares add up to the limit.
    pub fn share(&self, router: ShardRouter, shard: ShardId) -> QuotaLimit {
        if router.range_shard(&self.prefix.prefix_range()).is_some() {
            return self.limit;
        }
        let shards = u64::from(router.shards());
        let shard = u64::from(shard.get());
        let share = |limit: u64| limit / shards + u64::from(shard < limit % shards);
        QuotaLimit { keys: self.limit.keys.map(share), bytes: self.limit.bytes.map(share) }
    }

    /// Returns the unit, the usage and the share if a reshard would leave this shard with more than
    /// its share of a limit. The other shards could still fill theirs, and so exceed the limit.
    pub fn next_excess(&self) -> Option<(QuotaUnit, u64, u64)> {
        let NextUsage { keys: Ownership { router, shard }, used, .. } = *self.next.as_ref()?;
        if !router.has(shard) || router.range_shard(&self.prefix.prefix_range()).is_some() {
            return None;
        }
        let share = self.share(router, shard);
        let units = [
            (QuotaUnit::Keys, used.keys, self.limit.keys, share.keys),
            (QuotaUnit::Bytes, used.bytes, self.limit.bytes, share.bytes),
        ];
        for (unit, used, limit, share) in units {
            // Under a limit of 0, no shard has anything to fill.
            if let Some(share) = share
                && used > share
                && limit != Some(0)
            {
                return Some((unit, used, share));
            }
        }
        None
    }

    /// Counts the next batch of keys and returns the updated quota.
    pub(crate) fn count_next(
        &self,
        view: &dyn View,
        work: &mut CountWork,
    ) -> Result<Quota, HostError> {
        let Some(start) = self.cursor.clone() else { return Ok(self.clone()) };
        let (found, cursor) = self.count_page(view, start, &|_| true, work)?;
        Ok(Quota { used: self.used.plus(found), cursor, ..self.clone() })
    }

    /// Like [`Self::count_next`], for the usage under the next layout.
    pub(crate) fn count_next_layout(
        &self,
        view: &dyn View,
        work: &mut CountWork,
    ) -> Result<Quota, HostError> {
        let mut quota = self.clone();
        if let Some(next) = &mut quota.next
            && let Some(start) = next.cursor.clone()
        {
            let is_counted = |key: &[u8]| next.keys.has(key);
            let (found, cursor) = self.count_page(&Stored(view), start, &is_counted, work)?;
            (next.used, next.cursor) = (next.used.plus(found), cursor);
        }
        Ok(quota)
    }

    /// Returns the usage of one batch of keys from `start`, and where the next batch starts.
    fn count_page(
        &self,
        view: &dyn View,
        start: Bytes,
        is_counted: &dyn Fn(&[u8]) -> bool,
        work: &mut CountWork,
    ) -> Result<(Amount, Option<Bytes>), HostError> {
        let mut found = Amount::default();
        let mut cursor = None;
        let mut visited = 0;
        let mut rows = vec![];
        self.scan(view, start, &mut |key, value| {
            visited += 1;
            if visited <= QUOTA_COUNT_KEYS_MAX && found.bytes < QUOTA_COUNT_BYTES_MAX {
                let amount = Amount::of(key, value.filter(|_| is_counted(key)));
                found = found.plus(amount);
                if amount.keys > 0
                    && let Some(shadow) = shadow_of_row(key).filter(|shadow| !self.has(shadow))
                {
                    rows.push((shadow, amount));
                }
            } else {
                cursor = Some(Bytes::copy_from_slice(key));
            }
            cursor.is_none()
        })?;

        // Add the bytes by which the shadows exceed their rows; see `Amount::of_row`.
        for (shadow, row) in rows {
            let value = view.get(&shadow)?.map(|record| record.value);
            found = found.plus(Amount::of(shadow.as_bytes(), value.as_ref()).minus(row));
        }
        work.0 = work.0.plus(Amount { keys: visited + KEYS_PER_SEEK, bytes: found.bytes });
        Ok((found, cursor))
    }

    /// Returns true if the quota's prefix contains a key.
    fn has(&self, key: &Key) -> bool {
        key.as_bytes().starts_with(self.prefix.begin())
    }

    /// Visits the keys from `start` that the quota covers, in order, until `visit` returns false.
    /// Also visits one key per table without its value, so that the caller can bound the work.
    fn scan(
        &self,
        view: &dyn View,
        start: Bytes,
        visit: &mut dyn FnMut(&[u8], Option<&Value>) -> bool,
    ) -> Result<(), HostError> {
        let remaining =
            |range: KeyRange| KeyRange { start: range.start.max(start.clone()), ..range };
        let mut tables = remaining(KeyRange::prefix(TABLE_PREFIX));
        let mut continues = true;
        while let Some(tag) = self.tag().filter(|_| continues && !tables.is_empty()) {
            let mut first = None;
            view.scan(&tables, false, &mut |key, _| {
                first = Some(key.to_vec());
                false
            })?;
            let Some(first) = first else { break };
            continues = visit(&first, None);
            tables.start = [&first[..], &[0]].concat().into();
            let Some((rows, end)) = rows_with_tag(&first, tag) else { continue };
            tables.start = end;
            for rows in rows.into_iter().map(remaining).filter(|it| !it.is_empty()) {
                if !continues {
                    break;
                }
                view.scan(&rows, false, &mut |key, record| {
                    continues = visit(key, Some(&record.value));
                    continues
                })?;
            }
        }
        if !continues {
            return Ok(());
        }
        let keys = remaining(self.prefix.prefix_range());
        view.scan(&keys, false, &mut |key, record| visit(key, Some(&record.value)))
    }

    /// Returns the tag, with its braces, if the quota is on a whole tag.
    fn tag(&self) -> Option<&[u8]> {
        let prefix = self.prefix.begin();
        let tag = prefix.strip_suffix(b"/").unwrap_or(prefix);
        (!tag.strip_prefix(b"{")?.strip_suffix(b"}")?.contains(&b'}')).then_some(tag)
    }

    fn has_counted(&self, key: &[u8]) -> bool {
        self.cursor.as_ref().is_none_or(|cursor| key < &cursor[..])
    }
}

impl Quotas {
    /// Returns true if the shard has no quota.
    pub fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    /// Returns the quota whose prefix is exactly `prefix`.
    pub fn get(&self, prefix: &[u8]) -> Option<&Quota> {
        self.by_prefix.get(prefix)
    }

    /// Returns all quotas, ordered by prefix.
    pub fn iter(&self) -> impl Iterator<Item = &Quota> {
        self.by_prefix.values()
    }

    /// Returns the quotas that apply to a key: by prefix, longest first, and then by tag.
    pub fn over(&self, key: &[u8]) -> Vec<&Quota> {
        let mut found = vec![];
        let mut upper = Bound::Included(key);
        let last = |upper| self.by_prefix.range::<[u8], _>((Bound::Unbounded, upper)).next_back();
        while let Some((prefix, quota)) = last(upper) {
            // Any remaining quota that matches the key must be a prefix of the bytes that the key
            // shares with this prefix.
            let common = prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
            upper = Bound::Included(&key[..common]);
            if common == prefix.len() {
                found.push(quota);
                upper = Bound::Excluded(&key[..common]);
            }
        }
        if let Some(tag) = row_tag(key) {
            found.extend(self.get(&[tag, b"/"].concat()).into_iter().chain(self.get(tag)));
        }
        found
    }

    /// Returns the first quota whose initial usage is still being computed.
    pub fn first_uncounted(&self) -> Option<&Quota> {
        self.get(self.uncounted.first()?)
    }

    /// Adds or replaces the quota for a prefix.
    pub(crate) fn set(&mut self, quota: Quota) {
        self.changed.insert(Bytes::copy_from_slice(quota.prefix.begin()));
        self.restore(quota);
    }

    /// Removes the quota of a prefix, if there is one.
    pub(crate) fn remove(&mut self, prefix: &[u8]) {
        self.uncounted.remove(prefix);
        if let Some((prefix, _)) = self.by_prefix.remove_entry(prefix) {
            self.prefix_bytes -= prefix.len();
            self.changed.insert(prefix);
        }
    }

    /// Returns how a write changes the usage of quotas. `read` returns the value of another key.
    pub(crate) fn changes(
        &self,
        key: &Key,
        (before, after): Replacement<'_>,
        read: &dyn Fn(&Key) -> Result<Option<Value>, HostError>,
    ) -> Result<Vec<UsageChange<'_>>, HostError> {
        let mut changes = vec![];
        let bytes = key.as_bytes();
        for quota in self.over(bytes) {
            let shadow = match shadow_of_row(bytes) {
                Some(shadow) if !quota.has(&shadow) => read(&shadow)?,
                _ => None,
            };
            let before = Amount::of_row(bytes, before, shadow.as_ref());
            let after = Amount::of_row(bytes, after, shadow.as_ref());
            changes.push(UsageChange { quota, key: key.clone(), before, after });
        }

        let Some(row_key) = row_of_shadow(bytes) else { return Ok(changes) };
        for quota in self.over(row_key.as_bytes()).into_iter().filter(|quota| !quota.has(key)) {
            let row = read(&row_key)?;
            let before = Amount::of_row(row_key.as_bytes(), row.as_ref(), before);
            let after = Amount::of_row(row_key.as_bytes(), row.as_ref(), after);
            changes.push(UsageChange { quota, key: row_key.clone(), before, after });
        }
        Ok(changes)
    }

    /// Returns the quotas whose usage a write changes, with their new usage.
    pub(crate) fn after_write(
        &self,
        view: &dyn View,
        key: &Key,
        values: Replacement<'_>,
        visibility: Visibility,
    ) -> Result<Vec<Quota>, HostError> {
        let is_owned = visibility == Visibility::Owned;
        let stored = Stored(view);
        let view: &dyn View = if is_owned { view } else { &stored };
        let changes = self.changes(key, values, &|key| Ok(view.get(key)?.map(|it| it.value)))?;

        let mut updated = vec![];
        for UsageChange { quota, key, before, after } in changes {
            if before == after {
                continue;
            }
            let key = key.as_bytes();
            let mut quota = quota.clone();
            if is_owned && quota.has_counted(key) {
                quota.used = quota.used.plus(after).minus(before);
            }
            if let Some(next) = &mut quota.next
                && next.cursor.as_ref().is_none_or(|cursor| key < &cursor[..])
                && next.keys.has(key)
            {
                next.used = next.used.plus(after).minus(before);
            }
            updated.push(quota);
        }
        Ok(updated)
    }

    /// Starts counting the keys that the shard will own after a reshard.
    pub(crate) fn begin_next_layout(&mut self, keys: Ownership) {
        for quota in Vec::from_iter(self.iter().cloned()) {
            let next = keys.overlaps(&quota.prefix.prefix_range()).then(|| NextUsage::new(keys));
            self.set(Quota { next, ..quota });
        }
    }

    /// Returns the first quota whose usage under the next layout is still being computed.
    pub fn first_uncounted_next(&self) -> Option<&Quota> {
        self.iter().find(|quota| quota.next.as_ref().is_some_and(|next| next.cursor.is_some()))
    }

    /// Adopts the usage under the next layout.
    pub(crate) fn switch_layout(&mut self) {
        for mut quota in Vec::from_iter(self.iter().cloned()) {
            (quota.used, quota.cursor) = match quota.next.take() {
                Some(next) => (next.used, next.cursor),
                // The quota's tag is on another shard.
                None => (Amount::default(), None),
            };
            self.set(quota);
        }
    }

    /// Discards the usage under the next layout.
    pub(crate) fn cancel_next_layout(&mut self) {
        for quota in Vec::from_iter(self.iter().cloned()) {
            self.set(Quota { next: None, ..quota });
        }
    }

    /// Recounts the usage of all quotas and returns the first quota whose recorded usage is wrong.
    /// Stops early if `continues` returns false.
    pub fn first_miscounted(
        &self,
        view: &dyn View,
        continues: &dyn Fn() -> bool,
    ) -> Result<Option<&Quota>, HostError> {
        for quota in self.iter() {
            let mut found = Amount::default();
            let mut cursor = Some(Bytes::new());
            while let Some(start) = cursor.filter(|start| quota.has_counted(start) && continues()) {
                let is_counted = |key: &[u8]| quota.has_counted(key);
                let work = &mut CountWork::default();
                let (page, next) = quota.count_page(view, start, &is_counted, work)?;
                found = found.plus(page);
                cursor = next;
            }
            if found != quota.used && continues() {
                return Ok(Some(quota));
            }
        }
        Ok(None)
    }

    /// Estimates the memory of the quotas, in bytes. The map's nodes are about half full, and it
    /// has each prefix twice.
    pub(crate) fn memory_bytes(&self) -> usize {
        2 * (self.by_prefix.len() * size_of::<(Bytes, Quota)>() + self.prefix_bytes)
    }

    /// Takes the pending changes by prefix; `None` marks a removed quota.
    pub fn take_changes(&mut self) -> Vec<(Bytes, Option<Quota>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|prefix| (prefix.clone(), self.get(&prefix).cloned())).collect()
    }

    /// Restores a stored quota.
    pub fn restore(&mut self, quota: Quota) {
        let prefix = Bytes::copy_from_slice(quota.prefix.begin());
        match quota.cursor {
            Some(_) => self.uncounted.insert(prefix.clone()),
            None => self.uncounted.remove(&prefix),
        };
        let length = prefix.len();
        if self.by_prefix.insert(prefix, quota).is_none() {
            self.prefix_bytes += length;
        }
    }
}
