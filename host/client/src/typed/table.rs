//! Typed reads and watches of a table, for generated modules.
//!
//! ```text
//! bookings.get("UA1", 7, ReadAt::Latest).await?
//! bookings.by_status().eq("UA1").eq(Waiting).range(..now).limit(10).all().await?
//! bookings.by_passenger().any_of(["ann", "bob"]).count().await?
//! bookings.revenue().eq("UA1").total().await?.sum
//! bookings.watch().eq("UA1").start(WatchFrom::Now).await?
//! ```
//!
//! Guarantees that a value of the wrong type for a key or index field is a compile error. The
//! errors are those of [`Tables`](crate::tables::Tables) with a declared schema.

use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::sync::Arc;

use aspen_protocol::WatchToken;
use aspen_tables::schema::Schema;
use aspen_tables::value::Value;
use futures::{Stream, TryStreamExt, stream};

use crate::client::Client;
use crate::error::Error;
use crate::handles::Tables;
use crate::options::ReadAt;
use crate::tables::{Group, Query, Row, RowChange, RowWatch, Total, any_of};
use crate::typed::column::{Argument, Column};
use crate::typed::error::outdated;
use crate::watch::WatchFrom;

/// A handle to a table, held by every generated table client.
#[derive(Clone, Debug)]
pub struct Table {
    client: Client,
    schema: Result<Arc<Schema>, Error>,
}

/// A range of a primary key or an index, initially the whole of it.
///
/// `Kind` is [`Rows`], [`Groups`] or [`Changes`]. `Next` lists the types of the fields that have no
/// condition yet, as in `(String, (u64, ()))`.
#[derive(Clone, Debug)]
#[must_use = "a selection does nothing until it is read"]
pub struct Select<Kind, Next> {
    table: Table,
    query: Query,
    at: ReadAt,
    types: PhantomData<fn() -> (Kind, Next)>,
}

/// Marks a [`Select`] that reads rows.
#[derive(Clone, Debug)]
pub struct Rows<T>(PhantomData<T>);

/// Marks a [`Select`] that reads a sum of type `S`, or a count if `S` is `()`. `K` is the type of
/// a group's key: a tuple, or an untyped list.
#[derive(Clone, Debug)]
pub struct Groups<S, K = Value>(PhantomData<(S, K)>);

/// Marks a [`Select`] that watches rows.
#[derive(Clone, Debug)]
pub struct Changes<T>(PhantomData<T>);

/// A [`RowWatch`] with typed rows.
#[derive(Debug)]
pub struct TypedWatch<T>(RowWatch, PhantomData<fn() -> T>);

impl Table {
    /// Creates a handle from the JSON of a schema. If that is invalid, every read fails.
    pub fn new(client: Client, schema: &str) -> Self {
        Self { client, schema: Schema::parse(schema.as_bytes()).map(Arc::new).map_err(Error::from) }
    }

    /// Returns the row with a primary key.
    pub async fn get<T: Column>(&self, key: Vec<Value>, at: ReadAt) -> Result<Option<T>, Error> {
        let (tables, name) = self.open()?;
        tables.get(name, key, at).await?.map(convert).transpose()
    }

    /// Selects all of an index, or of the primary key.
    pub fn select<Kind, Next>(&self, index: Option<&str>) -> Select<Kind, Next> {
        let query = Query { index: index.map(String::from), ..Query::rows([]) };
        Select { table: self.clone(), query, at: ReadAt::Latest, types: PhantomData }
    }

    fn open(&self) -> Result<(Tables<'_>, &str), Error> {
        let schema = self.schema.as_ref().map_err(Error::clone)?;
        Ok((self.client.tables().declared(schema), &schema.name))
    }
}

impl<Kind, Field, Rest> Select<Kind, (Field, Rest)> {
    /// Requires the next field to equal `value`, or to contain it if the field is a list.
    pub fn eq(mut self, value: impl Argument<Field>) -> Select<Kind, Rest> {
        self.query.selection.equal.push(value.into_field());
        self.advance()
    }

    /// Like [`Self::eq`], for any of several values. The rows are merged in the order of the fields
    /// that follow. A watch does not accept this condition.
    pub fn any_of(
        mut self,
        values: impl IntoIterator<Item: Argument<Field>>,
    ) -> Select<Kind, Rest> {
        let values = values.into_iter().map(Argument::<Field>::into_field);
        self.query.selection.equal.push(any_of(values));
        self.advance()
    }

    /// Requires the next field, which must be optional, to be null.
    pub fn null(mut self) -> Select<Kind, Rest> {
        self.query.selection.equal.push(Value::Null);
        self.advance()
    }

    /// Requires the next field to be within `range`. A tag cannot have bounds.
    pub fn range(mut self, range: impl RangeBounds<Field>) -> Select<Kind, ()>
    where
        Field: Argument<Field> + Clone,
    {
        self.query.selection.lower = range.start_bound().cloned().map(Field::into_field);
        self.query.selection.upper = range.end_bound().cloned().map(Field::into_field);
        self.advance()
    }

    fn advance<Next>(self) -> Select<Kind, Next> {
        Select { table: self.table, query: self.query, at: self.at, types: PhantomData }
    }
}

impl<T: Column, Next> Select<Rows<T>, Next> {
    /// Reverses the order.
    pub fn rev(mut self) -> Self {
        self.query.reverse ^= true;
        self
    }

    /// Sets the maximum number of rows.
    pub fn limit(mut self, limit: usize) -> Self {
        self.query.limit = Some(limit);
        self
    }

    /// Omits the first rows, of which only the keys are read. The limit applies to the rest.
    pub fn skip(mut self, count: usize) -> Self {
        self.query.skip = self.query.skip.saturating_add(count);
        self
    }

    /// Reads a historical state, or one snapshot of the current state.
    pub fn at(self, at: ReadAt) -> Self {
        Self { at, ..self }
    }

    /// Returns the rows, fetching one page at a time. The stream ends after a failed request.
    pub fn stream(self) -> impl Stream<Item = Result<T, Error>> + Unpin {
        let Select { table, query, at, .. } = self;
        let pages =
            stream::try_unfold((table, query, at), |(table, mut query, mut at)| async move {
                let (tables, name) = table.open()?;
                let rows = tables.next_rows(name, &mut query, &mut at).await?;
                let rows = rows.map(|rows| stream::iter(rows.into_iter().map(convert)));
                Ok::<_, Error>(rows.map(|rows| (rows, (table, query, at))))
            });
        Box::pin(pages.try_flatten())
    }

    /// Returns all the selected rows.
    pub async fn all(self) -> Result<Vec<T>, Error> {
        self.stream().try_collect().await
    }

    /// Returns the first selected row.
    pub async fn first(self) -> Result<Option<T>, Error> {
        self.limit(1).stream().try_next().await
    }

    /// Returns the number of selected rows in one snapshot, by reading only their keys.
    pub async fn count(self) -> Result<usize, Error> {
        let (tables, name) = self.table.open()?;
        tables.count(name, &self.query, self.at).await
    }

    /// Returns true if any row is selected.
    pub async fn exists(self) -> Result<bool, Error> {
        let (tables, name) = self.table.open()?;
        tables.exists(name, &self.query, self.at).await
    }
}

impl<S: Column, K: Column, Next> Select<Groups<S, K>, Next> {
    /// Reads a historical state.
    pub fn at(self, at: ReadAt) -> Self {
        Self { at, ..self }
    }

    /// Returns the count and the sum over the selected groups.
    pub async fn total(self) -> Result<Total<S>, Error> {
        let (tables, name) = self.table.open()?;
        let Total { count, sum } = tables.total(name, &self.query, self.at).await?;
        Ok(Total { count, sum: convert_value("a sum", sum)? })
    }

    /// Returns up to 10,000 selected groups, in the order of the index.
    pub async fn groups(self) -> Result<Vec<Group<K, S>>, Error> {
        let (tables, name) = self.table.open()?;
        let found = tables.groups(name, &self.query, self.at).await?;
        let mut groups = Vec::with_capacity(found.len());
        for Group { key, count, sum } in found {
            let key = convert_value("a group", Value::List(key.into_values()))?;
            groups.push(Group { key, count, sum: convert_value("a sum", sum)? });
        }
        Ok(groups)
    }
}

impl<T: Column, Next> Select<Changes<T>, Next> {
    /// Starts the watch.
    pub async fn start(self, from: WatchFrom) -> Result<TypedWatch<T>, Error> {
        let (tables, name) = self.table.open()?;
        Ok(TypedWatch(tables.watch_range(name, self.query.selection, from).await?, PhantomData))
    }
}

impl<T: Column> TypedWatch<T> {
    /// Waits for the next change; see [`RowWatch::recv`].
    pub async fn recv(&mut self) -> Result<RowChange<T>, Error> {
        let RowChange { key, shard, revision, before, after } = self.0.recv().await?;
        let before = before.map(convert).transpose()?;
        let after = after.map(convert).transpose()?;
        Ok(RowChange { key, shard, revision, before, after })
    }

    /// Returns a token that resumes the watch; see [`RowWatch::token`].
    pub fn token(&self) -> WatchToken {
        self.0.token()
    }
}

fn convert<T: Column>(row: Row) -> Result<T, Error> {
    convert_value("a row", row.fields)
}

fn convert_value<T: Column>(name: &str, value: Value) -> Result<T, Error> {
    let expected = std::any::type_name::<T>();
    T::from_field(value).ok_or_else(|| outdated(name, format!("expected {expected}")))
}
