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
//! Out of scope: rejecting writes (`apply/quotas.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::ShardId;
use crate::key::{Key, KeyRange, Pattern, Value};
use crate::limits::{QUOTA_COUNT_BYTES_MAX, QUOTA_COUNT_KEYS_MAX};
use crate::placement::{ShardRouter, TABLE_PREFIX, row_tag, rows_with_tag};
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

/// A view whose scans include hidden records.
struct Stored<'a>(&'a dyn View);

impl View for Stored<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.0.get(key)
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

    /// Counts the next batch of keys and returns the updated quota.
    pub(crate) fn count_next(&self, view: &dyn View) -> Result<Quota, HostError> {
        let Some(start) = self.cursor.clone() else { return Ok(self.clone()) };
        let (found, cursor) = self.count_page(view, start, &|_| true)?;
        Ok(Quota { used: self.used.plus(found), cursor, ..self.clone() })
    }

    /// Like [`Self::count_next`], for the usage under the next layout.
    pub(crate) fn count_next_layout(&self, view: &dyn View) -> Result<Quota, HostError> {
        let mut quota = self.clone();
        if let Some(next) = &mut quota.next
            && let Some(start) = next.cursor.clone()
        {
            let (found, cursor) = self.count_page(&Stored(view), start, &|it| next.keys.has(it))?;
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
    ) -> Result<(Amount, Option<Bytes>), HostError> {
        let mut found = Amount::default();
        let mut cursor = None;
        let mut visited = 0;
        self.scan(view, start, &mut |key, value| {
            visited += 1;
            if visited <= QUOTA_COUNT_KEYS_MAX && found.bytes < QUOTA_COUNT_BYTES_MAX {
                found = found.plus(Amount::of(key, value.filter(|_| is_counted(key))));
            } else {
                cursor = Some(Bytes::copy_from_slice(key));
            }
            cursor.is_none()
        })?;
        Ok((found, cursor))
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

    /// Updates quota usage for a write, given the key's old and new values.
    pub(crate) fn record(&mut self, key: &Key, before: Option<&Value>, after: Option<&Value>) {
        self.add(key.as_bytes(), before, after, true);
    }

    /// Like [`Self::record`], for a key that the shard does not own yet.
    pub(crate) fn record_hidden(
        &mut self,
        key: &Key,
        before: Option<&Value>,
        after: Option<&Value>,
    ) {
        self.add(key.as_bytes(), before, after, false);
    }

    fn add(&mut self, key: &[u8], before: Option<&Value>, after: Option<&Value>, is_owned: bool) {
        let before = Amount::of(key, before);
        let after = Amount::of(key, after);
        if before == after {
            return;
        }
        for mut quota in self.over(key).into_iter().cloned().collect::<Vec<_>>() {
            if is_owned && quota.has_counted(key) {
                quota.used = quota.used.plus(after).minus(before);
            }
            if let Some(next) = &mut quota.next
                && next.cursor.as_ref().is_none_or(|cursor| key < &cursor[..])
                && next.keys.has(key)
            {
                next.used = next.used.plus(after).minus(before);
            }
            self.set(quota);
        }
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
            quota.scan(view, Bytes::new(), &mut |key, value| {
                let is_counted = quota.has_counted(key);
                found = found.plus(Amount::of(key, value.filter(|_| is_counted)));
                is_counted && continues()
            })?;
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
