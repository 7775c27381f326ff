//! [`Catalog`]: the cluster's aliases, tables, quotas and settings, with one version.
//!
//! ```text
//! shard 0       the catalog: one internal record for each item, and a head with the version
//!                  |  CatalogUpdate: the items that changed after the installed version
//!                  v
//! every shard   its installed copy: aliases, components, descriptor keys, quotas, settings
//! ```
//!
//! Calls read only their shard's copy. The records are in the change log and in backups, so a
//! restore gets the catalog as of the same time as the keys. Out of scope: changing the catalog
//! (`apply/catalog.rs`) and installing it (`apply/install.rs`). See `docs/design/catalog.md`.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::ids::{
    CatalogVersion, ComponentHash, LayoutId, Name, Owner, ProfileId, ShardId, Timestamp,
};
use crate::key::{HELD_COMPONENTS, INTERNAL_PREFIX, Key, KeyRange, Kind, Pattern, Value};
use crate::placement::{shard_tag, tag_hash};
use crate::state::change_log::Retention;
use crate::state::internal::{Internal, put_derived};
use crate::state::job::Job;
use crate::state::quota::QuotaLimit;
use crate::state::shard::{Header, State};
use crate::view::{Alias, HostError, View};

/// The head of the catalog. Its functions read the items from a view of [`Catalog::SHARD`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub version: CatalogVersion,
    /// The latest version that removed an item. A removal leaves no record, so a shard with an
    /// earlier version needs a complete update.
    pub last_removal: CatalogVersion,
}

/// One entry of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogItem {
    /// An alias, with its components and its fuel limit.
    Alias(Name, Alias),
    /// A table and its descriptor, as JSON.
    Table(String, Value),
    /// A quota on a prefix.
    Quota(Pattern, QuotaLimit),
    Retention(Retention),
    Profile(ProfileId),
}

/// Identifies a [`CatalogItem`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemName {
    Alias(Name),
    Table(String),
    Quota(Pattern),
    Retention,
    Profile,
}

/// What a shard needs to get from one version of the catalog to a later one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogUpdate {
    /// The version that the shard must have. After [`CatalogVersion::EMPTY`], the update is
    /// *complete*: the shard removes the aliases and quotas that it does not list.
    pub after: CatalogVersion,
    pub version: CatalogVersion,
    /// The layout and the entry time of shard 0 when the update was read.
    pub layout: LayoutId,
    pub time: Timestamp,
    /// The items that have changed after version `after`.
    pub items: Vec<CatalogItem>,
    /// The pending components of all jobs.
    pub pending: BTreeSet<ComponentHash>,
}

/// The components that a shard stores although none of its aliases may refer to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldComponents {
    /// The pending components of the installed version.
    pub pending: BTreeSet<ComponentHash>,
    /// The components that were copied for the next version.
    pub copied: BTreeSet<ComponentHash>,
}

/// The payload of an item's record.
#[derive(Debug, Serialize, Deserialize)]
pub struct CatalogRecord {
    /// The version that last changed the item.
    version: CatalogVersion,
    item: CatalogItem,
}

impl Catalog {
    /// The shard that stores the catalog. Its leader checks and orders all changes.
    pub const SHARD: ShardId = Job::SHARD;

    /// Reads the head.
    pub fn read(view: &dyn View) -> Result<Catalog, HostError> {
        Ok(read_payload(view, &key_of(&[]))?.unwrap_or_default())
    }

    /// Reads an item.
    pub fn get(view: &dyn View, name: &ItemName) -> Result<Option<CatalogItem>, HostError> {
        Ok(read_payload(view, &name.key())?.map(|stored: CatalogRecord| stored.item))
    }

    /// Returns the principal whose share an item counts against.
    pub(crate) fn owner(view: &dyn View, name: &ItemName) -> Result<Owner, HostError> {
        Ok(Internal::get(view, &name.key())?.map_or(Owner::ADMIN, |record| record.owner))
    }

    /// Reads the descriptor of a table.
    pub fn table(view: &dyn View, name: &str) -> Result<Option<Value>, HostError> {
        match Catalog::get(view, &ItemName::Table(name.into()))? {
            Some(CatalogItem::Table(_, descriptor)) => Ok(Some(descriptor)),
            _ => Ok(None),
        }
    }

    /// Reads the items that changed after a version. Tables and aliases are sorted by name.
    pub fn items(view: &dyn View, after: CatalogVersion) -> Result<Vec<CatalogItem>, HostError> {
        let head = key_of(&[]);
        let mut values = vec![];
        view.scan(&KeyRange::internal(Kind::Catalog, &[]), false, &mut |key, record| {
            if key != head.as_bytes() {
                values.push(record.value);
            }
            true
        })?;

        let mut items = vec![];
        for value in values {
            let stored: CatalogRecord = payload_of(&value)?;
            if stored.version > after {
                items.push(stored.item);
            }
        }
        Ok(items)
    }

    /// Returns true if an item may have been set or removed after a version.
    pub fn has_changed(
        view: &dyn View,
        name: &ItemName,
        after: CatalogVersion,
    ) -> Result<bool, HostError> {
        match read_payload::<CatalogRecord>(view, &name.key())? {
            Some(stored) => Ok(stored.version > after),
            None => Ok(Catalog::read(view)?.last_removal > after),
        }
    }

    /// Reads the update for a shard that has installed version `installed`.
    pub fn update(
        view: &dyn View,
        header: &Header,
        installed: CatalogVersion,
    ) -> Result<CatalogUpdate, HostError> {
        let last_removal = Catalog::read(view)?.last_removal;
        let after = if installed < last_removal { CatalogVersion::EMPTY } else { installed };
        Catalog::update_of(view, header, after, Catalog::items(view, after)?)
    }

    /// Like [`Self::update`], for a caller that has the items which changed after version `after`.
    pub(crate) fn update_of(
        view: &dyn View,
        header: &Header,
        after: CatalogVersion,
        items: Vec<CatalogItem>,
    ) -> Result<CatalogUpdate, HostError> {
        let pending = Job::all(view)?.into_iter().filter_map(|job| job.pending);
        Ok(CatalogUpdate {
            after,
            version: Catalog::read(view)?.version,
            layout: header.router.layout(),
            time: header.clock,
            items,
            pending: pending.map(|target| target.component).collect(),
        })
    }

    /// Returns the key and the value of the head's record.
    pub fn to_record(self) -> (Key, Value) {
        (key_of(&[]), Internal::new(Owner::ADMIN, None, encode(&self)).to_value())
    }
}

impl CatalogItem {
    /// Decodes a record, if it is that of an item.
    pub fn of_record(key: &Key, value: &Value) -> Option<CatalogItem> {
        let (Kind::Catalog, [_, ..]) = key.internal_parts()? else { return None };
        payload_of(value).ok().map(|stored: CatalogRecord| stored.item)
    }

    pub fn name(&self) -> ItemName {
        match self {
            CatalogItem::Alias(name, _) => ItemName::Alias(name.clone()),
            CatalogItem::Table(name, _) => ItemName::Table(name.clone()),
            CatalogItem::Quota(prefix, _) => ItemName::Quota(prefix.clone()),
            CatalogItem::Retention(_) => ItemName::Retention,
            CatalogItem::Profile(_) => ItemName::Profile,
        }
    }

    /// Returns the key and the value of the item's record, as `version` writes it. The record
    /// counts against the share of `owner`.
    pub fn into_record(self, version: CatalogVersion, owner: Owner) -> (Key, Value) {
        let key = self.name().key();
        let payload = encode(&CatalogRecord { version, item: self });
        (key, Internal::new(owner, None, payload).to_value())
    }
}

impl ItemName {
    /// Returns the key of the item's record. The name of a table must be an identifier.
    pub(crate) fn key(&self) -> Key {
        // The zero makes a name sort before the longer names that start with it.
        let body = match self {
            ItemName::Alias(name) => [b"a", name.as_str().as_bytes(), &[0]].concat(),
            ItemName::Table(name) => [b"t", name.as_bytes(), &[0]].concat(),
            // A prefix may be too long for the key.
            ItemName::Quota(prefix) => {
                [&b"q"[..], ComponentHash::of(prefix.begin()).as_bytes()].concat()
            }
            ItemName::Retention => b"r".into(),
            ItemName::Profile => b"p".into(),
        };
        key_of(&body)
    }
}

impl CatalogUpdate {
    /// True if the update lists every item of its version.
    pub fn is_complete(&self) -> bool {
        self.after == CatalogVersion::EMPTY
    }

    /// Returns the aliases among the items.
    pub fn aliases(&self) -> impl Iterator<Item = (&Name, &Alias)> {
        self.items.iter().filter_map(|item| match item {
            CatalogItem::Alias(name, alias) => Some((name, alias)),
            _ => None,
        })
    }

    /// Returns the components that the update refers to and that a shard does not store.
    pub fn missing_components(&self, view: &dyn View) -> Result<Vec<ComponentHash>, HostError> {
        let mut needed = self.pending.clone();
        needed.extend(self.aliases().flat_map(|(_, alias)| alias.components().copied()));
        let mut missing = vec![];
        for component in needed {
            if !view.components().has_component(&component)? {
                missing.push(component);
            }
        }
        Ok(missing)
    }

    /// Returns the components that may start to run on a shard once it installs the update. Its
    /// replicas compile them first.
    pub fn activated(&self, view: &dyn View) -> Result<BTreeSet<ComponentHash>, HostError> {
        let mut activated = self.pending.clone();
        for (name, alias) in self.aliases() {
            let installed = view.components().alias(name)?;
            let running: Vec<_> = installed.iter().flat_map(|alias| alias.active()).collect();
            activated.extend(alias.active().filter(|component| !running.contains(component)));
        }
        Ok(&activated - &HeldComponents::read(view)?.pending)
    }
}

impl HeldComponents {
    pub fn read(view: &dyn View) -> Result<Self, HostError> {
        let Some(record) = view.get(&Self::key())? else { return Ok(Self::default()) };
        decode(record.value.as_bytes()).map_err(corrupt)
    }

    pub fn all(&self) -> impl Iterator<Item = ComponentHash> {
        self.pending.union(&self.copied).copied()
    }

    /// Replaces the stored lists. They are local to the shard, like other derived records.
    pub(crate) fn write<S: State>(&self, state: &mut S) -> Result<(), HostError> {
        if *self != Self::read(state)? {
            let value = (*self != Self::default()).then(|| encode(self));
            put_derived(state, &Self::key(), value, state.header().revision);
        }
        Ok(())
    }

    fn key() -> Key {
        Key::new([INTERNAL_PREFIX, &[HELD_COMPONENTS]].concat()).expect("the key is short")
    }
}

fn key_of(body: &[u8]) -> Key {
    let tag_hash = tag_hash(shard_tag(Catalog::SHARD).as_bytes());
    Key::internal(Kind::Catalog, body, tag_hash).expect("names are short")
}

fn read_payload<T: DeserializeOwned>(view: &dyn View, key: &Key) -> Result<Option<T>, HostError> {
    view.get(key)?.map(|record| payload_of(&record.value)).transpose()
}

fn payload_of<T: DeserializeOwned>(value: &Value) -> Result<T, HostError> {
    decode(&Internal::of(value)?.payload).map_err(corrupt)
}

fn corrupt(error: crate::codec::CodecError) -> HostError {
    HostError::new("reading the catalog", error)
}
