//! Change sets on disk: blocks in segment files, indexed by the `changes` table of the state file.
//!
//! ```text
//! row     last revision, time, segment, start, length, hash of the block
//! block   length of the rest (4 bytes, little-endian), change sets (`ChangeBatch`)
//! ```
//!
//! Each row stores the highest timestamp so far, so row timestamps are monotonic even if change set
//! timestamps are not. Guarantees that a block is durable before its row is committed, and that a
//! corrupt row or block is detected on read. Out of scope: retention
//! (`aspen_core::state::ChangeLog`) and in-memory change sets (`memtable/change_tail.rs`). See
//! `docs/design/change-log-files.md`.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, Timestamp};
use rusqlite::{Connection, Params, Row, params_from_iter};
use snafu::{ResultExt, ensure};

use super::error::{CheckSnafu, RowFormatSnafu, StateFileError};
use super::meta::{self, PROGRESS, Progress};
use super::row::{execute, first_row, number};
use super::segments::{self, Extent, SegmentWriter};
use crate::error::StoreError;
use crate::limits::CHANGE_ROW_BYTES;
use crate::memtable::ChangeBatch;
use crate::throttle::IoThrottle;

/// Size of a block's length prefix.
pub const BLOCK_HEADER_BYTES: usize = size_of::<u32>();

const OLDEST: &str = "SELECT * FROM changes ORDER BY last LIMIT 1";
const NEWEST: &str = "SELECT * FROM changes ORDER BY last DESC LIMIT 1";
const AFTER: &str = "SELECT * FROM changes WHERE last > ?1 ORDER BY last LIMIT 1";

/// A row of the index. A *spilled* block is in a segment, but its row has not been stored yet.
#[derive(Clone, Copy)]
pub struct Block {
    last: u64,
    time: u64,
    extent: Extent,
    hash: u64,
}

/// Removes the rows that contain only revisions up to `horizon`.
pub fn expire(
    db: &Connection,
    writer: &mut SegmentWriter,
    horizon: Revision,
) -> Result<(), StateFileError> {
    let expired = horizon.get() + if is_injected(Bug::PruneEarly) { 100 } else { 0 };
    execute(db, "DELETE FROM changes WHERE last <= ?1", [expired.cast_signed()])?;
    writer.close_if_expiring(find(db, OLDEST, [])?.map(|block| block.extent));
    Ok(())
}

/// Moves spilled blocks into the index.
pub fn store(db: &Connection, spilled: &mut Vec<Block>) -> Result<(), StateFileError> {
    spilled.drain(..).try_for_each(|block| block.store(db))
}

/// Durably writes the batches after `horizon`, and adds their blocks to `spilled`. The batches must
/// directly follow the change sets on disk.
pub fn spill(
    db: &Connection,
    writer: &mut SegmentWriter,
    spilled: &mut Vec<Block>,
    batches: &[Arc<ChangeBatch>],
    horizon: Revision,
    throttle: &IoThrottle,
) -> Result<(), StateFileError> {
    let mut time = spilled.last().copied().or(find(db, NEWEST, [])?).map_or(0, |block| block.time);
    let mut batches = batches.iter().filter(|batch| batch.last > horizon).peekable();
    let mut content = vec![0; BLOCK_HEADER_BYTES];
    while let Some(batch) = batches.next() {
        time = time.max(batch.latest.get());
        content.extend_from_slice(batch.encoded());
        let bytes = content.len() - BLOCK_HEADER_BYTES;
        if bytes >= CHANGE_ROW_BYTES || batches.peek().is_none() {
            content[..BLOCK_HEADER_BYTES].copy_from_slice(&(bytes as u32).to_le_bytes());
            let extent = writer.append(&content, throttle)?;
            let hash = seahash::hash(&content);
            spilled.push(Block { last: batch.last.get(), time, extent, hash });
            content.truncate(BLOCK_HEADER_BYTES);
        }
    }
    Ok(writer.sync(throttle)?)
}

/// Copies all blocks to new segments and updates their rows. `next` supplies each block in order.
pub fn import(
    db: &Connection,
    writer: &mut SegmentWriter,
    mut next: impl FnMut(&mut [u8]) -> Result<(), StoreError>,
) -> Result<(), StateFileError> {
    let throttle = IoThrottle::unlimited();
    scan(db, 0, |block| {
        let mut content = vec![0; block.extent.bytes as usize];
        next(&mut content)?;
        Block { extent: writer.append(&content, &throttle)?, ..block }.store(db)?;
        Ok(true)
    })?;
    Ok(writer.sync(&throttle)?)
}

/// Returns the first stored revision with a timestamp after `time`, if any.
pub fn first_after(
    db: &Connection,
    dir: &Path,
    spilled: &[Block],
    time: Timestamp,
) -> Result<Option<Revision>, StateFileError> {
    let sql = "SELECT * FROM changes WHERE time <= ?1 ORDER BY last DESC LIMIT 1";
    let stored = find(db, sql, [time.get().cast_signed()])?;
    let earlier = spilled.iter().filter(|block| block.time <= time.get()).chain(&stored);
    let through = earlier.map(|block| block.last).max().unwrap_or(0);
    let mut first = None;
    read(db, dir, spilled, Revision::new(through), &mut |set| {
        first = (set.time > time).then_some(set.revision);
        first.is_none()
    })?;
    Ok(first)
}

/// Calls `visit` with the change sets after `revision`, oldest first, until it returns false.
/// Blocks are read in full, so the first few change sets may be at or before `revision`.
/// `spilled` must have been obtained before the transaction began.
pub fn read(
    db: &Connection,
    dir: &Path,
    spilled: &[Block],
    revision: Revision,
    visit: &mut dyn FnMut(ChangeSet) -> bool,
) -> Result<(), StateFileError> {
    let mut continues = true;
    let mut visit_block = |block: Block| -> Result<bool, StateFileError> {
        if continues {
            let sets = ChangeBatch::decode(&block.read(dir)?[BLOCK_HEADER_BYTES..]);
            continues = sets.context(RowFormatSnafu)?.into_iter().all(&mut *visit);
        }
        Ok(continues)
    };
    scan(db, revision.get(), &mut visit_block)?;
    // Skip the blocks that a flush has indexed in the meantime. It may also have expired them.
    let after = meta::get::<Progress>(db, PROGRESS)?.header.revision.max(revision).get();
    spilled.iter().filter(|it| it.last > after).try_for_each(|it| visit_block(*it).map(drop))
}

/// Checks that every block is present and matches its hash.
pub fn check(db: &Connection, dir: &Path) -> Result<(), StateFileError> {
    scan(db, 0, |block| block.read(dir).map(|_| true))
}

/// Returns the last revision and the timestamp of the newest corrupt block.
pub fn last_corrupt(
    db: &Connection,
    dir: &Path,
) -> Result<Option<(Revision, Timestamp)>, StateFileError> {
    let mut found = None;
    scan(db, 0, |block| match block.read(dir) {
        Err(error) if error.is_corruption() => {
            found = Some((Revision::new(block.last), Timestamp::new(block.time)));
            Ok(true)
        }
        read => read.map(|_| true),
    })?;
    Ok(found)
}

/// Checks the first block after `revision`. Returns its last revision and its size.
pub fn check_after(
    db: &Connection,
    dir: &Path,
    revision: u64,
) -> Result<Option<(u64, usize)>, StateFileError> {
    let block = find(db, AFTER, [revision.cast_signed()])?;
    block.map(|block| Ok((block.last, block.read(dir)?.len()))).transpose()
}

/// Returns the used part of each segment, and calls `visit` with the hash of each block.
pub fn extents(db: &Connection, mut visit: impl FnMut(u64)) -> Result<Vec<Extent>, StateFileError> {
    let mut extents: Vec<Extent> = vec![];
    scan(db, 0, |Block { extent, hash, .. }| {
        visit(hash);
        match extents.last_mut() {
            Some(last)
                if (last.segment, last.start + last.bytes) == (extent.segment, extent.start) =>
            {
                last.bytes += extent.bytes;
            }
            _ => extents.push(extent),
        }
        Ok(true)
    })?;
    Ok(extents)
}

/// Returns the numbers of the segments in use.
pub fn used_segments(db: &Connection, spilled: &[Block]) -> Result<Range<u64>, StateFileError> {
    let first = find(db, OLDEST, [])?.or(spilled.first().copied());
    let last = spilled.last().copied().or(find(db, NEWEST, [])?);
    Ok(segments::span(first.map(|block| block.extent), last.map(|block| block.extent)))
}

/// Visits the rows after revision `after` until `visit` returns false. Each row is read by a
/// separate query, so `visit` may modify the table.
fn scan(
    db: &Connection,
    mut after: u64,
    mut visit: impl FnMut(Block) -> Result<bool, StateFileError>,
) -> Result<(), StateFileError> {
    while let Some(block) = find(db, AFTER, [after.cast_signed()])?
        && visit(block)?
    {
        ensure!(block.last > after, CheckSnafu { report: "the change log index is out of order" });
        after = block.last;
    }
    Ok(())
}

fn find(db: &Connection, sql: &str, params: impl Params) -> Result<Option<Block>, StateFileError> {
    first_row(db, sql, params, Block::load)
}

impl Block {
    fn columns(&self) -> [u64; 6] {
        let Extent { segment, start, bytes } = self.extent;
        [self.last, self.time, segment, start, bytes, self.hash]
    }

    fn load(row: &Row<'_>) -> Result<Self, StateFileError> {
        let column = |at| number(row, at);
        let extent = Extent { segment: column(2)?, start: column(3)?, bytes: column(4)? };
        Ok(Self { last: column(0)?, time: column(1)?, extent, hash: column(5)? })
    }

    fn store(&self, db: &Connection) -> Result<(), StateFileError> {
        let sql = "INSERT OR REPLACE INTO changes VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
        execute(db, sql, params_from_iter(self.columns().map(u64::cast_signed)))
    }

    fn read(&self, dir: &Path) -> Result<Vec<u8>, StateFileError> {
        let Extent { segment, start, bytes } = self.extent;
        let mut content = vec![0; bytes as usize];
        self.extent.read(dir, 0, &mut content)?;
        if content.len() >= BLOCK_HEADER_BYTES && seahash::hash(&content) == self.hash {
            return Ok(content);
        }
        let path = segments::path(dir, segment);
        let report = format!("checksum mismatch in {} at offset {start}", path.display());
        CheckSnafu { report }.fail()
    }
}
