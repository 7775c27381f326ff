//! [`CatalogEdit`]: the writes that make the next version of the catalog, on shard 0.
//!
//! Guarantees that the items, the head and any job record commit at one revision, and that shard 0
//! installs the version in the same entry. Its installed copy is therefore always current.

use std::collections::BTreeMap;

use byteview::ByteView;

use crate::access::is_within_share;
use crate::apply::context::Context;
use crate::apply::install::install;
use crate::apply::writer::Writer;
use crate::change::Cause;
use crate::entry::Outcome;
use crate::function::Functions;
use crate::ids::{CatalogVersion, Name, Owner};
use crate::key::Kind;
use crate::limits::CATALOG_BYTES_MAX;
use crate::refusal::{Refusal, Resource};
use crate::state::{Amount, Catalog, CatalogItem, Internal, ItemName, State};
use crate::transaction::WriteOp;
use crate::view::{Alias, HostError, View};

/// The changes of one entry.
#[derive(Default)]
pub struct CatalogEdit {
    /// Each item's next state and its owner, or `None` if it is removed.
    items: BTreeMap<ItemName, Option<(CatalogItem, Owner)>>,
    /// The writes to the records of jobs.
    pub jobs: Vec<WriteOp>,
    /// True if a job gets or loses its pending component, which all shards store.
    pub changes_pending: bool,
}

impl CatalogEdit {
    /// Sets an item, which then counts against the share of `owner`.
    pub fn set(&mut self, item: CatalogItem, owner: Owner) {
        self.items.insert(item.name(), Some((item, owner)));
    }

    /// Like [`Self::set`], but repeating a change makes no new version.
    pub fn set_if_changed(
        &mut self,
        view: &dyn View,
        item: CatalogItem,
        owner: Owner,
    ) -> Result<(), HostError> {
        if Catalog::get(view, &item.name())?.as_ref() != Some(&item) {
            self.set(item, owner);
        }
        Ok(())
    }

    /// Sets an alias, which belongs to the deployer of its current component.
    pub fn set_alias(
        &mut self,
        view: &dyn View,
        name: &Name,
        alias: Alias,
    ) -> Result<(), HostError> {
        let owner = alias.current().owner();
        self.set_if_changed(view, CatalogItem::Alias(name.clone(), alias), owner)
    }

    /// Removes an item, if it exists.
    pub fn remove(&mut self, view: &dyn View, name: ItemName) -> Result<(), HostError> {
        if Catalog::get(view, &name)?.is_some() {
            self.items.insert(name, None);
        }
        Ok(())
    }

    /// Returns a refusal if the edit makes the catalog larger than `submitter` may make it.
    pub fn check_size(
        &self,
        view: &dyn View,
        submitter: Owner,
    ) -> Result<Option<Refusal>, HostError> {
        let version = Catalog::read(view)?.version.next();
        let mut payer = Owner::ADMIN;
        let mut added = 0;
        let mut removed = 0;
        for (name, after) in &self.items {
            let key = name.key();
            let before = view.get(&key)?.map(|record| record.value);
            removed += Amount::of(key.as_bytes(), before.as_ref()).bytes;
            if let Some((item, owner)) = after {
                let (_, value) = item.clone().into_record(version, *owner);
                added += Amount::of(key.as_bytes(), Some(&value)).bytes;
                payer = if submitter.is_admin() { Owner::ADMIN } else { *owner };
            }
        }
        if added <= removed {
            return Ok(None);
        }

        let growth = added - removed;
        let own = (Internal::usage(view, Kind::Catalog, Some(payer))?.bytes + growth) as usize;
        let total = (Internal::usage(view, Kind::Catalog, None)?.bytes + growth) as usize;
        Ok(if total > CATALOG_BYTES_MAX {
            Some(Refusal::CatalogFull)
        } else if !is_within_share(payer, own, total, CATALOG_BYTES_MAX) {
            Some(Refusal::OverShare { resource: Resource::CatalogBytes })
        } else {
            None
        })
    }

    /// Writes the edit, and installs the catalog on shard 0. Returns the version that has the edit.
    pub fn commit<S: State>(
        self,
        state: &mut S,
        functions: &dyn Functions,
        context: &Context,
    ) -> Result<CatalogVersion, HostError> {
        let mut head = Catalog::read(state)?;
        let before = head.version;
        let mut changed = vec![];
        let mut writes = self.jobs;
        if !self.items.is_empty() || self.changes_pending {
            head.version = head.version.next();
            for (name, after) in self.items {
                let Some((item, owner)) = after else {
                    head.last_removal = head.version;
                    writes.push(WriteOp::Delete { key: name.key() });
                    continue;
                };
                changed.push(item.clone());
                let (key, value) = item.into_record(head.version, owner);
                writes.push(WriteOp::set(key, value));
            }
            let (key, value) = head.to_record();
            writes.push(WriteOp::set(key, value));
        }

        let mut writer = Writer::begin(state).owned_by(context.owner);
        for write in &writes {
            writer.write(write)?;
        }
        let cause = Cause::Transaction { caller: context.caller };
        writer.finish(context.shard, || cause, |_| ByteView::default());

        let header = state.header();
        assert!(head.last_removal <= head.version && header.catalog <= head.version);
        if header.catalog < head.version {
            // Finding the changed items would take a scan of the whole catalog for each change.
            let update = if header.catalog == before && head.last_removal <= before {
                Catalog::update_of(state, &header, before, changed)?
            } else {
                Catalog::update(state, &header, header.catalog)?
            };
            let outcome = install(state, functions, context, &update)?;
            assert_eq!(outcome, Outcome::Ticked, "shard 0 has every component of the catalog");
        }
        assert_eq!(state.header().catalog, head.version, "shard 0 installs each version at once");
        Ok(head.version)
    }
}
