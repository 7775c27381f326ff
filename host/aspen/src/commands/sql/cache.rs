//! [`Cache`]: a local copy of a relation, for statements that read it repeatedly.
//!
//! SQLite builds no automatic indexes on virtual tables, so the copy builds its own on demand. It
//! is a temporary database, which moves to disk when it outgrows its memory.

use std::collections::BTreeSet;

use aspen_client::Item;
use aspen_core::codec::{decode, encode};
use rusqlite::functions::FunctionFlags;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, params_from_iter};

use super::convert::Owned;
use super::plan::{Comparison, Condition};

/// The rows that have been copied so far.
pub struct Cache {
    database: Connection,
    indexes: BTreeSet<String>,
}

impl Cache {
    /// Creates an empty copy. `cell` returns the value of a row's column.
    pub fn new(
        database: Connection,
        cell: impl Fn(&Item, usize) -> rusqlite::Result<Owned> + Send + 'static,
    ) -> rusqlite::Result<Cache> {
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
        database.create_scalar_function("cell", 2, flags, move |call| {
            cell(&item(call.get_raw(0))?, call.get::<u8>(1)?.into())
        })?;
        database.execute_batch("BEGIN; CREATE TABLE copy (item BLOB)")?;
        Ok(Cache { database, indexes: BTreeSet::new() })
    }

    pub fn append(&self, items: &[Item]) -> rusqlite::Result<()> {
        let mut insert = self.database.prepare_cached("INSERT INTO copy VALUES (?)")?;
        items.iter().try_for_each(|item| insert.execute([&encode(item)[..]]).map(drop))
    }

    /// Returns the ids of the rows that satisfy the conditions.
    pub fn find(&mut self, known: &[(Condition, Owned)]) -> rusqlite::Result<Vec<i64>> {
        let mut known = Vec::from_iter(known.iter().map(|(it, value)| (*it, value.get())));
        known.sort_by_key(|it| it.0);
        let equal = known.iter().take_while(|((it, _), _)| *it == Comparison::Equal).count();
        let indexed = known.iter().take(equal + 1).map(|((_, at), _)| format!("cell(item, {at})"));
        let indexed = Vec::from_iter(indexed).join(", ");
        if !known.is_empty() && self.indexes.insert(indexed.clone()) {
            let name = self.indexes.len();
            self.database.execute_batch(&format!("CREATE INDEX i{name} ON copy ({indexed})"))?;
        }
        let term =
            |((it, at), _): &(Condition, _)| format!(" AND cell(item, {at}) {} ?", it.sign());
        let terms: String = known.iter().map(term).collect();
        let mut select =
            self.database.prepare_cached(&format!("SELECT rowid FROM copy WHERE 1{terms}"))?;
        select.query_map(params_from_iter(known.iter().map(|it| it.1)), |row| row.get(0))?.collect()
    }

    /// Returns the row with an id.
    pub fn get(&self, id: i64) -> rusqlite::Result<Item> {
        let mut select = self.database.prepare_cached("SELECT item FROM copy WHERE rowid = ?")?;
        select.query_row([id], |row| item(row.get_ref(0)?))
    }
}

fn item(stored: ValueRef<'_>) -> rusqlite::Result<Item> {
    let corrupt = |_| rusqlite::Error::ModuleError("a temporary file is corrupt".into());
    decode(stored.as_blob()?).map_err(corrupt)
}
