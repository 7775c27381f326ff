//! [`Relation`]: a table or the plain keys, as columns, access paths and pages of rows.
//!
//! Guarantees that a scan returns at least the rows that satisfy its conditions. SQLite checks each
//! row again, so it may return more.

use std::ops::Bound;
use std::sync::Arc;

use aspen_client::tables::{Descriptor, Field, IndexKind, Query, RowCursor, Selection, Type};
use aspen_client::{Error, Item, KeyRange, LeaseId, Scan, Snapshot};
use aspen_core::limits::KEY_BYTES_MAX;
use aspen_tables::layout::{self, TABLE_PREFIX};
use aspen_tables::value::Value;
use rusqlite::types::ValueRef;

use super::convert::{self, Cell, Operand, declared_type};

/// The name of the table of plain keys. No other name starts with an underscore.
pub const KEYS: &str = "_keys";

const KEY_COLUMNS: [(&str, &str); 6] = [
    ("key", "TEXT"),
    ("value", ""),
    ("version", "INTEGER"),
    ("create_revision", "INTEGER"),
    ("mod_revision", "INTEGER"),
    ("lease", "TEXT"),
];

/// Something that a statement reads.
#[derive(Clone)]
pub enum Relation {
    Table(Arc<Descriptor>),
    Keys,
}

/// The primary key or an index.
#[derive(Clone, Debug)]
pub struct Path {
    pub index: Option<String>,
    pub columns: Vec<usize>,
    pub is_unique: bool,
    /// True if a range of the first column narrows a scan.
    pub starts_with_range: bool,
}

/// The remainder of a scan in the cluster.
pub enum Pages {
    Rows(Box<RowCursor>),
    /// The current range, and the one after the keys of tables.
    Keys(Box<Scan>, Option<KeyRange>),
}

impl Relation {
    pub fn name(&self) -> &str {
        if let Self::Table(table) = self { &table.name } else { KEYS }
    }

    /// Returns the fields of a table.
    pub fn fields(&self) -> &[Field] {
        if let Self::Table(table) = self { &table.fields } else { &[] }
    }

    /// Returns the name and the declared type of each column.
    pub fn columns(&self) -> Vec<(&str, String)> {
        match self {
            Self::Table(it) => {
                it.fields.iter().map(|it| (&*it.name, declared_type(&it.ty))).collect()
            }
            Self::Keys => KEY_COLUMNS.map(|(name, ty)| (name, ty.into())).into(),
        }
    }

    /// Returns the column definitions of a `CREATE TABLE` statement. With `has_large_integers`,
    /// `u64` columns have no affinity.
    pub fn definitions(&self, has_large_integers: bool) -> String {
        let define = |(at, (name, ty))| {
            let ty = if has_large_integers && self.is_u64(at) { String::new() } else { ty };
            format!("\"{name}\" {ty} COLLATE {}", self.collation(at))
        };
        let columns = self.columns().into_iter().enumerate().map(define);
        Vec::from_iter(columns).join(", ")
    }

    pub fn is_u64(&self, column: usize) -> bool {
        self.fields().get(column).is_some_and(|field| *field.ty.required() == Type::U64)
    }

    pub fn collation(&self, column: usize) -> &'static str {
        self.fields().get(column).map_or("BINARY", |field| convert::collation(&field.ty))
    }

    /// Returns the keys that a snapshot must cover.
    pub fn range(&self) -> KeyRange {
        match self {
            Self::Table(table) => Snapshot::table_range(&table.name),
            Self::Keys => KeyRange::all(),
        }
    }

    /// Returns the ways to narrow a scan.
    pub fn paths(&self) -> Vec<Path> {
        let Self::Table(table) = self else {
            let columns = vec![0];
            return vec![Path { index: None, columns, is_unique: true, starts_with_range: true }];
        };
        let position =
            |name: &String| table.fields.iter().position(|it| it.names().any(|it| it == name));
        // An index on a list has a row once for each element, and SQL compares whole lists.
        let indexes = table.indexes.iter().map(|entry| &entry.index);
        let indexes = indexes
            .filter(|index| !index.is_aggregate() && index.list_field(&table.fields).is_none());
        let path = |index: Option<&aspen_client::tables::Index>| {
            let columns = Vec::from_iter(layout::ordering(&table.key, index).filter_map(position));
            Path {
                index: index.map(|it| it.name.clone()),
                is_unique: index.is_none_or(|it| it.kind == IndexKind::Unique),
                starts_with_range: match index {
                    Some(index) => index.table_wide,
                    None => table.fields[columns[0]].ty.integers().is_some(),
                },
                columns,
            }
        };
        [None].into_iter().chain(indexes.map(Some)).map(path).collect()
    }

    /// Returns false if the keys of a column's values are not in SQL's order. An enum's keys have
    /// the declared order of its cases, but SQL compares their names.
    pub fn has_ranges(&self, column: usize) -> bool {
        self.fields().get(column).is_none_or(|it| !matches!(it.ty.required(), Type::Enum(_)))
    }

    /// Interprets the value that a column is compared with.
    pub fn operand(&self, column: usize, value: ValueRef<'_>, is_equality: bool) -> Operand {
        match (self, value) {
            (Self::Table(it), _) => convert::operand(&it.fields[column].ty, value, is_equality),
            (Self::Keys, ValueRef::Null) => Operand::Never,
            (Self::Keys, ValueRef::Text(key)) if column == 0 => {
                Operand::Value(Value::Bytes(key.into()))
            }
            (Self::Keys, _) => Operand::Unknown,
        }
    }

    /// Begins a scan. Returns `None` if its bounds are reversed.
    pub fn scan(&self, snapshot: &Snapshot, query: &Query) -> Result<Option<Pages>, Error> {
        let Selection { equal, lower, upper } = &query.selection;
        let Self::Table(table) = self else {
            return keys(snapshot, &query.selection).map(Some);
        };
        let index = query.index.as_ref().map(|name| table.index(name)).transpose()?;
        let index = index.map(|entry| &entry.index);
        let is_all_tags = index.is_none() && equal.is_empty();
        let rows = if is_all_tags && (integer(lower).is_some() || integer(upper).is_some()) {
            let tags = integer(lower).unwrap_or(i128::MIN)..=integer(upper).unwrap_or(i128::MAX);
            snapshot.rows_of_tags(table, tags)?
        } else if !is_all_tags && query.selection.range(table.shape(), index).is_err() {
            return Ok(None);
        } else {
            snapshot.rows(table, query)?
        };
        Ok(Some(Pages::Rows(rows.into())))
    }
}

impl Pages {
    /// Returns at least one more row, or `None` at the end.
    pub async fn next(&mut self, snapshot: &Snapshot) -> Result<Option<Vec<Item>>, Error> {
        let (scan, rest) = match self {
            Self::Rows(rows) => return rows.next_page().await,
            Self::Keys(scan, rest) => (scan, rest),
        };
        loop {
            let page = scan.next_page().await?;
            let Some(range) = rest.take_if(|_| page.is_none()) else { return Ok(page) };
            **scan = snapshot.scan(range)?;
        }
    }
}

/// Returns a column of the table of plain keys.
pub fn key_cell(Item { key, record }: &Item, column: usize) -> Cell<'_> {
    let value = record.value.as_bytes();
    Cell::Plain(match column {
        // Text compares by its bytes, even if it is not UTF-8.
        0 => ValueRef::Text(key.as_bytes()),
        1 if str::from_utf8(value).is_ok() && !value.contains(&0) => ValueRef::Text(value),
        1 => ValueRef::Blob(value),
        2 => ValueRef::Integer(record.version.get() as i64),
        3 => ValueRef::Integer(record.create_revision.get() as i64),
        4 => ValueRef::Integer(record.mod_revision.get() as i64),
        _ if record.lease == LeaseId::NONE => ValueRef::Null,
        _ => return Cell::Text(record.lease.to_string()),
    })
}

fn integer(bound: &Bound<Value>) -> Option<i128> {
    if let Bound::Included(Value::Integer(number)) = bound { Some(*number) } else { None }
}

/// Scans the selected keys that do not belong to tables.
fn keys(snapshot: &Snapshot, selection: &Selection) -> Result<Pages, Error> {
    let key = |bound: &Bound<Value>| match (selection.equal.first(), bound) {
        (Some(Value::Bytes(key)), _) | (_, Bound::Included(Value::Bytes(key))) => Some(key.clone()),
        _ => None,
    };
    // Longer bounds are equivalent, but a node would reject them.
    let shorten = |mut key: Vec<u8>| {
        key.truncate(KEY_BYTES_MAX);
        key
    };
    let start = key(&selection.lower).map(shorten).unwrap_or_default().into();
    let end = match &selection.upper {
        Bound::Excluded(Value::Bytes(end)) if selection.equal.is_empty() => {
            Some(end.iter().take(KEY_BYTES_MAX + 1).copied().collect())
        }
        upper => key(upper).map(|last| [shorten(last), vec![0]].concat().into()),
    };
    let range = KeyRange { start, end };
    let tables = KeyRange::prefix(TABLE_PREFIX);
    let before_tables = range.end.iter().chain([&tables.start]).min().cloned();
    let before = KeyRange { start: range.start.clone(), end: before_tables };
    let after = KeyRange { start: range.start.max(tables.end.unwrap_or_default()), end: range.end };
    Ok(Pages::Keys(snapshot.scan(before)?.into(), Some(after)))
}
