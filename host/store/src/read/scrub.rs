//! [`Scrub`]: reads all of a replica's files, to find corruption while another copy is intact.
//!
//! Guarantees that records, changes and the snapshot are read in short steps, with no transaction
//! open in between. Corruption stops the replica, as on any other read. Out of scope: throttling
//! and repair (`aspen-node`), and the Raft log.

use aspen_core::key::KeyRange;
use aspen_core::view::{HostError, View};

use super::reader::StateReader;
use crate::limits::{RECORD_OVERHEAD_BYTES, SCRUB_STEP_BYTES};
use crate::memtable::successor;
use crate::snapshot::SnapshotFile;
use crate::state::{SqliteView, check_changes_after, check_small_tables};

/// The position of a scrub.
#[derive(Default)]
pub enum Scrub {
    #[default]
    SmallTables,
    Records(KeyRange),
    /// The change log after a revision.
    Changes(u64),
    /// The snapshot from an offset.
    Snapshot(SnapshotFile, u64),
}

impl StateReader {
    /// Checks about 256 KiB, and returns the next position. Blocks on disk I/O.
    pub fn scrub(&self, at: Scrub) -> Result<Option<Scrub>, HostError> {
        let shared = &self.shared;
        let _segments = shared.snapshots.pins().pin_all();
        // A new connection has no cached pages.
        let transaction = shared.begin_dedicated_read()?;
        let db = transaction.db();
        let failed = |error| HostError::new("scrubbing", error);
        let mut bytes = 0;
        Ok(match at {
            Scrub::SmallTables => {
                shared.checked(check_small_tables(db).map_err(failed))?;
                Some(Scrub::Records(KeyRange::stored()))
            }
            Scrub::Records(range) => {
                let mut rest = None;
                shared.checked(SqliteView(db).scan(&range, false, &mut |key, record| {
                    bytes += record.value.as_bytes().len().max(RECORD_OVERHEAD_BYTES);
                    rest = (bytes >= SCRUB_STEP_BYTES).then(|| successor(key).into());
                    rest.is_none()
                }))?;
                let rest = rest.map(|start| Scrub::Records(KeyRange { start, ..range }));
                rest.or(Some(Scrub::Changes(0)))
            }
            Scrub::Changes(mut after) => {
                while bytes < SCRUB_STEP_BYTES {
                    let block = check_changes_after(db, &shared.dir, after).map_err(failed);
                    let Some((last, size)) = shared.checked(block)? else {
                        let current = shared.snapshots.current();
                        return Ok(current.map(|it| Scrub::Snapshot(it.snapshot.unchecked(), 0)));
                    };
                    after = last;
                    bytes += size;
                }
                Some(Scrub::Changes(after))
            }
            Scrub::Snapshot(file, offset) => {
                // A newer snapshot was verified as it was built.
                if shared.snapshots.current().is_none_or(|it| it.snapshot.path != file.path) {
                    return Ok(None);
                }
                let chunk = self.snapshot_chunk(&file, offset, SCRUB_STEP_BYTES);
                let next = offset + chunk.map_err(|error| failed(error.into()))?.len() as u64;
                (next < file.bytes).then_some(Scrub::Snapshot(file, next))
            }
        })
    }
}
