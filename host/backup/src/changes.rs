//! The changes in a continuous backup: the keys each revision modified, and their new values.
//!
//! ```text
//! change set   u16 shard | u64 revision | u64 commit time in ms | u32 number of changes | changes
//! change       u8 kind: see `SavedChange` | record | its lease, if it has one: see `part.rs`
//! empty lease  u64 time by which it was granted, in ms | lease: see `part.rs`
//! ```
//!
//! Numbers are little-endian. Out of scope: previous values and causes, which a restore does not
//! need.

use aspen_client::{Error, ErrorKind};
use aspen_core::change::{Change, ChangeSet, Image};
use aspen_core::ids::{LeaseId, Revision, ShardId, Timestamp};
use aspen_core::key::Key;

use super::error::BackupError;
use super::part::{
    LEASE_BYTES, LeaseEntry, PartReader, PartWriter, RECORD_HEAD, number, record_entry,
};

/// Size of a change set header in bytes.
const SET_HEAD: usize = 22;

/// A change set as stored in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedSet {
    pub shard: ShardId,
    pub revision: Revision,
    pub time: Timestamp,
    pub changes: Vec<(Key, SavedChange)>,
}

/// A change to a key. Each variant lists its code in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SavedChange {
    /// 0: the key was removed.
    Removed,
    /// 1: the key was written; 2: it was written with an unchanged value, which the image omits.
    /// The remaining time of its lease counts from the commit time.
    Written(Image, Option<LeaseEntry>),
}

impl PartWriter {
    /// Adds a change set.
    pub fn change_set(&mut self, set: &ChangeSet) -> Result<(), BackupError> {
        let mut entry = set.shard.get().to_le_bytes().to_vec();
        entry.extend_from_slice(&set.revision.get().to_le_bytes());
        entry.extend_from_slice(&set.time.get().to_le_bytes());
        entry.extend_from_slice(&(set.changes.len() as u32).to_le_bytes());
        for Change { key, before: _, after, terms } in &set.changes {
            let value = after.as_ref().and_then(|image| image.value.as_ref());
            entry.push(match after {
                None => 0,
                Some(_) if value.is_some() => 1,
                Some(_) => 2,
            });
            let numbers = after.as_ref().map_or([0; 4], |image| {
                let Image { value: _, version, create_revision, mod_revision, lease } = image;
                [version.get(), create_revision.get(), mod_revision.get(), lease.get()]
            });
            let value = value.map_or(&[][..], |value| value.as_bytes());
            entry.extend_from_slice(&record_entry(key, value, numbers));
            if let Some(image) = after
                && image.lease != LeaseId::NONE
            {
                let message = "a change lacks the terms of its lease";
                let terms = terms.ok_or_else(|| Error::new(ErrorKind::Internal, message))?;
                entry.extend(LeaseEntry::new(image.lease, terms, set.time).to_bytes());
            }
        }
        self.add(&entry)
    }

    /// Adds a lease without keys that was granted no later than `granted`.
    pub fn empty_lease(
        &mut self,
        granted: Timestamp,
        lease: &LeaseEntry,
    ) -> Result<(), BackupError> {
        self.add(&[&granted.get().to_le_bytes()[..], &lease.to_bytes()].concat())
    }
}

impl PartReader {
    /// Reads the next change set, or returns `None` at the end of an intact file.
    pub fn change_set(&mut self) -> Result<Option<SavedSet>, BackupError> {
        let Some(head) = self.entry::<SET_HEAD>()? else { return Ok(None) };
        let shard = ShardId::new(u16::from_le_bytes([head[0], head[1]]));
        let revision = Revision::new(number(&head, 2));
        let time = Timestamp::new(number(&head, 10));
        let count = u32::from_le_bytes([head[18], head[19], head[20], head[21]]);
        // The count may be corrupt, so do not preallocate.
        let mut changes = vec![];
        for _ in 0..count {
            let mut head = [0; 1 + RECORD_HEAD];
            self.fill(&mut head)?;
            let [kind, record @ ..] = head;
            let (key, record) = self.rest_of_record(record)?;
            let image = Image::from(&record);
            let mut lease = None;
            if record.lease != LeaseId::NONE {
                let mut bytes = [0; LEASE_BYTES];
                self.fill(&mut bytes)?;
                lease = Some(LeaseEntry::from_bytes(&bytes));
            }
            changes.push((
                key,
                match kind {
                    0 => SavedChange::Removed,
                    1 => SavedChange::Written(image, lease),
                    2 => SavedChange::Written(Image { value: None, ..image }, lease),
                    _ => return self.corrupt("unknown change type"),
                },
            ));
        }
        Ok(Some(SavedSet { shard, revision, time, changes }))
    }

    /// Reads the next lease without keys and the time by which it was granted, or returns `None` at
    /// the end of an intact file.
    pub fn empty_lease(&mut self) -> Result<Option<(Timestamp, LeaseEntry)>, BackupError> {
        let Some(granted) = self.entry()? else { return Ok(None) };
        let mut lease = [0; LEASE_BYTES];
        self.fill(&mut lease)?;
        Ok(Some((Timestamp::new(u64::from_le_bytes(granted)), LeaseEntry::from_bytes(&lease))))
    }
}
