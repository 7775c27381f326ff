//! Continuous backup, which trails the cluster by a few seconds for as long as the process runs.
//!
//! ```text
//! changes   | watch from the last token | watermark | segment up to it | repeat every few seconds
//! base      | a full backup at the start, then daily; old ones are pruned as they expire
//! ```
//!
//! Guarantees a gapless chain across process restarts, node failures and disconnects, as long as
//! the cluster retains the intervening changes. A longer outage leaves a gap and immediately
//! triggers a new base backup, as does the loss of files from the directory.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aspen_client::{
    Client, Error, ErrorKind, KeyRange, Timestamp, Watch, WatchFrom, WatchOptions, WatchToken,
};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::LeaseId;
use aspen_core::state::LeaseImage;
use futures::future::{FutureExt, Shared};
use snafu::{ResultExt, ensure};
use tokio::time::{Instant, sleep, timeout};

use super::chain::{CHANGES, Segment, begins_after, numbered, numbers, readable};
use super::check::check_base;
use super::create::{Fallback, create_with, granted_by, in_background};
use super::error::*;
use super::files::Files;
use super::manifest::{Manifest, Part, Totals, is_lost_and_found};
use super::metadata::{self, Metadata};
use super::part::{LeaseEntry, PartFiles, PartWriter};
use super::restore_point::{BASE, bases, find};

/// Size in bytes of a batch of changes.
const BATCH_BYTES: usize = 4 << 20;

/// Delay before a failed step is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Timeout for saving the final changes on shutdown.
const STOP_WAIT: Duration = Duration::from_secs(10);

/// The pause after checking the files, as a multiple of the time that the check took. This limits
/// checking to 2% of a core.
const CHECK_PAUSE_FACTOR: u32 = 50;

/// The pause after a full backup that did not fit, as a multiple of the time that it took. Each
/// attempt reads the cluster's data from the start.
const DISK_FULL_PAUSE_FACTOR: u32 = 4;

/// Options for a continuous backup.
#[derive(Clone, Copy, Debug)]
pub struct FollowOptions {
    /// The time between two segments.
    pub every: Duration,
    /// The interval between full backups.
    pub base_interval: Duration,
    /// The point-in-time recovery window, or `None` to keep everything.
    pub keep: Option<Duration>,
    /// The rate limit for full backups, as in [`super::create()`].
    pub rate: Option<u64>,
}

/// A progress event from a continuous backup.
#[derive(Debug)]
pub enum FollowEvent<'a> {
    /// Changes up to `time` were saved. `is_restorable` is false until there is a base backup to
    /// apply the changes to.
    Until { time: Timestamp, change_sets: u64, is_restorable: bool },
    /// A full backup completed.
    Base(&'a Manifest),
    /// Part of a full backup was copied.
    Copied(Totals),
    /// A step failed and will be retried.
    Failed(&'a BackupError),
}

/// Starts or resumes a continuous backup in a directory. When `stop` completes, saves the changes
/// up to that point and returns. Fails only on non-retryable errors.
pub async fn follow(
    client: &Client,
    files: &Files,
    options: FollowOptions,
    stop: impl Future<Output = ()>,
    report: impl Fn(FollowEvent<'_>),
) -> Result<(), BackupError> {
    let cluster = format!("{:032x}", client.admin().cluster().await?.cluster);
    let (_lock, files) = open(files, &cluster)?;
    let files = &files;
    let progress = &Progress::default();
    let stop = stop.shared();
    let changes = async {
        loop {
            let ended = async {
                let mut follower = Follower::begin(client, files, &cluster, progress).await?;
                follower.run(options.every, progress, &stop, &report).await
            };
            match ended.await {
                Err(error) if stop.peek().is_none() => {
                    if error.is_disk_full() {
                        // `keep_base` does not prune during a full backup.
                        prune_expired(files, options, progress, &report).await;
                    }
                    fails(error, &report).await?;
                }
                Ok(()) if stop.peek().is_none() => {}
                ended => return ended,
            }
        }
    };
    let late = async {
        stop.clone().await;
        sleep(STOP_WAIT).await;
        let message = "timed out saving the latest changes; rerun the command to resume";
        Err(Error::new(ErrorKind::Unavailable, message).into())
    };
    let whole = keep_base(client, files, options, progress, &report);
    tokio::select! {
        biased;
        ended = changes => ended,
        ended = whole => ended,
        ended = late => ended
    }
}

/// The state shared by the change capture and full backup loops of [`follow`].
#[derive(Default)]
struct Progress {
    /// The time at which change capture started: `None` if it has not started yet, and 0 if it
    /// started in an earlier run.
    since: Cell<Option<Timestamp>>,
    /// The start of a chain that has no segment yet. A full backup may already depend on it.
    start: RefCell<Option<(WatchToken, Timestamp)>>,
    /// The timestamp of a full backup after which all changes have been saved without gaps.
    base: Cell<Option<u64>>,
    /// The cluster's time at the latest watermark. This machine's clock may disagree.
    time: Cell<u64>,
    /// True if files are missing, in which case the chain must restart.
    is_broken: Cell<bool>,
    /// The timestamp of a full backup that failed its check, and is not read again.
    corrupt_base: Cell<Option<u64>>,
}

/// Takes a full backup whenever the chain of segments has no base backup or the latest base backup
/// is too old, is corrupt or precedes a reshard. Prunes expired data in between.
async fn keep_base(
    client: &Client,
    files: &Files,
    options: FollowOptions,
    progress: &Progress,
    report: &impl Fn(FollowEvent<'_>),
) -> Result<(), BackupError> {
    loop {
        prune_expired(files, options, progress, report).await;
        let started = Instant::now();
        let had = progress.base.get();
        let checked = files.clone();
        let found = in_background(move || find(&checked, None)).await;
        let found = found.map(|restore_point| restore_point.manifest.time);
        if let (Err(error), Some(_)) = (&found, had) {
            report(FollowEvent::Failed(error));
            // After a gap, the chain has already restarted.
            if !matches!(error, BackupError::Gap { .. }) {
                progress.since.set(None);
                progress.start.take();
                progress.is_broken.set(true);
            }
        }
        let since = progress.since.get();
        let newest = found.ok().filter(|time| since.is_none_or(|since| *time >= since.get()));
        let newest = newest.filter(|time| progress.corrupt_base.get() != Some(*time));
        progress.base.set(newest);
        let age = newest.map(|time| progress.time.get().saturating_sub(time));
        // Only a restore from a later full backup keeps the revisions and lease IDs.
        let resharded = client.layouts().last().map_or(0, |layout| layout.time.get());
        let is_due =
            age.is_none_or(|age| age >= millis(options.base_interval)) || newest < Some(resharded);
        match since.filter(|_| is_due) {
            Some(since) => match base(client, files, since, options, report).await {
                Ok(manifest) => progress.base.set(Some(manifest.time)),
                Err(error) if error.is_disk_full() => {
                    let pause = started.elapsed() * DISK_FULL_PAUSE_FACTOR;
                    fails(error, report).await?;
                    sleep(pause).await;
                }
                Err(error) => fails(error, report).await?,
            },
            None => sleep(RETRY.max(started.elapsed() * CHECK_PAUSE_FACTOR)).await,
        }
    }
}

/// Prepares and locks the directory. Returns the lock file and a directory handle that encrypts for
/// the existing backup's recipients. The lock is held until the file is dropped.
fn open(files: &Files, cluster: &str) -> Result<(File, Files), BackupError> {
    let path = files.directory();
    let changes = files.inside(CHANGES);
    let file = files.lock()?;
    let is_new = path
        .read_dir()
        .is_ok_and(|mut all| all.all(|it| it.is_ok_and(|it| is_lost_and_found(&it))));
    ensure!(is_new || changes.directory().exists(), NotFollowedSnafu { path });
    std::fs::create_dir_all(changes.directory()).context(IoSnafu { what: "create", path })?;
    // A newer format is not corruption, so do not start a new chain after it.
    if let Some(last) = numbers(&changes)?.last()
        && let Err(error @ BackupError::Format { .. }) = Segment::read(&changes, *last)
    {
        return Err(error);
    }
    let of_base = |number: u64| {
        let base = files.inside(&format!("{BASE}{number}"));
        let found =
            Manifest::find(&base).ok().flatten().or_else(|| Manifest::read_pending(&base).ok()?);
        found.map(|manifest| (manifest.cluster, manifest.recipients))
    };
    let of_segment = readable(&changes)?.next_back().map(|it| (it.cluster, it.recipients));
    match of_segment.or(numbered(files, BASE, "")?.into_iter().rev().find_map(of_base)) {
        Some((saved, recipients)) => {
            ensure!(saved == cluster, OtherClusterSnafu { path });
            Ok((file, files.continued(&recipients)?))
        }
        // Without a readable manifest, it is unknown whether the backup was encrypted.
        None => match numbers(&changes)?.last() {
            Some(last) => Segment::read(&changes, *last).map(|_| (file, files.clone())),
            None => Ok((file, files.clone())),
        },
    }
}

/// If the error is transient, reports it and waits before the retry. If it is permanent, returns
/// it.
async fn fails(error: BackupError, report: &impl Fn(FollowEvent<'_>)) -> Result<(), BackupError> {
    if matches!(&error, BackupError::Request { source }
        if source.kind() == ErrorKind::PermissionDenied)
    {
        return Err(error);
    }
    let error = if error.is_disk_full() {
        BackupError::DiskFull { source: Box::new(error) }
    } else {
        error
    };
    report(FollowEvent::Failed(&error));
    sleep(RETRY).await;
    Ok(())
}

/// Removes what the recovery window no longer requires. A failure does not stop the backup.
async fn prune_expired(
    files: &Files,
    options: FollowOptions,
    progress: &Progress,
    report: &impl Fn(FollowEvent<'_>),
) {
    let Some(keep) = options.keep else { return };
    // Pruning cannot be undone, so both the cluster's clock and this machine's must allow it.
    let first = progress.time.get().min(now()).saturating_sub(millis(keep));
    if let Err(error) = prune(files, first, progress).await {
        report(FollowEvent::Failed(&error));
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Writes the cluster's changes to segments.
struct Follower<'a> {
    client: &'a Client,
    files: Files,
    watch: Watch,
    /// The last segment. Initially a placeholder with only a start time and no token.
    last: Segment,
    /// The metadata of the last segment of this run.
    metadata: Metadata,
    /// The leases in the last segment of this run, with the times by which they were granted.
    empty_leases: Option<BTreeMap<LeaseId, Timestamp>>,
}

impl Follower<'_> {
    /// Resumes after the last segment, or starts a new chain if that segment is corrupt or too old.
    async fn begin<'a>(
        client: &'a Client,
        files: &Files,
        cluster: &str,
        progress: &Progress,
    ) -> Result<Follower<'a>, BackupError> {
        let (files, path) = (files.inside(CHANGES), files.directory());
        std::fs::create_dir_all(files.directory()).context(IoSnafu { what: "create", path })?;
        let number = numbers(&files)?.last().copied().unwrap_or(0);
        let last = Segment::read(&files, number).ok().filter(|_| !progress.is_broken.get());
        let from = |from| client.watch(KeyRange::backed_up(), WatchOptions::default().from(from));
        let (metadata, empty_leases) = Default::default();
        if let Some((token, last)) = last.and_then(|last| Some((last.token.parse().ok()?, last))) {
            let is_expired = is_injected(Bug::ForgetStart);
            match from(if is_expired { WatchFrom::Now } else { WatchFrom::Token(token) }).await {
                Err(error) if error.kind() == ErrorKind::Compacted => {}
                watch => {
                    let watch = watch?;
                    progress.since.set(Some(Timestamp::default()));
                    return Ok(Follower { client, files, watch, last, metadata, empty_leases });
                }
            }
        }
        let (watch, since) = start_chain(client, progress).await?;
        let first = Segment::first(cluster.into(), number, since.get());
        let last = Segment { recipients: files.recipients(), ..first };
        progress.since.set(Some(since));
        progress.is_broken.set(false);
        Ok(Follower { client, files, watch, last, metadata, empty_leases })
    }

    /// Saves segments periodically until the chain is broken. Saves a final segment when `stop`
    /// completes.
    async fn run(
        &mut self,
        every: Duration,
        progress: &Progress,
        stop: &Shared<impl Future<Output = ()>>,
        report: &impl Fn(FollowEvent<'_>),
    ) -> Result<(), BackupError> {
        let mut is_last = false;
        loop {
            let change_sets = self.step(progress).await?;
            progress.start.take();
            let time = Timestamp::new(self.last.until);
            let both = progress.base.get().zip(progress.since.get());
            let is_restorable = both.is_some_and(|(base, since)| base >= since.get());
            report(FollowEvent::Until { time, change_sets, is_restorable });
            if is_last || progress.is_broken.get() {
                return Ok(());
            }
            is_last = timeout(every, stop.clone()).await.is_ok();
        }
    }

    /// Saves all changes up to the current time. Returns the number of change sets saved.
    async fn step(&mut self, progress: &Progress) -> Result<u64, BackupError> {
        let mark = self.client.watermark(KeyRange::backed_up()).await?;
        progress.time.set(mark.time.get());
        // This follows the watermark, so that it has the components of the catalog at that time.
        let metadata = metadata::copy(self.client, &self.files).await?;
        let number = self.last.number + 1;
        let mut parts = PartFiles::new(&self.files, format!("segment-{number}"), "changes");
        let mut batch = vec![];
        let mut bytes = 0;
        while let Some(set) = self.watch.recv_until(&mark).await? {
            bytes += set.bytes();
            batch.push(set);
            if bytes >= BATCH_BYTES {
                parts = write(parts, std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        let changes = write(parts, batch).await?.finish()?;
        let change_sets = changes.iter().map(|part| part.entries).sum();
        let leases = self.list_empty_leases().await?;
        let granted = leases.iter().map(|(granted, image)| (image.lease, *granted)).collect();
        let before = self.empty_leases.replace(granted);
        let token = self.watch.token().to_string();
        let until = mark.time.get();
        let reshards = self.client.layouts().into_iter().skip(1);
        let reshards = reshards.map(|it| (it.time.get(), it.router.shards())).collect();
        let is_quiet =
            changes.is_empty() && before == self.empty_leases && metadata == self.metadata;
        let last = Segment { reshards, ..self.last.clone() };
        self.last = if is_quiet && !last.token.is_empty() {
            // Extend the last segment.
            Segment { until, token, ..last }
        } else {
            self.metadata = metadata.clone();
            let name = format!("segment-{number}.metadata.json");
            let metadata = metadata::encrypt(&self.files, metadata, name)?;
            let leases = self.save_leases(number, &leases, mark.time)?;
            let after = last.until;
            let is_first = last.token.is_empty();
            Segment { number, is_first, after, until, token, changes, leases, metadata, ..last }
        };
        self.last.save(&self.files)?;
        Ok(change_sets)
    }

    /// Returns the leases that have no keys, each with a time by which it was granted. The others
    /// are saved with the writes of their keys.
    async fn list_empty_leases(&self) -> Result<Vec<(Timestamp, LeaseImage)>, BackupError> {
        let lists = self.client.rerouting(|client| async move {
            let mut all = vec![];
            for shard in client.router().all() {
                all.extend(client.leases().without_keys(shard).await?);
            }
            Ok(all)
        });
        let mut leases = vec![];
        for image in lists.await? {
            // A renewal hides the time of the grant, so keep that of the first listing.
            let known = self.empty_leases.as_ref().and_then(|known| known.get(&image.lease));
            leases.push((known.copied().unwrap_or(granted_by(&image)), image));
        }
        Ok(leases)
    }

    fn save_leases(
        &self,
        number: u64,
        leases: &[(Timestamp, LeaseImage)],
        time: Timestamp,
    ) -> Result<Option<Part>, BackupError> {
        if leases.is_empty() {
            return Ok(None);
        }
        let mut file = PartWriter::create(&self.files, format!("segment-{number}.leases.gz"))?;
        for (granted, image) in leases {
            file.empty_lease(*granted, &LeaseEntry::new(image.lease, image.terms(), time))?;
        }
        file.finish().map(Some)
    }
}

/// Returns a watch and the time from which it has all changes. If an earlier attempt failed before
/// its first segment, this one has the same start.
async fn start_chain(client: &Client, progress: &Progress) -> Result<(Watch, Timestamp), Error> {
    let from = |from| client.watch(KeyRange::backed_up(), WatchOptions::default().from(from));
    let earlier = progress.start.borrow().clone();
    if let Some((token, since)) = earlier {
        match from(WatchFrom::Token(token)).await {
            Err(error) if error.kind() == ErrorKind::Compacted => {}
            watch => return Ok((watch?, since)),
        }
    }
    let watch = from(WatchFrom::Now).await?;
    let since = client.watermark(KeyRange::backed_up()).await?.time;
    progress.start.replace(Some((watch.token(), since)));
    Ok((watch, since))
}

async fn write(mut parts: PartFiles, sets: Vec<ChangeSet>) -> Result<PartFiles, BackupError> {
    let write = move || {
        sets.iter().try_for_each(|set| parts.file()?.change_set(set))?;
        Ok(parts)
    };
    in_background(write).await
}

/// Takes a full backup as of `since` or later.
async fn base(
    client: &Client,
    files: &Files,
    since: Timestamp,
    options: FollowOptions,
    report: &impl Fn(FollowEvent<'_>),
) -> Result<Manifest, BackupError> {
    let last = numbered(files, BASE, "")?.last().copied().unwrap_or(0);
    let named = |number: u64| files.inside(&format!("{BASE}{number}"));
    let unfinished = named(last);
    let is_unfinished =
        unfinished.directory().exists() && matches!(Manifest::find(&unfinished), Ok(None));
    // An unfinished backup cannot be resumed if the chain of segments has restarted since the
    // backup began, whether in this run or an earlier one.
    let can_resume = match Manifest::read_pending(&unfinished) {
        Ok(Some(started)) => {
            started.time >= since.get() && !begins_after(&files.inside(CHANGES), started.time)?
        }
        Ok(None) | Err(_) => false,
    };
    if is_unfinished && !can_resume {
        let path = unfinished.directory();
        std::fs::remove_dir_all(path).context(IoSnafu { what: "remove", path })?;
    }
    let target = named(if is_unfinished && can_resume { last } else { last + 1 });
    let progress = |size| report(FollowEvent::Copied(size));
    let created = create_with(client, &target, options.rate, Fallback::None, progress).await;
    // A partial copy would keep the disk full and block the segments until their changes expire.
    if created.as_ref().is_err_and(BackupError::is_disk_full)
        && target.directory().exists()
        && let Err(error) = Manifest::remove(&target)
    {
        report(FollowEvent::Failed(&error));
    }
    let manifest = created?;
    report(FollowEvent::Base(&manifest));
    Ok(manifest)
}

/// Removes files that are not needed to restore to `first` or later. This includes corrupt ones,
/// which would otherwise fail every later check. Removes nothing if the full backup that replaces
/// them is corrupt.
async fn prune(files: &Files, first: u64, progress: &Progress) -> Result<(), BackupError> {
    let bases = bases(files)?;
    let Some((needed, manifest)) = bases.iter().rfind(|(_, it)| it.time <= first) else {
        return Ok(());
    };
    if progress.corrupt_base.get() == Some(manifest.time) {
        return Ok(());
    }
    // This process has no key with which to read an encrypted backup.
    if bases[0].0.directory() != needed.directory() && manifest.recipients.is_empty() {
        let base = (needed.clone(), manifest.clone());
        let checked = in_background(move || check_base(&base.0, &base.1, &|_| ())).await;
        // An error from the operating system may be transient, so that check is repeated.
        if checked.as_ref().is_err_and(|error| !error.is_from_os()) {
            progress.corrupt_base.set(Some(manifest.time));
        }
        checked?;
    }
    let named = |number: u64| files.inside(&format!("{BASE}{number}"));
    let all: Vec<Files> = numbered(files, BASE, "")?.into_iter().map(named).collect();
    let expired = all.iter().position(|base| base.directory() == needed.directory());
    all[..expired.unwrap_or(0)].iter().try_for_each(Manifest::remove)?;
    let changes = files.inside(CHANGES);
    let mut numbers = numbers(&changes)?;
    // Keep the last segment, from which the next run resumes.
    numbers.pop();
    let mut before: Option<Segment> = None;
    let mut unreadable = vec![];
    for number in numbers {
        let Ok(segment) = Segment::read(&changes, number) else {
            unreadable.push(number);
            continue;
        };
        if segment.until > manifest.time {
            break;
        }
        unreadable.drain(..).try_for_each(|it| Segment::remove_unreadable(&changes, it))?;
        // The last segment that ends before the full backup may contain changes made after that
        // backup.
        if let Some(before) = before.replace(segment) {
            before.remove(&changes)?;
        }
    }
    Ok(())
}
