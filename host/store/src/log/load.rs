//! Loads the log at startup.
//!
//! Guarantees that every segment is present, the last two are intact and belong to this node, the
//! journal has been replayed, and any interrupted segment rollover or purge has been completed.
//! What is read from these files is on the disk, even if the last run ended with a failed sync.
//! Out of scope: older segments, which are verified before their first read (`segment.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::decode;
use aspen_core::ids::ShardId;
use redb::{ReadTransaction, ReadableTable};
use tokio::sync::mpsc;

use super::directory::{JOURNAL, LogDirectory, NEXT_SEGMENT, segment_name, segment_number};
use super::failure::{corrupt, log_error};
use super::journal::{self, Journal};
use super::manifest::{Manifests, ShardManifest};
use super::segment::{Cleanup, ENTRIES, MANIFESTS, Segment, SegmentHeader, open};
use super::segment_set::{SegmentSet, create_segment};
use super::sizes::LogSizes;
use super::tail::{ShardTail, tail_of};
use crate::error::{Identity, StoreError};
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
    // The last run was writing the last segment, and may have been sealing the one before it. The
    // journal needs no rewrite, because its entries are committed again below.
    if !is_injected(Bug::TrustPageCache) {
        for number in numbers.iter().rev().take(2) {
            directory.rewrite(&segment_name(*number)).map_err(failed)?;
        }
    }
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
    let mut used = BTreeMap::<u64, u64>::new();
    for extent in manifests.values().flat_map(|it| &it.extents) {
        *used.entry(extent.segment).or_default() += extent.bytes;
    }
    used.remove(&header.number);
    for (number, live_bytes) in used.into_iter().rev() {
        if !numbers.remove(&number) {
            return Err(missing(&segment_name(number)));
        }
        let segment = if sealed.is_empty() {
            // The newest one must be sealed, so that the loss of the active segment is detected.
            let (segment, header) = open(directory, identity, number, false)?;
            (segment, header.bytes)
        } else {
            // A segment is sealed once it is full, which gives a lower bound for its size.
            (Segment::unverified(directory, number, identity), live_bytes.max(segment_bytes))
        };
        sealed.insert(number, segment);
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
    for ((indexes, segment), extent) in extents.iter().zip(&manifest.extents) {
        if !segment.is_verified() && next == indexes.start {
            sizes.push_evenly(indexes.clone(), extent.bytes);
            next = indexes.end;
            continue;
        }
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
    memory.generation = manifest.generation;
    (memory.vote, memory.acknowledged) = (manifest.vote, manifest.acknowledged);
    (memory.committed, memory.purged) = (manifest.committed, manifest.purged);
    (memory.last, memory.sizes, memory.extents) = (last, sizes, extents);
    Ok(())
}
