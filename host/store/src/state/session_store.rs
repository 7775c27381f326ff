//! A shard's sessions on disk: one row per session, plus a few rows of outcomes per flush.
//!
//! ```text
//! oldest row                                          newest row
//! | flush 1 | flush 2 | ... | flush 90 | + outcomes of this flush, and those of the oldest rows
//!   deleted   deleted                     that a client may still ask for
//! ```
//!
//! Guarantees that loading returns exactly the stored sessions. With one row per outcome, a flush
//! would modify a page for every session; with this layout, a flush only appends rows. Each flush
//! garbage-collects two bytes of old rows for every byte it writes, so the rows take at most about
//! twice the size of the live data, plus [`UNCLEANED_OUTCOME_BYTES`].

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::ids::{Caller, Owner, SessionId, Timestamp};
use aspen_core::state::{SessionChange, SessionImage, Sessions};
use bytes::Bytes;
use rusqlite::Connection;

use super::error::StateFileError;
use super::row::{blob, execute, first_row, number};

/// Maximum total size of the expired request outcomes that may remain on disk without triggering a
/// cleanup. Loading this much data takes only milliseconds.
const UNCLEANED_OUTCOME_BYTES: usize = 4 << 20;

/// Target size of a database row that stores request outcomes. A new row is started once the
/// current one reaches this size, because SQLite always reads and writes entire rows.
const OUTCOME_ROW_BYTES: usize = 1 << 20;

/// A session ID, a request's sequence number, and the request's encoded outcome.
pub type RetainedOutcome = (SessionId, u64, Bytes);

/// The bookkeeping needed to persist changes.
#[derive(Debug, Default)]
pub struct SessionStore {
    /// For each open session, the sequence number up to which outcomes are discarded.
    floors: BTreeMap<SessionId, u64>,
    /// Outcomes that have been replaced with an empty outcome, and whose sequence numbers are above
    /// their session's entry in `floors`.
    superseded: BTreeSet<(SessionId, u64)>,
    /// Total size of the outcome rows.
    bytes: usize,
}

impl SessionStore {
    /// Reads all sessions.
    pub fn load(db: &Connection) -> Result<(Self, Sessions), StateFileError> {
        let mut store = Self::default();
        let mut sessions = Sessions::default();
        let mut statement =
            db.prepare("SELECT id, caller, used, floor, owner FROM session ORDER BY id")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let image = SessionImage {
                session: SessionId::new(number(row, 0)?),
                caller: Caller::new(row.get(1)?),
                owner: Owner::new(number(row, 4)?),
                used: Timestamp::new(number(row, 2)?),
                floor: number(row, 3)?,
            };
            store.floors.insert(image.session, image.floor);
            sessions.restore(image);
        }
        let mut statement = db.prepare("SELECT outcomes FROM outcome ORDER BY id")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let bytes = blob(row, 0)?;
            store.bytes += bytes.len();
            for (session, sequence, outcome) in decode(bytes)? {
                if outcome.is_empty() {
                    store.superseded.insert((session, sequence));
                }
                sessions.restore_outcome(session, sequence, outcome);
            }
        }
        Ok((store, sessions))
    }

    /// Writes a flush's changes within its transaction, skipping outcomes that were already
    /// discarded.
    pub fn store(
        &mut self,
        db: &Connection,
        changes: &[SessionChange],
    ) -> Result<(), StateFileError> {
        let mut kept: Vec<RetainedOutcome> = vec![];
        for change in changes {
            match change {
                SessionChange::Touched(image) => self.touch(db, image)?,
                SessionChange::Kept { session, sequence, outcome } => {
                    if outcome.is_empty() {
                        self.superseded.insert((*session, *sequence));
                    }
                    kept.push((*session, *sequence, outcome.clone()));
                }
                SessionChange::Closed(session) => {
                    self.floors.remove(session);
                    execute(
                        db,
                        "DELETE FROM session WHERE id = ?1",
                        [session.get().cast_signed()],
                    )?;
                }
            }
        }
        self.superseded.retain(|(id, number)| self.floors.get(id).is_some_and(|it| number > it));
        kept.retain(|kept| self.is_needed(kept));
        let fresh: usize = kept.iter().map(|(_, _, outcome)| outcome.len()).sum();
        if self.bytes > UNCLEANED_OUTCOME_BYTES {
            self.clean(db, 2 * fresh, &mut kept)?;
        }
        self.append(db, kept)
    }

    fn touch(&mut self, db: &Connection, image: &SessionImage) -> Result<(), StateFileError> {
        let SessionImage { session, caller, owner, used, floor } = image;
        self.floors.insert(*session, *floor);
        let sql = "INSERT OR REPLACE INTO session VALUES (?1, ?2, ?3, ?4, ?5)";
        let [id, used, floor, owner] =
            [session.get(), used.get(), *floor, owner.get()].map(u64::cast_signed);
        execute(db, sql, (id, caller.as_bytes(), used, floor, owner))
    }

    /// Deletes the oldest rows until `target` bytes are freed or none remain, and adds their live
    /// outcomes to `kept`.
    fn clean(
        &mut self,
        db: &Connection,
        target: usize,
        kept: &mut Vec<RetainedOutcome>,
    ) -> Result<(), StateFileError> {
        let mut cleaned = 0;
        while cleaned < target {
            let sql = "SELECT id, outcomes FROM outcome ORDER BY id LIMIT 1";
            let oldest: Option<(i64, Vec<u8>)> = first_row(db, sql, [], |row| Ok(row.try_into()?))?;
            let Some((id, bytes)) = oldest else { break };
            kept.extend(decode(&bytes)?.into_iter().filter(|kept| self.is_needed(kept)));
            execute(db, "DELETE FROM outcome WHERE id = ?1", [id])?;
            cleaned += bytes.len();
            self.bytes -= bytes.len();
        }
        Ok(())
    }

    /// Returns true if a client may still ask for this outcome.
    fn is_needed(&self, (session, sequence, outcome): &RetainedOutcome) -> bool {
        self.floors.get(session).is_some_and(|floor| sequence > floor)
            && (outcome.is_empty() || !self.superseded.contains(&(*session, *sequence)))
    }

    fn append(
        &mut self,
        db: &Connection,
        kept: Vec<RetainedOutcome>,
    ) -> Result<(), StateFileError> {
        let mut row = vec![];
        let mut space = OUTCOME_ROW_BYTES;
        let mut kept = kept.into_iter().peekable();
        while let Some(outcome) = kept.next() {
            space = space.saturating_sub(outcome.2.len());
            row.push(outcome);
            if space == 0 || kept.peek().is_none() {
                let bytes = aspen_core::codec::encode(&row);
                let sql = "INSERT INTO outcome (outcomes) VALUES (?1)";
                execute(db, sql, [&bytes[..]])?;
                self.bytes += bytes.len();
                (row, space) = (vec![], OUTCOME_ROW_BYTES);
            }
        }
        Ok(())
    }
}

fn decode(row: &[u8]) -> Result<Vec<RetainedOutcome>, StateFileError> {
    aspen_core::codec::decode(row).ok().ok_or(StateFileError::Content { what: "a row of outcomes" })
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::RequestId;

    use super::*;
    use crate::state::schema;

    #[test]
    fn storage_sessions_round_trip_and_discarded_outcomes_are_cleaned_up() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        schema::create(&path, &schema::tests::OWNER, Default::default()).unwrap();
        let db = schema::open(&path).unwrap();
        let (mut store, mut sessions) = SessionStore::load(&db).unwrap();
        for id in 1..=3 {
            sessions.open(SessionId::new(id), Caller::LOCAL, Owner::ADMIN, Timestamp::new(1));
        }
        let mut largest = 0;
        for sequence in 1..=3_000 {
            // The first session never acknowledges its outcomes, the second does, and the third
            // sends only one request.
            for (id, acknowledged) in [(1, 0), (2, sequence), (3, 0)] {
                if id == 3 && sequence > 1 {
                    continue;
                }
                let session = SessionId::new(id);
                let request = RequestId { session, sequence, acknowledged };
                let outcome = Bytes::from(vec![id as u8; 2_500]);
                sessions.keep(&request, Timestamp::new(sequence), outcome[..].into());
            }
            store.store(&db, &sessions.take_changes()).unwrap();
            largest = largest.max(store.bytes);
        }
        let (loaded_store, loaded) = SessionStore::load(&db).unwrap();
        assert_eq!(loaded, sessions);
        assert_eq!(loaded_store.bytes, store.bytes);
        assert_eq!(loaded_store.floors, store.floors);
        let needed = 1_025 * 2_550;
        assert!(largest < 2 * needed + UNCLEANED_OUTCOME_BYTES + 100_000, "{largest}");
        assert!(largest > UNCLEANED_OUTCOME_BYTES, "cleaning began");
    }

    #[test]
    fn storage_reclaims_large_outcomes_discarded_above_the_floor() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        schema::create(&path, &schema::tests::OWNER, Default::default()).unwrap();
        let db = schema::open(&path).unwrap();
        let (mut store, mut sessions) = SessionStore::load(&db).unwrap();
        let session = SessionId::new(1);
        let now = Timestamp::new(1);
        sessions.open(session, Caller::LOCAL, Owner::ADMIN, now);
        for sequence in 1..=24 {
            let request = RequestId { session, sequence, acknowledged: 0 };
            sessions.keep(&request, now, vec![1; 1 << 20].into());
            store.store(&db, &sessions.take_changes()).unwrap();
            if sequence % 6 == 0 {
                let loaded;
                (store, loaded) = SessionStore::load(&db).unwrap();
                assert!(loaded == sessions);
            }
        }
        assert!(store.bytes < 13 << 20, "{}", store.bytes);
    }
}
