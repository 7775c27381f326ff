//! Making a backup of a cluster that serves.
//!
//! ```text
//! leases | time T | schedules, names, components | records of each shard as of T, up to 16 shards at a time | manifest
//! ```
//!
//! Promises the records of one moment on all shards: whole transactions, each with all that it depends on, and every
//! commit that was acknowledged before the backup began. Nothing waits for a backup. One that was interrupted goes on
//! with the shards that it lacks, as of the same moment, as long as the cluster keeps the changes since then.

use std::collections::BTreeMap;

use aspen_client::{At, Client, RequestError, ScanOptions, ShardId, Timestamp};
use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::LeaseId;
use aspen_core::placement::ShardRouter;
use aspen_core::state::LeaseImage;
use futures::stream::{StreamExt, TryStreamExt, iter};
use snafu::{ResultExt, ensure};

use super::error::*;
use super::files::Files;
use super::functions;
use super::hash::RecordsHash;
use super::manifest::{FORM, Functions, Manifest, ShardContent, Totals};
use super::pace::Pace;
use super::part::{LeaseEntry, PartFiles, PartWriter};

/// Shards that are copied at a time.
const SHARDS_AT_ONCE: usize = 16;

/// Makes a backup of `client`'s cluster in a folder, or goes on with the one that was begun there. Copies `rate` bytes a second at most, if
/// given; else yields to clients that write. Calls `progress` with the size of what was copied since the last time.
pub async fn make(
    client: &Client,
    files: &Files,
    rate: Option<u64>,
    progress: impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let cluster = client.cluster().await?.cluster;
    make_of(client, cluster, files, rate, progress).await
}

/// Makes a backup as [`make`], whose cluster is called `cluster`: only a backup of the same name goes on with it.
pub async fn make_of(
    client: &Client,
    cluster: u128,
    files: &Files,
    rate: Option<u64>,
    progress: impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let info = client.cluster().await?;
    let cluster = format!("{cluster:032x}");
    let folder = files.folder();
    std::fs::create_dir_all(folder).context(IoSnafu { what: "create", path: folder })?;
    let mut manifest = match Manifest::read_begun(files)? {
        Some(begun) => {
            ensure!(begun.cluster == cluster, OtherClusterSnafu { path: folder });
            begun
        }
        None => {
            let mut found = folder.read_dir().context(IoSnafu { what: "read", path: folder })?;
            // Leases are written before the manifest: the command may have been interrupted there, or in the manifest's draft.
            let is_ours = |file: std::io::Result<std::fs::DirEntry>| {
                let name = file.map(|it| it.file_name().to_string_lossy().into_owned());
                name.is_ok_and(|name| name.contains(".leases.gz") || name.starts_with("begun."))
            };
            ensure!(found.all(is_ours), NotEmptySnafu { path: folder });
            begin(client, files, cluster, info.shards).await?
        }
    };
    let time = Timestamp::new(manifest.time);
    if is_planted(Defect::ManifestFirst) {
        manifest.complete(files)?;
    }
    if manifest.functions == Functions::default() {
        let functions = functions::copy(client, files).await?;
        manifest.functions = functions::encrypt(files, functions, "functions.json".into())?;
        manifest.save_begun(files)?;
    }
    let left = manifest.missing_shards();
    // A shard that waits for its turn has no view yet, and its past grows dearer with every write.
    let pace = Pace::new(client, rate.or((left.len() > SHARDS_AT_ONCE).then_some(u64::MAX)));
    let copies = left.into_iter().map(|shard| copy(client, files, shard, time, &pace, &progress));
    let mut copies = iter(copies).buffer_unordered(SHARDS_AT_ONCE);
    while let Some((shard, copied)) = copies.try_next().await? {
        let content = manifest.content.entry(shard).or_default();
        *content = ShardContent { leases: content.leases.take(), ..copied };
        manifest.save_begun(files)?;
    }
    manifest.complete(files)?;
    Ok(manifest)
}

/// Chooses the moment, and saves the leases.
async fn begin(
    client: &Client,
    files: &Files,
    cluster: String,
    shards: u16,
) -> Result<Manifest, BackupError> {
    let router = ShardRouter::new(shards).map_err(|_| RequestError::Protocol)?;
    // Twice: a lease may end between the two, or begin.
    let mut leases: BTreeMap<ShardId, BTreeMap<_, LeaseImage>> = BTreeMap::new();
    let mut time = Timestamp::default();
    for round in 0..2 {
        for shard in router.all() {
            let (now, of_shard) = client.leases(shard, LeaseId::NONE).await?;
            time = if round == 0 { time.max(now) } else { time };
            let known = leases.entry(shard).or_default();
            known.extend(of_shard.into_iter().map(|lease| (lease.lease, lease)));
        }
    }
    let mut content = BTreeMap::new();
    for (shard, of_shard) in leases {
        let mut file = PartWriter::create(files, format!("shard-{}.leases.gz", shard.get()))?;
        let mut of_shard = of_shard.values();
        of_shard.try_for_each(|lease| file.lease(&LeaseEntry::new(lease, time)))?;
        let leases = Some(file.finish()?);
        content.insert(shard.get(), ShardContent { leases, ..ShardContent::default() });
    }
    let (version, time) = (env!("CARGO_PKG_VERSION").to_string(), time.get());
    let manifest = Manifest {
        form: FORM,
        version,
        cluster,
        time,
        shards,
        content,
        functions: Functions::default(),
    };
    manifest.save_begun(files)?;
    Ok(manifest)
}

/// Copies the records of a shard as of `time`.
async fn copy(
    client: &Client,
    files: &Files,
    shard: u16,
    time: Timestamp,
    pace: &Pace<'_>,
    progress: &impl Fn(Totals),
) -> Result<(u16, ShardContent), BackupError> {
    let options = ScanOptions { at: Some(At::Time(time)), ..ScanOptions::default() };
    let mut scan = client.scan_shard(ShardId::new(shard), options).await?;
    let mut records = PartFiles::new(files, format!("shard-{shard}"), "records");
    let (mut hash, mut revision) = (RecordsHash::default(), None);
    while let Some(items) = scan.next_page().await? {
        // A transaction across shards may finish after a later commit, and so above the revision of the view.
        revision = revision.max(items.iter().map(|item| item.record.mod_revision).max());
        let mut size = Totals { keys: items.len() as u64, bytes: 0 };
        let add = move || {
            for item in &items {
                records.file()?.record(&item.key, &item.record)?;
                size.bytes += hash.add(&item.key, &item.record);
            }
            Ok((records, hash, size))
        };
        (records, hash, size) = in_background(add).await?;
        progress(size);
        pace.wait(size.bytes).await;
    }
    let revision = revision.max(scan.revision()).map_or(0, |revision| revision.get());
    scan.close().await;
    // One at least, so that the manifest tells that the shard is copied.
    records.file()?;
    let (records, hash) = (records.finish()?, hash.to_string());
    Ok((shard, ShardContent { revision, records, hash, leases: None }))
}

/// Does work that blocks, on another thread. The simulation has one thread.
pub async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    if cfg!(madsim) {
        return work();
    }
    // The thread panics only with a bug.
    tokio_real::task::spawn_blocking(work).await.map_err(|_| RequestError::Protocol)?
}
