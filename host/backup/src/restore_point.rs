//! Locates the files needed for point-in-time recovery.
//!
//! ```text
//! base-1  08:00     base-2  09:00
//! changes 07:59 .......................... 10:12    gap    10:30 ...
//! 09:30   base-2 and the segments from 09:00 to 09:30
//! ```
//!
//! Guarantees that a missing segment causes an error, never a restore to a different time.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::Timestamp;
use snafu::{ResultExt, ensure};

use super::chain::{CHANGES, Segment, numbered, numbers, readable};
use super::error::*;
use super::files::Files;
use super::manifest::{Manifest, Part, ShardContent};
use super::metadata::{Metadata, component_file};

/// The name prefix of the full backups within a continuous backup.
pub const BASE: &str = "base-";

/// The inputs to a restore.
pub struct RestorePoint {
    pub time: Timestamp,
    /// The full backup taken at or before the restore time.
    pub base: Files,
    pub manifest: Manifest,
    /// The segments that hold the changes since the full backup, newest first.
    pub segments: Vec<Segment>,
    /// The directory of the segments.
    pub changes: Files,
    /// The components and the access policy as of the restore time or later, and their directory.
    pub metadata: (Files, Metadata),
}

impl RestorePoint {
    /// Returns the last reshard between the full backup and the restore time, if any.
    fn reshard(&self) -> Option<(u64, u16)> {
        let all = self.segments.first().map_or(&[][..], |newest| &newest.reshards);
        all.iter()
            .copied()
            .rfind(|(time, _)| (self.manifest.time + 1..=self.time.get()).contains(time))
    }

    /// True if the shard count changed between the full backup and the restore time.
    pub fn spans_reshard(&self) -> bool {
        self.reshard().is_some()
    }

    /// Returns the number of shards at the restore time.
    pub fn shards(&self) -> u16 {
        self.reshard().map_or(self.manifest.shards, |(_, shards)| shards)
    }
}

/// A full backup's directory and manifest.
pub type Base = (Files, Manifest);

/// Returns the result of reading each completed base backup's manifest, oldest first. A standalone
/// full backup is treated as a single base backup.
pub fn all_bases(files: &Files) -> Result<Vec<Result<Base, BackupError>>, BackupError> {
    // Report the underlying cause if the directory itself is missing.
    let path = files.directory();
    ensure!(!path.is_file(), ArchiveSnafu { path });
    path.read_dir().context(IoSnafu { what: "read", path })?;
    let base = |files: Files| Some(Manifest::find(&files).transpose()?.map(|found| (files, found)));
    if let Some(only) = base(files.clone()) {
        return Ok(vec![only]);
    }
    let numbers = numbered(files, BASE, "")?.into_iter();
    Ok(numbers.map(|number| files.inside(&format!("{BASE}{number}"))).filter_map(base).collect())
}

/// Returns the full backups with no missing files, oldest first. Fails if there are only incomplete
/// ones.
pub fn bases(files: &Files) -> Result<Vec<Base>, BackupError> {
    let complete = |(files, manifest): Base| {
        let parts = manifest.content.values().flat_map(ShardContent::parts);
        ensure_present(&files, parts, &manifest.metadata).map(|()| (files, manifest))
    };
    let all = all_bases(files)?.into_iter().map(|base| base.and_then(complete));
    let (good, bad): (Vec<_>, Vec<_>) = all.partition(Result::is_ok);
    if good.is_empty() { bad } else { good }.into_iter().collect()
}

/// Checks that each file listed in a manifest exists and has the expected size, if known.
fn ensure_present<'a>(
    files: &Files,
    mut parts: impl Iterator<Item = &'a Part>,
    metadata: &Metadata,
) -> Result<(), BackupError> {
    parts.try_for_each(|part| part.ensure_exists(files))?;
    let components = metadata.components.iter().map(|hash| component_file(hash));
    components.chain(metadata.encrypted.clone()).try_for_each(|name| files.ensure_present(&name))
}

fn ensure_complete(changes: &Files, segment: &Segment) -> Result<(), BackupError> {
    ensure_present(changes, segment.changes.iter().chain(&segment.leases), &segment.metadata)
}

/// Returns the inclusive time ranges that can be restored, oldest first. A missing or truncated
/// file ends a range. File contents are not read.
pub fn ranges(files: &Files) -> Result<Vec<(Timestamp, Timestamp)>, BackupError> {
    valid_ranges(files, |_| true, |_| true)
}

/// Like [`ranges`], but also omits the times that depend on an invalid full backup or segment.
pub fn valid_ranges(
    files: &Files,
    is_valid_base: impl Fn(&Base) -> bool,
    is_valid_segment: impl Fn(&Segment) -> bool,
) -> Result<Vec<(Timestamp, Timestamp)>, BackupError> {
    let changes = files.inside(CHANGES);
    let mut runs: Vec<Segment> = vec![];
    let mut last: Option<Segment> = None;
    let is_usable = |it: &Segment| ensure_complete(&changes, it).is_ok() && is_valid_segment(it);
    for segment in readable(&changes)?.filter(is_usable) {
        match runs.last_mut() {
            Some(run) if last.is_some_and(|last| last.is_before(&segment)) => {
                run.until = segment.until;
            }
            // The previous segment is missing. It may have held some of the changes in this
            // segment's interval, so that interval cannot be restored.
            _ if !segment.is_first => {
                runs.push(Segment { after: segment.until, ..segment.clone() });
            }
            _ => runs.push(segment.clone()),
        }
        last = Some(segment);
    }
    let mut ranges: Vec<(u64, u64)> = vec![];
    let (valid, invalid): (Vec<_>, Vec<_>) = bases(files)?.into_iter().partition(is_valid_base);
    for (_, Manifest { time, .. }) in valid {
        let run = runs.iter().find(|run| run.after <= time && time <= run.until);
        let until = run.map_or(time, |run| run.until);
        // `find` chooses a full backup without reading it, so an invalid one hides earlier ones.
        let hidden = invalid.iter().map(|(_, manifest)| manifest.time).find(|next| *next > time);
        let until = hidden.map_or(until, |hidden| until.min(hidden - 1));
        if ranges.last().is_none_or(|range| range.1 != until) {
            ranges.push((time, until));
        }
    }
    let time = Timestamp::new;
    Ok(ranges.into_iter().map(|(first, last)| (time(first), time(last))).collect())
}

/// Annotates a file error with the ranges that can still be restored.
pub fn with_ranges(files: &Files, error: BackupError) -> BackupError {
    match ranges(files) {
        Ok(ranges) if !ranges.is_empty() => {
            BackupError::PartiallyRestorable { source: Box::new(error), ranges }
        }
        _ => error,
    }
}

/// Finds the files for `to`, or for the latest time if `None`. Files that are not needed may be
/// missing or corrupt.
pub fn find(files: &Files, to: Option<Timestamp>) -> Result<RestorePoint, BackupError> {
    let mut bases = bases(files)?;
    ensure!(!bases.is_empty(), IncompleteSnafu { path: files.directory() });
    let changes = files.inside(CHANGES);
    let time = match (to, numbers(&changes)?.last()) {
        (Some(to), _) => to.get(),
        (None, last) => {
            let last = last.map(|number| Segment::read(&changes, *number)).transpose();
            let last = last.map_err(|error| with_ranges(files, error))?;
            let times = bases.iter().map(|(_, manifest)| manifest.time);
            times.chain(last.map(|last| last.until)).max().unwrap_or_default()
        }
    };
    let no_restore_point = || match ranges(files) {
        Ok(ranges) => {
            let path = files.directory().into();
            match ranges.last() {
                Some(&(_, latest)) if to.is_none() && restarts_after(&changes, latest) => {
                    BackupError::Gap { path, latest }
                }
                _ => BackupError::NoRestorePoint { path, time: Timestamp::new(time), ranges },
            }
        }
        Err(error) => error,
    };
    bases.retain(|(_, manifest)| manifest.time <= time);
    let Some((base, manifest)) = bases.pop() else { return Err(no_restore_point()) };
    let segments = if manifest.time == time {
        vec![]
    } else {
        between(&changes, manifest.time, time)?.ok_or_else(no_restore_point)?
    };
    for segment in &segments {
        let reason = "it contains changes from a different cluster";
        ensure!(
            segment.cluster == manifest.cluster,
            CorruptSnafu { path: changes.directory(), reason }
        );
        ensure_complete(&changes, segment).map_err(|error| with_ranges(files, error))?;
    }
    let metadata = match segments.first() {
        Some(segment) => (changes.clone(), segment.metadata.clone()),
        None => (base.clone(), manifest.metadata.clone()),
    };
    Ok(RestorePoint { time: Timestamp::new(time), base, manifest, segments, changes, metadata })
}

/// Returns true if the changes that follow `time` were never saved, as opposed to saved and lost.
fn restarts_after(changes: &Files, time: Timestamp) -> bool {
    let next = readable(changes).into_iter().flatten().find(|it| it.until > time.get());
    next.is_some_and(|next| {
        next.is_first
            && next.after > time.get()
            && (next.number <= 1 || Segment::read(changes, next.number - 1).is_ok())
    })
}

/// Returns the segments covering all changes after `from` up to `to`, newest first, or `None` if
/// any are missing.
fn between(files: &Files, from: u64, to: u64) -> Result<Option<Vec<Segment>>, BackupError> {
    let mut needed: Vec<Segment> = vec![];
    for segment in readable(files)?.rev().filter(|segment| segment.after < to) {
        let is_next = match needed.last() {
            Some(next) => segment.is_before(next),
            None => segment.until >= to,
        };
        if !is_next && !is_injected(Bug::IgnoreHole) {
            return Ok(None);
        }
        // The segment that ends before the full backup may contain changes made after that backup.
        let is_last = segment.until <= from || segment.is_first && segment.after <= from;
        needed.push(segment);
        if is_last {
            return Ok(Some(needed));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::super::files::Keys;
    use super::*;

    /// Creates segments with these start and end times; the third starts a new chain after a gap.
    fn segments(times: &[(u64, u64)]) -> (tempfile::TempDir, Files) {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path(), Keys::default());
        for (number, (after, until)) in (1..).zip(times) {
            let first = Segment::first("c".into(), number, *after);
            let is_first = number == 1 || number == 3;
            Segment { until: *until, is_first, ..first }.save(&files).unwrap();
        }
        (directory, files)
    }

    #[test]
    fn restore_starts_at_the_first_segment_with_later_changes() {
        let (_directory, files) = segments(&[(10, 20), (20, 30), (40, 50), (50, 60)]);
        let found = |from, to| {
            let found = between(&files, from, to).unwrap();
            found.map(|found| found.iter().map(|segment| segment.number).collect::<Vec<_>>())
        };
        assert_eq!(found(10, 20), Some(vec![1]));
        assert_eq!(found(20, 25), Some(vec![2, 1]), "the first may have changes after 20");
        assert_eq!(found(25, 30), Some(vec![2, 1]));
        assert_eq!(found(41, 60), Some(vec![4, 3]));
        assert_eq!(found(40, 45), Some(vec![3]), "a chain begins there");
        assert_eq!(found(25, 45), None, "a gap");
        assert_eq!(found(35, 45), None, "in the gap");
        assert_eq!(found(41, 61), None, "not yet");
    }
}
