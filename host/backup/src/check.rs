//! Backup verification. A backup is valid if every file matches its manifest, no segment is
//! missing, and the latest point in time is covered by a full backup and all subsequent changes.

use std::collections::HashSet;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{LeaseId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::ShardRouter;
use snafu::ensure;

use super::chain::{CHANGES, Segment, numbers};
use super::components::read_component;
use super::error::*;
use super::files::Files;
use super::hash::RecordsHash;
use super::manifest::{Manifest, Totals};
use super::metadata::{Metadata, decrypt};
use super::part::{MISSING_LEASE, PartReader};
use super::restore::Restorable;
use super::restore_point::{Base, all_bases, find, ranges, valid_ranges, with_ranges};

/// The report for a successfully verified backup.
#[derive(Debug)]
pub struct CheckReport {
    /// The cluster ID, as 32 hex digits.
    pub cluster: String,
    /// Known differences from the original cluster, as reported when restoring to the latest point
    /// in time.
    pub differences: Vec<String>,
    /// The size of the newest full backup.
    pub totals: Totals,
    /// The records hash at the latest point in time, if a full backup was taken at that time.
    pub hash: Option<RecordsHash>,
    /// The restorable time ranges, each with an inclusive start and end.
    pub ranges: Vec<(Timestamp, Timestamp)>,
}

/// Reads the entire backup and fails on the first corrupt file. Calls `progress` after each file.
pub fn check(files: &Files, progress: impl Fn(Totals)) -> Result<CheckReport, BackupError> {
    let bases = all_bases(files)?.into_iter().collect::<Result<Vec<_>, _>>();
    let bases = bases.map_err(|error| with_ranges(files, error))?;
    let Some((_, newest)) = bases.last() else {
        return IncompleteSnafu { path: files.directory() }.fail();
    };
    let totals = newest.totals();
    for (base, manifest) in &bases {
        check_base(base, manifest, &progress).map_err(|error| with_valid_ranges(files, error))?;
    }
    let changes = files.inside(CHANGES);
    let numbers = numbers(&changes)?;
    let is_trusted = is_injected(Bug::TrustChecksums);
    for number in numbers.first().map_or(0, |first| *first)..numbers.last().map_or(0, |it| it + 1) {
        let segment = match Segment::read(&changes, number) {
            Err(BackupError::Missing { .. }) if is_trusted => continue,
            segment => segment.map_err(|error| with_ranges(files, error))?,
        };
        let reason = format!("segment {number} belongs to a different cluster");
        ensure!(
            segment.cluster == newest.cluster,
            CorruptSnafu { path: changes.directory(), reason }
        );
        check_segment(&changes, &segment, &progress)
            .map_err(|error| with_valid_ranges(files, error))?;
    }
    // Unlike a restore, a check fails if no full backup follows the last gap.
    let restorable = latest(files).and_then(|(_, time)| Restorable::find(files, Some(time)));
    let differences = match restorable.and_then(Restorable::differences) {
        Err(_) if is_trusted => vec![],
        differences => differences?,
    };
    let ranges = ranges(files)?;
    let is_last = ranges.last().is_some_and(|(_, last)| last.get() == newest.time);
    let hash = RecordsHash::of_manifest(newest).filter(|_| is_last);
    Ok(CheckReport { cluster: newest.cluster.clone(), differences, totals, hash, ranges })
}

/// Returns a backup's cluster ID and latest restorable point in time, if all required files exist
/// with the expected sizes. No decryption key is needed.
pub fn latest(files: &Files) -> Result<(String, Timestamp), BackupError> {
    find(files, None).map(|restore_point| (restore_point.manifest.cluster, restore_point.time))
}

/// Annotates an error in a file's contents with the ranges that can still be restored. Reads the
/// entire backup, because other files may be corrupt too.
fn with_valid_ranges(files: &Files, error: BackupError) -> BackupError {
    let changes = files.inside(CHANGES);
    let progress = |_: Totals| ();
    let base = |(base, manifest): &Base| check_base(base, manifest, &progress).is_ok();
    let segment = |segment: &Segment| check_segment(&changes, segment, &progress).is_ok();
    match valid_ranges(files, base, segment) {
        Ok(ranges) if !ranges.is_empty() => {
            BackupError::PartiallyRestorable { source: Box::new(error), ranges }
        }
        _ => error,
    }
}

/// Reads every file of a full backup.
pub fn check_base(
    files: &Files,
    manifest: &Manifest,
    progress: &impl Fn(Totals),
) -> Result<(), BackupError> {
    let router = ShardRouter::new(manifest.shards).ok();
    for (shard, content) in &manifest.content {
        let mut leases = HashSet::from([LeaseId::NONE]);
        if let Some(part) = &content.leases {
            let mut reader = PartReader::open(files, part)?;
            while let Some(entry) = reader.lease()? {
                leases.insert(entry.lease);
            }
        }
        let mut last = None::<Key>;
        let mut hash = RecordsHash::default();
        for part in &content.records {
            let mut reader = PartReader::open(files, part)?;
            while let Some((key, record)) = reader.record()? {
                let home = router.as_ref().map(|router| router.shard(key.as_bytes()).get());
                let is_good = home == Some(*shard)
                    && last.as_ref() < Some(&key)
                    && record.mod_revision.get() <= content.revision;
                let reason = format!(
                    "key {key} is out of order, on the wrong shard or newer than the backup's \
                     revision"
                );
                ensure!(is_good, CorruptSnafu { path: files.directory().join(&part.file), reason });
                if !leases.contains(&record.lease) {
                    return reader.corrupt(MISSING_LEASE);
                }
                hash.add(&key, &record);
                last = Some(key);
            }
            progress(Totals { keys: part.entries, bytes: part.bytes });
        }
        hash.ensure_matches(files, *shard, content)?;
    }
    check_metadata(files, &manifest.metadata)
}

fn check_segment(
    files: &Files,
    segment: &Segment,
    progress: &impl Fn(Totals),
) -> Result<(), BackupError> {
    for part in &segment.changes {
        let mut reader = PartReader::open(files, part)?;
        let mut keys = 0;
        while let Some(set) = reader.change_set()? {
            keys += set.changes.len() as u64;
        }
        progress(Totals { keys, bytes: part.bytes });
    }
    if let Some(part) = &segment.leases {
        let mut reader = PartReader::open(files, part)?;
        while reader.empty_lease()?.is_some() {}
    }
    check_metadata(files, &segment.metadata)
}

fn check_metadata(files: &Files, metadata: &Metadata) -> Result<(), BackupError> {
    let metadata = decrypt(files, metadata)?;
    metadata.components.iter().try_for_each(|component| read_component(files, component).map(drop))
}
