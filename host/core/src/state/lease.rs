//! Leases: keys attached to a lease are deleted when it expires.
//!
//! ```text
//! grant 10 s at t=0      keep alive at t=7        due at t=17: an entry stamped 17 or later
//! l1 |-------------------|------------------------| removes l1 and every key attached to it
//!      set a, lease l1       set b, lease l1
//! ```
//!
//! A key's TTL is implemented as a private lease, which is granted when the key is written and
//! removed together with the key. Expiration depends only on entry time and happens only when an
//! entry is applied, so all replicas agree and reads never consult a clock. The leader proposes
//! [`crate::entry::Command::Tick`] when something is due and there are no other entries.
//!
//! Clients cannot renew leases while a shard is unavailable. The first entry after an outage
//! ([`crate::entry::Command::Resume`]) restores the lost time, up to ten seconds per lease:
//!
//! ```text
//!             gap
//! l1 |-----6 s-|xxxxxxxxxxxx|-----6 s-|     6 s remained; they are restored
//! l2 |---------|xxxxxxxxxxxx|---...---|     1 h remained; not extended, since over 10 s remain
//! ```
//!
//! No lease gets more time than it had at the previous entry.
//!
//! During a reshard, the leases of hidden records are hidden too: their expiry times are shifted
//! into the far future, and only the methods that say so return them.
//!
//! Leases are held in memory; [`Leases::take_changes`] returns the changes to persist with the
//! batch. Each record stores its key's lease. Modeled on etcd's lease API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::access::Ledger;
use crate::change::LeaseTerms;
use crate::ids::{LeaseId, Owner, ShardId, Timestamp};
use crate::key::Key;
use crate::limits::{LEASE_KEYS_MAX, LEASE_RESUME_MS, LEASES_MAX};

/// The amount added to the expiry time of a hidden lease. It is below the times of a restore.
const HIDDEN: u64 = 1 << 61;

/// The expiry time of a hidden lease that must not become visible.
const UNKNOWN: Timestamp = Timestamp::new(2 * HIDDEN - 1);

/// The lowest id of a lease that clients refer to.
const FIRST_SHARED: LeaseId = LeaseId::NONE.on(ShardId::new(0));

/// Approximate memory of a lease without its keys. The nodes of its B-trees are about half full.
const LEASE_OVERHEAD_BYTES: usize = 176;

/// Approximate memory of an attached key, in addition to its length. Replicas must agree on this,
/// because [`crate::limits::LEASED_KEYS_BYTES_MAX`] includes it.
const KEY_OVERHEAD_BYTES: usize = 96;

/// The leases of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leases {
    by_id: BTreeMap<LeaseId, Lease>,
    by_due: BTreeSet<(Timestamp, LeaseId)>,
    /// The attached keys of all leases. A separate set for each lease would allocate space for
    /// eleven keys, although most leases have only one.
    attached: BTreeSet<(LeaseId, Key)>,
    held: Ledger,
    key_bytes: KeyBytes,
    changed: LeaseChanges,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Lease {
    image: LeaseImage,
    /// The number of keys attached to the lease.
    keys: usize,
    /// The memory of those keys.
    key_bytes: usize,
}

/// The memory of the attached keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KeyBytes {
    /// The keys with a TTL.
    private: usize,
    /// The other keys, by the owner of their lease.
    shared: Ledger,
}

impl KeyBytes {
    fn add(&mut self, lease: &LeaseImage, bytes: usize) {
        if lease.is_private {
            self.private += bytes;
        } else {
            self.shared.add(lease.owner, bytes);
        }
    }

    fn remove(&mut self, lease: &LeaseImage, bytes: usize) {
        if lease.is_private {
            self.private -= bytes;
        } else {
            self.shared.remove(lease.owner, bytes);
        }
    }
}

/// A lease without its keys, as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseImage {
    pub lease: LeaseId,
    /// The time to live that the lease receives when it is granted or renewed, in milliseconds.
    pub ttl_ms: u64,
    /// The entry time at which the lease expires.
    pub due: Timestamp,
    /// True if the lease implements a single key's TTL and is removed with that key.
    pub is_private: bool,
    /// Only this owner and administrators may renew or revoke the lease, or attach keys to it.
    pub owner: Owner,
    /// The tag hash that a reshard follows while the lease has no keys.
    pub anchor: Option<u64>,
}

impl LeaseImage {
    /// Returns what the change log records about the lease.
    pub fn terms(&self) -> LeaseTerms {
        LeaseTerms { ttl_ms: self.ttl_ms, due: self.due, owner: self.owner }
    }

    fn is_hidden(&self) -> bool {
        (HIDDEN..=UNKNOWN.get()).contains(&self.due.get())
    }
}

/// Granted or renewed leases to persist. `None` marks a removed lease.
pub type LeaseChanges = BTreeMap<LeaseId, Option<LeaseImage>>;

impl Leases {
    /// Adds a lease. The caller must have checked that the lease limit has not been reached.
    pub fn grant(&mut self, image: LeaseImage) {
        assert!(self.has_capacity_for(1), "more than {LEASES_MAX} leases");
        let before = self.by_id.insert(image.lease, Lease { image, keys: 0, key_bytes: 0 });
        assert!(before.is_none(), "lease {} granted twice", image.lease);
        self.by_due.insert((image.due, image.lease));
        self.held.add(image.owner, 1);
        self.changed.insert(image.lease, Some(image));
    }

    /// Returns the number of leases per owner.
    pub fn held(&self) -> &Ledger {
        &self.held
    }

    /// Returns the memory that `key` uses while it is attached to a lease, in bytes.
    pub fn bytes_of_key(key: &Key) -> usize {
        key.as_bytes().len() + KEY_OVERHEAD_BYTES
    }

    /// Returns the memory of the keys that are attached to each owner's shared leases.
    pub fn shared_key_bytes(&self) -> &Ledger {
        &self.key_bytes.shared
    }

    /// Estimates the memory of the leases and their keys, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let KeyBytes { private, shared } = &self.key_bytes;
        self.by_id.len() * LEASE_OVERHEAD_BYTES + private + shared.total()
    }

    /// Estimates the memory of the pending changes, in bytes.
    pub(crate) fn pending_bytes(&self) -> usize {
        2 * self.changed.len() * size_of::<(LeaseId, Option<LeaseImage>)>()
    }

    /// Sets all leases of `owner` to expire at `now`. They are then removed in batches of bounded
    /// size.
    pub fn release(&mut self, owner: Owner, now: Timestamp) {
        let owned = self.visible().filter(|image| image.owner == owner && image.due > now);
        for lease in owned.map(|image| image.lease).collect::<Vec<_>>() {
            self.set_due(lease, now);
        }
    }

    /// True if `more` additional leases can be granted.
    pub fn has_capacity_for(&self, more: usize) -> bool {
        self.by_id.len() + more <= LEASES_MAX
    }

    pub fn get(&self, lease: LeaseId) -> Option<&LeaseImage> {
        self.by_id.get(&lease).map(|lease| &lease.image).filter(|image| !image.is_hidden())
    }

    /// True if the lease exists, even if it is hidden.
    pub fn is_stored(&self, lease: LeaseId) -> bool {
        self.by_id.contains_key(&lease)
    }

    /// Like [`Self::get`], but also returns a hidden lease, whose expiry time has no meaning.
    pub fn get_stored(&self, lease: LeaseId) -> Option<&LeaseImage> {
        self.by_id.get(&lease).map(|lease| &lease.image)
    }

    /// Returns the leases, ordered by id.
    pub fn visible(&self) -> impl Iterator<Item = &LeaseImage> {
        self.after(LeaseId::NONE)
    }

    /// Returns the leases that clients refer to by id.
    pub fn shared(&self) -> impl Iterator<Item = &LeaseImage> {
        self.after(FIRST_SHARED)
    }

    /// Returns all leases, including hidden ones, ordered by id.
    pub fn all(&self) -> impl Iterator<Item = &LeaseImage> {
        self.by_id.values().map(|lease| &lease.image)
    }

    /// Returns the leases with ids greater than `after`, in order.
    pub fn after(&self, after: LeaseId) -> impl Iterator<Item = &LeaseImage> {
        let later = self.by_id.range(after.next()..).map(|(_, lease)| &lease.image);
        later.filter(|image| !image.is_hidden())
    }

    /// Like [`Self::after`], for the leases that have no keys.
    pub fn without_keys(&self, after: LeaseId) -> impl Iterator<Item = &LeaseImage> {
        // A private lease always has a key.
        let later = self.by_id.range(after.max(FIRST_SHARED).next()..).map(|(_, lease)| lease);
        later.filter(|lease| lease.keys == 0 && !lease.image.is_hidden()).map(|lease| &lease.image)
    }

    /// Adds or replaces a hidden lease, which becomes visible at the switch.
    pub(crate) fn import(&mut self, image: LeaseImage) {
        self.reserve(image.lease, image.is_private, image.owner);
        self.set_due(image.lease, image.due.after(HIDDEN));
        let held = self.by_id.get_mut(&image.lease).expect("it has just been reserved");
        let stored = LeaseImage { due: held.image.due, ..image };
        self.key_bytes.remove(&held.image, held.key_bytes);
        self.key_bytes.add(&stored, held.key_bytes);
        self.held.remove(std::mem::replace(&mut held.image, stored).owner, 1);
        self.held.add(image.owner, 1);
        self.changed.insert(image.lease, Some(stored));
    }

    /// Adds a hidden lease for imported keys, unless it exists. It stays hidden unless it is
    /// [imported](Self::import).
    pub(crate) fn reserve(&mut self, lease: LeaseId, is_private: bool, owner: Owner) {
        if !self.is_stored(lease) {
            self.grant(LeaseImage {
                lease,
                ttl_ms: 0,
                due: UNKNOWN,
                is_private,
                owner,
                anchor: None,
            });
        }
    }

    /// Forgets the shared leases that an earlier attempt imported. They may have been revoked.
    pub(crate) fn expire_imports(&mut self) {
        let shared = self.by_id.range(FIRST_SHARED..).filter(|(_, it)| it.image.is_hidden());
        for lease in Vec::from_iter(shared.map(|(lease, _)| *lease)) {
            self.set_due(lease, UNKNOWN);
        }
    }

    /// Makes the imported leases visible, and hides those that have moved to another shard.
    pub(crate) fn switch(&mut self, moved: &[LeaseId]) {
        let imported = (Timestamp::new(HIDDEN), LeaseId::NONE)..(UNKNOWN, LeaseId::NONE);
        for (due, lease) in Vec::from_iter(self.by_due.range(imported).copied()) {
            self.set_due(lease, due.before(HIDDEN));
        }
        moved.iter().for_each(|lease| self.set_due(*lease, UNKNOWN));
    }

    /// Removes the hidden leases, whose keys must have been deleted.
    pub(crate) fn remove_hidden(&mut self) {
        let hidden = self.by_due.range((Timestamp::new(HIDDEN), LeaseId::NONE)..);
        for lease in Vec::from_iter(hidden.map(|(_, lease)| *lease)) {
            self.end(lease);
        }
    }

    /// Returns the keys attached to a lease, in order.
    pub fn keys(&self, lease: LeaseId) -> impl Iterator<Item = &Key> {
        let attached = self.attached.range((lease, Key::first())..);
        attached.take_while(move |(of, _)| *of == lease).map(|(_, key)| key)
    }

    /// True if `more` additional keys can be attached to the lease.
    pub fn has_capacity_for_keys(&self, lease: LeaseId, more: usize) -> bool {
        self.by_id.get(&lease).map_or(0, |held| held.keys) + more <= LEASE_KEYS_MAX
    }

    /// Renews a lease for its full TTL from entry time `now`. Returns the new expiration time.
    pub fn keep_alive(&mut self, lease: LeaseId, now: Timestamp) -> Timestamp {
        let ttl_ms = self.get(lease).expect("the caller has checked that it exists").ttl_ms;
        self.set_due(lease, now.after(ttl_ms));
        now.after(ttl_ms)
    }

    /// Extends leases after an outage. Each lease regains the TTL that it had left when the outage
    /// began (`stopped`), up to [`LEASE_RESUME_MS`].
    pub fn resume(&mut self, stopped: Timestamp, now: Timestamp) {
        let first = (stopped.after(1), LeaseId::NONE);
        let end = (now.after(LEASE_RESUME_MS), LeaseId::NONE);
        if stopped >= now {
            return;
        }
        let soon: Vec<_> = self.by_due.range(first..end).copied().collect();
        for (due, lease) in soon {
            self.set_due(lease, now.after(due.since(stopped).min(LEASE_RESUME_MS)));
        }
    }

    /// Reschedules the leases that are due at or after `from`: a lease due some interval after
    /// `from` becomes due the same interval after `now`.
    pub fn rebase(&mut self, from: Timestamp, now: Timestamp) {
        let moved: Vec<_> = self.by_due.range((from, LeaseId::NONE)..).copied().collect();
        for (due, lease) in moved {
            self.set_due(lease, now.after(due.since(from)));
        }
    }

    fn set_due(&mut self, lease: LeaseId, due: Timestamp) {
        let held = self.by_id.get_mut(&lease).expect("the caller has checked that it exists");
        self.by_due.remove(&(held.image.due, lease));
        held.image.due = due;
        self.by_due.insert((due, lease));
        self.changed.insert(lease, Some(held.image));
    }

    /// Attaches a key, which must not be attached to another lease.
    pub fn attach(&mut self, lease: LeaseId, key: &Key) {
        let held = self.by_id.get_mut(&lease).expect("the caller has checked that it exists");
        if self.attached.insert((lease, key.clone())) {
            let bytes = Self::bytes_of_key(key);
            held.keys += 1;
            held.key_bytes += bytes;
            self.key_bytes.add(&held.image, bytes);
        }
    }

    /// Detaches a key; a private lease is removed with its key.
    pub fn detach(&mut self, lease: LeaseId, key: &Key) {
        let Some(held) = self.by_id.get_mut(&lease) else { return };
        if self.attached.remove(&(lease, key.clone())) {
            let bytes = Self::bytes_of_key(key);
            held.keys -= 1;
            held.key_bytes -= bytes;
            self.key_bytes.remove(&held.image, bytes);
        }
        if held.image.is_private {
            self.end(lease);
        }
    }

    /// Removes a lease and returns its keys, in order.
    pub fn end(&mut self, lease: LeaseId) -> Vec<Key> {
        let Some(held) = self.by_id.remove(&lease) else { return vec![] };
        self.by_due.remove(&(held.image.due, lease));
        self.held.remove(held.image.owner, 1);
        self.key_bytes.remove(&held.image, held.key_bytes);
        self.changed.insert(lease, None);
        let keys: Vec<Key> = self.keys(lease).cloned().collect();
        for key in &keys {
            self.attached.remove(&(lease, key.clone()));
        }
        keys
    }

    /// Returns the leases that have expired at entry time `now`, ordered by due time and id.
    pub fn due(&self, now: Timestamp) -> impl Iterator<Item = LeaseId> {
        self.by_due.iter().take_while(move |(due, _)| *due <= now).map(|(_, lease)| *lease)
    }

    /// Returns the time when the next lease is due.
    pub fn next_due(&self) -> Option<Timestamp> {
        self.by_due.first().map(|(due, _)| *due)
    }

    /// Returns the number of leases, including those that implement key TTLs.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Takes the pending changes. Must run in constant time, because it blocks the apply loop and
    /// there may be a million changes.
    pub fn take_changes(&mut self) -> LeaseChanges {
        std::mem::take(&mut self.changed)
    }

    /// Restores a stored lease. The caller then restores its keys with [`Self::attach`].
    pub fn restore(&mut self, image: LeaseImage) {
        self.held.add(image.owner, 1);
        self.by_due.insert((image.due, image.lease));
        self.by_id.insert(image.lease, Lease { image, keys: 0, key_bytes: 0 });
    }

    /// Checks invariants after an entry. `attached` lists the keys whose records have a lease.
    pub fn check(&self, attached: impl Iterator<Item = (LeaseId, Key)>) {
        let stored: BTreeSet<(LeaseId, Key)> = attached.collect();
        assert_eq!(self.attached, stored, "leases and records agree on the attached keys");
        let due: BTreeSet<_> = self.by_id.iter().map(|(id, l)| (l.image.due, *id)).collect();
        assert_eq!(due, self.by_due);
        assert_eq!(self.held.total(), self.by_id.len());
        let mut key_bytes = KeyBytes::default();
        for (id, key) in &self.attached {
            key_bytes.add(&self.by_id[id].image, Self::bytes_of_key(key));
        }
        assert_eq!(key_bytes, self.key_bytes);
        for (id, lease) in &self.by_id {
            assert_eq!(lease.keys, self.keys(*id).count(), "{id}: number of keys");
            assert!(!lease.image.is_private || lease.keys == 1, "{id} has no keys left");
        }
    }
}
