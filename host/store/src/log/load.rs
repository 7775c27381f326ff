//! Loads and verifies the log file at startup.
//!
//! Guarantees that a successfully opened log is intact: redb has verified every page checksum, no
//! shard has gaps, the journal has been replayed, and interrupted purges are finished. Each entry
//! also has its own checksum, verified on every read (`frame.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::path::Path;

use aspen_core::codec::CodecError;
use aspen_core::ids::ShardId;
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable};

use super::entry_codec::EntryError;
use super::frame::entry_bytes;
use super::journal::{self, Journal, JournalFile, JournalMarker};
use super::rows::{self, EntryRows};
use super::sizes::LogSizes;
use super::tables::{
    BOUNDS, COMMITTED, ENTRIES, EntryKey, IDENTITY, META, PIECES, PROMISED, PURGED, PieceKey, VOTE,
};
use super::tail::{ShardTail, Tail};
use crate::error::{ForeignLogSnafu, Identity, StoreError};
use crate::limits::LOG_ENTRY_OVERHEAD_BYTES;
use crate::limits::LOG_START_PURGE_BYTES;
use crate::types::{LogId, RaftEntry};

type ReadError = Box<dyn Error + Send + Sync>;

/// Distinguishes corruption from an I/O failure to open the file.
pub fn open_error(path: &Path, error: DatabaseError) -> StoreError {
    let corrupt = match &error {
        DatabaseError::Storage(redb::StorageError::Io(error)) => {
            matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
        }
        DatabaseError::Storage(redb::StorageError::Corrupted(_)) => true,
        DatabaseError::RepairAborted => true,
        _ => false,
    };
    let path = path.to_path_buf();
    if matches!(error, DatabaseError::UpgradeRequired(_)) {
        return StoreError::LogFormat { path, source: error.into() };
    }
    if corrupt {
        StoreError::LogCorrupt { path, source: error.into() }
    } else {
        StoreError::LogStorage { what: "opening", path, source: Box::new(error.into()) }
    }
}

/// Returns each shard's log bounds and an empty journal. Writes the identity if the file is new.
pub fn load(
    db: &Database,
    path: &Path,
    identity: Identity,
    open_journal: impl FnOnce() -> Result<JournalFile, DatabaseError>,
) -> Result<(BTreeMap<ShardId, ShardTail>, Journal), StoreError> {
    let failed =
        |what, source| StoreError::LogStorage { what, path: path.into(), source: Box::new(source) };
    let storage = |source| failed("reading", source);
    let row = prepare(db, identity).map_err(storage)?;
    let (mark, encoded) = JournalMarker::of_row(&row);
    let found: Identity =
        aspen_core::codec::decode(encoded).map_err(|error| unreadable(path, error.into()))?;
    snafu::ensure!(found == identity, ForeignLogSnafu { path, expected: identity, found });
    let file = open_journal().map_err(|error| failed("opening the journal", error.into()))?;
    let entries = match mark.map(|mark| journal::read(&file, mark)).transpose() {
        Ok(entries) => entries.unwrap_or_default(),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(unreadable(path, error.into()));
        }
        Err(error) => return Err(failed("reading the journal", error.into())),
    };
    let journal =
        Journal::new(file).map_err(|error| failed("creating the journal", error.into()))?;
    take_journal(db, &entries, &journal.mark().row(encoded)).map_err(storage)?;
    while !finish_purges(db).map_err(storage)? {}
    Ok((read_shards(db).map_err(|error| unreadable(path, error))?, journal))
}

/// Stores the old journal's entries and updates the `identity` row with the new journal's marker.
fn take_journal(
    db: &Database,
    entries: &[(ShardId, RaftEntry)],
    row: &[u8],
) -> Result<(), redb::Error> {
    let transaction = db.begin_write()?;
    {
        let mut rows = EntryRows::open(&transaction)?;
        entries.iter().try_for_each(|(shard, entry)| rows.insert(*shard, entry))?;
        transaction.open_table(META)?.insert(IDENTITY, row)?;
    }
    Ok(transaction.commit()?)
}

/// Distinguishes an unsupported format from corruption.
fn unreadable(path: &Path, source: ReadError) -> StoreError {
    let entry = source.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    let entry = entry.and_then(|error| error.downcast_ref());
    let is_format = matches!(source.downcast_ref(), Some(CodecError::Format { .. }))
        || matches!(entry, Some(EntryError::Format { .. }));
    let path = path.to_path_buf();
    if is_format {
        StoreError::LogFormat { path, source }
    } else {
        StoreError::LogCorrupt { path, source }
    }
}

/// Reads each shard's bounds and entry sizes, and checks for gaps.
fn read_shards(db: &Database) -> Result<BTreeMap<ShardId, ShardTail>, ReadError> {
    let transaction = db.begin_read()?;
    let entries = transaction.open_table(ENTRIES)?;
    let pieces = transaction.open_table(PIECES)?;
    let bounds = transaction.open_table(BOUNDS)?;
    let mut shards = BTreeSet::new();
    for row in bounds.iter()? {
        shards.insert(row?.0.value().0);
    }
    let mut at = 0;
    while let Some(row) = entries.range((at, 0)..)?.next() {
        let shard = row?.0.value().0;
        shards.insert(shard);
        let Some(next) = shard.checked_add(1) else { break };
        at = next;
    }
    let mut tails = BTreeMap::new();
    for shard in shards {
        let tail = load_shard(&entries, &pieces, &bounds, shard)?;
        let shard = ShardId::new(shard);
        tails.insert(shard, ShardTail::new(shard, tail));
    }
    Ok(tails)
}

/// Creates the tables and identity for a new log. Returns the `identity` row.
fn prepare(db: &Database, identity: Identity) -> Result<Vec<u8>, redb::Error> {
    let transaction = db.begin_write()?;
    let found = {
        EntryRows::open(&transaction)?;
        transaction.open_table(BOUNDS)?;
        let mut meta = transaction.open_table(META)?;
        let found = meta.get(IDENTITY)?.map(|found| found.value().to_vec());
        match found {
            Some(found) => found,
            None => {
                let identity = aspen_core::codec::encode(&identity);
                meta.insert(IDENTITY, &identity[..])?;
                identity.to_vec()
            }
        }
    };
    transaction.commit()?;
    Ok(found)
}

/// Deletes one chunk of entries left by interrupted purges. Returns true if none remain.
fn finish_purges(db: &Database) -> Result<bool, redb::Error> {
    let transaction = db.begin_write()?;
    let mut finished = true;
    {
        let bounds = transaction.open_table(BOUNDS)?;
        let mut entries = EntryRows::open(&transaction)?;
        for row in bounds.iter()? {
            let (key, value) = row?;
            if let (shard, PURGED) = key.value()
                && let Ok(upto) = aspen_core::codec::decode::<LogId>(value.value())
            {
                let mut budget = LOG_START_PURGE_BYTES;
                finished &= entries.purge(ShardId::new(shard), upto.index, &mut budget)?;
            }
        }
    }
    transaction.commit()?;
    Ok(finished)
}

/// Returns the bounds of a shard.
fn load_shard(
    entries: &impl ReadableTable<EntryKey, &'static [u8]>,
    pieces: &impl ReadableTable<PieceKey, &'static [u8]>,
    bounds: &impl ReadableTable<(u16, u8), &'static [u8]>,
    shard: u16,
) -> Result<Tail, ReadError> {
    let row = |row: u8| bounds.get((shard, row));
    let vote = row(VOTE)?.map(|vote| aspen_core::codec::decode(vote.value())).transpose()?;
    let committed = row(COMMITTED)?.map(|id| aspen_core::codec::decode(id.value())).transpose()?;
    let purged = row(PURGED)?.map(|id| aspen_core::codec::decode(id.value())).transpose()?;
    let promised = row(PROMISED)?.map(|id| aspen_core::codec::decode(id.value())).transpose()?;
    let (mut sizes, mut last) = (LogSizes::default(), None);
    for row in entries.range((shard, 0)..=(shard, u64::MAX))? {
        let (key, value) = row?;
        let index = key.value().1;
        if last.as_ref().is_some_and(|(last, _)| last + 1 != index) {
            return Err("entries are not contiguous".into());
        }
        sizes.push(index, entry_bytes(value.value()) + LOG_ENTRY_OVERHEAD_BYTES);
        last = Some((index, value));
    }
    let last = last.map(|(index, row)| rows::read(pieces, (shard, index), row.value()));
    let last = last.transpose()?.map(|entry| entry.log_id);
    let mut tail = Tail::stored(vote, promised, committed.flatten(), purged, last);
    tail.sizes = sizes;
    Ok(tail)
}
