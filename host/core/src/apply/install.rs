//! Installs a version of the catalog on a shard.
//!
//! ```text
//! UploadPart ... StoreComponent   for each component that the shard lacks
//! InstallCatalog                  settings, aliases, quotas and descriptors, in one entry
//! ```
//!
//! Guarantees that a shard never installs an older version, that calls see a version entirely or
//! not at all, and that the shard then stores exactly the components that this version refers to.
//! An installation waits for no lock and is exempt from all limits, which shard 0 has checked. Out
//! of scope: fetching the update (`aspen-node`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use byteview::ByteView;

use crate::apply::context::Context;
use crate::apply::writer::Writer;
use crate::apply::{import, uploads};
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::entry::Outcome;
use crate::function::Functions;
use crate::ids::{CatalogVersion, ComponentHash, LeaseId, ProfileId};
use crate::key::{Pattern, Value};
use crate::placement::descriptor_key;
use crate::refusal::Refusal;
use crate::state::{
    Catalog, CatalogItem, CatalogUpdate, CountWork, Header, HeldComponents, ItemName, Ownership,
    Quota, QuotaLimit, State,
};
use crate::transaction::WriteOp;
use crate::view::{HostError, Record};

/// The number of new quotas whose first keys an installation counts, so that they are enforced at
/// once. Later entries count the others. This bounds the work of one entry.
const QUOTAS_COUNTED_MAX: usize = 8;

/// Assembles a copied component, unless the shard no longer needs it.
pub fn store_copy<S: State>(
    state: &mut S,
    context: &Context,
    component: ComponentHash,
    version: CatalogVersion,
) -> Result<Outcome, HostError> {
    let upload = (context.caller, component);
    let header = state.header();
    let is_needed = header.needs_whole_catalog(context.shard)
        && header.installed_catalog(context.shard) < version
        && !state.has_component(&component)?;
    let bytes = if is_needed { uploads::assemble(state, &upload)? } else { None };
    // Parts that do not match the hash are discarded too, so that the copy can start again.
    uploads::remove(state, &upload);
    match bytes {
        Some(bytes) => hold_component(state, component, &bytes)?,
        None if is_needed => return Ok(Outcome::Refused(Refusal::UploadIncomplete)),
        None => {}
    }
    Ok(Outcome::Ticked)
}

/// Stores a new component. The next installation removes it unless that version refers to it.
pub fn hold_component<S: State>(
    state: &mut S,
    component: ComponentHash,
    bytes: &Bytes,
) -> Result<(), HostError> {
    let header = state.header();
    state.set_header(Header { components: header.components + 1, ..header });
    state.set_component(&component, bytes);
    let mut held = HeldComponents::read(state)?;
    held.copied.insert(component);
    held.write(state)
}

/// Installs an update, unless the shard already has its version.
pub fn install<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    update: &CatalogUpdate,
) -> Result<Outcome, HostError> {
    let header = state.header();
    let installed = header.installed_catalog(context.shard);
    if update.version <= installed || update.version < header.catalog {
        return Ok(Outcome::Ticked);
    }
    // Shard 0 has switched to the next layout. This shard has voted on the revision of the switch,
    // and must not write before it.
    if header.is_sealed() && update.layout != header.router.layout() {
        return Ok(Outcome::Refused(Refusal::Sealed));
    }
    let is_whole = header.needs_whole_catalog(context.shard);
    if update.after > installed || (is_whole && !update.missing_components(state)?.is_empty()) {
        return Ok(Outcome::Refused(Refusal::CatalogStale));
    }

    install_settings(state, functions, context, update)?;
    if is_whole {
        install_aliases(state, functions, update)?;
        install_quotas(state, context, update)?;
        install_tables(state, context, update)?;
    }
    // Any unfinished copy was for an earlier version. On shard 0, the uploads belong to clients.
    if context.shard != Catalog::SHARD {
        uploads::remove_all(state, |_| true);
    }
    let header = state.header();
    state.set_header(Header { catalog: update.version, has_only_settings: !is_whole, ..header });
    Ok(Outcome::Ticked)
}

/// Removes all but the settings from a shard that has left the layout.
pub fn uninstall<S: State>(state: &mut S) -> Result<(), HostError> {
    let mut unused = BTreeSet::new();
    for (name, alias) in state.aliases()? {
        unused.extend(alias.components().copied());
        state.remove_alias(&name);
    }
    remove_unused(state, unused, &BTreeSet::new())?;
    remove_quotas(state, |_| true);
    state.set_header(Header { has_only_settings: true, ..state.header() });
    Ok(())
}

/// Returns a local failure if this binary does not support the profile.
pub fn check_runs(functions: &dyn Functions, profile: ProfileId) -> Result<(), HostError> {
    if functions.runs(profile) {
        return Ok(());
    }
    let reason = format!(
        "the shard's functions require {profile}, which this binary does not support: install a \
         newer version of Aspen"
    );
    Err(HostError::new("applying", reason))
}

fn install_settings<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    update: &CatalogUpdate,
) -> Result<(), HostError> {
    for item in &update.items {
        let header = state.header();
        match *item {
            CatalogItem::Retention(retention) => {
                let change_log = &mut state.resident_mut().change_log;
                if change_log.status().retention != retention {
                    change_log.retain(retention, header.revision, context.time);
                }
            }
            CatalogItem::Profile(profile) => {
                check_runs(functions, profile)?;
                state.set_header(Header { profile, ..header });
            }
            CatalogItem::Alias(..) | CatalogItem::Table(..) | CatalogItem::Quota(..) => {}
        }
    }
    Ok(())
}

fn install_aliases<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    update: &CatalogUpdate,
) -> Result<(), HostError> {
    // The leader has asked every replica to compile these, but this one may have been down.
    for component in update.activated(state)? {
        if let Some(bytes) = state.component(&component)? {
            functions.prepare(&component, &bytes);
        }
    }

    let mut replaced = BTreeSet::new();
    if update.is_complete() && !is_injected(Bug::KeepRemovedItems) {
        let listed: BTreeSet<_> = update.aliases().map(|(name, _)| name).collect();
        for (name, alias) in state.aliases()? {
            if !listed.contains(&name) {
                replaced.extend(alias.components().copied());
                state.remove_alias(&name);
            }
        }
    }
    for (name, alias) in update.aliases() {
        let before = state.alias(name)?;
        if before.as_deref() != Some(alias) {
            replaced.extend(before.iter().flat_map(|before| before.components().copied()));
            state.set_alias(name, Arc::new(alias.clone()));
        }
    }
    remove_unused(state, replaced, &update.pending)
}

/// Removes those of `candidates` and of the held components that neither an alias nor a job needs.
fn remove_unused<S: State>(
    state: &mut S,
    mut candidates: BTreeSet<ComponentHash>,
    pending: &BTreeSet<ComponentHash>,
) -> Result<(), HostError> {
    candidates.extend(HeldComponents::read(state)?.all());
    HeldComponents { pending: pending.clone(), copied: BTreeSet::new() }.write(state)?;
    candidates.retain(|component| !pending.contains(component));
    if candidates.is_empty() {
        return Ok(());
    }

    for (_, alias) in state.aliases()? {
        for component in alias.components() {
            candidates.remove(component);
        }
    }
    for component in &candidates {
        state.remove_component(component);
    }
    let header = state.header();
    state.set_header(Header { components: header.components - candidates.len() as u64, ..header });
    Ok(())
}

fn install_quotas<S: State>(
    state: &mut S,
    context: &Context,
    update: &CatalogUpdate,
) -> Result<(), HostError> {
    if update.is_complete() && !is_injected(Bug::KeepRemovedItems) {
        let listed: BTreeSet<_> = update.items.iter().map(CatalogItem::name).collect();
        remove_quotas(state, |prefix| !listed.contains(&ItemName::Quota(prefix.clone())));
    }

    let mut added = 0;
    for item in &update.items {
        let CatalogItem::Quota(prefix, limit) = item else { continue };
        let quota = match state.resident().quotas.get(prefix.begin()) {
            Some(quota) if quota.limit == *limit => continue,
            Some(quota) => Quota { limit: *limit, ..quota.clone() },
            None => {
                added += 1;
                let quota = new_quota(&state.header(), context, prefix, *limit);
                if added <= QUOTAS_COUNTED_MAX {
                    let work = &mut CountWork::default();
                    quota.count_next(state, work)?.count_next_layout(state, work)?
                } else {
                    quota
                }
            }
        };
        state.resident_mut().quotas.set(quota);
    }
    Ok(())
}

fn new_quota(header: &Header, context: &Context, prefix: &Pattern, limit: QuotaLimit) -> Quota {
    let shard = context.shard;
    let own = Ownership { router: header.router, shard };
    let next = Ownership { router: header.reshard.to, shard };
    Quota::new(prefix, limit, own, header.reshard.is_undecided().then_some(next))
}

fn remove_quotas<S: State>(state: &mut S, is_removed: impl Fn(&Pattern) -> bool) {
    let quotas = &mut state.resident_mut().quotas;
    let prefixes: Vec<Pattern> = quotas.iter().map(|quota| quota.prefix.clone()).collect();
    for prefix in prefixes.into_iter().filter(is_removed) {
        quotas.remove(prefix.begin());
    }
}

/// Writes the descriptors to ordinary keys, so that transactions validate them and historical reads
/// see their earlier values. The key of a dropped table remains, and preserves its revision.
fn install_tables<S: State>(
    state: &mut S,
    context: &Context,
    update: &CatalogUpdate,
) -> Result<(), HostError> {
    let mut writes = vec![];
    for item in &update.items {
        let CatalogItem::Table(name, descriptor) = item else { continue };
        let key = descriptor_key(name, context.shard)
            .map_err(|error| HostError::new("installing a table", error))?;
        let before = state.get(&key)?;
        if is_installed(before.as_ref(), descriptor) {
            continue;
        }
        if context.router.has(context.shard) {
            writes.push(WriteOp::set(key, descriptor.clone()));
        } else {
            // The key is hidden until the reshard switches, at a later revision than this.
            let revision = state.header().revision.next();
            let after =
                Record::written(before.as_ref(), descriptor.clone(), revision, LeaseId::NONE);
            import::replace_hidden(state, &key, before, Some(after))?;
        }
    }

    let mut writer = Writer::begin(state);
    for write in &writes {
        writer.write(write)?;
    }
    let cause = Cause::Transaction { caller: context.caller };
    writer.finish(context.shard, || cause, |_| ByteView::default());
    Ok(())
}

fn is_installed(stored: Option<&Record>, descriptor: &Value) -> bool {
    stored.is_some_and(|record| record.value == *descriptor && record.lease == LeaseId::NONE)
}
