//! [`State`]: the state of one shard, as modified by `apply`.
//!
//! There are two implementations: memtables over SQLite (`aspen-store`) and a BTreeMap
//! ([`crate::state::Model`]). Tests check that they are equivalent.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bug::{Bug, is_injected};
use crate::change::{Change, ChangeSet};
use crate::digest::Digest;
use crate::ids::{
    CatalogVersion, ComponentHash, LayoutId, LeaseId, Name, ProfileId, Revision, SessionId,
    ShardId, Timestamp,
};
use crate::key::Key;
use crate::placement::ShardRouter;
use crate::state::reshard::{Ownership, ReshardStage, Resharding};
use crate::state::resident::Resident;
use crate::state::space_alarm::SpaceAlarm;
use crate::view::{Alias, Components, HostError, Record, View};

/// The low bits of a session id, which count the sessions of one Raft group. They last for three
/// years at 10,000 new sessions per second. The high bits are the group's generation.
const SESSION_COUNTER_BITS: u32 = 40;

/// A shard's counters and metadata, stored with every batch of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub revision: Revision,
    /// The shard's entry time: the highest timestamp in its log so far.
    pub clock: Timestamp,
    /// The highest commit time of any change or commit decision.
    pub committed: Timestamp,
    /// The chained digest of everything applied.
    pub digest: Digest,
    /// The most recently opened session.
    pub last_session: SessionId,
    /// The most recently granted lease.
    pub last_lease: LeaseId,
    /// The number of keys, including those that a reshard has hidden.
    pub keys: u64,
    /// The number of components, including large ones.
    pub components: u64,
    /// The most recently assigned prepare id; see [`crate::two_phase::Vote`].
    pub last_prepare_id: u64,
    /// The number of pending prepares. If nonzero, reads check [`crate::two_phase::Locks`] first.
    pub prepared: u64,
    /// The profile of the shard's functions.
    pub profile: ProfileId,
    /// The latest version of the catalog that the shard has installed.
    pub catalog: CatalogVersion,
    /// True if the shard has only the settings of that version, because it was outside the layout.
    pub has_only_settings: bool,
    /// True if no timer fires until [`crate::entry::Command::Unpause`].
    pub timers_paused: bool,
    /// The shard layout, which determines the keys that this shard owns.
    pub router: ShardRouter,
    /// Set while writes that add data are refused; see [`crate::entry::Command::SpaceAlarm`].
    pub space_alarm: Option<SpaceAlarm>,
    /// The revision and the time at which the layout took effect.
    pub switched: (Revision, Timestamp),
    pub reshard: Resharding,
}

impl Header {
    /// Returns the first header of a Raft group that replaces a lost one; see
    /// [`crate::placement::Replicas::generation`].
    pub fn of_replacement(generation: LayoutId) -> Header {
        // The shard may have had keys under the cluster's first layout. Only shard 0 has any under
        // this router, and its group is never replaced.
        let router = ShardRouter::default();
        // A late step of an earlier reshard must not return the shard to one of its old layouts.
        let reshard = Resharding { to: router.with_layout(generation), ..Resharding::default() };
        // A client may still use a session of the old group.
        let last_session = SessionId::new(u64::from(generation.get()) << SESSION_COUNTER_BITS);
        Header { router, reshard, last_session, ..Header::default() }
    }

    /// Returns the keys that scans may visit, or `None` if no record is hidden.
    pub fn ownership(&self) -> Option<Ownership> {
        let Resharding { shard, stage, .. } = self.reshard;
        let hides = stage != ReshardStage::Idle && !is_injected(Bug::ShowHidden);
        hides.then_some(Ownership { router: self.router, shard })
    }

    /// True if `shard` is in the layout, or in the one that a reshard is preparing. Such a shard
    /// needs the whole catalog. Any other shard needs only the settings.
    pub fn needs_whole_catalog(&self, shard: ShardId) -> bool {
        self.router.has(shard) || (self.reshard.is_undecided() && self.reshard.to.has(shard))
    }

    /// Returns the version of the catalog of which `shard` has all that it needs.
    pub fn installed_catalog(&self, shard: ShardId) -> CatalogVersion {
        if self.has_only_settings && self.needs_whole_catalog(shard) {
            CatalogVersion::EMPTY
        } else {
            self.catalog
        }
    }

    /// True if due timers must wait: a restore has paused them, or the records of their runs have
    /// used up their allowance under the space alarm.
    pub fn holds_timers(&self) -> bool {
        self.timers_paused || self.space_alarm.is_some_and(|alarm| alarm.timers > alarm.allowance)
    }

    /// Returns the attempt at resharding that has sealed the shard, if any.
    pub fn sealed_by(&self) -> Option<u32> {
        (self.reshard.stage == ReshardStage::Sealed).then_some(self.reshard.attempt)
    }

    /// True while the shard serves no requests.
    pub fn is_sealed(&self) -> bool {
        self.sealed_by().is_some()
    }
}

/// A shard's state, as modified by `apply`. A batch's changes become visible and durable atomically
/// when the storage layer commits it.
pub trait State: View + Components {
    /// Like [`View::get`], for a record that is about to be replaced and is not worth caching.
    fn get_for_write(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.get(key)
    }

    /// Creates or replaces a record.
    fn set(&mut self, key: &Key, record: Record);

    /// Removes a record, which must exist.
    fn remove(&mut self, key: &Key);

    /// Records that `key` was removed at `revision`, which is the latest one. All tombstones of a
    /// revision must be added in one batch.
    fn add_tombstone(&mut self, key: &Key, revision: Revision);

    /// Stores a component; storing it again changes nothing.
    fn set_component(&mut self, hash: &ComponentHash, bytes: &Bytes);

    /// Removes a component, which must exist.
    fn remove_component(&mut self, hash: &ComponentHash);

    /// Stores an alias.
    fn set_alias(&mut self, name: &Name, alias: Arc<Alias>);

    /// Removes an alias, which must exist.
    fn remove_alias(&mut self, name: &Name);

    /// Appends a change set that [`Resident::change_log`] has already accounted for.
    fn log_changes(&mut self, set: ChangeSet);

    /// Returns an empty list for the next change set. It may reuse an earlier set's allocation.
    fn change_buffer(&mut self) -> Vec<Change> {
        Vec::new()
    }

    fn header(&self) -> Header;

    fn set_header(&mut self, header: Header);

    /// Returns the in-memory parts of the state.
    fn resident(&self) -> &Resident;

    /// Returns the in-memory parts mutably. Changes are persisted with the batch.
    fn resident_mut(&mut self) -> &mut Resident;
}
