//! Multipart uploads: a large component is uploaded in parts, one per log entry.
//!
//! ```text
//! UploadPart at 0, at 1 MiB, ...   each part is stored as a component row under its own hash
//! ChangeCatalog, StoreComponent    the parts become one component
//! idle for 15 minutes              the upload expires and its parts are removed
//! ```
//!
//! Guarantees that a part cannot be executed as a component, because part rows start with a prefix
//! that no component has. Parts arrive in order; each response reports the number of bytes stored
//! so far, and the sender resumes from that offset. An upload belongs to the client that started
//! it, so other clients cannot interfere. The metadata is held in memory; [`Uploads::take_changes`]
//! returns the changes to persist.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::Ledger;
use crate::ids::{Caller, ComponentHash, Owner, Timestamp};
use crate::limits::UPLOAD_IDLE_MS;
use crate::view::{HostError, View};

/// The prefix of every row that stores an upload part. It distinguishes parts from components,
/// which start with a zero byte.
const PART: &[u8; 16] = b"aspen, one part\n";

/// An upload's id: its sender and the hash of the complete component.
pub type UploadId = (Caller, ComponentHash);

/// A shard's uploads in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uploads {
    uploads: BTreeMap<UploadId, UploadParts>,
    changed: BTreeSet<UploadId>,
}

/// The stored parts of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadParts {
    /// The size of the complete component in bytes.
    pub total: u64,
    /// Number of bytes stored so far.
    pub bytes: u64,
    /// The hashes that identify the parts' rows, in upload order.
    pub parts: Vec<ComponentHash>,
    /// The entry time at which the most recent part was received.
    pub touched: Timestamp,
    pub owner: Owner,
}

impl UploadParts {
    /// True if all bytes are stored.
    pub fn is_whole(&self) -> bool {
        self.bytes == self.total
    }

    /// Concatenates the parts; returns `None` if one is missing.
    pub fn assemble(&self, view: &dyn View) -> Result<Option<Bytes>, HostError> {
        let mut whole = Vec::with_capacity(self.bytes as usize);
        for part in &self.parts {
            let Some(row) = view.components().component(part)? else { return Ok(None) };
            whole.extend_from_slice(&row[row_header_bytes()..]);
        }
        Ok(Some(whole.into()))
    }

    fn due(&self) -> Timestamp {
        Timestamp::new(self.touched.get() + UPLOAD_IDLE_MS)
    }
}

impl Uploads {
    pub fn get(&self, upload: &UploadId) -> Option<&UploadParts> {
        self.uploads.get(upload)
    }

    /// Returns all uploads.
    pub fn iter(&self) -> impl Iterator<Item = (&UploadId, &UploadParts)> {
        self.uploads.iter()
    }

    /// Returns the hashes that identify the rows of all stored parts.
    pub fn parts(&self) -> impl Iterator<Item = &ComponentHash> {
        self.uploads.values().flat_map(|staged| &staged.parts)
    }

    /// Returns the number of uploads per owner.
    pub fn held(&self) -> Ledger {
        let mut held = Ledger::default();
        self.uploads.values().for_each(|staged| held.add(staged.owner, 1));
        held
    }

    /// Records that a part was stored as row `part`. Returns the number of bytes stored so far.
    pub fn add(
        &mut self,
        upload: UploadId,
        owner: Owner,
        total: u64,
        part: ComponentHash,
        bytes: u64,
    ) -> u64 {
        let touched = Timestamp::default();
        let begin = || UploadParts { total, bytes: 0, parts: vec![], touched, owner };
        let staged = self.uploads.entry(upload).or_insert_with(begin);
        staged.parts.push(part);
        staged.bytes += bytes;
        self.changed.insert(upload);
        staged.bytes
    }

    /// Resets an upload's idle timer.
    pub fn touch(&mut self, upload: &UploadId, now: Timestamp) {
        if let Some(staged) = self.uploads.get_mut(upload) {
            staged.touched = now;
            self.changed.insert(*upload);
        }
    }

    /// Removes an upload and returns the part rows to delete.
    pub fn remove(&mut self, upload: &UploadId) -> Vec<ComponentHash> {
        let staged = self.uploads.remove(upload);
        if staged.is_some() {
            self.changed.insert(*upload);
        }
        staged.map_or(vec![], |staged| staged.parts)
    }

    /// Returns an upload that has been idle for too long.
    pub fn first_due(&self, now: Timestamp) -> Option<UploadId> {
        let due =
            |(upload, staged): (&UploadId, &UploadParts)| (staged.due() <= now).then_some(*upload);
        self.uploads.iter().find_map(due)
    }

    /// Returns the time at which the next upload expires.
    pub fn next_due(&self) -> Option<Timestamp> {
        self.uploads.values().map(UploadParts::due).min()
    }

    /// Estimates the memory of the metadata, in bytes. The parts are on disk.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.uploads.len() * size_of::<(UploadId, UploadParts)>()
            + self.uploads.values().map(|staged| size_of_val(&staged.parts[..])).sum::<usize>()
    }

    /// Takes the changes since the last call; `None` marks a removed upload.
    pub fn take_changes(&mut self) -> Vec<(UploadId, Option<UploadParts>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|upload| (upload, self.get(&upload).cloned())).collect()
    }

    /// Restores a stored upload.
    pub fn restore(&mut self, upload: UploadId, staged: UploadParts) {
        self.uploads.insert(upload, staged);
    }
}

/// Builds the row for a part. Rows are unique within and across uploads.
pub(crate) fn upload_row(upload: &UploadId, offset: u64, part: &[u8]) -> Bytes {
    let (caller, component) = upload;
    let offset = offset.to_le_bytes();
    [PART, &caller.as_bytes()[..], component.as_bytes(), &offset, part].concat().into()
}

fn row_header_bytes() -> usize {
    PART.len() + size_of::<UploadId>() + size_of::<u64>()
}
