//! Saves the state rebuilt by quorum-loss recovery in the format of an ordinary backup.

use std::cmp::Reverse;

use aspen_client::Item;
use aspen_core::ids::{CatalogVersion, LeaseId, Revision};
use aspen_core::key::{Key, KeyRange, Kind};
use aspen_core::state::{Catalog, HeldComponents, Resident};
use aspen_core::view::{HostError, Record, View};
use aspen_node::{Recovered, RecoveredShard};
use snafu::ResultExt;

use super::create::{ShardCopy, save_leases};
use super::error::*;
use super::files::Files;
use super::manifest::{Manifest, ShardContent, Totals};
use super::metadata::{self, Metadata, component_file};
use super::rebuilt_catalog::RebuiltCatalog;

/// Saves a recovered cluster in a directory that [`Manifest::claim`] has prepared. A shard with no
/// surviving replica is saved as empty. Each restore of the backup reports `differences`.
pub fn save_recovered(
    recovered: &mut Recovered,
    differences: Vec<String>,
    files: &Files,
    progress: impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let time = recovered.shards.iter().map(|shard| shard.time).max().unwrap_or_default();
    let mut manifest = Manifest::new(files, recovered.cluster, recovered.router.shards(), time);
    let policy = recovered.policy.clone().unwrap_or_default();
    let mut listed = Metadata { policy, differences, ..Metadata::default() };
    let mut rebuilt = save_catalog(recovered, files, &mut listed)?;

    for shard in recovered.missing() {
        let mut copy = ShardCopy::new(files, shard.get());
        if let Some(catalog) = rebuilt.take_if(|_| shard == Catalog::SHARD) {
            add_catalog(&mut copy, catalog, Revision::default().next())?;
        }
        manifest.content.insert(shard.get(), copy.finish(Revision::default())?);
    }
    for recovered in &mut recovered.shards {
        let shard = recovered.shard;
        let revision = recovered.state.header().revision;
        let catalog = rebuilt.take_if(|_| shard == Catalog::SHARD);
        let content = read(recovered, files, |view, resident| {
            let leases = Some(save_leases(files, shard.get(), resident.leases.visible(), time)?);
            let mut range = KeyRange::backed_up();
            if catalog.is_some() {
                range.end = Some(KeyRange::internal(Kind::Job, &[]).start);
            }
            let mut copy = save_records(view, &range, files, shard.get(), &progress)?;
            if let Some(catalog) = catalog {
                add_catalog(&mut copy, catalog, revision.next())?;
            }
            Ok(ShardContent { leases, ..copy.finish(revision)? })
        });
        manifest.content.insert(shard.get(), content?);
    }
    manifest.metadata = metadata::encrypt(files, listed, "metadata.json".into())?;
    manifest.complete(files)?;
    Ok(manifest)
}

/// Saves the components of the latest catalog. Returns that catalog, unless shard 0 has it.
fn save_catalog(
    recovered: &mut Recovered,
    files: &Files,
    listed: &mut Metadata,
) -> Result<Option<RebuiltCatalog>, BackupError> {
    let newest = recovered.shards.iter_mut().max_by_key(|recovered| {
        (recovered.state.header().installed_catalog(recovered.shard), Reverse(recovered.shard))
    });
    let Some(newest) = newest else { return Ok(None) };
    let shard = newest.shard;
    let header = newest.state.header();
    read(newest, files, |view, _| save_components(view, files, listed))?;
    if shard == Catalog::SHARD || header.installed_catalog(shard) == CatalogVersion::EMPTY {
        return Ok(None);
    }

    let mut catalog = read(newest, files, |view, resident| {
        RebuiltCatalog::read(view, resident, &header, shard).map_err(unreadable(files))
    })?;
    if let Some(first) = recovered.shards.iter_mut().find(|first| first.shard == Catalog::SHARD) {
        read(first, files, |view, _| {
            catalog.add_jobs(view).map_err(unreadable(files))?;
            save_components(view, files, listed)
        })?;
    }
    Ok(Some(catalog))
}

/// Saves the components that a shard has installed.
fn save_components(
    view: &dyn View,
    files: &Files,
    listed: &mut Metadata,
) -> Result<(), BackupError> {
    let mut components = HeldComponents::read(view).map_err(unreadable(files))?.pending;
    for (_, alias) in view.components().aliases().map_err(unreadable(files))? {
        components.extend(alias.components().copied());
    }
    for component in components {
        let hash = component.to_string();
        if !listed.components.contains(&hash)
            && let Some(bytes) =
                view.components().component(&component).map_err(unreadable(files))?
        {
            files.save(&component_file(&hash), &bytes)?;
            listed.components.push(hash);
        }
    }
    Ok(())
}

fn add_catalog(
    copy: &mut ShardCopy,
    catalog: RebuiltCatalog,
    revision: Revision,
) -> Result<(), BackupError> {
    for (key, value) in catalog.into_records() {
        copy.add(&Item { key, record: Record::written(None, value, revision, LeaseId::NONE) })?;
    }
    Ok(())
}

fn read<T>(
    shard: &mut RecoveredShard,
    files: &Files,
    read: impl FnOnce(&dyn View, &Resident) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    shard
        .state
        .read(read)
        .context(IoSnafu { what: "read the state in", path: files.directory() })?
}

fn save_records(
    view: &dyn View,
    range: &KeyRange,
    files: &Files,
    shard: u16,
    progress: &impl Fn(Totals),
) -> Result<ShardCopy, BackupError> {
    let mut copy = ShardCopy::new(files, shard);
    let mut saved = Ok(());
    let mut save = |key: &[u8], record: Record| {
        let key = Key::new(key).map_err(|error| HostError::new("reading a key", error));
        let key = key.map_err(unreadable(files))?;
        copy.add(&Item { key, record }).map(|bytes| progress(Totals { keys: 1, bytes }))
    };
    let scanned = view.scan(range, false, &mut |key, record| {
        saved = save(key, record);
        saved.is_ok()
    });
    saved.and(scanned.map_err(unreadable(files)))?;
    Ok(copy)
}

fn unreadable(files: &Files) -> impl Fn(HostError) -> BackupError {
    move |error| BackupError::Io {
        what: "read the state in",
        path: files.directory().into(),
        source: std::io::Error::other(aspen_core::error_text::text_of(&error)),
    }
}
