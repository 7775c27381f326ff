//! [`World`]: the records of a shard, and the writes of the call that runs on it.
//!
//! Guarantees the same versions and revisions as the state machine; `tests/state_machine.rs` checks
//! this.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use aspen_tables::layout::is_copy;
use aspen_tables::scans::Scans;

use super::limits::{PAGE_BYTES, PAGE_ENTRIES_MAX, WRITES_BYTES_MAX, WRITES_MAX};
use crate::prefix::prefix_end;
use crate::record::{Item, Page, Versioned};

/// The writes of a call; `None` is a delete.
pub(super) type Writes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The prefix of the records that hold TTLs and timers; see `docs/design/aspen-test.md`.
const RESERVED: [u8; 12] = [0xff; 12];

/// The shard, and the call that runs on it.
#[derive(Default)]
pub(super) struct World {
    pub records: BTreeMap<Vec<u8>, Versioned>,
    /// Calls may use keys of any tag.
    pub is_cross_shard: bool,
    /// The first key used by the running call. All other keys must have the same tag.
    pub first_key: Option<Vec<u8>>,
    /// Writes of the running call.
    pub writes: Writes,
    /// The number of those writes, without the records of TTLs.
    pub written_keys: usize,
    /// The size of their keys and values, in bytes.
    pub written_bytes: usize,
    /// The table iterators of the running call.
    pub scans: Scans,
    /// Number of host calls remaining until the simulated crash.
    pub host_calls_left: Option<u64>,
    pub revision: u64,
    pub time_ms: u64,
    pub seed: u64,
    /// Number of random draws by the running call.
    pub draws: u64,
    pub caller: [u8; 32],
    pub principal: Option<String>,
    pub roles: Vec<String>,
    pub log: Vec<String>,
    /// Fuel of the last call, if it ran the component.
    pub fuel: Option<u64>,
}

impl World {
    /// Applies the writes of a call at one new revision.
    pub(super) fn commit(&mut self, writes: Writes) {
        if writes.is_empty() {
            return;
        }
        self.writes = writes;
        for key in self.writes.keys().cloned().collect::<Vec<_>>() {
            match self.get(&key) {
                Some(record) => self.records.insert(key, record),
                None => self.records.remove(&key),
            };
        }
        self.writes.clear();
        self.revision += 1;
    }

    /// Records that the running call uses a key. Panics if its tag differs from that of earlier
    /// keys.
    pub(super) fn touch(&mut self, key: &[u8]) {
        if self.is_cross_shard || is_copy(key) {
            return;
        }
        let first = self.first_key.get_or_insert_with(|| key.to_vec());
        let (first_text, text) = (first.escape_ascii(), key.escape_ascii());
        assert!(
            tag(first) == tag(key),
            "key {text} has a different tag from {first_text}, so they may be on different \
             shards; use the same {{tag}} for both, or use Harness::cross_shard"
        );
    }

    /// Records that the running call scans a range. Panics if the range extends outside the call's
    /// tag, even if it is empty.
    pub(super) fn touch_range(&mut self, start: &[u8], end: Option<&[u8]>) {
        if self.is_cross_shard || end.is_some_and(|end| end <= start) {
            return;
        }
        let is_one_key = end.and_then(|end| end.strip_suffix(&[0])) == Some(start);
        let tag_end = braces(start).and_then(|inside| prefix_end(&start[..=inside.end]));
        let is_within_tag = end.zip(tag_end).is_some_and(|(end, tag_end)| *end <= *tag_end);
        assert!(
            is_one_key || is_within_tag,
            "scan from \"{}\" may include keys with a different tag; start the range with a \
             complete {{tag}}, or use Harness::cross_shard",
            start.escape_ascii()
        );
        self.touch(start);
    }

    /// Returns a key as the running call sees it.
    pub(super) fn get(&self, key: &[u8]) -> Option<Versioned> {
        let stored = self.records.get(key);
        let Some(write) = self.writes.get(key) else { return stored.cloned() };
        let value = write.clone()?;
        let mod_revision = self.revision + 1;
        let (version, create_revision) = match stored {
            Some(stored) => (stored.version + 1, stored.create_revision),
            None => (1, mod_revision),
        };
        Some(Versioned { value, version, create_revision, mod_revision })
    }

    /// Returns the keys of a range as the running call sees them.
    pub(super) fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Item> {
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        let bounds = (Bound::Included(start), end);
        let is_empty = matches!(end, Bound::Excluded(end) if end <= start);
        let mut keys = Vec::new();
        if !is_empty {
            keys.extend(self.records.range::<[u8], _>(bounds).map(|(key, _)| key.clone()));
            keys.extend(self.writes.range::<[u8], _>(bounds).map(|(key, _)| key.clone()));
            keys.retain(|key| !key.starts_with(&RESERVED));
            keys.sort();
            keys.dedup();
        }
        keys.into_iter().filter_map(|key| self.get(&key).map(|record| Item { key, record }))
    }

    /// Returns a page of a range, with the limits of a real scan.
    pub(super) fn scan(&self, start: &[u8], end: Option<&[u8]>, reverse: bool, limit: u32) -> Page {
        let limit = PAGE_ENTRIES_MAX.min(limit as usize);
        let mut range = self.range(start, end);
        let mut page = Page { items: vec![], more: false };
        let mut bytes = 0;
        while let Some(item) = if reverse { range.next_back() } else { range.next() } {
            if page.items.len() == limit || bytes > PAGE_BYTES {
                page.more = true;
                break;
            }
            bytes += item.key.len() + item.record.value.len();
            page.items.push(item);
        }
        page
    }

    /// Adds a write to the running call. Panics if this exceeds the write limits.
    pub(super) fn write(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        self.writes.remove(&ttl_key(key));
        self.discard_write(key);
        if let Some(bytes) = counted_bytes(key, value.as_deref()) {
            self.written_keys += 1;
            self.written_bytes += bytes;
        }
        self.writes.insert(key.to_vec(), value);

        let bytes = self.written_bytes;
        assert!(self.written_keys <= WRITES_MAX, "a call writes at most {WRITES_MAX} keys");
        assert!(bytes <= WRITES_BYTES_MAX, "a call writes at most {WRITES_BYTES_MAX} bytes");
    }

    /// Removes the running call's write to a key, if it has one.
    pub(super) fn discard_write(&mut self, key: &[u8]) {
        let Some(value) = self.writes.remove(key) else { return };
        if let Some(bytes) = counted_bytes(key, value.as_deref()) {
            self.written_keys -= 1;
            self.written_bytes -= bytes;
        }
    }
}

/// Returns the size of a write, or `None` if it does not count toward the limits.
fn counted_bytes(key: &[u8], value: Option<&[u8]>) -> Option<usize> {
    (!key.starts_with(&ttl_key(&[]))).then_some(key.len() + value.map_or(0, <[u8]>::len))
}

/// Returns the key of the record that holds a key's TTL.
pub(super) fn ttl_key(key: &[u8]) -> Vec<u8> {
    [&RESERVED[..], &[0], key].concat()
}

/// Returns the key of the record that holds a timer.
pub(super) fn timer_key(name: &[u8]) -> Vec<u8> {
    [&RESERVED[..], &[1], name].concat()
}

/// Returns the part of a key that decides its shard: the first braced part that is not empty, or
/// the whole key.
fn tag(key: &[u8]) -> &[u8] {
    braces(key).map_or(key, |inside| &key[inside])
}

/// Returns the byte range inside the key's first pair of braces, if any.
fn braces(key: &[u8]) -> Option<Range<usize>> {
    let start = key.iter().position(|byte| *byte == b'{')? + 1;
    let length = key[start..].iter().position(|byte| *byte == b'}')?;
    (length > 0).then_some(start..start + length)
}
