//! The segments of a continuous backup, which hold every change since the backup started, in order.
//!
//! ```text
//! changes/segment-1.json   after 07:59:50, until 08:00:10   lists its change and lease files
//!         segment-2.json   after 08:00:10, until 08:00:20
//! ```
//!
//! Guarantees that a segment covers all changes in its interval and that missing segments are
//! detected: segments are contiguous in time and numbered consecutively. Manifests are written
//! last.

use serde::{Deserialize, Serialize};
use snafu::{OptionExt, ResultExt, ensure};

use super::error::*;
use super::files::Files;
use super::manifest::{FORMAT, Part, read, write};
use super::metadata::Metadata;

/// The subdirectory that holds a continuous backup's segments.
pub const CHANGES: &str = "changes";

/// The changes in one time interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    pub format: u32,
    /// The cluster ID, as 32 hex digits.
    pub cluster: String,
    /// The public keys for which the backup is encrypted, in sorted order.
    pub recipients: Vec<String>,
    pub number: u64,
    /// True if no earlier segment contains changes later than `after`.
    pub is_first: bool,
    /// Exclusive start of the commit times covered, in milliseconds since 1970.
    pub after: u64,
    /// Inclusive end of the commit times covered. A segment may also contain some changes from the
    /// next interval; the next segment then omits them.
    pub until: u64,
    /// The token for resuming the watch.
    pub token: String,
    /// The change files, in revision order for each shard.
    pub changes: Vec<Part>,
    /// The file of the leases that had no keys just after `until`, if there were any.
    pub leases: Option<Part>,
    /// The reshards up to `until`, oldest first: the first commit time and the shard count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reshards: Vec<(u64, u16)>,
    /// The catalog at the end of the segment, with undo records for changes since `after`.
    #[serde(flatten)]
    pub metadata: Metadata,
}

impl Segment {
    /// Begins the first segment of a backup, or the first segment after a gap.
    pub fn first(cluster: String, number: u64, after: u64) -> Segment {
        let empty = Segment::default();
        Segment { format: FORMAT, cluster, number, is_first: true, after, until: after, ..empty }
    }

    /// Reads the segment with the given number.
    pub fn read(files: &Files, number: u64) -> Result<Segment, BackupError> {
        let name = manifest_name(number);
        let path = files.directory().join(&name);
        let segment: Segment = read(files, &name)?.context(MissingSnafu { path: &path })?;
        let reason = format!("unexpected segment number {}", segment.number);
        ensure!(segment.number == number, CorruptSnafu { path, reason });
        Ok(segment)
    }

    /// Commits the segment by writing its manifest.
    pub fn save(&self, files: &Files) -> Result<(), BackupError> {
        write(files, &manifest_name(self.number), self)
    }

    /// Removes the segment.
    pub fn remove(&self, files: &Files) -> Result<(), BackupError> {
        let parts = self.changes.iter().chain(&self.leases).map(|part| &part.file);
        let others = parts.chain(&self.metadata.encrypted);
        // Remove the manifest first so that files left by a crash are ignored.
        let manifest = manifest_name(self.number);
        [&manifest].into_iter().chain(others).try_for_each(|name| files.remove(name))
    }

    /// Removes a segment whose manifest cannot be read, and therefore does not list its files.
    pub fn remove_unreadable(files: &Files, number: u64) -> Result<(), BackupError> {
        let path = files.directory();
        let prefix = format!("segment-{number}.");
        for file in path.read_dir().context(IoSnafu { what: "read", path })? {
            let name = file.context(IoSnafu { what: "read", path })?.file_name();
            if let Some(name) = name.to_str().filter(|name| name.starts_with(&prefix)) {
                files.remove(name)?;
            }
        }
        Ok(())
    }

    /// Returns true if `next` starts where this segment ends.
    pub fn is_before(&self, next: &Segment) -> bool {
        (self.number + 1, self.until, &self.cluster) == (next.number, next.after, &next.cluster)
    }
}

fn manifest_name(number: u64) -> String {
    format!("segment-{number}.json")
}

/// Returns the numbers of the segments, in order.
pub fn numbers(files: &Files) -> Result<Vec<u64>, BackupError> {
    numbered(files, "segment-", ".json")
}

/// Returns the segments with readable manifests, oldest first. Unreadable segments are treated as
/// gaps.
pub fn readable(files: &Files) -> Result<impl DoubleEndedIterator<Item = Segment>, BackupError> {
    Ok(numbers(files)?.into_iter().filter_map(move |number| Segment::read(files, number).ok()))
}

/// Returns true if the chain of segments started or restarted after `time`, so that some later
/// changes are missing.
pub fn begins_after(files: &Files, time: u64) -> Result<bool, BackupError> {
    for number in numbers(files)?.into_iter().rev() {
        // A chain cannot continue through a corrupt segment.
        let Ok(segment) = Segment::read(files, number) else { return Ok(true) };
        if segment.after <= time || segment.is_first {
            return Ok(segment.after > time);
        }
    }
    Ok(false)
}

/// Returns the sequence numbers parsed from matching file names, sorted.
pub fn numbered(files: &Files, before: &str, behind: &str) -> Result<Vec<u64>, BackupError> {
    let path = files.directory();
    if !path.exists() {
        return Ok(vec![]);
    }
    let mut numbers = vec![];
    for file in path.read_dir().context(IoSnafu { what: "read", path })? {
        let name = file.context(IoSnafu { what: "read", path })?.file_name();
        let name = name.to_string_lossy();
        let number = name.strip_prefix(before).and_then(|rest| rest.strip_suffix(behind));
        numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Keys;

    #[test]
    fn chain_does_not_cover_times_before_its_latest_gap() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path(), Keys::default());
        assert!(!begins_after(&files, 5).unwrap(), "no segment");
        for (number, is_first, after) in [(1, true, 10), (2, true, 30), (3, false, 40)] {
            let segment = Segment::first("c".into(), number, after);
            Segment { is_first, until: after + 10, ..segment }.save(&files).unwrap();
        }
        let found = [5, 15, 29, 30, 45, 99].map(|time| begins_after(&files, time).unwrap());
        assert_eq!(found, [true, true, true, false, false, false]);
    }
}
