//! Following a cluster: a backup that goes on for as long as the program runs, a few seconds behind.
//!
//! ```text
//! changes   | watch from the last token | mark | segment with everything up to the mark | again after some seconds
//! base      | a whole backup at the beginning, then every day; the ones before go when they are old
//! ```
//!
//! Promises a chain without a gap over ends of this program, of nodes and of connections, as long as the cluster keeps the
//! changes meanwhile. After a longer time the chain has a gap, and another base is made at once. So is one if files
//! disappear from the directory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aspen_client::{
    Client, KeyRange, RequestError, ShardId, Timestamp, Watch, WatchFrom, WatchOptions,
};
use aspen_core::change::ChangeSet;
use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::LeaseId;
use futures::future::{FutureExt, Shared};
use snafu::{ResultExt, ensure};
use tokio::time::{Instant, sleep, timeout};

use super::catalog::Functions;
use super::chain::{CHANGES, Segment, begins_after, numbered, numbers, readable};
use super::error::*;
use super::files::Files;
use super::functions;
use super::make::{Fallback, in_background, make_with};
use super::manifest::{Manifest, Part, Totals, is_of_disk};
use super::moment::{BASE, bases, find};
use super::part::{LeaseEntry, PartFiles, PartWriter};

/// Bytes of changes that are written together.
const BATCH_BYTES: usize = 4 << 20;

/// The time after which a step is tried again that failed.
const RETRY: Duration = Duration::from_secs(1);

/// The time that saving the last changes may take after a stop.
const STOP_WAIT: Duration = Duration::from_secs(10);

/// A check of the files is followed by a pause this many times as long: it takes 2% of a core.
const CHECK_PAUSE_FACTOR: u32 = 50;

/// How to follow.
#[derive(Clone, Copy, Debug)]
pub struct FollowOptions {
    /// The time between two segments.
    pub every: Duration,
    /// The time between two whole backups.
    pub base_every: Duration,
    /// The time for which every moment stays restorable; `None`: for ever.
    pub keep: Option<Duration>,
    /// The rate of a whole backup, as for [`super::make()`].
    pub rate: Option<u64>,
}

/// The progress of following.
#[derive(Debug)]
pub enum FollowEvent<'a> {
    /// Changes up to a moment are saved. `is_restorable` is false while they lack a whole backup.
    Until { time: Timestamp, change_sets: u64, is_restorable: bool },
    /// A whole backup is made.
    Base(&'a Manifest),
    /// Part of a whole backup is made.
    Copied(Totals),
    /// Something failed, and is tried again.
    Failed(&'a BackupError),
}

/// Follows a cluster in a directory, or resumes an earlier run. When `stop` completes, it saves the
/// changes up to that moment and returns. Fails only with an error that a retry cannot fix.
pub async fn follow(
    client: &Client,
    files: &Files,
    options: FollowOptions,
    stop: impl Future<Output = ()>,
    tell: impl Fn(FollowEvent<'_>),
) -> Result<(), BackupError> {
    let cluster = format!("{:032x}", client.cluster().await?.cluster);
    let (_lock, files) = open(files, &cluster)?;
    let (files, progress, stop) = (&files, &Progress::default(), stop.shared());
    let changes = async {
        loop {
            let ended = async {
                let mut follower = Follower::begin(client, files, &cluster, progress).await?;
                follower.run(options.every, progress, &stop, &tell).await
            };
            match ended.await {
                Err(error) if stop.peek().is_none() => fails(error, &tell).await?,
                Ok(()) if stop.peek().is_none() => {}
                ended => return ended,
            }
        }
    };
    let late = async {
        stop.clone().await;
        sleep(STOP_WAIT).await;
        let last = "the last changes are not saved; the same command resumes".into();
        Err(RequestError::Unreachable { waited: STOP_WAIT, last }.into())
    };
    let whole = keep_base(client, files, options, progress, &tell);
    tokio::select! { biased; ended = changes => ended, ended = whole => ended, ended = late => ended }
}

/// The state that the two halves of [`follow`] share.
#[derive(Default)]
struct Progress {
    /// The time since when changes are followed, once they are; 0 if since an earlier run.
    since: Cell<Option<Timestamp>>,
    /// The time of a whole backup from which the changes continue to the present.
    base: Cell<Option<u64>>,
    /// Files are gone, so the chain must begin again.
    is_broken: Cell<bool>,
}

/// Makes a whole backup whenever the changes lack one, or the newest is old.
async fn keep_base(
    client: &Client,
    files: &Files,
    options: FollowOptions,
    progress: &Progress,
    tell: &impl Fn(FollowEvent<'_>),
) -> Result<(), BackupError> {
    loop {
        let (begun, had) = (Instant::now(), progress.base.get());
        let checked = files.clone();
        let found = in_background(move || find(&checked, None)).await;
        let found = found.map(|moment| moment.manifest.time);
        if let (Err(error), Some(_)) = (&found, had) {
            tell(FollowEvent::Failed(error));
            progress.since.set(None);
            progress.is_broken.set(true);
        }
        let since = progress.since.get();
        let newest = found.ok().filter(|time| since.is_none_or(|since| *time >= since.get()));
        progress.base.set(newest);
        let is_due = newest.is_none_or(|it| now().saturating_sub(it) >= millis(options.base_every));
        match since.filter(|_| is_due) {
            Some(since) => match base(client, files, since, options, tell).await {
                Ok(manifest) => progress.base.set(Some(manifest.time)),
                Err(error) => fails(error, tell).await?,
            },
            None => sleep(RETRY.max(begun.elapsed() * CHECK_PAUSE_FACTOR)).await,
        }
    }
}

/// Prepares the directory, and returns it with the recipients of the backup in it. Nobody else
/// writes there until the returned file is dropped.
fn open(files: &Files, cluster: &str) -> Result<(File, Files), BackupError> {
    let (path, changes) = (files.folder(), files.inside(CHANGES));
    let file = files.lock()?;
    let is_new =
        path.read_dir().is_ok_and(|mut all| all.all(|it| it.is_ok_and(|it| is_of_disk(&it))));
    ensure!(is_new || changes.folder().exists(), NotFollowedSnafu { path });
    std::fs::create_dir_all(changes.folder()).context(IoSnafu { what: "create", path })?;
    let of_base = |number: u64| {
        let base = files.inside(&format!("{BASE}{number}"));
        let found =
            Manifest::find(&base).ok().flatten().or_else(|| Manifest::read_begun(&base).ok()?);
        found.map(|manifest| (manifest.cluster, manifest.recipients))
    };
    let of_segment = readable(&changes)?.next_back().map(|it| (it.cluster, it.recipients));
    match of_segment.or(numbered(files, BASE, "")?.into_iter().rev().find_map(of_base)) {
        Some((saved, recipients)) => {
            ensure!(saved == cluster, OtherClusterSnafu { path });
            Ok((file, files.continued(&recipients)?))
        }
        // Without a readable manifest, nobody knows whether it was encrypted.
        None => match numbers(&changes)?.last() {
            Some(last) => Segment::read(&changes, *last).map(|_| (file, files.clone())),
            None => Ok((file, files.clone())),
        },
    }
}

/// Tells an error and waits; returns one that does not go away.
async fn fails(error: BackupError, tell: &impl Fn(FollowEvent<'_>)) -> Result<(), BackupError> {
    if matches!(&error, BackupError::Request { source } if source.is_denied()) {
        return Err(error);
    }
    tell(FollowEvent::Failed(&error));
    sleep(RETRY).await;
    Ok(())
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Writes the changes.
struct Follower<'a> {
    client: &'a Client,
    files: Files,
    watch: Watch,
    /// The last segment. Before the first one it only says where that begins, and has no token.
    last: Segment,
    /// The catalog as of the last segment of this run, without undo records.
    functions: Functions,
    /// The last lease of a time to live on each shard, and the shared leases, that a segment of this run has.
    private: BTreeMap<ShardId, LeaseId>,
    shared: BTreeSet<LeaseId>,
}

impl Follower<'_> {
    /// Resumes after the last segment, or begins a chain if that is corrupt or too old.
    async fn begin<'a>(
        client: &'a Client,
        files: &Files,
        cluster: &str,
        progress: &Progress,
    ) -> Result<Follower<'a>, BackupError> {
        let (files, path) = (files.inside(CHANGES), files.folder());
        std::fs::create_dir_all(files.folder()).context(IoSnafu { what: "create", path })?;
        let number = numbers(&files)?.last().copied().unwrap_or(0);
        let last = Segment::read(&files, number).ok().filter(|_| !progress.is_broken.get());
        let from =
            |from| client.watch(KeyRange::all(), WatchOptions { from, ..Default::default() });
        let (functions, private, shared) = Default::default();
        if let Some((token, last)) = last.and_then(|last| Some((last.token.parse().ok()?, last))) {
            let is_forgotten = is_planted(Defect::ForgetStart);
            match from(if is_forgotten { WatchFrom::Now } else { WatchFrom::Token(token) }).await {
                Err(RequestError::Compacted { .. }) => {}
                watch => {
                    let watch = watch?;
                    progress.since.set(Some(Timestamp::default()));
                    return Ok(Follower { client, files, watch, last, functions, private, shared });
                }
            }
        }
        let watch = from(WatchFrom::Now).await?;
        let since = client.mark(KeyRange::all()).await?.time;
        let first = Segment::first(cluster.into(), number, since.get());
        let last = Segment { recipients: files.recipients(), ..first };
        progress.since.set(Some(since));
        progress.is_broken.set(false);
        Ok(Follower { client, files, watch, last, functions, private, shared })
    }

    /// Saves a segment at intervals, until the chain is broken. Saves a last one after `stop`.
    async fn run(
        &mut self,
        every: Duration,
        progress: &Progress,
        stop: &Shared<impl Future<Output = ()>>,
        tell: &impl Fn(FollowEvent<'_>),
    ) -> Result<(), BackupError> {
        let mut is_last = false;
        loop {
            let (change_sets, time) = (self.step().await?, Timestamp::new(self.last.until));
            let both = progress.base.get().zip(progress.since.get());
            let is_restorable = both.is_some_and(|(base, since)| base >= since.get());
            tell(FollowEvent::Until { time, change_sets, is_restorable });
            if is_last || progress.is_broken.get() {
                return Ok(());
            }
            is_last = timeout(every, stop.clone()).await.is_ok();
        }
    }

    /// Saves everything up to now. Returns the number of change sets.
    async fn step(&mut self) -> Result<u64, BackupError> {
        let mark = self.client.mark(KeyRange::all()).await?;
        // After the mark, so that no name of its time is missing.
        let after = Timestamp::new(self.last.until);
        let functions = functions::copy(self.client, &self.files, after).await?;
        let number = self.last.number + 1;
        let mut parts = PartFiles::new(&self.files, format!("segment-{number}"), "changes");
        let (mut batch, mut bytes) = (vec![], 0);
        while let Some(set) = self.watch.next_until(&mark).await? {
            bytes += set.bytes();
            batch.push(set);
            if bytes >= BATCH_BYTES {
                parts = write(parts, std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        let changes = write(parts, batch).await?.finish()?;
        let change_sets = changes.iter().map(|part| part.entries).sum();
        let leases = self.leases(number, mark.time).await?;
        let (token, until) = (self.watch.token().to_string(), mark.time.get());
        let is_quiet = changes.is_empty() && leases.is_none() && functions == self.functions;
        let last = self.last.clone();
        self.last = if is_quiet && !last.token.is_empty() {
            // The last segment lasts longer.
            Segment { until, token, ..last }
        } else {
            self.functions = Functions { undo: vec![], ..functions.clone() };
            let name = format!("segment-{number}.functions.json");
            let functions = functions::encrypt(&self.files, functions, name)?;
            let (after, is_first) = (last.until, last.token.is_empty());
            Segment { number, is_first, after, until, token, changes, leases, functions, ..last }
        };
        self.last.save(&self.files)?;
        Ok(change_sets)
    }

    /// Saves the leases that no segment has yet.
    async fn leases(&mut self, number: u64, time: Timestamp) -> Result<Option<Part>, BackupError> {
        let (mut file, mut shared) = (None, BTreeSet::new());
        for shard in self.client.router().all() {
            let last = self.private.entry(shard).or_default();
            for lease in self.client.leases(shard, *last).await?.1 {
                // Those with a shard in their id come last, whatever they were asked after.
                let is_known = match lease.lease.shard() {
                    Some(_) => shared.insert(lease.lease) && self.shared.contains(&lease.lease),
                    None => std::mem::replace(last, lease.lease) == lease.lease,
                };
                if is_known {
                    continue;
                }
                let file = match &mut file {
                    Some(file) => file,
                    None => file.insert(PartWriter::create(
                        &self.files,
                        format!("segment-{number}.leases.gz"),
                    )?),
                };
                file.lease_of(shard, &LeaseEntry::new(&lease, time))?;
            }
        }
        self.shared = shared;
        file.map(PartWriter::finish).transpose()
    }
}

async fn write(mut parts: PartFiles, sets: Vec<ChangeSet>) -> Result<PartFiles, BackupError> {
    let write = move || {
        sets.iter().try_for_each(|set| parts.file()?.change_set(set))?;
        Ok(parts)
    };
    in_background(write).await
}

/// Makes a whole backup as of a moment not before `since`, and removes what is too old.
async fn base(
    client: &Client,
    files: &Files,
    since: Timestamp,
    options: FollowOptions,
    tell: &impl Fn(FollowEvent<'_>),
) -> Result<Manifest, BackupError> {
    let last = numbered(files, BASE, "")?.last().copied().unwrap_or(0);
    let named = |number: u64| files.inside(&format!("{BASE}{number}"));
    let make = |files: Files| async move {
        let progress = |size| tell(FollowEvent::Copied(size));
        make_with(client, &files, options.rate, Fallback::None, progress).await
    };
    let unfinished = named(last);
    let is_unfinished =
        unfinished.folder().exists() && matches!(Manifest::find(&unfinished), Ok(None));
    // The chain may have begun again in this run, or in an earlier one.
    let can_resume = match Manifest::read_begun(&unfinished) {
        Ok(Some(begun)) => {
            begun.time >= since.get() && !begins_after(&files.inside(CHANGES), begun.time)?
        }
        Ok(None) | Err(_) => false,
    };
    if is_unfinished && !can_resume {
        let path = unfinished.folder();
        std::fs::remove_dir_all(path).context(IoSnafu { what: "remove", path })?;
    }
    let manifest = make(named(if is_unfinished && can_resume { last } else { last + 1 })).await?;
    tell(FollowEvent::Base(&manifest));
    let first = options.keep.map(|keep| now().saturating_sub(millis(keep)));
    // The backup is made all the same, and the next one tries again.
    if let Some(Err(error)) = first.map(|first| prune(files, first)) {
        tell(FollowEvent::Failed(&error));
    }
    Ok(manifest)
}

/// Removes what no moment from `first` on needs.
fn prune(files: &Files, first: u64) -> Result<(), BackupError> {
    let mut bases = bases(files)?;
    let Some(needed) = bases.iter().rposition(|(_, manifest)| manifest.time <= first) else {
        return Ok(());
    };
    let time = bases[needed].1.time;
    bases.truncate(needed);
    for (base, _) in bases {
        Manifest::remove(&base)?;
    }
    let changes = files.inside(CHANGES);
    let mut numbers = numbers(&changes)?;
    // From the last one the next run goes on.
    numbers.pop();
    let mut before: Option<Segment> = None;
    for number in numbers {
        let Ok(segment) = Segment::read(&changes, number) else { continue };
        if segment.until > time {
            break;
        }
        // The last one that ends before the whole backup may have changes that are later.
        if let Some(before) = before.replace(segment) {
            before.remove(&changes)?;
        }
    }
    Ok(())
}
