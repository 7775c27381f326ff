//! [`Internal`]: a record that a shard keeps for itself, such as a timer or an idempotency key.
//!
//! ```text
//! record   kind, body, tag hash            -> owner, due time, payload
//! index    kind, due time, body, tag hash  -> nothing                       derived
//! usage    kind, owner (or none: all)      -> number of records and bytes   derived
//! ```
//!
//! Internal records are stored in the key table, so they use no memory and are part of snapshots,
//! the change log and backups. Guarantees that the derived records match them. Derived records are
//! local to a shard: a restore rebuilds them, for any number of shards. Out of scope: the key
//! layout (`key/internal.rs`) and the payloads.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::ids::{LeaseId, Owner, Revision, Timestamp};
use crate::key::{DUE_INDEX, INTERNAL_PREFIX, Key, KeyRange, Kind, USAGE, Value};
use crate::state::quota::Amount;
use crate::state::shard::State;
use crate::view::{HostError, Record, View};

const READING: &str = "reading an internal record";

/// The time under which failed timers are indexed, so that they can be found but are never due.
pub(super) const FAILED: Timestamp = Timestamp::new(u64::MAX);

/// The value of an internal record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Internal {
    /// The principal whose share the record counts against.
    pub owner: Owner,
    /// The entry time from which [`Internal::due`] returns the record, if any.
    pub due: Option<Timestamp>,
    /// True if the record is also indexed as failed, although it remains due.
    pub is_failing: bool,
    /// The feature's data, at least 32 bytes shorter than the largest value.
    pub payload: Bytes,
}

impl Internal {
    /// Creates a record that is not failing.
    pub fn new(owner: Owner, due: Option<Timestamp>, payload: Bytes) -> Self {
        Self { owner, due, is_failing: false, payload }
    }

    /// Encodes the record.
    pub fn to_value(&self) -> Value {
        Value::new(encode(self)).expect("each feature limits its payloads")
    }

    /// Decodes a stored value.
    pub fn of(value: &Value) -> Result<Internal, HostError> {
        decode(value.as_bytes()).map_err(|error| HostError::new(READING, error))
    }

    /// Reads and decodes a record.
    pub fn get(view: &(impl View + ?Sized), key: &Key) -> Result<Option<Internal>, HostError> {
        view.get(key)?.map(|record| Internal::of(&record.value)).transpose()
    }

    /// Returns up to `max` records that are due at or before `until`, earliest first. For
    /// timers, use [`crate::state::TimerQueue`].
    pub fn due(
        view: &(impl View + ?Sized),
        kind: Kind,
        until: Timestamp,
        max: usize,
    ) -> Result<Vec<(Timestamp, Key)>, HostError> {
        let mut found = vec![];
        // A scan sorts the memtables. Shards that do not use the feature must not pay for that.
        if max == 0 || Internal::usage(view, kind, None)?.keys == 0 {
            return Ok(found);
        }
        let index = index_prefix(kind, Owner::ADMIN);
        let end = KeyRange::prefix([&index[..], &until.get().to_be_bytes()].concat()).end;
        let range = KeyRange { start: index.into(), end };
        view.scan(&range, false, &mut |entry, _| {
            let parts = entry[range.start.len()..].split_first_chunk();
            let (due, rest) = parts.expect("an index entry has a due time");
            let key = Key::new([INTERNAL_PREFIX, &[kind as u8], rest].concat());
            let key = key.expect("a key is shorter than its index entry");
            found.push((Timestamp::new(u64::from_be_bytes(*due)), key));
            found.len() < max
        })?;
        Ok(found)
    }

    /// Returns the number and size of the records of `owner`, or of all owners.
    pub fn usage(
        view: &(impl View + ?Sized),
        kind: Kind,
        owner: Option<Owner>,
    ) -> Result<Amount, HostError> {
        let Some(record) = view.get(&usage_key(kind, owner))? else { return Ok(Amount::default()) };
        decode(record.value.as_bytes()).map_err(|error| HostError::new(READING, error))
    }

    /// True while a restore is loading the shard. Internal records must not change until the
    /// restore has verified them, even if they are due.
    pub fn is_restoring(view: &(impl View + ?Sized)) -> Result<bool, HostError> {
        Ok(view.get(&restoring_key())?.is_some())
    }

    /// Sets the result of [`Internal::is_restoring`].
    pub(crate) fn set_restoring<S: State>(state: &mut S, is_on: bool) -> Result<(), HostError> {
        if Internal::is_restoring(state)? != is_on {
            put_derived(state, &restoring_key(), is_on.then(Bytes::new), state.header().revision);
        }
        Ok(())
    }

    /// Updates the derived records for a write that changes the value of `key` at `revision`.
    pub(crate) fn derive<S: State>(
        state: &mut S,
        key: &Key,
        (before, after): (Option<&Value>, Option<&Value>),
        revision: Revision,
    ) -> Result<(), HostError> {
        let (kind, _) = key.internal_parts().ok_or_else(|| HostError::new(READING, "bad key"))?;
        let mut write = |value: &Value, is_added: bool| {
            let Internal { owner, due, is_failing, .. } = Internal::of(value)?;
            for due in due.into_iter().chain(is_failing.then_some(FAILED)) {
                put_derived(
                    state,
                    &index_key(kind, owner, key, due)?,
                    is_added.then(Bytes::new),
                    revision,
                );
            }
            let change = if is_added { Amount::plus } else { Amount::minus };
            for owner in [Some(owner), None] {
                let used = Internal::usage(state, kind, owner)?;
                let used = change(used, Amount::of(key.as_bytes(), Some(value)));
                let used = (used.keys > 0).then(|| encode(&used));
                put_derived(state, &usage_key(kind, owner), used, revision);
            }
            Ok(())
        };
        before.map_or(Ok(()), |value| write(value, false))?;
        after.map_or(Ok(()), |value| write(value, true))
    }
}

/// Stores or removes a derived record.
pub(crate) fn put_derived<S: State>(
    state: &mut S,
    key: &Key,
    value: Option<Bytes>,
    revision: Revision,
) {
    let Some(value) = value else { return state.remove(key) };
    let value = Value::new(value).expect("derived values are short");
    state.set(key, Record::written(None, value, revision, LeaseId::NONE));
}

/// Returns the start of the index entries of `owner`. Timers are indexed per owner, so that one
/// owner's backlog does not hide the timers of others. Their keys leave space for the owner.
pub(super) fn index_prefix(kind: Kind, owner: Owner) -> Vec<u8> {
    let owner = (kind == Kind::Timer).then(|| owner.get().to_be_bytes());
    [INTERNAL_PREFIX, &[DUE_INDEX, kind as u8], owner.as_slice().as_flattened()].concat()
}

fn index_key(kind: Kind, owner: Owner, key: &Key, due: Timestamp) -> Result<Key, HostError> {
    let due = due.get().to_be_bytes();
    let rest = &key.as_bytes()[INTERNAL_PREFIX.len() + 1..];
    Key::new([&index_prefix(kind, owner)[..], &due, rest].concat())
        .map_err(|error| HostError::new(READING, error))
}

fn restoring_key() -> Key {
    Key::new([INTERNAL_PREFIX, &[USAGE]].concat()).expect("the key is short")
}

pub(super) fn usage_key(kind: Kind, owner: Option<Owner>) -> Key {
    let owner = owner.map(|owner| owner.get().to_be_bytes());
    let key = [INTERNAL_PREFIX, &[USAGE, kind as u8], owner.as_slice().as_flattened()].concat();
    Key::new(key).expect("the key is short")
}
