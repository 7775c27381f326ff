//! A hash of everything that a replica has stored.
//!
//! Guarantees that, barring a SHA-256 collision, states with equal hashes have the same keys,
//! records, aliases, components, sessions and outcomes, leases, tombstones, locks, timers,
//! uploads and parts, change log extent, quotas and counters. The hash is independent of the
//! state's implementation and of how often it was stored and loaded.
//!
//! A digest ([`crate::digest::Digest`]) is cheap and covers the results of applying entries,
//! whereas this hash covers the stored data. Out of scope: change sets, hash comparison and Raft
//! membership.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::codec::encode;
use crate::ids::{ComponentHash, LogIndex, Revision, hex};
use crate::key::{KeyRange, is_internal};
use crate::state::catalog::HeldComponents;
use crate::state::resident::Resident;
use crate::state::shard::Header;
use crate::state::tombstone::Tombstones;
use crate::view::{HostError, Record, View};

/// The hash of a whole state, and its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash {
    /// SHA-256 over all parts, each with its kind and length.
    pub hash: [u8; 32],
    /// The number of keys read.
    pub keys: u64,
    /// The number of bytes hashed.
    pub bytes: u64,
}

/// Formats the hash as 64 hex digits.
impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex(&self.hash, f)
    }
}

/// A replica's progress in hashing its state as of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verification {
    /// The replica is reading its state.
    Running {
        /// Number of keys read so far.
        keys: u64,
        /// The total number of keys.
        of: u64,
    },
    /// The hash is complete.
    Done(StateHash),
    /// The replica has not applied the entry yet.
    Behind {
        /// The last entry applied.
        applied: LogIndex,
    },
    /// The hash is unavailable: the replica opened after the entry, skipped it by installing a
    /// snapshot, or evicted the result (it keeps at most [`crate::limits::VERIFICATIONS_MAX`]
    /// results).
    Unknown,
    /// The replica has failed or does not exist. A corrupt row counts as a failure.
    Failed { reason: String },
}

/// The kinds of parts, in the order in which they are hashed.
enum Part {
    Record = 1,
    Alias = 2,
    Component = 3,
    Session = 4,
    Outcome = 5,
    Lease = 6,
    LeaseKey = 7,
    Tombstone = 8,
    Horizon = 9,
    Prepared = 10,
    Decision = 11,
    Header = 13,
    Upload = 14,
    ChangeLog = 15,
    Quota = 16,
}

/// Hashes a state. Calls `continues` with the number of keys read so far, and returns `None` early
/// if that callback returns false. Every row is read, so any corrupt row causes an error.
pub fn hash_state(
    view: &dyn View,
    resident: &Resident,
    header: &Header,
    continues: &dyn Fn(u64) -> bool,
) -> Result<Option<StateHash>, HostError> {
    let mut parts = Parts { sha: Sha256::new(), bytes: 0 };
    let mut keys = 0;
    view.scan_stored(&KeyRange::stored(), false, &mut |key, record| {
        parts.record(key, &record);
        keys += u64::from(!is_internal(key));
        continues(keys)
    })?;
    if !continues(keys) {
        return Ok(None);
    }
    let aliases = view.components().aliases()?;
    let mut components = BTreeSet::new();
    for (name, alias) in &aliases {
        parts.add(Part::Alias, &[name.as_str().as_bytes(), &encode(&**alias)]);
        components.extend(alias.components().copied());
    }
    components.extend(HeldComponents::read(view)?.all());
    components.extend(resident.uploads.parts().copied());
    for component in components {
        parts.component(view, &component)?;
    }
    parts.tombstones(view)?;
    parts.resident(resident);
    parts.add(Part::Header, &[&encode(header)]);
    let Parts { sha, bytes } = parts;
    Ok(Some(StateHash { hash: sha.finalize().into(), keys, bytes }))
}

struct Parts {
    sha: Sha256,
    bytes: u64,
}

impl Parts {
    /// Hashes the kind of a part, then its fields, each with its length.
    fn add(&mut self, part: Part, fields: &[&[u8]]) {
        self.sha.update([part as u8]);
        for field in fields {
            self.sha.update((field.len() as u64).to_le_bytes());
            self.sha.update(field);
            self.bytes += field.len() as u64;
        }
    }

    fn record(&mut self, key: &[u8], record: &Record) {
        let Record { value, version, create_revision, mod_revision, lease } = record;
        let numbers = [version.get(), create_revision.get(), mod_revision.get(), lease.get()];
        let numbers = numbers.map(u64::to_le_bytes);
        self.add(Part::Record, &[key, value.as_bytes(), numbers.as_flattened()]);
    }

    /// Adds a component's hash rather than its bytes. This is sufficient because every [`View`]
    /// implementation verifies the bytes against the hash when it reads them.
    fn component(&mut self, view: &dyn View, hash: &ComponentHash) -> Result<(), HostError> {
        let bytes = view.components().component(hash)?;
        let bytes =
            bytes.ok_or_else(|| HostError::new("hashing a component", "component is missing"))?;
        self.add(Part::Component, &[hash.as_bytes()]);
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    fn tombstones(&mut self, view: &dyn View) -> Result<(), HostError> {
        let unvisited = Tombstones::visit_after(view, Revision::default(), |key, removed| {
            self.add(Part::Tombstone, &[key, &removed.get().to_le_bytes()]);
        })?;
        // This revision decides which reads are too old.
        if let Some(removed) = unvisited {
            self.add(Part::Horizon, &[&removed.get().to_le_bytes()]);
        }
        Ok(())
    }

    fn resident(&mut self, resident: &Resident) {
        let Resident { sessions, leases, tombstones, locks, uploads, change_log, quotas } =
            resident;
        for (image, outcomes) in sessions.all() {
            self.add(Part::Session, &[&encode(&image)]);
            for (sequence, outcome) in outcomes {
                self.add(Part::Outcome, &[&sequence.to_le_bytes(), outcome]);
            }
        }
        for image in leases.all() {
            self.add(Part::Lease, &[&encode(image)]);
            leases.keys(image.lease).for_each(|key| self.add(Part::LeaseKey, &[key.as_bytes()]));
        }
        self.add(Part::Horizon, &[&tombstones.horizon().get().to_le_bytes()]);
        for (txn, prepared) in locks.all_prepared() {
            self.add(Part::Prepared, &[&encode(txn), &encode(&**prepared)]);
        }
        for (txn, decision) in locks.all_decided() {
            self.add(Part::Decision, &[&encode(txn), &encode(decision)]);
        }
        for (upload, staged) in uploads.iter() {
            self.add(Part::Upload, &[&encode(upload), &encode(staged)]);
        }
        self.add(Part::ChangeLog, &[&encode(change_log)]);
        quotas.iter().for_each(|quota| self.add(Part::Quota, &[&encode(quota)]));
    }
}
