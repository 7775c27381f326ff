//! Saves the state rebuilt by quorum-loss recovery in the format of an ordinary backup.

use aspen_client::Item;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::state::Resident;
use aspen_core::view::{HostError, Record, View};
use aspen_node::Recovered;
use snafu::ResultExt;

use super::catalog::{AliasContent, Functions};
use super::create::{ShardCopy, save_leases};
use super::error::*;
use super::files::Files;
use super::functions;
use super::manifest::{Manifest, ShardContent, Totals, component_file};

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
    let mut listed = Functions { policy, differences, ..Functions::default() };
    for shard in recovered.missing() {
        let content = ShardCopy::new(files, shard.get()).finish(Revision::default())?;
        manifest.content.insert(shard.get(), content);
    }
    // Every shard stores the aliases; take them from the most recent state.
    recovered.shards.sort_by_key(|it| (std::cmp::Reverse(it.time), it.shard));
    for recovered in &mut recovered.shards {
        let shard = recovered.shard.get();
        let revision = recovered.state.header().revision;
        let content = recovered.state.read(|view, resident| {
            list(view, resident, files, &mut listed)?;
            let leases = Some(save_leases(files, shard, resident.leases.visible(), time)?);
            let records = save_records(view, files, shard, &progress)?;
            Ok(ShardContent { leases, ..records.finish(revision)? })
        });
        let content: Result<_, BackupError> =
            content.context(IoSnafu { what: "read the state in", path: files.directory() })?;
        manifest.content.insert(shard, content?);
    }
    recovered.shards.sort_by_key(|it| it.shard);
    manifest.functions = functions::encrypt(files, listed, "functions.json".into())?;
    manifest.complete(files)?;
    Ok(manifest)
}

/// Adds a shard's catalog. Aliases and retention come from the first shard.
fn list(
    view: &dyn View,
    resident: &Resident,
    files: &Files,
    listed: &mut Functions,
) -> Result<(), BackupError> {
    for quota in resident.quotas.iter() {
        listed.quotas.entry(quota.prefix.clone()).or_insert(quota.limit);
    }
    if listed.retention.is_some() {
        return Ok(());
    }
    listed.retention = Some(resident.change_log.status().retention);
    for (name, alias) in view.components().aliases().map_err(unreadable(files))? {
        listed.names.push(AliasContent::new(&name, &alias));
        for component in alias.components() {
            let hash = component.to_string();
            if !listed.components.contains(&hash)
                && let Some(bytes) =
                    view.components().component(component).map_err(unreadable(files))?
            {
                files.save(&component_file(&hash), &bytes)?;
                listed.components.push(hash);
            }
        }
    }
    Ok(())
}

fn save_records(
    view: &dyn View,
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
    let scanned = view.scan(&KeyRange::backed_up(), false, &mut |key, record| {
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
