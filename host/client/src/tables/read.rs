//! Reads and watches rows from a client.
//!
//! Guarantees that each row returned by an index scan matched the query when it was read. Entries
//! and rows are read separately, so a row that is written in between may be omitted. A historical
//! read or a function sees one snapshot.

use std::collections::VecDeque;

use aspen_core::change::{ChangeSet, Image};
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::{Item, Record};
use aspen_protocol::WatchToken;
use aspen_tables::descriptor::{Descriptor, IndexDescriptor};
use aspen_tables::layout::{self, SHADOWS};
use aspen_tables::row::{self, epoch_of};
use aspen_tables::schema::{Field, Index, Schema, field};
use aspen_tables::select::Selection;
use aspen_tables::shadow::is_stale;
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use futures::future::try_join_all;

use super::descriptors::{PRIMARY, not_found};
use super::query::{Entries, Purpose, Query, Resolved};
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::options::{ReadAt, ScanOptions};
use crate::watch::{Watch, WatchFrom, WatchOptions};

/// Maximum number of rows in a page of an index. They are fetched concurrently.
pub(super) const INDEX_PAGE_ROWS: usize = 128;

/// The key of a row, and its record if it exists.
type StoredRow = (Vec<u8>, Option<Record>);

/// A row of a table.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Row {
    /// A map from field names to values. It is displayed as JSON.
    pub fields: Value,
    /// The version of the row type. A watch may deliver rows of earlier versions.
    pub version: u32,
    /// The type of each field, in order.
    pub types: Vec<Type>,
    /// The former names of fields, each with the field's position.
    former: Vec<(String, usize)>,
}

/// One page of rows.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RowPage {
    pub rows: Vec<Row>,
    /// The cursor for [`Query::after`], or `None` at the end of the range.
    pub next: Option<Vec<u8>>,
}

/// An insert, update or delete.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RowChange<T = Row> {
    pub key: Key,
    pub shard: ShardId,
    pub revision: Revision,
    /// `None` for an insert, if the change log did not keep the previous row, or if that row does
    /// not match the [declared](Tables::declared) schema.
    pub before: Option<T>,
    /// `None` for a delete.
    pub after: Option<T>,
}

/// The changes to a table's rows, with the guarantees of a [`Watch`]. Writes that leave a row
/// unchanged are omitted. After a migration, each row changes to the new version.
#[derive(Debug)]
pub struct RowWatch {
    client: Client,
    table: Descriptor,
    declared: Option<Schema>,
    watch: Watch,
    /// A change set that is not decoded yet.
    received: Option<ChangeSet>,
    changes: VecDeque<RowChange>,
    /// The position before `received` or `changes`.
    token: WatchToken,
}

impl Row {
    /// Decodes a stored row with a descriptor that is at least as recent.
    ///
    /// # Errors
    /// `FailedPrecondition` if the row is corrupt or newer than the descriptor.
    pub fn decode(table: &Descriptor, stored: &[u8]) -> Result<Row, Error> {
        let epoch = epoch_of(stored).ok_or_else(|| row::corrupt(table))?;
        let Some((version, fields)) = table.version_at(epoch) else {
            if epoch > table.epoch || table.since == 1 {
                return Err(row::corrupt(table).into());
            }
            return Err(Error::precondition(format!(
                "{} no longer has the version of this row; start the watch later",
                table.name
            )));
        };
        let types = fields.iter().map(|field| field.ty.clone()).collect();
        let former = fields
            .iter()
            .enumerate()
            .flat_map(|(at, it)| it.renamed_from.iter().map(move |it| (it.clone(), at)))
            .collect();
        Ok(Row { fields: Value::Map(row::entries(table, fields, stored)?), version, types, former })
    }

    /// Returns the values of the fields, in order.
    pub fn into_values(self) -> Vec<Value> {
        let Value::Map(entries) = self.fields else { return vec![] };
        entries.into_iter().map(|(_, value)| value).collect()
    }

    /// Prepares the row for display: an `f32` of 0.1 is then printed as 0.1, without more digits.
    #[must_use]
    pub fn with_short_floats(mut self) -> Row {
        if let Value::Map(entries) = &mut self.fields {
            for (ty, (_, value)) in self.types.iter().zip(entries) {
                ty.shorten_floats(value);
            }
        }
        self
    }

    /// Returns the key of a group, given a value for each field by which its index selects.
    pub(super) fn of_group(
        table: &Descriptor,
        index: &Index,
        values: Vec<Value>,
    ) -> Result<Row, Error> {
        let mut entries = vec![];
        let mut types = vec![];
        for (name, value) in layout::ordering(&table.key, Some(index)).zip(values) {
            types.push(field(&table.fields, name)?.ty.element().clone());
            entries.push((name.clone(), value));
        }
        Ok(Row { fields: Value::Map(entries), version: table.version, types, former: vec![] })
    }

    /// Returns exactly the declared fields; see [`Tables::declared`].
    fn project(mut self, declared: Option<&Schema>) -> Result<Row, Error> {
        let (Some(schema), Value::Map(stored)) = (declared, &mut self.fields) else {
            return Ok(self);
        };
        check_version(schema, self.version)?;
        let entry = |field: &Field| {
            let find = |name: &String| {
                let former = || Some(self.former.iter().find(|it| it.0 == *name)?.1);
                stored.iter().position(|it| it.0 == *name).or_else(former)
            };
            let value = match field.names().find_map(find) {
                Some(at) => {
                    let mut value = std::mem::take(&mut stored[at].1);
                    let ty = &self.types[at];
                    let fits = field.ty.covers(ty)
                        || (ty.covers(&field.ty) && field.ty.conform(&mut value).is_ok());
                    fits.then_some(value)
                }
                None => field.default_value(),
            };
            let missing = || format!("table {} has no field `{field}`; {REGENERATE}", schema.name);
            Ok((field.name.clone(), value.ok_or_else(|| Error::precondition(missing()))?))
        };
        let fields = Value::Map(schema.fields.iter().map(entry).collect::<Result<_, Error>>()?);
        let types = schema.fields.iter().map(|field| field.ty.clone()).collect();
        Ok(Row { fields, version: self.version, types, former: vec![] })
    }
}

const REGENERATE: &str = "regenerate the client with `aspen function client-gen`";

pub(super) fn check_version(declared: &Schema, found: u32) -> Result<(), Error> {
    let Schema { name, version, .. } = declared;
    let found = match found {
        _ if found == *version => return Ok(()),
        _ if found < *version => format!("version {found}; read after the migration has finished"),
        _ => format!("version {found}; {REGENERATE}"),
    };
    Err(Error::precondition(format!("expected version {version} of table {name}, found {found}")))
}

impl Tables<'_> {
    /// Returns the row with a primary key, which starts with the tag.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist. `InvalidArgument` if the key has the wrong types, or
    /// if `at` is a revision and the cluster has several shards.
    pub async fn get(self, table: &str, key: Vec<Value>, at: ReadAt) -> Result<Option<Row>, Error> {
        let mut descriptor = self.descriptor_at(table, at).await?;
        let Some(key) = layout::lookup_key(table, descriptor.shape(), key)? else {
            return Ok(None);
        };
        let record = self.client.get_at(&key, at).await?;
        let Some(record) = self.current(&descriptor, &key, record, at).await? else {
            return Ok(None);
        };
        self.decode(&mut descriptor, record.value.as_bytes()).await.map(Some)
    }

    /// Returns one page of rows. A page may be empty although more rows follow. A snapshot covers
    /// only this page; see [`Self::next_rows`].
    ///
    /// # Errors
    /// As for [`Self::get`]. `FailedPrecondition` if the index is missing, and `Compacted` if the
    /// change log does not cover a snapshot or a historical read.
    pub async fn scan(self, table: &str, query: &Query, at: ReadAt) -> Result<RowPage, Error> {
        let at = self.fix_snapshot(at).await?;
        let mut descriptor = self.descriptor_at(table, at).await?;
        loop {
            let page = self.page(&descriptor, query, at).await;
            if !self.has_changed(&mut descriptor, at, page.as_ref().err()).await? {
                return page;
            }
        }
    }

    /// Replaces `ReadAt::Snapshot` with the present time, so that separate reads see one state.
    async fn fix_snapshot(self, at: ReadAt) -> Result<ReadAt, Error> {
        if at != ReadAt::Snapshot {
            return Ok(at);
        }
        let now = |client: Client| async move {
            client.latest_time(&Vec::from_iter(client.router().all())).await
        };
        Box::pin(self.client.rerouting(now)).await.map(ReadAt::Time)
    }

    /// Reloads a descriptor after a read. Returns true if the read overlapped a schema change, and
    /// must be repeated.
    pub(super) async fn has_changed(
        self,
        table: &mut Descriptor,
        at: ReadAt,
        error: Option<&Error>,
    ) -> Result<bool, Error> {
        let is_unrelated = error.is_some_and(|it| it.kind() != ErrorKind::FailedPrecondition);
        if is_unrelated || at.historical().is_some() {
            return Ok(false);
        }
        let epoch = table.epoch;
        *table = self.describe(&table.name).await?;
        Ok(table.epoch != epoch)
    }

    async fn page(self, table: &Descriptor, query: &Query, at: ReadAt) -> Result<RowPage, Error> {
        let mut resolved = Resolved::new(table, query, Purpose::Rows)?;
        let options = ScanOptions::default().at(at);
        if query.limit == Some(0) {
            return Ok(RowPage::default());
        }
        if query.skip > 0 && !Box::pin(resolved.skip(self.client, query.skip, options)).await? {
            return Ok(RowPage::default());
        }
        let limit =
            query.index.as_ref().map(|_| INDEX_PAGE_ROWS).into_iter().chain(query.limit).min();
        let Entries { items, next } = resolved.entries(self.client, options.limit(limit)).await?;
        let index = resolved.index.as_ref();
        let stored = match index {
            Some(_) => Box::pin(self.pointed(table, &items, at)).await?,
            None => {
                items.iter().map(|it| (it.key.as_bytes().into(), Some(it.record.clone()))).collect()
            }
        };
        let mut reads = items.iter().zip(stored).peekable();
        let mut rows = vec![];
        // During a migration, a row needs another get. Concurrent gets share messages, but each
        // historical one holds one of a shard's few views.
        let concurrency = if at.historical().is_some() { 1 } else { INDEX_PAGE_ROWS };
        while reads.peek().is_some() {
            let read = |(item, stored)| self.row_of(table, index, item, stored, at);
            let reads = Vec::from_iter(reads.by_ref().take(concurrency).map(read));
            rows.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(RowPage { rows, next })
    }

    /// Reads the rows that a page of index entries points to.
    async fn pointed(
        self,
        table: &Descriptor,
        entries: &[Item],
        at: ReadAt,
    ) -> Result<Vec<StoredRow>, Error> {
        let key = |entry: &Item| layout::pointed_key(&table.name, entry.record.value.as_bytes());
        let keys = Vec::from_iter(entries.iter().map(key));
        let Some((first, last)) = keys.iter().min().zip(keys.iter().max()) else {
            return Ok(vec![]);
        };
        let mut records = vec![];
        if at.historical().is_none() {
            let reads = Vec::from_iter(keys.iter().map(|key| self.client.get_at(key, at)));
            records = try_join_all(reads).await?;
        } else {
            // The gets share a view, unless the client may not read the keys between them.
            let range = KeyRange::from(first.clone()..[last, &[0][..]].concat());
            let snapshot = self.client.snapshot(std::slice::from_ref(&range), at).await?;
            for keys in keys.chunks(if snapshot.has_view(&range) { INDEX_PAGE_ROWS } else { 1 }) {
                let reads = Vec::from_iter(keys.iter().map(|key| snapshot.get(key)));
                records.extend(try_join_all(reads).await?);
            }
            snapshot.close().await;
        }
        Ok(keys.into_iter().zip(records).collect())
    }

    /// Returns the next rows of a scan and advances `query` past them; `None` at the end.
    /// The query's limit applies to the whole scan. So does a snapshot: the first call replaces
    /// `ReadAt::Snapshot` with the present time.
    ///
    /// # Errors
    /// As for [`Self::scan`].
    pub async fn next_rows(
        self,
        table: &str,
        query: &mut Query,
        at: &mut ReadAt,
    ) -> Result<Option<Vec<Row>>, Error> {
        if query.limit == Some(0) {
            return Ok(None);
        }
        *at = self.fix_snapshot(*at).await?;
        let RowPage { rows, next } = self.scan(table, query, *at).await?;
        let remaining = query.limit.map(|limit| limit.saturating_sub(rows.len()));
        (query.limit, query.after) = (if next.is_some() { remaining } else { Some(0) }, next);
        query.skip = 0;
        Ok(Some(rows))
    }

    /// Watches the rows whose primary keys start with the values `prefix`, or all rows if it is
    /// empty.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist. Otherwise the same as [`Client::watch`].
    pub async fn watch(
        self,
        table: &str,
        prefix: Vec<Value>,
        from: WatchFrom,
    ) -> Result<RowWatch, Error> {
        self.watch_range(table, Selection::new(prefix), from).await
    }

    /// Like [`Self::watch`], for any range of the primary key.
    ///
    /// # Errors
    /// As for [`Self::watch`]. `InvalidArgument` if a token belongs to another table, or to other
    /// rows than a non-empty selection, and if the selection has several values for a field.
    pub async fn watch_range(
        self,
        table: &str,
        selection: Selection,
        from: WatchFrom,
    ) -> Result<RowWatch, Error> {
        if selection.is_merged() {
            return Err(Error::invalid(
                "a watch takes one value for each field; open several watches",
            ));
        }
        let table = self.describe(table).await?;
        let is_all = selection.equal.is_empty();
        let query = Query { selection, ..Query::rows([]) };
        let resolved = Resolved::new(&table, &query, Purpose::Rows)?;
        let range = resolved.range();
        let prefix = resolved.prefix;
        let options = WatchOptions::default().from(from).before(true);
        let watch = self.client.watch(range.clone(), options).await?;
        let KeyRange { start, end } = watch.range();
        let is_rows = start.starts_with(&prefix) && end.iter().any(|end| end.starts_with(&prefix));
        if *watch.range() != range && !(is_all && is_rows) {
            return Err(Error::invalid("the token belongs to a watch on other rows"));
        }
        let declared = self.declared.cloned();
        let changes = VecDeque::new();
        let client = self.client.clone();
        let token = watch.token();
        Ok(RowWatch { client, table, declared, watch, received: None, changes, token })
    }

    /// Like [`Row::decode`], but first reloads the descriptor if the row is newer.
    ///
    /// # Errors
    /// `FailedPrecondition` if the row is corrupt.
    pub async fn decode(self, table: &mut Descriptor, stored: &[u8]) -> Result<Row, Error> {
        if epoch_of(stored) > Some(table.epoch) {
            let current = self.stored(&table.name, PRIMARY, ReadAt::Latest).await?;
            *table = current.ok_or_else(|| not_found(&table.name))?;
        }
        Row::decode(table, stored)?.project(self.declared)
    }

    pub(super) async fn descriptor_at(self, table: &str, at: ReadAt) -> Result<Descriptor, Error> {
        match at {
            ReadAt::Revision(_) if self.client.router().only().is_none() => {
                Err(Error::revision_spans_shards())
            }
            // A stale replica may not have finished an index that its descriptor elsewhere has.
            ReadAt::Stale(_) => {
                Err(Error::invalid("tables do not support stale reads; use a query"))
            }
            _ => self.live(table, PRIMARY, at).await,
        }
    }

    /// Returns the row for a scanned key, unless it no longer matches.
    async fn row_of(
        self,
        table: &Descriptor,
        index: Option<&IndexDescriptor>,
        item: &Item,
        (key, record): StoredRow,
        at: ReadAt,
    ) -> Result<Option<Row>, Error> {
        let Some(record) = self.current(table, &key, record, at).await? else { return Ok(None) };
        let stored = record.value.as_bytes();
        if let Some(index) = index {
            let entries = layout::entry_keys(&row::Row::decode(table, stored)?, index)?;
            if !entries.iter().any(|entry| entry[..] == *item.key.as_bytes()) {
                return Ok(None);
            }
        }
        Row::decode(table, stored)?.project(self.declared).map(Some)
    }

    /// Replaces a stale row with its shadow.
    async fn current(
        self,
        table: &Descriptor,
        key: &[u8],
        record: Option<Record>,
        at: ReadAt,
    ) -> Result<Option<Record>, Error> {
        let is_stale = |record: &Option<Record>| {
            record.as_ref().is_some_and(|it| is_stale(table, it.value.as_bytes()))
        };
        if !is_stale(&record) {
            return Ok(record);
        }
        let keys = vec![key.to_vec(), layout::sibling(&table.name, SHADOWS, key)];
        let records = Box::pin(self.client.get_many(keys, at)).await?.records;
        let [row, shadow] = records.try_into().map_err(|_| Error::protocol())?;
        Ok(if is_stale(&row) { shadow.or(row) } else { row })
    }
}

impl RowWatch {
    /// Waits for the next change. Canceling the wait loses nothing.
    ///
    /// # Errors
    /// The same as [`Watch::recv`], and `FailedPrecondition` for a row that is corrupt or does not
    /// match the declared schema. The watch does not advance past such a row.
    pub async fn recv(&mut self) -> Result<RowChange, Error> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Ok(change);
            }
            let Some(ChangeSet { shard, revision, changes, .. }) = self.received.clone() else {
                self.token = self.watch.token();
                self.received = Some(self.watch.recv().await?);
                continue;
            };
            let mut decoded = VecDeque::new();
            for change in changes {
                let after = self.row(change.after).await?;
                let epoch =
                    change.before.as_ref().and_then(|it| epoch_of(it.value.as_ref()?.as_bytes()));
                let is_forgotten = |table: &Descriptor| {
                    epoch.is_some_and(|it| it < table.since && table.version_at(it).is_none())
                };
                let before = match self.row(change.before).await {
                    Err(_) if is_forgotten(&self.table) => None,
                    before => before?,
                };
                let project = |row: Row| row.project(self.declared.as_ref());
                let after = after.map(project).transpose()?;
                let before = before.and_then(|row| project(row).ok());
                // Compare the encodings, in which NaN equals itself.
                let encoded =
                    |row: &Option<Row>| row.as_ref().map(|it| (it.version, it.fields.encode()));
                if after.is_none() || encoded(&before) != encoded(&after) {
                    decoded.push_back(RowChange {
                        key: change.key,
                        shard,
                        revision,
                        before,
                        after,
                    });
                }
            }
            (self.changes, self.received) = (decoded, None);
        }
    }

    /// Returns a token that resumes the watch. If a revision has been delivered only in part, the
    /// resumed watch delivers all of it again.
    pub fn token(&self) -> WatchToken {
        let is_delivered = self.received.is_none() && self.changes.is_empty();
        if is_delivered { self.watch.token() } else { self.token.clone() }
    }

    async fn row(&mut self, image: Option<Image>) -> Result<Option<Row>, Error> {
        let Some(value) = image.and_then(|image| image.value) else { return Ok(None) };
        self.client.tables().decode(&mut self.table, value.as_bytes()).await.map(Some)
    }
}
