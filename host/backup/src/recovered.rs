//! Saves the state rebuilt by quorum-loss recovery in the format of an ordinary backup.

use std::collections::BTreeMap;

use aspen_client::Item;
use aspen_core::ids::{CatalogVersion, LeaseId};
use aspen_core::key::{Key, Kind, Value, is_consumer_key};
use aspen_core::state::{Catalog, HeldComponents, Job, Resident};
use aspen_core::view::{HostError, Record, View};
use aspen_node::{Recovered, RecoveredShard};
use snafu::ResultExt;

use super::create::{ShardCopy, exact_entries, save_leases};
use super::error::*;
use super::files::Files;
use super::manifest::{Manifest, ShardContent, Totals};
use super::metadata::{self, Metadata, component_file};
use super::rebuilt_catalog::{RebuiltCatalog, interrupted};

/// The records of the catalog and of the jobs.
enum CatalogRecords {
    /// Those of shard 0, with these values replaced.
    Original(BTreeMap<Key, Value>),
    /// These instead, because shard 0 is lost or outdated.
    Rebuilt(BTreeMap<Key, Value>),
}

/// Saves a recovered cluster in a directory that [`Manifest::claim`] has prepared. A shard whose
/// keys are missing has those that were found. Each restore of the backup reports `differences`.
pub fn save_recovered(
    recovered: &mut Recovered,
    differences: Vec<String>,
    files: &Files,
    progress: impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let router = recovered.router;
    let time = recovered.time();
    let revision = recovered.last_revision;
    let mut manifest = Manifest::new(files, recovered.cluster, router.shards(), time);
    manifest.last_revision = revision.get();
    manifest.last_lease = recovered.last_lease.get();
    let policy = recovered.policy.clone().unwrap_or_default();
    let mut listed = Metadata { policy, differences, ..Metadata::default() };
    let catalog = save_catalog(recovered, files, &mut listed)?;

    let reading = IoSnafu { what: "read the state in", path: files.directory() };
    let mut copies: Vec<_> = router.all().map(|shard| ShardCopy::new(files, shard.get())).collect();
    let mut records = recovered.records().context(reading)?;
    while let Some(mut item) = records.next_item().context(reading)? {
        if matches!(item.key.internal_parts(), Some((Kind::Job | Kind::Catalog, _))) {
            let CatalogRecords::Original(replaced) = &catalog else { continue };
            if let Some(value) = replaced.get(&item.key) {
                item.record.value = value.clone();
            }
        }
        // No worker of a consumer outlives its cluster, and the TTL of its lease may be unknown.
        if is_consumer_key(item.key.as_bytes()) && item.record.lease != LeaseId::NONE {
            continue;
        }
        let shard = router.shard(item.key.as_bytes());
        let bytes = copies[usize::from(shard.get())].add(&item)?;
        progress(Totals { keys: 1, bytes });
    }
    // These keys follow all others.
    if let CatalogRecords::Rebuilt(rebuilt) = catalog {
        for (key, value) in rebuilt {
            let record = Record::written(None, value, revision.next(), LeaseId::NONE);
            copies[usize::from(Catalog::SHARD.get())].add(&Item { key, record })?;
        }
    }

    let mut leases = records.into_leases();
    for (shard, copy) in router.all().zip(copies) {
        let own = leases.remove(&shard).unwrap_or_default();
        let leases = Some(save_leases(files, shard.get(), exact_entries(own.into_values(), time))?);
        manifest.content.insert(shard.get(), ShardContent { leases, ..copy.finish(revision)? });
    }
    manifest.metadata = metadata::encrypt(files, listed, "metadata.json".into())?;
    manifest.complete(files)?;
    Ok(manifest)
}

/// Saves the components of the latest catalog, and returns its records.
fn save_catalog(
    recovered: &mut Recovered,
    files: &Files,
    listed: &mut Metadata,
) -> Result<CatalogRecords, BackupError> {
    let is_consistent = recovered.is_consistent();
    let tables = recovered.tables.clone();
    let sources = recovered.catalog_sources();
    let Some(newest) = sources.into_iter().max_by_key(|shard| shard.catalog_rank()) else {
        return Ok(CatalogRecords::Rebuilt(BTreeMap::new()));
    };
    let header = newest.state.header();
    read(newest, files, |view, _| save_components(view, files, listed))?;
    // A reshard's target can have the descriptors of its tables before it has the catalog.
    let has_only_tables =
        header.installed_catalog(newest.shard) == CatalogVersion::EMPTY && !tables.is_empty();
    if newest.shard == Catalog::SHARD && !has_only_tables {
        let mut jobs = vec![];
        if !is_consistent {
            jobs = read(newest, files, |view, _| Job::all(view).map_err(unreadable(files)))?;
        }
        let replaced = jobs.into_iter().map(|job| interrupted(job).to_record());
        return Ok(CatalogRecords::Original(replaced.collect()));
    }
    if header.installed_catalog(newest.shard) == CatalogVersion::EMPTY && !has_only_tables {
        return Ok(CatalogRecords::Rebuilt(BTreeMap::new()));
    }

    let mut catalog = read(newest, files, |view, resident| {
        RebuiltCatalog::read(view, resident, &header, tables).map_err(unreadable(files))
    })?;
    if let Some(first) = recovered.shards.iter_mut().find(|first| first.shard == Catalog::SHARD) {
        read(first, files, |view, _| save_components(view, files, listed))?;
        for job in read(first, files, |view, _| Job::all(view).map_err(unreadable(files)))? {
            catalog.add_job(job, &first.tables);
        }
    }
    Ok(CatalogRecords::Rebuilt(catalog.into_records()))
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

fn unreadable(files: &Files) -> impl Fn(HostError) -> BackupError {
    move |error| BackupError::Io {
        what: "read the state in",
        path: files.directory().into(),
        source: std::io::Error::other(aspen_core::error_text::text_of(&error)),
    }
}
