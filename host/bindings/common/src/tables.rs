//! Table reads, and rows in a representation that needs no schema to convert.
//!
//! Out of scope: keys, indexes and schema checks, which the Rust client handles.

use std::ops::Bound;
use std::sync::Arc;

use aspen_client::tables::{
    Descriptor, FieldValue, Group, Query, Row, RowCursor, Schema, Selection, Tables, Total, Type,
};
use aspen_client::typed::{Column, Date, Decimal, Timestamp, Uuid};
use aspen_client::{Client, Error, ErrorKind, ReadAt, Snapshot};

use crate::arguments::{invalid, watch_from};
use crate::connection::Connection;
use crate::stream::{Feed, FeedSource, Stream};

/// A handle to a table.
pub struct Table {
    connection: Arc<Connection>,
    client: Client,
    name: String,
    declared: Option<Schema>,
}

/// The remainder of a scan.
pub struct RowScan {
    table: Arc<Table>,
    query: Query,
    at: ReadAt,
}

/// The rows that a query selects at one point in time. It holds no resources in the cluster.
pub struct Selected {
    table: Arc<Table>,
    descriptor: Arc<Descriptor>,
    query: Query,
    at: ReadAt,
}

/// A row or a field, in the form that it has in a function's result.
pub enum Datum {
    Null,
    Bool(bool),
    /// An integer whose type has at most 32 bits.
    Narrow(i64),
    Wide(i128),
    Float(f64),
    Decimal(Decimal),
    Date(Date),
    Timestamp(Timestamp),
    Uuid(Uuid),
    Text(String),
    Bytes(Vec<u8>),
    List(Vec<Datum>),
    Tuple(Vec<Datum>),
    Record(Vec<(String, Datum)>),
    /// Every flag of the type, and true if it is set.
    Flags(Vec<(String, bool)>),
    Case(String, Option<Box<Datum>>),
    /// A case of a `result`, and true if it is `ok`.
    Result(bool, Box<Datum>),
}

impl Table {
    /// Creates a handle. A generated client passes the JSON of its schema as `declared`.
    pub fn new(
        connection: Arc<Connection>,
        name: String,
        declared: Option<String>,
    ) -> Result<Table, Error> {
        let declared = declared.map(|json| Schema::parse(json.as_bytes())).transpose()?;
        Ok(Table { client: connection.client(), connection, name, declared })
    }

    /// Returns the row with a primary key, or null.
    pub async fn get(&self, key: Vec<FieldValue>, at: ReadAt) -> Result<Datum, Error> {
        Ok(Datum::row(self.tables().get(&self.name, key, at).await?))
    }

    /// Starts a scan. Must be called within the runtime.
    pub fn scan(self: Arc<Self>, query: Query, at: ReadAt) -> Stream<RowScan> {
        Stream::new(self.connection.clone(), RowScan { table: self, query, at })
    }

    /// Fixes the snapshot of a query, and checks the query.
    pub async fn select(self: Arc<Self>, query: Query, at: ReadAt) -> Result<Selected, Error> {
        let at = if at == ReadAt::Snapshot { ReadAt::Latest } else { at };
        let snapshot = self.snapshot(at).await?;
        let descriptor = snapshot.describe(&self.name).await?;
        snapshot.rows(&descriptor, &query)?;
        let at = snapshot.at();
        snapshot.close().await;
        Ok(Selected { table: self, descriptor, query, at })
    }

    async fn snapshot(&self, at: ReadAt) -> Result<Snapshot, Error> {
        self.client.snapshot(&[Snapshot::table_range(&self.name)], at).await
    }

    /// Returns a count and a sum.
    pub async fn total(&self, query: Query, at: ReadAt) -> Result<Total, Error> {
        self.tables().total(&self.name, &query, at).await
    }

    /// Returns the number of rows that a scan would return.
    pub async fn count(&self, query: Query, at: ReadAt) -> Result<usize, Error> {
        self.tables().count(&self.name, &query, at).await
    }

    /// Returns a list of records with the `key`, `count` and `sum` of each group.
    pub async fn groups(&self, query: Query, at: ReadAt) -> Result<Datum, Error> {
        let groups = self.tables().groups(&self.name, &query, at).await?;
        Ok(Datum::List(groups.into_iter().map(Datum::group).collect()))
    }

    /// Watches a range of the primary key.
    pub async fn watch(&self, query: Query, start: Option<String>) -> Result<Stream<Feed>, Error> {
        let from = watch_from(start.as_deref())?;
        let watch = self.tables().watch_range(&self.name, query.selection, from).await?;
        Ok(Stream::feed(self.connection.clone(), FeedSource::Rows(Box::new(watch))))
    }

    fn tables(&self) -> Tables<'_> {
        let tables = self.client.tables();
        self.declared.as_ref().map_or(tables, |schema| tables.declared(schema))
    }
}

impl Selected {
    /// Returns the table's schema in the snapshot.
    pub fn descriptor(&self) -> Arc<Descriptor> {
        self.descriptor.clone()
    }

    /// Returns the time of the snapshot. Without a change log, each pass has its own snapshot.
    pub fn time(&self) -> Option<aspen_client::Timestamp> {
        if let ReadAt::Time(time) = self.at { Some(time) } else { None }
    }

    /// Begins a pass over the rows.
    pub async fn open(&self) -> Result<RowCursor, Error> {
        let snapshot = self.table.snapshot(self.at).await?;
        if snapshot.describe(&self.table.name).await? != self.descriptor {
            let message = format!("the schema of {} has changed; select again", self.table.name);
            return Err(Error::new(ErrorKind::FailedPrecondition, message));
        }
        snapshot.rows(&self.descriptor, &self.query)
    }
}

impl Stream<RowScan> {
    /// Returns a list of the next rows; null at the end, or if the scan is closed.
    pub async fn next_page(&self) -> Result<Datum, Error> {
        let rows = self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(RowScan { table, query, at }) = source.as_mut() else { return Ok(None) };
            table.tables().next_rows(&table.name, query, at).await
        });
        let list = |rows: Vec<Row>| rows.into_iter().map(Some).map(Datum::row).collect();
        Ok(rows.await?.map(list).map_or(Datum::Null, Datum::List))
    }
}

/// Builds a query from the values of the leading fields, and from the bounds `gt`, `gte`, `lt` and
/// `lte` on the next field, which are null if absent.
pub fn table_query(
    index: Option<String>,
    equal: Vec<FieldValue>,
    bounds: Vec<FieldValue>,
) -> Result<Query, Error> {
    let mut bounds = bounds.into_iter();
    let mut next = || bounds.next().filter(|value| *value != FieldValue::Null);
    let mut bound = |name: &str| match (next(), next()) {
        (None, None) => Ok(Bound::Unbounded),
        (Some(value), None) => Ok(Bound::Excluded(value)),
        (None, Some(value)) => Ok(Bound::Included(value)),
        (Some(_), Some(_)) => Err(invalid(format!("specify {name} or {name}e, not both"))),
    };
    let mut query = Query::rows([]);
    query.selection = Selection { equal, lower: bound("gt")?, upper: bound("lt")? };
    query.index = index;
    Ok(query)
}

impl Datum {
    /// Converts a row. An absent row is null.
    pub fn row(row: Option<Row>) -> Datum {
        let Some(Row { fields: FieldValue::Map(entries), types, .. }) = row else {
            return Datum::Null;
        };
        let field = |(at, (name, value))| (name, Datum::new(value, types.get(at)));
        Datum::Record(entries.into_iter().enumerate().map(field).collect())
    }

    fn group(Group { mut key, count, sum }: Group) -> Datum {
        let types = std::mem::take(&mut key.types);
        let values = key.into_values().into_iter().zip(&types);
        let key = values.map(|(value, ty)| Datum::new(value, Some(ty))).collect();
        Datum::Record(vec![
            ("key".into(), Datum::Tuple(key)),
            ("count".into(), Datum::Narrow(count as i64)),
            ("sum".into(), Datum::new(sum, None)),
        ])
    }

    /// Converts a value. A sum has no type.
    pub fn new(value: FieldValue, ty: Option<&Type>) -> Datum {
        match (value, ty.map(Type::required)) {
            (FieldValue::Null, _) => Self::Null,
            (FieldValue::Bool(value), _) => Self::Bool(value),
            (FieldValue::Integer(number), None | Some(Type::U64 | Type::S64)) => Self::Wide(number),
            (FieldValue::Integer(number), _) => Self::Narrow(number as i64),
            (FieldValue::Float(number), _) => Self::Float(number),
            (FieldValue::Text(case), Some(Type::Variant(_))) => Self::Case(case, None),
            (FieldValue::Decimal(number), _) => Self::Decimal(number),
            (FieldValue::Date(date), _) => Self::Date(date),
            (FieldValue::Timestamp(time), _) => Self::Timestamp(time),
            (FieldValue::Uuid(id), _) => Self::Uuid(id),
            (list, Some(Type::List(ty))) if **ty == Type::U8 => {
                Self::Bytes(Column::from_field(list).unwrap_or_default())
            }
            (FieldValue::Text(text), _) => Self::Text(text),
            (FieldValue::Bytes(bytes), _) => Self::Bytes(bytes),
            (FieldValue::List(items), Some(Type::Tuple(types))) => {
                let items = items.into_iter().zip(types);
                Self::Tuple(items.map(|(item, ty)| Self::new(item, Some(ty))).collect())
            }
            (FieldValue::List(set), Some(Type::Flags(names))) => {
                let flag = |name: &String| (name.clone(), set.contains(&name.as_str().into()));
                Self::Flags(names.iter().map(flag).collect())
            }
            (FieldValue::List(items), ty) => {
                let ty = if let Some(Type::List(element)) = ty { Some(&**element) } else { None };
                Self::List(items.into_iter().map(|item| Self::new(item, ty)).collect())
            }
            (FieldValue::Map(entries), ty) => Self::members(entries, ty),
        }
    }

    fn members(entries: Vec<(String, FieldValue)>, ty: Option<&Type>) -> Datum {
        let mut entries = entries.into_iter().map(|(name, value)| {
            let ty = match ty {
                Some(Type::Map(ty)) => Some(&**ty),
                Some(Type::Record(fields)) => fields.get(&name),
                Some(Type::Variant(cases)) => cases.get(&name).and_then(Option::as_ref),
                _ => None,
            };
            (name, Self::new(value, ty))
        });
        let case = |(case, payload)| Self::Case(case, Some(Box::new(payload)));
        match ty {
            Some(Type::Map(_)) => Self::List(
                entries.map(|(key, it)| Self::Tuple(vec![Self::Text(key), it])).collect(),
            ),
            Some(ty) if ty.is_result() => entries
                .next()
                .map_or(Self::Null, |(case, it)| Self::Result(case == "ok", it.into())),
            Some(Type::Variant(_)) => entries.next().map_or(Self::Null, case),
            _ => Self::Record(entries.collect()),
        }
    }
}
