//! Persists the memory-resident state: sessions, leases, locks, quotas and in-progress uploads.
//!
//! Guarantees that loading returns exactly what was stored. A key's lease is stored only in its
//! record. Sessions have their own format (`session_store.rs`).

use std::sync::Arc;

use aspen_core::codec::{decode, encode};
use aspen_core::ids::{LeaseId, Owner, Revision, Timestamp};
use aspen_core::key::Key;
use aspen_core::state::{LeaseImage, Leases, Resident, ResidentChanges};
use aspen_core::two_phase::LockChange;
use bytes::Bytes;
use rusqlite::Connection;
use serde::de::DeserializeOwned;

use super::error::StateFileError;
use super::meta::{self, CHANGE_LOG, HORIZON};
use super::records::write_row;
use super::row::{blob, corrupt, execute, number};
use super::session_store::SessionStore;

/// The bookkeeping needed to persist changes.
#[derive(Debug, Default)]
pub struct ResidentStore {
    sessions: SessionStore,
    /// The horizon of the change log.
    pub(super) change_horizon: Revision,
}

impl ResidentStore {
    /// Loads all of the memory-resident state from the database.
    pub fn load(db: &Connection) -> Result<(Self, Resident), StateFileError> {
        let (store, sessions) = SessionStore::load(db)?;
        let mut resident = Resident {
            sessions,
            leases: load_leases(db)?,
            change_log: meta::get(db, CHANGE_LOG)?,
            ..Resident::default()
        };
        resident.tombstones.compact(meta::get(db, HORIZON)?);
        let Resident { locks, uploads, quotas, .. } = &mut resident;
        load_of(db, "prepared", "txn", |txn, it| locks.restore_prepared(txn, Arc::new(it)))?;
        load_of(db, "decision", "txn", |txn, decision| locks.restore_decision(txn, decision))?;
        load_of(db, "upload", "id", |upload, staged| uploads.restore(upload, staged))?;
        load_of(db, "quota", "prefix", |_: Bytes, quota| quotas.restore(quota))?;
        Ok((Self { sessions: store, change_horizon: resident.change_log.horizon() }, resident))
    }

    /// Writes the changes, inside the transaction of a flush.
    pub fn store(
        &mut self,
        db: &Connection,
        changes: &ResidentChanges,
    ) -> Result<(), StateFileError> {
        let ResidentChanges { sessions, leases, horizon, locks, .. } = changes;
        self.sessions.store(db, sessions)?;
        for (lease, image) in leases {
            store_lease(db, *lease, *image)?;
        }
        for LockChange { txn, prepared, decision } in locks {
            let txn = encode(txn);
            write_row(db, "prepared", "txn", &*txn, prepared.as_deref().map(encode))?;
            write_row(db, "decision", "txn", &*txn, decision.as_ref().map(encode))?;
        }
        for (upload, staged) in &changes.uploads {
            write_row(db, "upload", "id", &*encode(upload), staged.as_ref().map(encode))?;
        }
        for (prefix, quota) in &changes.quotas {
            write_row(db, "quota", "prefix", &*encode(prefix), quota.as_ref().map(encode))?;
        }
        if let Some(change_log) = &changes.change_log {
            meta::put(db, CHANGE_LOG, change_log)?;
            self.change_horizon = change_log.horizon();
        }
        meta::put(db, HORIZON, horizon)
    }
}

fn store_lease(
    db: &Connection,
    lease: LeaseId,
    image: Option<LeaseImage>,
) -> Result<(), StateFileError> {
    let id = lease.get().cast_signed();
    let Some(image) = image else { return execute(db, "DELETE FROM lease WHERE id = ?1", [id]) };
    let [ttl_ms, due, owner] =
        [image.ttl_ms, image.due.get(), image.owner.get()].map(u64::cast_signed);
    let sql = "INSERT OR REPLACE INTO lease VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
    execute(db, sql, (id, ttl_ms, due, image.is_private, owner, image.anchor.map(u64::cast_signed)))
}

fn load_leases(db: &Connection) -> Result<Leases, StateFileError> {
    let mut leases = Leases::default();
    let mut statement =
        db.prepare("SELECT id, ttl_ms, due, is_private, owner, anchor FROM lease ORDER BY id")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let lease = LeaseId::new(number(row, 0)?);
        let ttl_ms = number(row, 1)?;
        let due = Timestamp::new(number(row, 2)?);
        let owner = Owner::new(number(row, 4)?);
        let anchor = row.get::<_, Option<i64>>(5)?.map(i64::cast_unsigned);
        let image = LeaseImage { lease, ttl_ms, due, is_private: row.get(3)?, owner, anchor };
        leases.restore(image);
    }
    let sql = "SELECT key, lease FROM kv INDEXED BY kv_lease WHERE lease != 0 ORDER BY lease, key";
    let mut statement = db.prepare(sql)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let key = Key::new(blob(row, 0)?).map_err(corrupt)?;
        let lease = LeaseId::new(number(row, 1)?);
        if !leases.is_stored(lease) {
            return Err(StateFileError::Content { what: "a key's lease" });
        }
        leases.attach(lease, &key);
    }
    Ok(leases)
}

/// Reads a table that maps encoded ids to encoded values.
fn load_of<I: DeserializeOwned, T: DeserializeOwned>(
    db: &Connection,
    table: &'static str,
    column: &str,
    mut restore: impl FnMut(I, T),
) -> Result<(), StateFileError> {
    let sql = format!("SELECT {column}, row FROM {table} ORDER BY {column}");
    let mut statement = db.prepare(&sql)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let (id, content): (Vec<u8>, Vec<u8>) = (row.get(0)?, row.get(1)?);
        let invalid = |_| StateFileError::Content { what: table };
        restore(decode(&id).map_err(invalid)?, decode(&content).map_err(invalid)?);
    }
    Ok(())
}
