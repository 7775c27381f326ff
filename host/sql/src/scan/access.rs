//! [`Access`]: a way to find the rows of a scan through the primary key or an index.
//!
//! The nodes keep no statistics. Before it makes many requests, a scan therefore counts rows until
//! it knows that reading them all would cost more. Guarantees that the total cost is a small
//! multiple of that of the cheaper choice.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use aspen_client::tables::{
    Descriptor, FieldValue, Index, IndexKind, Projection, Query, RowCursor,
};
use aspen_client::{Error, ErrorKind, Item, KeyRange, Snapshot};
use aspen_tables::layout::{self, TABLE_PREFIX};
use aspen_tables::row::read_fields;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use super::cache::TableCache;
use super::conditions::{Allowed, Conditions};
use super::table::Table;

/// The most combinations of values that a scan looks up.
pub const LOOKUPS_MAX: usize = 10_000;

/// The number of requests that are made without counting the rows of the table first.
const FREE_REQUESTS: usize = 64;

/// The number of rows that a scan reads in the time of one request.
const ROWS_PER_REQUEST: usize = 50;

/// The number of lookups that one scan has in flight.
const CONCURRENT_LOOKUPS: usize = 16;

/// The number of rows up to which a table is counted to order a join. It is one page.
const COUNTED_ROWS_MAX: usize = 1_000;

/// The assumed size of a larger table, for each field of its key.
const LARGE_TABLE_ROWS: usize = 1_000_000;

/// The assumed share of a large table that a range has is one in this many.
const RANGE_DIVISOR: usize = 10;

/// The snapshot that the scans of a statement share.
#[derive(Debug)]
pub struct Reads {
    pub snapshot: Snapshot,
    /// The number of rows that have been read, for progress reports.
    pub rows: AtomicU64,
    pub cache: TableCache,
}

/// The combinations of values in some columns that a join needs.
#[derive(Default)]
pub struct JoinKeys {
    pub columns: Vec<usize>,
    pub rows: Vec<Vec<FieldValue>>,
}

/// The queries that together return the rows of a scan, each row once.
#[derive(Clone, Debug, PartialEq)]
pub struct Access {
    index: Option<String>,
    queries: Vec<Query>,
    /// The columns that have a value in each query, and the next one if it has a bound.
    equal: Vec<usize>,
    bounded: Option<usize>,
    is_unique: bool,
}

impl Access {
    /// Returns the narrowest access through the primary key or an index.
    pub fn best(table: &Table, conditions: &Conditions, keys: &JoinKeys) -> Access {
        let mut best = Self::primary(table, conditions, keys);
        let Some(descriptor) = &table.descriptor else { return best };
        for index in descriptor.indexes.iter().map(|entry| &entry.index) {
            // An index on a list has a row once for each element.
            if index.is_aggregate() || index.list_field(&descriptor.fields).is_some() {
                continue;
            }
            let access = Self::through(table, Some(index), conditions, keys);
            if access.narrowness() > best.narrowness() {
                best = access;
            }
        }
        best
    }

    /// Returns the first of the candidates that is cheaper than reading the table.
    pub async fn choose(
        reads: &Reads,
        table: &Table,
        conditions: &Conditions,
        candidates: Vec<Access>,
    ) -> Result<Access, Error> {
        let Some(descriptor) = &table.descriptor else {
            return Ok(Self::primary(table, conditions, &JoinKeys::default()));
        };
        let mut fallback = Self::primary(table, conditions, &JoinKeys::default());
        if fallback.queries.len() > FREE_REQUESTS {
            fallback = Self::primary(table, &Conditions::new(table, &[]), &JoinKeys::default());
        }
        for access in candidates {
            let mut requests = access.queries.len();
            if access == fallback || !fallback.exceeds(reads, descriptor, requests).await? {
                continue;
            }
            // Each entry of an index takes another request for its row.
            if access.index.is_some() && !access.is_unique {
                requests = access.count(reads, descriptor, usize::MAX).await?;
                if !fallback.exceeds(reads, descriptor, requests).await? {
                    continue;
                }
            }
            return Ok(access);
        }
        Ok(fallback)
    }

    /// Returns true if each request returns at most one row.
    pub fn is_unique(&self) -> bool {
        self.is_unique
    }

    pub fn is_full_scan(&self) -> bool {
        self.equal.is_empty() && self.bounded.is_none()
    }

    /// Returns true if a few requests are expected to return few rows.
    pub fn is_lookup(&self) -> bool {
        !self.equal.is_empty() && self.queries.len() <= FREE_REQUESTS
    }

    /// Returns a key by which accesses sort from the widest to the narrowest.
    pub fn narrowness(&self) -> (bool, bool, usize, bool) {
        (self.queries.is_empty(), self.is_unique, self.equal.len(), self.bounded.is_some())
    }

    /// Estimates the number of rows.
    pub async fn estimate(&self, reads: &Reads, table: &Table) -> Result<usize, Error> {
        let Some(descriptor) = table.descriptor.as_ref().filter(|_| !self.is_unique) else {
            return Ok(if self.is_unique { self.queries.len() } else { LARGE_TABLE_ROWS });
        };
        if self.queries.len() <= FREE_REQUESTS {
            match self.count(reads, descriptor, COUNTED_ROWS_MAX).await {
                Ok(count) if count < COUNTED_ROWS_MAX => return Ok(count),
                // The keys of a join may still lead to rows that the client may read.
                Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
                _ => {}
            }
        }
        // A table with a longer key is usually the child of one with a shorter key.
        let rows = LARGE_TABLE_ROWS * descriptor.key.len();
        Ok(if self.is_full_scan() { rows } else { rows / RANGE_DIVISOR })
    }

    /// Returns the text that `EXPLAIN` shows.
    pub fn describe(&self, table: &Table) -> String {
        let name = |at: &usize| &table.columns[*at].0;
        let mut conditions = Vec::from_iter(self.equal.iter().map(|at| format!("{} =", name(at))));
        conditions.extend(self.bounded.map(|at| format!("{} in a range", name(&at))));
        match &self.index {
            _ if conditions.is_empty() => "all rows".into(),
            None => format!("primary key ({})", conditions.join(", ")),
            Some(index) => format!("index {index} ({})", conditions.join(", ")),
        }
    }

    /// Reads the rows. Those of a table may have only the fields whose bits are in `fields`.
    pub fn pages(
        self,
        reads: &Reads,
        table: &Table,
        fields: u64,
    ) -> BoxStream<'static, Result<Vec<Item>, Error>> {
        let snapshot = reads.snapshot.clone();
        let descriptor = table.descriptor.clone();
        let open = move |query: Query| {
            let opened = match &descriptor {
                Some(table) => {
                    cursor(&snapshot, table, &query, Projection::Fields(fields)).map(row_pages)
                }
                None => Ok(key_pages(&snapshot, &query)),
            };
            opened.unwrap_or_else(|error| stream::iter([Err(error)]).boxed())
        };
        // The first pages of several queries are fetched at once, but keep their order.
        let started = stream::iter(self.queries).map(move |query| open(query).into_future());
        let pages = started.buffered(CONCURRENT_LOOKUPS).flat_map(|(first, rest)| match first {
            Some(first) => stream::iter([first]).chain(rest).boxed(),
            None => stream::empty().boxed(),
        });
        pages.boxed()
    }

    fn primary(table: &Table, conditions: &Conditions, keys: &JoinKeys) -> Access {
        Self::through(table, None, conditions, keys)
    }

    fn through(
        table: &Table,
        index: Option<&Index>,
        Conditions(conditions): &Conditions,
        keys: &JoinKeys,
    ) -> Access {
        let (columns, starts_with_range) = match &table.descriptor {
            Some(descriptor) => {
                let names = layout::ordering(&descriptor.key, index);
                let columns = Vec::from_iter(names.map_while(|name| table.position(name)));
                // Tags are hashed or escaped, apart from integers.
                let has_order = match index {
                    Some(index) => index.table_wide,
                    None => descriptor.fields[columns[0]].ty.integers().is_some(),
                };
                (columns, has_order)
            }
            None => (vec![0], true),
        };

        // Each prefix of values has the number of the join's key that it started from.
        let mut prefixes = Vec::from_iter((0..keys.rows.len().max(1)).map(|key| (key, vec![])));
        let mut equal = vec![];
        for column in columns.iter().copied() {
            if let Some(at) = keys.columns.iter().position(|other| *other == column) {
                prefixes.retain(|_| !keys.rows.is_empty());
                for (key, prefix) in &mut prefixes {
                    prefix.push(keys.rows[*key][at].clone());
                }
            } else if let Some(values) = &conditions[column].values
                && prefixes.len() * values.len() <= LOOKUPS_MAX
            {
                let mut longer = vec![];
                for (key, prefix) in prefixes {
                    for value in values {
                        longer.push((key, [&prefix[..], std::slice::from_ref(value)].concat()));
                    }
                }
                prefixes = longer;
            } else {
                break;
            }
            equal.push(column);
        }

        let has_bound = |Allowed { lower, upper, .. }: &Allowed| {
            *lower != Bound::Unbounded || *upper != Bound::Unbounded
        };
        let bounded = columns.get(equal.len()).copied().filter(|next| {
            (starts_with_range || !equal.is_empty()) && has_bound(&conditions[*next])
        });
        let mut queries = BTreeMap::new();
        for (_, prefix) in prefixes {
            let mut query = Query::rows(prefix.clone());
            query.index = index.map(|index| index.name.clone());
            if let Some(next) = bounded {
                query.selection.lower = conditions[next].lower.clone();
                query.selection.upper = conditions[next].upper.clone();
            }
            if let Some(descriptor) = &table.descriptor {
                widen_if_invalid(descriptor, index, &mut query);
            }
            queries.insert(FieldValue::List(query.selection.equal.clone()).encode(), query);
        }
        let is_unique = equal.len() == columns.len()
            && index.is_none_or(|index| index.kind == IndexKind::Unique);
        let queries = queries.into_values().collect();
        Access { index: index.map(|index| index.name.clone()), queries, equal, bounded, is_unique }
    }

    /// Returns true if reading all of these rows costs more than a number of requests.
    async fn exceeds(
        &self,
        reads: &Reads,
        table: &Arc<Descriptor>,
        requests: usize,
    ) -> Result<bool, Error> {
        if requests <= FREE_REQUESTS {
            return Ok(true);
        }
        let limit = requests * ROWS_PER_REQUEST;
        match self.count(reads, table, limit).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(true),
            count => Ok(count? >= limit),
        }
    }

    /// Counts rows until there are at least `limit`.
    async fn count(
        &self,
        reads: &Reads,
        table: &Arc<Descriptor>,
        limit: usize,
    ) -> Result<usize, Error> {
        let mut count = 0;
        if let [all] = &self.queries[..]
            && all.index.is_none()
            && limit > COUNTED_ROWS_MAX
        {
            // Many rows without their fields are cheaper to fetch than their keys.
            let mut rows = cursor(&reads.snapshot, table, all, Projection::Fields(0))?;
            while count < limit
                && let Some(page) = rows.next_page().await?
            {
                for item in page {
                    let mut run = item.record.value.as_bytes();
                    while !run.is_empty() {
                        read_fields(table, &mut run, 0, |_, _| true)?;
                        count += 1;
                    }
                }
            }
            return Ok(count);
        }
        for queries in self.queries.chunks(CONCURRENT_LOOKUPS) {
            if count >= limit {
                break;
            }
            let mut counts = vec![];
            for query in queries {
                counts.push(
                    cursor(&reads.snapshot, table, query, Projection::Keys(limit - count))?.count(),
                );
            }
            count += futures::future::try_join_all(counts).await?.into_iter().sum::<usize>();
        }
        Ok(count)
    }
}

/// Drops the bounds of a query if they are reversed or too long for a key.
fn widen_if_invalid(table: &Descriptor, index: Option<&Index>, query: &mut Query) {
    let selection = &mut query.selection;
    if (index.is_some() || !selection.equal.is_empty())
        && selection.range(table.shape(), index).is_err()
    {
        selection.lower = Bound::Unbounded;
        selection.upper = Bound::Unbounded;
    }
}

fn cursor(
    snapshot: &Snapshot,
    table: &Arc<Descriptor>,
    query: &Query,
    projection: Projection,
) -> Result<RowCursor, Error> {
    let integer = |bound: &Bound<FieldValue>| match bound {
        Bound::Included(FieldValue::Integer(number)) => Some(*number),
        _ => None,
    };
    let lower = integer(&query.selection.lower);
    let upper = integer(&query.selection.upper);
    if query.index.is_none() && query.selection.equal.is_empty() && lower.or(upper).is_some() {
        let tags = lower.unwrap_or(i128::MIN)..=upper.unwrap_or(i128::MAX);
        return snapshot.rows_of_tags(table, tags, projection);
    }
    snapshot.projected_rows(table, query, projection)
}

fn row_pages(cursor: RowCursor) -> BoxStream<'static, Result<Vec<Item>, Error>> {
    let next = |mut cursor: RowCursor| async move {
        Ok(cursor.next_page().await?.map(|page| (page, cursor)))
    };
    stream::try_unfold(cursor, next).boxed()
}

/// Scans the selected keys that do not belong to tables.
fn key_pages(snapshot: &Snapshot, query: &Query) -> BoxStream<'static, Result<Vec<Item>, Error>> {
    let selection = &query.selection;
    let key = |bound: &Bound<FieldValue>| match (selection.equal.first(), bound) {
        (Some(FieldValue::Bytes(key)), _) | (_, Bound::Included(FieldValue::Bytes(key))) => {
            Some(key.clone())
        }
        _ => None,
    };
    let start = key(&selection.lower).unwrap_or_default().into();
    let end = match &selection.upper {
        Bound::Excluded(FieldValue::Bytes(end)) => Some(end.clone().into()),
        upper => key(upper).map(|last| [last, vec![0]].concat().into()),
    };
    let range = KeyRange { start, end };
    let tables = KeyRange::prefix(TABLE_PREFIX);
    let before_tables = range.end.iter().chain([&tables.start]).min().cloned();
    let before = KeyRange { start: range.start.clone(), end: before_tables };
    let after = KeyRange { start: range.start.max(tables.end.unwrap_or_default()), end: range.end };
    let snapshot = snapshot.clone();
    let scans = stream::iter([before, after]).map(move |range| snapshot.scan(range));
    let pages = scans.map_ok(|scan| {
        stream::try_unfold(scan, |mut scan| async move {
            Ok(scan.next_page().await?.map(|page| (page, scan)))
        })
    });
    pages.try_flatten().boxed()
}
