//! A call's uncommitted writes, layered over its initial state.
//!
//! Guarantees that the call sees its writes with the versions that `apply` will assign. At most one
//! write per key remains, and none for a key that the call both created and deleted. Out of scope:
//! fuel and shard checks (`imports.rs`) and scans (`scan.rs`).

use std::collections::BTreeMap;

use aspen_core::function::GuestFault;
use aspen_core::ids::{LeaseId, Revision};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::limits::{CALL_WRITES_MAX, TXN_BYTES_MAX};
use aspen_core::placement::is_change_marker;
use aspen_core::transaction::{Expiry, WriteOp};
use aspen_core::view::{HostError, Record, View};

use super::call_stop::CallStop;

/// A pending write: a key and its value, or `None` to delete a stored key.
pub(super) type Write<'a> = (&'a Key, &'a Option<Value>);

/// The writes of one call.
pub(crate) struct Overlay {
    /// `None` marks the deletion of a stored key.
    writes: BTreeMap<Key, Option<Value>>,
    /// The TTLs of written keys, in milliseconds.
    ttls: BTreeMap<Key, u64>,
    bytes: usize,
    /// The number of change markers, which have a limit of their own.
    markers: usize,
    pub(super) revision: Revision,
}

impl Overlay {
    /// Creates an empty overlay whose writes get `revision`.
    pub(super) fn new(revision: Revision) -> Self {
        Self { writes: BTreeMap::new(), ttls: BTreeMap::new(), bytes: 0, markers: 0, revision }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns the record of a key as the call sees it.
    pub(super) fn get(&self, view: &dyn View, key: &Key) -> Result<Option<Record>, HostError> {
        match self.writes.get(key) {
            None => view.get(key),
            Some(None) => Ok(None),
            Some(Some(value)) => Ok(Some(self.record(view.get(key)?.as_ref(), value))),
        }
    }

    /// Like [`Self::get`], without the versions, for which a written key would be read again.
    pub(super) fn value(&self, view: &dyn View, key: &Key) -> Result<Option<Value>, HostError> {
        match self.writes.get(key) {
            None => Ok(view.get(key)?.map(|record| record.value)),
            Some(value) => Ok(value.clone()),
        }
    }

    /// Returns the record that results from writing `value` over the stored record `before`.
    pub(super) fn record(&self, before: Option<&Record>, value: &Value) -> Record {
        Record::written(before, value.clone(), self.revision, LeaseId::NONE)
    }

    /// Creates or replaces a key.
    pub(super) fn put(&mut self, key: Key, value: Value) -> Result<(), CallStop> {
        self.write(key, Some(value))
    }

    /// Removes a key. Returns true if the key existed from the call's point of view.
    pub(super) fn delete(&mut self, view: &dyn View, key: Key) -> Result<bool, CallStop> {
        let is_stored = view.get(&key)?.is_some();
        let existed = self.writes.get(&key).map_or(is_stored, Option::is_some);
        if is_stored {
            self.write(key, None)?;
        } else if let Some(write) = self.writes.remove(&key) {
            self.bytes -= size(&key, &write);
        }
        Ok(existed)
    }

    /// Creates or replaces a key with a TTL.
    pub(super) fn put_with_ttl(&mut self, key: Key, value: Value, ms: u64) -> Result<(), CallStop> {
        self.put(key.clone(), value)?;
        self.ttls.insert(key, ms);
        Ok(())
    }

    /// Sets or deletes a key without reading it.
    pub(super) fn write(&mut self, key: Key, value: Option<Value>) -> Result<(), CallStop> {
        self.ttls.remove(&key);
        self.bytes += size(&key, &value);
        if let Some(replaced) = self.writes.get(&key) {
            self.bytes -= size(&key, replaced);
        } else if is_change_marker(key.as_bytes()) {
            self.markers += 1;
        }
        self.writes.insert(key, value);
        if self.markers.max(self.writes.len() - self.markers) > CALL_WRITES_MAX
            || self.bytes > TXN_BYTES_MAX
        {
            return Err(GuestFault::TooManyWrites.into());
        }
        Ok(())
    }

    /// Returns the writes in the non-empty `range`, in ascending or descending key order.
    pub(super) fn writes_in(
        &self,
        range: &KeyRange,
        reverse: bool,
    ) -> Box<dyn Iterator<Item = Write<'_>> + '_> {
        let writes = self.writes.range::<[u8], _>(range.bounds());
        if reverse { Box::new(writes.rev()) } else { Box::new(writes) }
    }

    /// Removes the writes and returns them in key order.
    pub(crate) fn take_writes(&mut self) -> Vec<WriteOp> {
        let ttls = std::mem::take(&mut self.ttls);
        let write = |(key, value): (Key, _)| match value {
            Some(value) => {
                let expiry = ttls.get(&key).copied().map_or(Expiry::Never, Expiry::After);
                WriteOp::Set { key, value, expiry }
            }
            None => WriteOp::Delete { key },
        };
        self.bytes = 0;
        self.markers = 0;
        std::mem::take(&mut self.writes).into_iter().map(write).collect()
    }
}

fn size(key: &Key, value: &Option<Value>) -> usize {
    key.as_bytes().len() + value.as_ref().map_or(0, |value| value.as_bytes().len())
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::Version;
    use aspen_core::state::{Model, State};

    use super::*;

    fn key(text: &str) -> Key {
        Key::try_from(text).unwrap()
    }

    fn value(text: &str) -> Value {
        Value::try_from(text).unwrap()
    }

    #[test]
    fn created_and_deleted_key_leaves_no_write() {
        let mut model = Model::new();
        let record = Record {
            value: value("old"),
            version: Version::new(3),
            create_revision: Revision::new(2),
            mod_revision: Revision::new(2),
            lease: LeaseId::NONE,
        };
        model.set(&key("a"), record);
        let mut overlay = Overlay::new(Revision::new(9));
        overlay.put(key("b"), value("x")).unwrap();
        overlay.delete(&model, key("b")).unwrap();
        overlay.delete(&model, key("a")).unwrap();
        overlay.put(key("a"), value("y")).unwrap();
        let seen = overlay.get(&model, &key("a")).unwrap().unwrap();
        assert_eq!((seen.version.get(), seen.create_revision.get()), (4, 2));
        assert_eq!(overlay.bytes, 2);
        let write = WriteOp::set(key("a"), value("y"));
        assert_eq!(overlay.take_writes(), [write]);
    }

    #[test]
    fn writes_are_bounded_in_number_and_bytes() {
        let mut overlay = Overlay::new(Revision::new(1));
        for at in 0..CALL_WRITES_MAX {
            overlay.put(key(&at.to_string()), value("")).unwrap();
            // Change markers have a limit of their own.
            overlay.put(key(&format!("@table/item/log/{{a}}{at}")), value("")).unwrap();
        }
        assert!(overlay.put(key("0"), value("again")).is_ok());
        assert!(overlay.put(key("one more"), value("")).is_err());
        let mut overlay = Overlay::new(Revision::new(1));
        let large = Value::new(vec![0; 1 << 20]).unwrap();
        let puts = ["a", "b", "c"].map(|name| overlay.put(key(name), large.clone()).is_ok());
        assert_eq!(puts, [true; 3]);
        assert!(overlay.put(key("a"), large.clone()).is_ok());
        assert!(overlay.put(key("d"), large).is_err());
    }
}
