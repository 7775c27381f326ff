//! Loads and verifies the log's files at startup.
//!
//! Guarantees that a successfully opened log is intact: every segment is present and belongs to
//! this node, redb has verified every page checksum, no shard has gaps, the journal has been
//! replayed, and any interrupted segment rollover or purge has been completed. No segment is
//! deleted until all those in use have been verified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aspen_core::codec::decode;
use aspen_core::ids::ShardId;
use redb::DatabaseError::{RepairAborted, Storage};
use redb::{ReadTransaction, ReadableTable, StorageError};
use tokio::sync::mpsc;

use super::directory::{JOURNAL, LogDirectory, NEXT_SEGMENT, segment_name, segment_number};
use super::failure::{corrupt, log_error};
use super::journal::{self, Journal};
use super::manifest::{Manifests, ShardManifest};
use super::segment::{Cleanup, ENTRIES, MANIFESTS, Segment, SegmentHeader, builder};
use super::segment_set::{SegmentSet, create_segment};
use super::sizes::LogSizes;
use super::tail::{ShardTail, tail_of};
use crate::error::{ForeignLogSnafu, Identity, StoreError};
use crate::limits::LOG_ENTRY_OVERHEAD_BYTES;

/// Returns the segments and an empty journal. Creates a log if the directory is empty.
pub fn load(
    directory: &Arc<dyn LogDirectory>,
    identity: Identity,
    segment_bytes: u64,
    cleaner: mpsc::UnboundedSender<Cleanup>,
) -> Result<(SegmentSet, Journal), StoreError> {
    let failed = |error| log_error("opening", directory.path(), error);
    let missing = |what: &str| failed(corrupt(format!("{what} is missing")));
    // The previous run may have crashed between renaming a segment and syncing the directory.
    let names = directory.sync().and_then(|()| directory.names()).map_err(failed)?;
    let mut numbers: BTreeSet<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
    // Opening the last segment also locks the log against other processes.
    let last = numbers.pop_last().map(|last| open(directory, identity, last, true)).transpose()?;
    if names.iter().any(|name| name == NEXT_SEGMENT) {
        directory.remove(NEXT_SEGMENT).map_err(failed)?;
    }
    let (active, header) = match last {
        Some((active, header)) if !header.is_sealed => (active, header),
        None if !names.iter().any(|name| name == JOURNAL) => {
            let number = 1;
            let journal = None;
            let new =
                SegmentHeader { identity, number, end: 0, bytes: 0, journal, is_sealed: false };
            (create_segment(directory, new, &Manifests::new())?, new)
        }
        _ => return Err(missing("the latest segment")),
    };
    let manifests = active.view(read_manifests)?;
    let mut sealed = BTreeMap::new();
    let used = manifests.values().flat_map(|it| &it.extents).map(|extent| extent.segment);
    for number in used.filter(|it| *it != header.number).collect::<BTreeSet<u64>>() {
        if !numbers.remove(&number) {
            return Err(missing(&segment_name(number)));
        }
        let (segment, header) = open(directory, identity, number, false)?;
        sealed.insert(number, (segment, header.bytes));
    }
    // Delete unused segments before replaying the journal, which may need the disk space.
    numbers.into_iter().try_for_each(|it| directory.remove(&segment_name(it))).map_err(failed)?;
    let mut segments = SegmentSet {
        directory: directory.clone(),
        segment_bytes,
        active,
        header,
        sealed,
        changed: manifests.keys().copied().collect(),
        manifests,
        staged: vec![],
        sparse: None,
        shards: Arc::default(),
        cleaner,
    };
    let file = directory.open_file(JOURNAL).map_err(failed)?;
    if let Some(marker) = header.journal {
        let entries = journal::read(&file, marker).map_err(failed)?;
        entries.into_iter().for_each(|(shard, entry)| segments.append(shard, entry));
    }
    let journal = directory.sync().and_then(|()| Journal::new(file)).map_err(failed)?;
    segments.header.journal = Some(journal.mark());
    segments.commit()?;
    for (shard, manifest) in &segments.manifests {
        load_tail(&tail_of(&segments.shards, *shard), manifest)?;
    }
    Ok((segments, journal))
}

/// Opens and verifies a segment. Also seals it if it is not the last segment and a crash left it
/// unsealed.
fn open(
    directory: &Arc<dyn LogDirectory>,
    expected: Identity,
    number: u64,
    is_last: bool,
) -> Result<(Arc<Segment>, SegmentHeader), StoreError> {
    let name = segment_name(number);
    let mut builder = builder();
    let path = directory.path().join(&name);
    let mut segment = Segment::new(directory, number, None);
    builder.set_check_integrity_on_open(true);
    let is_sealed = match (!is_last).then(|| directory.view(&name, &builder).map(drop)) {
        Some(Ok(())) => segment.header()?.is_sealed,
        // If a crash interrupts the rollback of a torn commit, a read-only open reports corruption.
        // Only a writable open can distinguish this case from real corruption: it either completes
        // the rollback or fails.
        None | Some(Err(RepairAborted | Storage(StorageError::Corrupted(_)))) => false,
        Some(Err(error)) => return Err(log_error("opening", path, error)),
    };
    if !is_sealed {
        let db = directory.open(&name, &builder).map_err(|it| log_error("opening", &path, it))?;
        segment = Segment::new(directory, number, Some(db));
    }
    let header = segment.header()?;
    let found = header.identity;
    snafu::ensure!(found == expected, ForeignLogSnafu { path, expected, found });
    if header.number != number {
        return Err(log_error("opening", path, corrupt("the file has been renamed")));
    }
    if !is_sealed && !is_last {
        segment.seal()?;
    }
    Ok((segment, header))
}

fn read_manifests(view: &ReadTransaction) -> Result<Manifests, redb::Error> {
    let mut manifests = Manifests::new();
    for row in view.open_table(MANIFESTS)?.iter()? {
        let (shard, manifest) = row?;
        manifests.insert(ShardId::new(shard.value()), decode(manifest.value()).map_err(corrupt)?);
    }
    Ok(manifests)
}

/// Initializes a shard's bounds and entry sizes, and checks for gaps.
fn load_tail(tail: &ShardTail, manifest: &ShardManifest) -> Result<(), StoreError> {
    let shard = tail.shard.get();
    let mut memory = tail.memory.lock();
    let extents = std::mem::take(&mut memory.extents);
    let mut sizes = LogSizes::default();
    let mut last = None;
    let mut next = extents.first().map_or(0, |(indexes, _)| indexes.start);
    for (indexes, segment) in &extents {
        segment.view(|view| {
            let entries = view.open_table(ENTRIES)?;
            for row in entries.range((shard, indexes.start)..(shard, indexes.end))? {
                sizes.push(next, row?.1.value().1 as usize + LOG_ENTRY_OVERHEAD_BYTES);
                next += 1;
            }
            if next == indexes.end { Ok(()) } else { Err(corrupt("entries are missing").into()) }
        })?;
    }
    if let Some((_, segment)) = extents.last() {
        segment.read(tail.shard, next - 1..next, |entry| last.replace(entry.log_id).is_none())?;
    }
    (memory.vote, memory.acknowledged) = (manifest.vote, manifest.acknowledged);
    (memory.committed, memory.purged) = (manifest.committed, manifest.purged);
    (memory.last, memory.sizes, memory.extents) = (last, sizes, extents);
    Ok(())
}
