//! The segments of a log, as seen by its writer. Only the last one, the active segment, is written.
//!
//! ```text
//! roll      create next.tmp with all manifests | rename | sync the directory | seal the old one
//! purge     commit the shortened extents | delete the segments in which no extent remains
//! rewrite   commit copies of a mostly unused segment's entries, a few at a time | as for purge
//! ```
//!
//! Guarantees that the segment with the highest number describes the whole log after a crash at any
//! step, and that a file is deleted only when no durable manifest refers to it. Live entries are
//! moved out of mostly unused segments so that idle shards do not prevent their deletion, as in
//! TiKV's raft-engine. Out of scope: startup (`load.rs`). See `docs/design/log-segments.md` for the
//! rationale.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::ShardId;
use tokio::sync::mpsc;

use super::directory::{LogDirectory, NEXT_SEGMENT, segment_name};
use super::failure::log_error;
use super::manifest::{Extent, Manifests, ShardManifest};
use super::segment::{Cleanup, Segment, SegmentHeader, builder};
use super::sizes::LogSizes;
use super::tail::{ShardTails, cost, tail_of};
use crate::error::{StoreError, chain};
use crate::types::RaftEntry;

/// The segments and the changes staged for the next commit. No writes are allowed after an error.
pub struct SegmentSet {
    pub directory: Arc<dyn LogDirectory>,
    /// The size at which the active segment is sealed and a new segment is started.
    pub segment_bytes: u64,
    pub active: Arc<Segment>,
    pub header: SegmentHeader,
    /// The sealed segments and their sizes, keyed by segment number. An unreadable segment has
    /// size 0, so that it is never chosen for a rewrite.
    pub sealed: BTreeMap<u64, (Arc<Segment>, u64)>,
    pub manifests: Manifests,
    pub staged: Vec<(ShardId, RaftEntry)>,
    /// The shards whose manifests have changed since the last commit.
    pub changed: BTreeSet<ShardId>,
    /// The segment to rewrite next, if too much space is unused.
    pub sparse: Option<u64>,
    pub shards: ShardTails,
    pub cleaner: mpsc::UnboundedSender<Cleanup>,
}

impl SegmentSet {
    /// Returns a shard's manifest, which the next commit will store.
    pub fn manifest(&mut self, shard: ShardId) -> &mut ShardManifest {
        self.changed.insert(shard);
        self.manifests.entry(shard).or_default()
    }

    /// Stages an entry to be appended to the shard's log.
    pub fn append(&mut self, shard: ShardId, entry: RaftEntry) {
        let manifest = self.manifest(shard);
        let id = entry.log_id;
        manifest.acknowledged.take_if(|acknowledged| *acknowledged <= id);
        if manifest.extents.last().is_some_and(|last| last.indexes.end > id.index) {
            manifest.retain(0..id.index, &LogSizes::default());
        }
        if manifest.purged.is_none_or(|purged| purged.index < id.index) {
            self.stage(shard, entry);
        }
    }

    /// Makes the staged changes durable, and then visible to readers.
    pub fn commit(&mut self) -> Result<(), StoreError> {
        let changed = self.changed.iter().map(|shard| (shard, &self.manifests[shard]));
        self.active.write(&mut self.header, &self.staged, changed)?;
        self.staged.clear();
        for shard in std::mem::take(&mut self.changed) {
            let locate = |extent: &Extent| {
                let sealed = self.sealed.get(&extent.segment);
                (extent.indexes.clone(), sealed.map_or(&self.active, |it| &it.0).clone())
            };
            let extents = self.manifests[&shard].extents.iter().map(locate).collect();
            tail_of(&self.shards, shard).memory.lock().extents = extents;
        }
        self.reclaim();
        Ok(())
    }

    /// Starts a new segment if the active one is full.
    pub fn roll_if_full(&mut self) -> Result<(), StoreError> {
        let full = self.header;
        if full.bytes < self.segment_bytes {
            return Ok(());
        }
        assert!(self.changed.is_empty(), "a roll occurs between commits");
        self.header = SegmentHeader { number: full.number + 1, end: 0, bytes: 0, ..full };
        let next = create_segment(&self.directory, self.header, &self.manifests)?;
        let old = std::mem::replace(&mut self.active, next);
        self.sealed.insert(full.number, (old.clone(), full.bytes));
        // If the cleaner has stopped, the next startup seals the segment.
        let _ = self.cleaner.send(Cleanup::Seal(old));
        self.reclaim();
        Ok(())
    }

    /// Returns the segment to rewrite next, once a step no longer has to wait for its verification.
    pub fn rewritable(&self) -> Option<u64> {
        self.sparse.filter(|number| self.sealed[number].0.prepare(&self.cleaner))
    }

    /// Moves about `budget` bytes of entries from the sealed segment `number` to the active one.
    pub fn rewrite(&mut self, number: u64, mut budget: u64) -> Result<(), StoreError> {
        let mut entries = vec![];
        'read: for (shard, manifest) in &self.manifests {
            for extent in manifest.extents.iter().filter(|extent| extent.segment == number) {
                let take = |entry| {
                    budget = budget.saturating_sub(cost(&entry) as u64);
                    entries.push((*shard, entry));
                    budget > 0
                };
                match self.sealed[&number].0.read(*shard, extent.indexes.clone(), take) {
                    Ok(true) => {}
                    Ok(false) => break 'read,
                    Err(error) => {
                        // Failing the log would restart the node, only to repeat this rewrite.
                        tracing::error!("{}", chain(&error));
                        self.sealed.entry(number).and_modify(|(_, bytes)| *bytes = 0);
                        break 'read;
                    }
                }
            }
        }
        entries.into_iter().for_each(|(shard, entry)| self.stage(shard, entry));
        self.commit()
    }

    fn stage(&mut self, shard: ShardId, entry: RaftEntry) {
        let number = self.header.number;
        let bytes = cost(&entry) as u64;
        self.manifest(shard).place(entry.log_id.index, number, bytes);
        self.header.bytes += bytes;
        self.staged.push((shard, entry));
    }

    /// Releases the segments that have no live entries, and decides whether to rewrite one of the
    /// remaining segments.
    fn reclaim(&mut self) {
        let mut live = BTreeMap::<u64, u64>::new();
        for extent in self.manifests.values().flat_map(|manifest| &manifest.extents) {
            *live.entry(extent.segment).or_default() += extent.bytes;
        }
        for (_, (segment, _)) in self.sealed.extract_if(.., |it, _| !live.contains_key(it)) {
            segment.obsolete.get_or_init(|| self.cleaner.clone());
        }
        live.remove(&self.header.number);
        let unused = |number: &u64| self.sealed[number].1.saturating_sub(live[number]);
        let allowed = live.values().sum::<u64>() + self.segment_bytes;
        let is_due = live.keys().map(unused).sum::<u64>() > allowed;
        self.sparse = live.keys().copied().max_by_key(unused).filter(|_| is_due);
    }
}

/// Creates a segment atomically and durably.
pub fn create_segment(
    directory: &Arc<dyn LogDirectory>,
    mut header: SegmentHeader,
    manifests: &Manifests,
) -> Result<Arc<Segment>, StoreError> {
    let failed = |error: redb::Error| log_error("creating a segment", directory.path(), error);
    let db = directory.open(NEXT_SEGMENT, &builder()).map_err(|error| failed(error.into()))?;
    let segment = Segment::new(directory, header.number, Some(db));
    segment.write(&mut header, &[], manifests)?;
    let renamed = directory.rename(NEXT_SEGMENT, &segment_name(header.number));
    let sync = |()| if is_injected(Bug::UnsyncedRoll) { Ok(()) } else { directory.sync() };
    renamed.and_then(sync).map_err(|error| failed(error.into()))?;
    Ok(segment)
}
