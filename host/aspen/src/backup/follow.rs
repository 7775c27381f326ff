//! Following a cluster: a backup that goes on for as long as the program runs, a few seconds behind.
//!
//! ```text
//! changes   | watch from the last token | mark | segment with everything up to the mark | again after some seconds
//! base      | a whole backup at the beginning, then every day; the ones before go when they are old
//! ```
//!
//! Promises a chain without a gap over ends of this program, of nodes and of connections, as long as the cluster keeps the
//! changes meanwhile. After a longer time the chain has a gap, and another base is made at once.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs::{File, TryLockError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aspen_client::{
    Client, KeyRange, RequestError, ShardId, Timestamp, Watch, WatchFrom, WatchOptions,
};
use aspen_core::change::ChangeSet;
use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::LeaseId;
use aspen_core::placement::ShardRouter;
use snafu::{ResultExt, ensure};
use tokio::time::sleep;

use super::chain::{CHANGES, Segment, begins_after, numbered, numbers};
use super::error::*;
use super::files::Files;
use super::functions;
use super::make::{in_background, make};
use super::manifest::{Functions, Manifest, Part, Totals};
use super::moment::{BASE, bases, find};
use super::part::{LeaseEntry, PartFiles, PartWriter};

/// Bytes of changes that are written together.
const BATCH_BYTES: usize = 4 << 20;

/// The time after which a step is tried again that failed.
const RETRY: Duration = Duration::from_secs(1);

/// How to follow.
#[derive(Clone, Copy, Debug)]
pub struct FollowOptions {
    /// The time between two segments.
    pub every: Duration,
    /// The time between two whole backups.
    pub base_every: Duration,
    /// The time for which every moment stays restorable; `None`: for ever.
    pub keep: Option<Duration>,
    /// The rate of a whole backup, as for [`make`].
    pub rate: Option<u64>,
}

/// The progress of following.
#[derive(Debug)]
pub enum FollowEvent<'a> {
    /// Changes up to a moment are saved.
    Until { time: Timestamp, change_sets: u64 },
    /// A whole backup is made.
    Base(&'a Manifest),
    /// Part of a whole backup is made.
    Copied(Totals),
    /// Something failed, and is tried again.
    Failed(&'a BackupError),
}

/// Follows a cluster in a folder, or goes on where an earlier run ended. Returns only an error that trying again does not
/// mend.
pub async fn follow(
    client: &Client,
    files: &Files,
    options: FollowOptions,
    tell: impl Fn(FollowEvent<'_>),
) -> Result<Infallible, BackupError> {
    let info = client.cluster().await?;
    let cluster = format!("{:032x}", info.cluster);
    let router = ShardRouter::new(info.shards).map_err(|_| RequestError::Protocol)?;
    let _lock = open(files, &cluster)?;
    // The time since when changes are followed, once they are.
    let since = Cell::new(None);
    let changes = async {
        loop {
            let begun = Follower::begin(client, files.inside(CHANGES), &cluster, router);
            let ended = match begun.await {
                Ok((mut follower, begun)) => {
                    since.set(Some(begun));
                    follower.run(options.every, &tell).await
                }
                Err(error) => Err(error),
            };
            fails(ended, &tell).await?;
        }
    };
    let whole = async {
        // A base counts if the changes go on from it to the present.
        let mut newest = find(files, None).ok().map(|moment| moment.manifest.time);
        loop {
            let is_due = |since: Timestamp| {
                let is_old = |time| now().saturating_sub(time) >= millis(options.base_every);
                newest.is_none_or(|time| time < since.get() || is_old(time))
            };
            match since.get().filter(|since| is_due(*since)) {
                Some(since) => match base(client, files, since, options, &tell).await {
                    Ok(manifest) => newest = Some(manifest.time),
                    Err(error) => fails(Err(error), &tell).await?,
                },
                None => sleep(RETRY).await,
            }
        }
    };
    tokio::select! { biased; ended = changes => ended, ended = whole => ended }
}

/// Makes the folder ready. Nobody else writes there until the file that this returns is dropped.
fn open(files: &Files, cluster: &str) -> Result<File, BackupError> {
    let (path, changes) = (files.folder(), files.inside(CHANGES));
    let is_new = !path.exists() || path.read_dir().is_ok_and(|mut files| files.next().is_none());
    ensure!(is_new || changes.folder().exists(), NotFollowedSnafu { path });
    std::fs::create_dir_all(changes.folder()).context(IoSnafu { what: "create", path })?;
    let lock = path.join("lock");
    let file = File::create(&lock).context(IoSnafu { what: "create", path: &lock })?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => return InUseSnafu { path }.fail(),
        Err(TryLockError::Error(source)) => {
            return Err(BackupError::Io { what: "lock", path: lock, source });
        }
        Ok(()) => {}
    }
    if let Some(last) = numbers(&changes)?.last() {
        let is_same = Segment::read(&changes, *last)?.cluster == cluster;
        ensure!(is_same, OtherClusterSnafu { path });
    }
    Ok(file)
}

/// Tells an error and waits; returns one that does not go away.
async fn fails(
    ended: Result<Infallible, BackupError>,
    tell: &impl Fn(FollowEvent<'_>),
) -> Result<(), BackupError> {
    let Err(error) = ended;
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
    router: ShardRouter,
    watch: Watch,
    /// The last segment. Before the first one it only says where that begins, and has no token.
    last: Segment,
    /// Components, names and schedules as of the last segment of this run.
    functions: Functions,
    /// The last lease of a time to live on each shard, and the shared leases, that a segment of this run has.
    private: BTreeMap<ShardId, LeaseId>,
    shared: BTreeSet<LeaseId>,
}

impl Follower<'_> {
    /// Goes on after the last segment, or begins a chain. Returns the time since when changes are followed, 0 if that was
    /// before this.
    async fn begin<'a>(
        client: &'a Client,
        files: Files,
        cluster: &str,
        router: ShardRouter,
    ) -> Result<(Follower<'a>, Timestamp), BackupError> {
        let last = numbers(&files)?.last().copied();
        let last = last.map(|number| Segment::read(&files, number)).transpose()?;
        let number = last.as_ref().map_or(0, |last| last.number);
        let from =
            |from| client.watch(KeyRange::all(), WatchOptions { from, ..Default::default() });
        let (functions, private, shared) = Default::default();
        if let Some(last) = last {
            let path = files.folder();
            let token = last.token.parse().map_err(|_| ());
            let reason = format!("segment {number} has no token");
            let token = token.or_else(|()| DamagedSnafu { path, reason }.fail())?;
            let place = if is_planted(Defect::ForgetStart) {
                WatchFrom::Now
            } else {
                WatchFrom::Token(token)
            };
            match from(place).await {
                Err(RequestError::Compacted { .. }) => {}
                watch => {
                    let watch = watch?;
                    let since = Timestamp::default();
                    return Ok((
                        Follower { client, files, router, watch, last, functions, private, shared },
                        since,
                    ));
                }
            }
        }
        let watch = from(WatchFrom::Now).await?;
        let since = client.mark(KeyRange::all()).await?.time;
        let last = Segment::first(cluster.into(), number, since.get());
        Ok((Follower { client, files, router, watch, last, functions, private, shared }, since))
    }

    async fn run(
        &mut self,
        every: Duration,
        tell: &impl Fn(FollowEvent<'_>),
    ) -> Result<Infallible, BackupError> {
        loop {
            let change_sets = self.step().await?;
            tell(FollowEvent::Until { time: Timestamp::new(self.last.until), change_sets });
            sleep(every).await;
        }
    }

    /// Saves everything up to now. Returns the number of change sets.
    async fn step(&mut self) -> Result<u64, BackupError> {
        let mark = self.client.mark(KeyRange::all()).await?;
        // After the mark, so that no name of its time is missing.
        let functions = functions::copy(self.client, &self.files).await?;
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
            self.functions = functions.clone();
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
        for shard in self.router.all() {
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
        make(client, &files, options.rate, |size| tell(FollowEvent::Copied(size))).await
    };
    let unfinished = named(last);
    let mut made = None;
    if unfinished.folder().exists() && Manifest::find(&unfinished)?.is_none() {
        // The chain may have begun anew in this run, or in an earlier one.
        if let Some(begun) = Manifest::read_begun(&unfinished)?
            && begun.time >= since.get()
            && !begins_after(&files.inside(CHANGES), begun.time)?
        {
            made = match make(unfinished.clone()).await {
                // It took too long: the past is not kept any more.
                Err(BackupError::Request { source: RequestError::Compacted { .. } }) => None,
                made => Some(made?),
            };
        }
        if made.is_none() {
            let path = unfinished.folder();
            std::fs::remove_dir_all(path).context(IoSnafu { what: "remove", path })?;
        }
    }
    let manifest = match made {
        Some(manifest) => manifest,
        None => make(named(last + 1)).await?,
    };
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
        let segment = Segment::read(&changes, number)?;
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
