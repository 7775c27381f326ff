//! The change log of a shard: what every revision changed, and why.
//!
//! ```text
//! revision  time      cause                      changes: record before -> record after
//! 40        08:00:01  transaction of 5f1c...     a: 1 -> 2    b: - -> 7
//! 41        08:00:09  the end of a lease         b: 7 -> -
//! ```
//!
//! Promises that each revision of a shard has one [`ChangeSet`], made by `apply` together with the writes, so
//! that replicas agree; and that a change set leads from the state before to the state after, and back. The
//! two exceptions are bounds: see [`Image::value`] and [`Changes`]. Leaves out how long change sets are kept
//! (`state/change_log.rs`) and where (`aspen-store`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{
    Caller, ComponentHash, LeaseId, Name, Revision, ShardId, Timestamp, TxnId, Version,
};
use crate::key::{Key, KeyRange, Value};
use crate::limits::{CHANGE_OVERHEAD_BYTES, CHANGE_SET_BYTES_MAX, VALUES_BEFORE_BYTES_MAX};
use crate::view::Record;

/// The changes of one revision of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSet {
    pub shard: ShardId,
    /// The revision that the changes made.
    pub revision: Revision,
    /// The commit time: entry time. A transaction across shards has one on all of them, that of its decision, so
    /// these times may fall from one revision to the next. The times of one key do not.
    pub time: Timestamp,
    pub cause: Cause,
    /// The writes, in their order. A key that was written twice is there twice.
    pub changes: Vec<Change>,
}

/// The change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub key: Key,
    /// The record before; `None`: the key did not exist.
    pub before: Option<Image>,
    /// The record after; `None`: the key was removed.
    pub after: Option<Image>,
}

/// A record as a change tells it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The value. `None` after a change: the change renewed or removed the time to live, and the value stayed.
    /// `None` before a change: the values before were larger than [`VALUES_BEFORE_BYTES_MAX`] together. `None`
    /// too if the reader asked for no values.
    pub value: Option<Value>,
    pub version: Version,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub lease: LeaseId,
}

/// The cause of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A transaction of a client on this shard, or a single write.
    Transaction { caller: Caller },
    /// A call of a function.
    /// Its arguments are not kept, for they have more than
    /// [`crate::limits::CALL_ARGUMENTS_KEPT_MAX`] bytes.
    Call { caller: Caller, component: ComponentHash, function: String },
    /// A call that the shard made by itself.
    Schedule { name: Name, component: ComponentHash, function: String },
    /// The end of leases and of times to live.
    Expiry,
    /// A transaction, or a call, across shards: the change sets of all its shards name it.
    Across { txn: TxnId },
    /// A call of a function, with all that it takes to make the call again.
    CallWithArguments {
        caller: Caller,
        component: ComponentHash,
        function: String,
        key: Key,
        /// As [`crate::val::encode_vals`] writes them.
        args: Bytes,
    },
}

/// The changes of a revision while it is written.
///
/// Promises bounded memory. Values before the changes are left out when they become larger than
/// [`VALUES_BEFORE_BYTES_MAX`] together. Of changes above [`CHANGE_SET_BYTES_MAX`] nothing is kept: only the end of
/// many full leases in one transaction is as large.
#[derive(Debug, Default)]
pub struct Changes {
    list: Vec<Change>,
    bytes: usize,
    bytes_before: usize,
}

impl ChangeSet {
    /// Returns the bytes that the change set counts for: keys, values, and an overhead for each change.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(Change::bytes).sum::<usize>() + CHANGE_OVERHEAD_BYTES
    }

    /// Returns the part of the change set that is about keys of `range`, if any is.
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
        let Record { ref value, version, create_revision, mod_revision, lease } = *record;
        Image { value: Some(value.clone()), version, create_revision, mod_revision, lease }
    }
}

impl Changes {
    /// Adds the change of a key.
    pub fn add(&mut self, key: &Key, before: Option<&Record>, after: Option<Image>) {
        let before = before.map(Image::from);
        let had_room = self.bytes_before <= VALUES_BEFORE_BYTES_MAX;
        self.bytes_before += before.as_ref().map_or(0, Image::bytes);
        let after_bytes = after.as_ref().map_or(0, Image::bytes);
        self.bytes += key.as_bytes().len() + after_bytes + CHANGE_OVERHEAD_BYTES;
        if self.bytes > CHANGE_SET_BYTES_MAX {
            self.list = vec![];
            return;
        }
        // Most commits have one or two changes, and stay in memory until a flush. `push` would take room for four.
        if self.list.len() < 2 {
            self.list.reserve_exact(1);
        }
        self.list.push(Change { key: key.clone(), before, after });
        if self.bytes_before > VALUES_BEFORE_BYTES_MAX {
            // Those before the last one are without values already, unless it is the first too much.
            let without = if had_room { 0 } else { self.list.len() - 1 };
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
