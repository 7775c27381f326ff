//! Online full backups.
//!
//! ```text
//! leases | time T | components | the records as of T, 16 shards at a time | manifest
//! ```
//!
//! Guarantees a consistent snapshot across all shards: complete transactions, their dependencies,
//! and every commit acknowledged before the backup began. Copying the records blocks no other work.
//! An interrupted backup resumes with the remaining shards, as of the same timestamp, or
//! restarts if the cluster has dropped the changes made since that timestamp. If the change log is
//! disabled or is missing a required old value, or if the shards' times are far apart, the backup
//! uses a snapshot read, which pauses apply while each shard copies its leases.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use aspen_client::{
    Client, Error, ErrorKind, Item, KeyRange, ReadAt, ScanOptions, ShardId, Timestamp, WatchOptions,
};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{LeaseId, Revision};
use aspen_core::state::LeaseImage;
use futures::future::try_join_all;
use futures::stream::{StreamExt, iter};
use snafu::{ResultExt, ensure};

use super::error::*;
use super::files::Files;
use super::hash::RecordsHash;
use super::manifest::{Manifest, Part, ShardContent, Totals};
use super::metadata::{self, Metadata};
use super::part::{LeaseEntry, PartFiles, PartWriter, entry_of};
use super::throttle::Throttle;

/// Maximum number of shards copied concurrently.
const CONCURRENT_SHARDS: usize = 16;

/// Backs up `client`'s cluster to a directory, or resumes an unfinished backup there. Copies at
/// most `rate` bytes per second if `rate` is set; otherwise slows down while other clients are
/// writing. Calls `progress` with the amount copied since the previous call.
pub async fn create(
    client: &Client,
    files: &Files,
    rate: Option<u64>,
    progress: impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    create_with(client, files, rate, Fallback::SnapshotRead, progress).await
}

/// The fallback if the change log no longer covers the backup's timestamp.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// Fall back to a snapshot read, which is slightly newer than the manifest's timestamp.
    SnapshotRead,
    /// Return an error. The base backup of a continuous backup must match its timestamp exactly.
    None,
}

pub(crate) async fn create_with(
    client: &Client,
    files: &Files,
    rate: Option<u64>,
    fallback: Fallback,
    progress: impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let cluster = client.admin().cluster().await?.cluster;
    let _lock = files.lock()?;
    loop {
        // A backup has the shards of one layout, so it starts again after a reshard.
        let pinned = client.pinned();
        match create_routed(&pinned, cluster, files, rate, fallback, &progress).await {
            Err(_) if pinned.router() != client.router() => {}
            made => return made,
        }
    }
}

async fn create_routed(
    client: &Client,
    cluster: u128,
    files: &Files,
    rate: Option<u64>,
    fallback: Fallback,
    progress: &impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let has_history =
        client.admin().change_logs().await?.iter().all(|(_, log)| log.retention.is_on());
    let mut files = files.clone();
    if let Some(started) = Manifest::read_pending(&files)? {
        let is_same = started.cluster == format!("{cluster:032x}");
        ensure!(is_same, OtherClusterSnafu { path: files.directory() });
        files = files.continued(&started.recipients)?;
        let is_lost = |part: &Part| part.ensure_exists(&files).is_err();
        let is_resumable = has_history
            && !started.content.is_empty()
            && started.shards == client.router().shards();
        if is_resumable && !started.content.values().flat_map(ShardContent::parts).any(is_lost) {
            match finish(client, &files, started, rate, progress).await {
                Err(error) if is_history_unavailable(&error) => {}
                made => return made,
            }
        }
    }
    // Without a fallback, a disabled change log is an error too.
    if has_history || fallback == Fallback::None {
        let made = match begin(client, &files, cluster).await {
            Ok(manifest) => finish(client, &files, manifest, rate, progress).await,
            Err(error) => Err(error),
        };
        match made {
            Err(error) if fallback == Fallback::SnapshotRead && is_history_unavailable(&error) => {}
            made => return made,
        }
    }
    create_from_view(client, &files, cluster, rate, progress).await
}

/// Returns true if a historical read has failed permanently. Writes from any client can cause such
/// a failure.
fn is_history_unavailable(error: &BackupError) -> bool {
    let BackupError::Request { source } = error else { return false };
    // A shard rejects a timestamp that is far ahead of its own, or has too many changes after it.
    matches!(source.kind(), ErrorKind::Compacted | ErrorKind::InvalidArgument)
        || source.is_resharded()
}

/// Saves the components and the access policy. This follows the manifest's timestamp at once,
/// because the cluster deletes a component when the catalog no longer refers to it.
async fn copy_metadata(
    client: &Client,
    files: &Files,
    manifest: &mut Manifest,
) -> Result<(), BackupError> {
    let listed = metadata::copy(client, files).await?;
    manifest.metadata = metadata::encrypt(files, listed, "metadata.json".into())?;
    Ok(())
}

/// Copies all shards in one pass over a snapshot read, which needs no change log.
async fn create_from_view(
    client: &Client,
    files: &Files,
    cluster: u128,
    rate: Option<u64>,
    progress: &impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    Manifest::claim(files)?;
    let router = client.router();
    let time = client.latest_time(&Vec::from_iter(router.all())).await?;
    let mut manifest = new_manifest(client, files, cluster, time).await?;
    // A snapshot read cannot be resumed, so its pending manifest lists no files.
    manifest.save_pending(files)?;

    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let mut scan = client.scan(KeyRange::backed_up(), options).await?;
    let lists = try_join_all(router.all().map(|shard| scan.leases(shard)));
    for (shard, (now, leases)) in router.all().zip(lists.await.context(NoHistorySnafu)?) {
        // Unlike a historical read, a snapshot read does not wait for each shard to reach one time.
        add_leases(files, &mut manifest, shard, exact_entries(leases, now))?;
    }
    copy_metadata(client, files, &mut manifest).await?;
    // A view expires within minutes, so the copy is not throttled unless the operator sets a rate
    // limit.
    let throttle = Throttle::new(client, rate.or(Some(u64::MAX)));
    let mut shards: Vec<_> =
        (0..manifest.shards).map(|shard| ShardCopy::new(files, shard)).collect();
    while let Some(items) = scan.next_page().await.context(NoHistorySnafu)? {
        let mut size = Totals { keys: items.len() as u64, bytes: 0 };
        let add = move || {
            for item in &items {
                size.bytes +=
                    shards[usize::from(router.shard(item.key.as_bytes()).get())].add(item)?;
            }
            Ok((shards, size))
        };
        (shards, size) = in_background(add).await?;
        progress(size);
        throttle.wait(size.bytes).await;
    }
    scan.close().await;
    for (shard, copy) in (0..).zip(shards) {
        manifest.add(shard, copy.finish(Revision::default())?);
    }
    manifest.complete(files)?;
    Ok(manifest)
}

/// Copies the remainder of an unfinished backup as of its timestamp.
async fn finish(
    client: &Client,
    files: &Files,
    mut manifest: Manifest,
    rate: Option<u64>,
    progress: &impl Fn(Totals),
) -> Result<Manifest, BackupError> {
    let time = Timestamp::new(manifest.time);
    if is_injected(Bug::ManifestFirst) {
        manifest.complete(files)?;
    }
    if manifest.metadata == Metadata::default() {
        copy_metadata(client, files, &mut manifest).await?;
        manifest.save_pending(files)?;
    }
    let left = manifest.missing_shards();
    // Skip the default throttling if some shards must wait their turn. A waiting shard has no view
    // yet, so every write makes its historical read more expensive.
    let throttle =
        Throttle::new(client, rate.or((left.len() > CONCURRENT_SHARDS).then_some(u64::MAX)));
    let mut failure = None;
    let stop = AtomicBool::new(false);
    let left = left.into_iter().take_while(|_| !stop.load(Ordering::Relaxed));
    let copies = left.map(|shard| copy(client, files, shard, time, &throttle, &stop, progress));
    let mut copies = iter(copies).buffer_unordered(CONCURRENT_SHARDS);
    while let Some(copied) = copies.next().await {
        match copied {
            Ok(Some((shard, copied))) => {
                manifest.add(shard, copied);
                manifest.save_pending(files)?;
            }
            Ok(None) => {}
            // The next attempt reuses the file names, so no write may still be in flight.
            Err(error) if is_history_unavailable(&error) => {
                stop.store(true, Ordering::Relaxed);
                failure = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    failure.map_or(Ok(()), Err)?;
    manifest.complete(files)?;
    Ok(manifest)
}

/// Empties the directory, chooses the backup's timestamp, and saves the leases.
///
/// Only the current leases can be listed, so the timestamp follows the listing. The change log
/// supplies the leases of the keys that were written in between.
async fn begin(client: &Client, files: &Files, cluster: u128) -> Result<Manifest, BackupError> {
    Manifest::claim(files)?;
    let options = WatchOptions::default().keys_only(true);
    let mut watch = client.watch(KeyRange::backed_up(), options).await?;

    let router = client.router();
    let lists = router.all().map(|shard| client.leases().list(shard, LeaseId::NONE));
    let listed = try_join_all(lists).await?;

    // The watermark waits until every shard has applied all changes up to its time.
    let watermark = client.watermark(KeyRange::backed_up()).await?;
    let time = watermark.time;
    let mut leases = BTreeMap::new();
    for (shard, (_, listed)) in router.all().zip(listed) {
        let entry = |it: &LeaseImage| (it.lease, LeaseEntry::new(it.lease, it.terms(), time));
        leases.insert(shard, BTreeMap::from_iter(listed.iter().map(entry)));
    }
    while let Some(set) = watch.recv_until(&watermark).await? {
        // Only a reshard adds a shard, and the backup then starts again.
        let Some(known) = leases.get_mut(&set.shard) else { continue };
        for change in set.changes.iter().filter(|_| set.time <= time) {
            if let (Some(after), Some(terms)) = (&change.after, change.terms) {
                known.entry(after.lease).or_insert(LeaseEntry::new(after.lease, terms, time));
            }
        }
    }
    drop(watch);

    // A lease without keys existed at that time if it existed before, and still does.
    let lists = router.all().map(|shard| client.leases().without_keys(shard));
    for (known, listed) in leases.values_mut().zip(try_join_all(lists).await?) {
        for image in listed {
            if known.contains_key(&image.lease) || granted_by(&image) <= time {
                let entry = LeaseEntry::new(image.lease, image.terms(), time);
                known.insert(image.lease, LeaseEntry { needs_no_keys: true, ..entry });
            }
        }
    }

    let mut manifest = new_manifest(client, files, cluster, time).await?;
    for (shard, leases) in leases {
        add_leases(files, &mut manifest, shard, leases.into_values())?;
    }
    manifest.save_pending(files)?;
    Ok(manifest)
}

/// Returns a manifest that has the cluster's counters, and no files yet.
async fn new_manifest(
    client: &Client,
    files: &Files,
    cluster: u128,
    time: Timestamp,
) -> Result<Manifest, BackupError> {
    let (last_revision, last_lease) = client.leases().last_issued().await?;
    let mut manifest = Manifest::new(files, cluster, client.router().shards(), time);
    manifest.last_revision = last_revision.get();
    manifest.last_lease = last_lease.get();
    Ok(manifest)
}

/// Returns a time no earlier than the grant of a lease. Expiry times only move forward, except when
/// the lease is about to be removed with its owner.
pub fn granted_by(lease: &LeaseImage) -> Timestamp {
    lease.due.before(lease.ttl_ms)
}

/// Describes the leases of a shard whose records are saved in the same state, at `time`.
pub fn exact_entries(
    leases: impl IntoIterator<Item = LeaseImage>,
    time: Timestamp,
) -> impl Iterator<Item = LeaseEntry> {
    leases.into_iter().map(move |image| LeaseEntry {
        needs_no_keys: !image.is_private,
        ..LeaseEntry::new(image.lease, image.terms(), time)
    })
}

/// Saves a shard's leases, and adds their file to the manifest.
fn add_leases(
    files: &Files,
    manifest: &mut Manifest,
    shard: ShardId,
    leases: impl Iterator<Item = LeaseEntry>,
) -> Result<(), BackupError> {
    let leases = Some(save_leases(files, shard.get(), leases)?);
    manifest.content.insert(shard.get(), ShardContent { leases, ..ShardContent::default() });
    Ok(())
}

/// Copies the records of a shard as of `time`. Returns `None` once `stop` is set.
async fn copy(
    client: &Client,
    files: &Files,
    shard: u16,
    time: Timestamp,
    throttle: &Throttle<'_>,
    stop: &AtomicBool,
    progress: &impl Fn(Totals),
) -> Result<Option<(u16, ShardContent)>, BackupError> {
    let options = ScanOptions::default().at(ReadAt::Time(time));
    let mut scan = client.admin().scan_shard(ShardId::new(shard), options).await?;
    let mut copy = ShardCopy::new(files, shard);
    while let Some(items) = scan.next_page().await? {
        if stop.load(Ordering::Relaxed) {
            scan.close().await;
            return Ok(None);
        }
        let keys = items.len() as u64;
        let add = move || {
            let bytes = items.iter().map(|item| copy.add(item)).sum::<Result<u64, _>>()?;
            Ok((copy, bytes))
        };
        let bytes;
        (copy, bytes) = in_background(add).await?;
        progress(Totals { keys, bytes });
        throttle.wait(bytes).await;
    }
    let revision = scan.revision().unwrap_or_default();
    scan.close().await;
    Ok(Some((shard, copy.finish(revision)?)))
}

/// The records copied so far from one shard.
pub struct ShardCopy {
    records: PartFiles,
    hash: RecordsHash,
    /// The highest revision among the records copied so far.
    revision: Revision,
}

impl ShardCopy {
    pub fn new(files: &Files, shard: u16) -> ShardCopy {
        let records = PartFiles::new(files, format!("shard-{shard}"), "records");
        ShardCopy { records, hash: RecordsHash::default(), revision: Revision::default() }
    }

    /// Adds a record and returns its size in the backup.
    pub fn add(&mut self, Item { key, record }: &Item) -> Result<u64, BackupError> {
        self.revision = self.revision.max(record.mod_revision);
        self.records.file()?.add(&entry_of(key, record))?;
        Ok(self.hash.add(key, record))
    }

    /// Finishes the record files of a shard that was read at `revision`.
    pub fn finish(mut self, revision: Revision) -> Result<ShardContent, BackupError> {
        // Even an empty shard has a file, whose presence marks the shard as copied.
        if self.records.is_first() {
            self.records.file()?;
        }
        // A cross-shard transaction may finish after a commit with a later timestamp, so its
        // records can have a higher revision than the view.
        let revision = revision.max(self.revision).get();
        let records = self.records.finish()?;
        let hash = self.hash.to_string();
        Ok(ShardContent { revision, records, hash, leases: None })
    }
}

/// Saves a shard's leases.
pub fn save_leases(
    files: &Files,
    shard: u16,
    leases: impl Iterator<Item = LeaseEntry>,
) -> Result<Part, BackupError> {
    let mut file = PartWriter::create(files, format!("shard-{shard}.leases.gz"))?;
    for lease in leases {
        file.add(&lease.to_bytes())?;
    }
    file.finish()
}

/// Runs blocking work on another thread, except in the single-threaded simulator.
#[cfg_attr(madsim, expect(deprecated, reason = "the simulator never reaches `spawn_blocking`"))]
pub async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    if cfg!(madsim) {
        return work();
    }
    // The thread panics only if there is a bug.
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Error::new(ErrorKind::Internal, "background task panicked"))?
}
