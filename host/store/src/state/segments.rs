//! The append-only files that hold a shard's change log, named `changes-1.log` and so on.
//!
//! Guarantees that no byte is ever overwritten, so a state and its snapshots can share a segment. A
//! writer appends only to a segment that it created, so a partial write left by a crash is
//! harmless. Out of scope: the contents, which are located and verified through `change_index.rs`.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::sync::Mutex;
use serde::{Deserialize, Serialize};
use snafu::ResultExt;

use crate::error::{FileSnafu, StoreError};
use crate::files;
use crate::limits::UNSYNCED_BYTES_MAX;
use crate::throttle::IoThrottle;

/// Size at which a change log segment file is closed, for each segment that the shard already has.
/// Disk space is reclaimed in whole segments, so a small change log needs small ones. With the
/// default retention, they reach 4 to 8 MiB.
const CHANGE_SEGMENT_STEP_BYTES: u64 = 256 << 10;

/// Smallest size at which a change log segment is closed. Each segment costs two fsyncs.
const CHANGE_SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// Largest size at which a change log segment is closed. A change log can exceed its retention by
/// about this amount, plus its spilled change sets.
const CHANGE_SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// A range of bytes in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub segment: u64,
    pub start: u64,
    pub bytes: u64,
}

impl Extent {
    /// Fills `buffer` from `offset` within the extent.
    pub fn read(&self, dir: &Path, offset: u64, buffer: &mut [u8]) -> Result<(), StoreError> {
        let path = path(dir, self.segment);
        files::open(&path)
            .and_then(|file| {
                files::read_at(&file, &path, buffer, self.start.saturating_add(offset))
            })
            .context(FileSnafu { what: "reading", path })
    }

    /// Fails if the segment is missing or ends before the extent does.
    pub fn check_present(&self, dir: &Path) -> Result<(), StoreError> {
        self.read(dir, self.bytes.saturating_sub(1), &mut [0])
    }
}

/// Appends to the segments in one directory.
pub struct SegmentWriter {
    dir: PathBuf,
    /// The open segment, and the part of it that has not been synced.
    open: Option<(File, Extent)>,
    /// The size at which the open segment is closed.
    bytes_max: u64,
}

impl SegmentWriter {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf(), open: None, bytes_max: 0 }
    }

    /// Appends `block` and returns its location. It is durable after [`Self::sync`].
    pub fn append(&mut self, block: &[u8], throttle: &IoThrottle) -> Result<Extent, StoreError> {
        let (file, unsynced) = match &mut self.open {
            Some(open) => open,
            none => {
                let existing = list(&self.dir)?;
                self.bytes_max = segment_bytes(existing.len());
                none.insert(create(&self.dir, existing.last().map_or(1, |last| last + 1))?)
            }
        };
        let segment = unsynced.segment;
        let start = unsynced.start + unsynced.bytes;
        let bytes = block.len() as u64;
        throttle.acquire(bytes);
        file.write_all_at(block, start)
            .with_context(|_| FileSnafu { what: "writing", path: path(&self.dir, segment) })?;
        unsynced.bytes += bytes;
        if start + bytes >= self.bytes_max {
            self.sync(throttle)?;
            self.open = None;
        } else if unsynced.bytes >= UNSYNCED_BYTES_MAX {
            self.sync(throttle)?;
        }
        Ok(Extent { segment, start, bytes })
    }

    /// Makes all appended blocks durable.
    pub fn sync(&mut self, throttle: &IoThrottle) -> Result<(), StoreError> {
        let Some((file, unsynced)) = &mut self.open else { return Ok(()) };
        if unsynced.bytes == 0 || is_injected(Bug::UnsyncedChanges) {
            return Ok(());
        }
        let path = &path(&self.dir, unsynced.segment);
        files::write_back(file, unsynced.start, throttle)
            .context(FileSnafu { what: "syncing", path })?;
        files::sync(path)?;
        if unsynced.start == 0 {
            files::sync_directory(path)?;
        }
        (unsynced.start, unsynced.bytes) = (unsynced.start + unsynced.bytes, 0);
        Ok(())
    }

    /// Closes the open segment if it begins before the `oldest` retained block. Otherwise a shard
    /// with few writes would keep expired changes until the segment is full.
    pub fn close_if_expiring(&mut self, oldest: Option<Extent>) {
        self.open.take_if(|(_, open)| {
            oldest.is_none_or(|oldest| (open.segment, 0) < (oldest.segment, oldest.start))
        });
    }
}

/// A range of segment numbers that a snapshot or a read needs.
pub type SegmentPin = Arc<Range<u64>>;

/// The segments that must be kept even if the state no longer uses them. Clones share the set.
#[derive(Clone, Default)]
pub struct SegmentPins(Arc<Mutex<Vec<Weak<Range<u64>>>>>);

impl SegmentPins {
    /// Keeps the segments until the last clone of `pin` is dropped.
    pub fn add(&self, pin: &SegmentPin) {
        let mut pins = self.0.lock();
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(pin));
    }

    /// Prevents the deletion of any segment until the returned pin is dropped. This protects every
    /// segment that a transaction started after this call refers to.
    pub fn pin_all(&self) -> SegmentPin {
        let all = Arc::new(0..u64::MAX);
        self.add(&all);
        all
    }

    pub fn contains(&self, segment: u64) -> bool {
        self.0.lock().iter().filter_map(Weak::upgrade).any(|pin| pin.contains(&segment))
    }
}

/// Returns the segment numbers from the `first` extent through the `last`.
pub fn span(first: Option<Extent>, last: Option<Extent>) -> Range<u64> {
    first.zip(last).map_or(0..0, |(first, last)| first.segment..last.segment.saturating_add(1))
}

pub fn path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("changes-{segment}.log"))
}

/// Returns the numbers of the segments in `dir`, in ascending order.
pub fn list(dir: &Path) -> Result<Vec<u64>, StoreError> {
    let number = |name: &String| name.strip_prefix("changes-")?.strip_suffix(".log")?.parse().ok();
    let mut numbers: Vec<u64> = files::names(dir)?.iter().filter_map(number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Returns the size of a new segment in a directory that has `count` of them.
fn segment_bytes(count: usize) -> u64 {
    // The simulator writes too little to fill a segment of the normal size.
    if cfg!(madsim) {
        return 16 << 10;
    }
    let bytes = count as u64 * CHANGE_SEGMENT_STEP_BYTES;
    bytes.clamp(CHANGE_SEGMENT_BYTES_MIN, CHANGE_SEGMENT_BYTES_MAX)
}

fn create(dir: &Path, segment: u64) -> Result<(File, Extent), StoreError> {
    let path = path(dir, segment);
    let file = File::create_new(&path).context(FileSnafu { what: "creating", path })?;
    Ok((file, Extent { segment, start: 0, bytes: 0 }))
}
