//! The change log of a shard: what every revision changed, and why.
//!
//! ```text
//! revision  time      cause                      changes: record before -> record after
//! 40        08:00:01  transaction of 5f1c...     a: 1 -> 2    b: - -> 7
//! 41        08:00:09  the end of a lease         b: 7 -> -
//! ```
//!
//! Guarantees one [`ChangeSet`] per revision, created by `apply` together with the writes so that
//! replicas agree. A change set contains enough information to redo or undo its revision, subject
//! to two size limits; see [`Image::value`] and [`Changes`]. Out of scope: retention
//! (`state/change_log.rs`) and storage (`aspen-store`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{
    Caller, ComponentHash, LeaseId, Owner, Revision, ShardId, Timestamp, TxnId, Version,
};
use crate::key::{Key, KeyRange, Value};
use crate::limits::{CHANGE_OVERHEAD_BYTES, CHANGE_SET_BYTES_MAX, VALUES_BEFORE_BYTES_MAX};
use crate::placement::ShardLayout;
use crate::view::Record;

/// The changes of one revision of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSet {
    pub shard: ShardId,
    /// The revision that the changes created.
    pub revision: Revision,
    /// The commit time, in entry time. A cross-shard transaction uses its decision time on every
    /// shard, so timestamps may decrease between revisions. The timestamps of changes to any one
    /// key never decrease.
    pub time: Timestamp,
    pub cause: Cause,
    /// The writes, in order. A key that was written twice appears twice.
    pub changes: Vec<Change>,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub key: Key,
    /// The previous record, or `None` if the key did not exist.
    pub before: Option<Image>,
    /// The new record, or `None` if the key was deleted.
    pub after: Option<Image>,
    /// The terms of the new record's lease or TTL, if it has one. Only a client with the `backup`
    /// permission receives them.
    pub terms: Option<LeaseTerms>,
}

/// The terms of a key's lease or TTL at the time of a write. A backup needs them, because the lease
/// may have ended by the time that the write is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTerms {
    /// The full time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The entry time at which the lease expires, unless it is renewed.
    pub due: Timestamp,
    pub owner: Owner,
}

/// The state of a record before or after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The value. In an after image, `None` means that only the TTL was renewed or removed. In a
    /// before image, it means that the total size of the revision's previous values exceeded
    /// [`VALUES_BEFORE_BYTES_MAX`]. Also `None` if the reader requested keys only.
    pub value: Option<Value>,
    pub version: Version,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub lease: LeaseId,
}

/// The cause of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A client's single-shard transaction or write.
    Transaction { caller: Caller },
    /// A function call whose arguments were not retained because they exceed
    /// [`crate::limits::CALL_ARGUMENTS_KEPT_MAX`] bytes.
    Call { caller: Caller, component: ComponentHash, function: String },
    /// A timer's call.
    Timer { name: Key, component: ComponentHash, function: String },
    /// Lease or TTL expiry.
    Expiry,
    /// A cross-shard transaction or call. Its change sets have the same id on all shards.
    CrossShard { txn: TxnId, caller: Caller, function: Option<(ComponentHash, String)> },
    /// A function call, with everything needed to replay it.
    CallWithArguments {
        caller: Caller,
        component: ComponentHash,
        function: String,
        key: Key,
        /// The arguments, encoded by [`crate::val::encode_vals`].
        args: Bytes,
    },
    /// The switch to another layout, which skips the revisions after `previous`. The change set has
    /// no changes, and watches do not deliver it.
    Reshard { previous: Revision, layout: ShardLayout },
}

/// Accumulates the changes of the revision being written.
///
/// Guarantees bounded memory. Previous values are omitted once they total more than
/// [`VALUES_BEFORE_BYTES_MAX`]. A change set above [`CHANGE_SET_BYTES_MAX`] is discarded entirely;
/// only revoking many leases with the maximum number of keys in one transaction reaches that size.
#[derive(Debug)]
pub struct Changes {
    list: Vec<Change>,
    bytes: usize,
    bytes_before: usize,
}

impl ChangeSet {
    /// Returns the size that counts toward retention: the keys and values, plus a fixed overhead
    /// per change.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(Change::bytes).sum::<usize>() + CHANGE_OVERHEAD_BYTES
    }

    /// Returns the revision of the change set before this one.
    pub fn previous(&self) -> Revision {
        match self.cause {
            Cause::Reshard { previous, .. } => previous,
            _ => Revision::new(self.revision.get().saturating_sub(1)),
        }
    }

    /// Returns the layout that begins with this change set, if any.
    pub fn layout(&self) -> Option<ShardLayout> {
        if let Cause::Reshard { layout, .. } = self.cause { Some(layout) } else { None }
    }

    /// Returns the changes within `range`, if any.
    pub fn within(&self, range: &KeyRange) -> Option<ChangeSet> {
        let is_inside = |change: &&Change| range.contains(change.key.as_bytes());
        let changes: Vec<Change> = self.changes.iter().filter(is_inside).cloned().collect();
        let Self { shard, revision, time, ref cause, .. } = *self;
        (!changes.is_empty()).then(|| ChangeSet {
            shard,
            revision,
            time,
            cause: cause.clone(),
            changes,
        })
    }
}

impl Change {
    fn bytes(&self) -> usize {
        let value = |image: &Option<Image>| image.as_ref().map_or(0, Image::bytes);
        self.key.as_bytes().len() + value(&self.before) + value(&self.after) + CHANGE_OVERHEAD_BYTES
    }
}

impl Image {
    /// Returns the whole record, if the image has the value.
    pub fn record(&self) -> Option<Record> {
        let Self { ref value, version, create_revision, mod_revision, lease } = *self;
        let value = value.clone()?;
        Some(Record { value, version, create_revision, mod_revision, lease })
    }

    fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.as_bytes().len())
    }
}

impl From<&Record> for Image {
    fn from(record: &Record) -> Image {
        record.clone().into()
    }
}

impl From<Record> for Image {
    fn from(record: Record) -> Image {
        let Record { value, version, create_revision, mod_revision, lease } = record;
        Image { value: Some(value), version, create_revision, mod_revision, lease }
    }
}

impl Changes {
    /// Collects changes in `list`, which must be empty.
    pub fn new(list: Vec<Change>) -> Self {
        debug_assert!(list.is_empty());
        Self { list, bytes: 0, bytes_before: 0 }
    }

    /// Records a change to a key.
    pub fn add(
        &mut self,
        key: &Key,
        before: Option<Record>,
        after: Option<Image>,
        terms: Option<LeaseTerms>,
    ) {
        let before = before.map(Image::from);
        let had_capacity = self.bytes_before <= VALUES_BEFORE_BYTES_MAX;
        self.bytes_before += before.as_ref().map_or(0, Image::bytes);
        let after_bytes = after.as_ref().map_or(0, Image::bytes);
        self.bytes += key.as_bytes().len() + after_bytes + CHANGE_OVERHEAD_BYTES;
        if self.bytes > CHANGE_SET_BYTES_MAX {
            self.list = vec![];
            return;
        }
        self.list.push(Change { key: key.clone(), before, after, terms });
        if self.bytes_before > VALUES_BEFORE_BYTES_MAX {
            // When the limit is first exceeded, drop the previous values of all changes. After
            // that, only the newest change has a previous value to drop.
            let without = if had_capacity { 0 } else { self.list.len() - 1 };
            let images =
                self.list[without..].iter_mut().filter_map(|change| change.before.as_mut());
            images.for_each(|image| image.value = None);
        }
    }

    /// Returns the changes; `None` if they were too large to be kept.
    pub fn into_kept(self) -> Option<Vec<Change>> {
        (self.bytes <= CHANGE_SET_BYTES_MAX).then_some(self.list)
    }
}
