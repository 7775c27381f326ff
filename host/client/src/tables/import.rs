//! Imports rows into a table.
//!
//! Guarantees that a row is stored only in the version that it was written for, that an upsert
//! changes only the fields that it names, and that of two conflicting rows the first is written.
//! After a reshard, the import continues with the rows that are left.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::limits::BULK_OPS_MAX;
use aspen_core::placement::tag;
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::guest::{decode_id, id_of};
use aspen_tables::layout::{self, SEQUENCES};
use aspen_tables::limits::{FIELDS_MAX, ROW_BYTES_MAX};
use aspen_tables::row::{Row, Values};
use aspen_tables::schema::{Field, IndexKind};
use aspen_tables::shadow::load;
use aspen_tables::store::Store;
use aspen_tables::value::Value;
use aspen_tables::write::{duplicate, replace};
use futures::future::try_join_all;

use super::batch::Batch;
use super::descriptors::live;
use super::rewrite::{Progress, Rejections, STEP_BYTES, Step, Task, Work, writes_per_key};
use crate::client::Client;
use crate::client::layouts::Reroutes;
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;

/// The name under which an exported row carries the version of its table.
pub const VERSION_FIELD: &str = "$version";

/// The treatment of an imported row whose primary key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportMode {
    /// Reject the row.
    Insert,
    /// Update the stored row. The fields that the imported row omits keep their values.
    Upsert,
}

/// A row that has been checked and encoded for [`Tables::import_rows`].
#[derive(Clone, Debug)]
pub struct ImportRow {
    key: Vec<u8>,
    values: Values,
    /// A bit for each field that the row names, by position.
    named: u64,
    /// The number of entries that the row has in the indexes on its lists, at most.
    list_entries: usize,
}

const _: () = assert!(FIELDS_MAX <= u64::BITS as usize);

struct Import<'a> {
    table: &'a Descriptor,
    rows: Vec<ImportRow>,
    mode: ImportMode,
    /// True if each row and its index entries are on one shard.
    is_local: bool,
}

impl ImportRow {
    /// Builds a row from the names and values of its fields. A [`VERSION_FIELD`] must be the
    /// table's version.
    ///
    /// # Errors
    /// `Invalid` if the row does not match the table, or is too large.
    pub fn new<N: AsRef<str>>(
        table: &Descriptor,
        mut fields: Vec<(N, Value)>,
    ) -> Result<Self, TableError> {
        for (_, version) in fields.extract_if(.., |(name, _)| name.as_ref() == VERSION_FIELD) {
            check_row_version(table, &version)?;
        }
        // A valid row names no field twice.
        let is_complete = fields.len() == table.fields.len();
        let is_named = |field: &Field| {
            is_complete || field.names().any(|name| fields.iter().any(|it| it.0.as_ref() == name))
        };
        let named = table.fields.iter().rfold(0, |bits, it| bits << 1 | u64::from(is_named(it)));
        let row = Row::new(table, fields)?;
        let key = layout::row_key(&row)?;
        let list_entries = row.list_entries();
        let built = Self { key, values: row.into_values(), named, list_entries };
        if built.values.size() > ROW_BYTES_MAX / 2 {
            built.row(table)?.encode()?;
        }
        Ok(built)
    }

    /// Returns the row, given the descriptor that it was built with or a later one of that version.
    ///
    /// # Errors
    /// `Invalid` if the table has gained a field without a default.
    pub fn row<'a>(&self, table: &'a Descriptor) -> Result<Row<'a>, TableError> {
        Row::from_values(table, self.values.clone())
    }

    /// Returns a bit for each of the table's fields that the row names. The first field has the
    /// least significant bit.
    pub fn named(&self) -> u64 {
        self.named
    }
}

impl Tables<'_> {
    /// Writes rows, each given as the names and values of its fields. In a new row, omitted fields
    /// get their defaults. A row with a [`VERSION_FIELD`] is rejected unless the table has that
    /// version. Returns the positions of the rejected rows, in order, with the reasons; all other
    /// rows are written. The import is not atomic.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist. `OutcomeUnknown` if some rows may have been written.
    pub async fn import(
        self,
        table: &str,
        rows: Vec<Vec<(String, Value)>>,
        mode: ImportMode,
    ) -> Result<Vec<(usize, TableError)>, Error> {
        let table = self.describe(table).await?;
        let mut valid = vec![];
        let mut positions = vec![];
        let mut rejections = vec![];
        for (position, fields) in rows.into_iter().enumerate() {
            match ImportRow::new(&table, fields) {
                Ok(row) => {
                    valid.push(row);
                    positions.push(position);
                }
                Err(error) => rejections.push((position, error)),
            }
        }
        let refused = self.import_rows(&table, valid, mode).await?;
        rejections.extend(refused.into_iter().map(|(at, error)| (positions[at], error)));
        rejections.sort_by_key(|(position, _)| *position);
        Ok(rejections)
    }

    /// Like [`Self::import`], for rows that were built with the descriptor `table`.
    ///
    /// # Errors
    /// Also `FailedPrecondition` if the table has been migrated or recreated since.
    pub async fn import_rows(
        self,
        table: &Descriptor,
        mut rows: Vec<ImportRow>,
        mode: ImportMode,
    ) -> Result<Vec<(usize, TableError)>, Error> {
        let spans_shards = table.replicated || table.indexes.iter().any(|it| it.index.global);
        let keys = rows.iter_mut().map(|row| std::mem::take(&mut row.key));
        let left = keys.enumerate().map(|(position, key)| Task { position, key }).collect();
        let mut progress = Progress { left, ..Progress::default() };
        let mut import = Import { table, rows, mode, is_local: false };
        let mut reroutes = Reroutes::default();
        loop {
            // The rounds and the size of the transactions depend on the layout.
            let client = self.client.pinned();
            import.is_local = !spans_shards || client.router().only().is_some();
            let tasks = std::mem::take(&mut progress.left);
            let rounds = import.rounds(self, tasks).await;
            let rounds = rounds.map_err(|error| error.partial_if(progress.has_started))?;
            match import.write_rounds(&client, rounds, &mut progress).await {
                Ok(()) => break,
                Err(error) if reroutes.retries(self.client, &error) => {}
                Err(error) => return Err(error.partial_if(progress.has_started)),
            }
            progress.left.sort_by_key(|task| task.position);
        }
        progress.rejections.sort_by_key(|(position, _)| *position);
        Ok(progress.rejections)
    }
}

/// Checks the [`VERSION_FIELD`] of a row.
///
/// # Errors
/// `Invalid` if the table has another version.
pub fn check_row_version(table: &Descriptor, found: &Value) -> Result<(), TableError> {
    let Descriptor { name, version, .. } = table;
    if *found == Value::from(*version) {
        return Ok(());
    }
    Err(Invalid.error(format!(
        "the row has version {found}, but {name} has version {version}; convert it as the \
         migration does, and update its {VERSION_FIELD}"
    )))
}

impl Work for Import<'_> {
    const IS_VISIBLE: bool = true;
    const EXPECTS_NEW_KEYS: bool = true;

    fn operations(&self) -> usize {
        (3 + 2 * self.table.indexes.len()) * writes_per_key(self.table)
    }

    fn bulk_size(&self, tasks: &[Task]) -> Option<usize> {
        let table = self.table;
        let checked = table.indexes.iter().filter(|it| it.index.kind != IndexKind::Index).count();
        let per_row = 1 + checked + (1 + table.indexes.len()) * writes_per_key(table);
        let counts_elements = table.indexes.iter().any(|entry| {
            entry.index.is_aggregate() && entry.index.list_field(&table.fields).is_some()
        });
        let per_element = usize::from(counts_elements) + writes_per_key(table);
        let mut operations = 1;
        let mut bytes = 0;
        let mut last_tag = None;
        let fitting = tasks.iter().take_while(|task| {
            let tag = tag(&task.key);
            // Each tag may have a sequence to check.
            operations += per_row + usize::from(last_tag.replace(tag) != Some(tag));
            let row = &self.rows[task.position];
            operations += row.list_entries * per_element;
            bytes += task.key.len() + row.values.size();
            operations <= BULK_OPS_MAX && bytes <= STEP_BYTES
        });
        (self.is_local && table.state == TableState::Ready).then(|| fitting.count().max(1))
    }

    fn is_serial(&self) -> bool {
        self.table.replicated
            || self.table.indexes.iter().any(|it| it.index.global && it.index.is_aggregate())
    }

    async fn commit(&self, mut step: Step<'_>) -> Result<Rejections, Error> {
        let name = &self.table.name;
        let table = &live(name, Some(step.table))?;
        let is_switching = matches!(table.state, TableState::Draining | TableState::Switching);
        if is_switching || table.epoch < self.table.epoch {
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("the schema of {name} is changing"),
            ));
        }
        if table.since != self.table.since {
            return Err(Error::precondition(format!(
                "the version of {name} changed during the import; convert the remaining rows"
            )));
        }
        step.batch.is_bulk = step.batch.assumes_absent && self.is_local;
        // Counts and sums are likely to exist, unlike the entries of other indexes.
        if step.batch.assumes_absent && table.indexes.iter().any(|it| it.index.is_aggregate()) {
            step.batch.assume_only(step.tasks.iter().map(|it| it.key.clone()));
        }
        let work = |batch: &mut Batch| {
            batch.validate(&step.descriptor_key);
            batch.reserve(step.tasks.len() + 2);
            let mut rejections = vec![];
            for tasks in step.tasks.chunk_by(|one, other| tag(&one.key) == tag(&other.key)) {
                let mut has_sequence = true;
                for task in tasks {
                    let written = self.write(batch, table, task, &mut has_sequence);
                    rejections.extend(written.err().map(|error| (task.position, error)));
                }
            }
            rejections
        };
        let (rejections, transact) = step.batch.run(step.tables, work).await?;
        step.tables.client.forced().commit(transact).await.map(|_| rejections)
    }
}

impl Import<'_> {
    /// Writes the rounds in order. After an error, `progress` has the tasks that are left.
    async fn write_rounds(
        &self,
        client: &Client,
        rounds: Vec<Vec<Task>>,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let mut written = Ok(());
        for tasks in rounds {
            if written.is_ok() {
                let name = &self.table.name;
                written = client.tables().rewrite_with(name, self, tasks, progress).await;
            } else {
                progress.left.extend(tasks);
            }
        }
        written
    }

    /// Shards are written concurrently. This splits the tasks into consecutive rounds, so that rows
    /// which take or free the same value of a global unique index are written in their order.
    async fn rounds(&self, tables: Tables<'_>, tasks: Vec<Task>) -> Result<Vec<Vec<Task>>, Error> {
        let indexes = self.table.indexes.iter();
        let unique = Vec::from_iter(
            indexes.filter(|it| it.index.global && it.index.kind == IndexKind::Unique),
        );
        if self.is_local || unique.is_empty() {
            return Ok(vec![tasks]);
        }
        let replaced = tasks.iter().filter(|_| self.mode == ImportMode::Upsert);
        let stored =
            try_join_all(Vec::from_iter(replaced.map(|it| tables.client.get(&it.key)))).await?;
        let mut entries_of_row = BTreeMap::<Vec<u8>, BTreeSet<Vec<u8>>>::new();
        let mut next_round_of_entry = BTreeMap::<Vec<u8>, usize>::new();
        let mut round_of_tag = BTreeMap::<Vec<u8>, usize>::new();
        let mut rounds: Vec<Vec<Task>> = vec![];
        for (at, task) in tasks.into_iter().enumerate() {
            let before = stored.get(at).and_then(Option::as_ref);
            let before = before.and_then(|it| Row::decode(self.table, it.value.as_bytes()).ok());
            let after = self.merged(self.table, &task, before.as_ref())?;
            let entries = entries_of_row.entry(task.key.clone()).or_default();
            for row in before.iter().chain([&after]) {
                for index in &unique {
                    entries.extend(layout::entry_keys(row, index).unwrap_or_default());
                }
            }
            let round = round_of_tag.entry(tag(&task.key).into()).or_default();
            let earliest = entries.iter().filter_map(|it| next_round_of_entry.get(it).copied());
            *round = earliest.fold(*round, usize::max);
            next_round_of_entry.extend(entries.iter().map(|it| (it.clone(), *round + 1)));
            rounds.resize_with(rounds.len().max(*round + 1), Vec::new);
            rounds[*round].push(task);
        }
        Ok(rounds)
    }

    /// Returns a task's row, with the values of `before` in the fields that it omits.
    fn merged<'t>(
        &self,
        table: &'t Descriptor,
        task: &Task,
        before: Option<&Row<'_>>,
    ) -> Result<Row<'t>, TableError> {
        let given = &self.rows[task.position];
        let mut row = given.row(table)?;
        if let Some(before) = before {
            let fields =
                table.fields.iter().enumerate().filter(|(at, _)| given.named >> at & 1 == 1);
            row.keep_omitted(before, fields.map(|(_, field)| &field.name));
        }
        Ok(row)
    }

    /// Writes one row. Clears `has_sequence` if its tag turns out to have none.
    fn write(
        &self,
        batch: &mut Batch,
        table: &Descriptor,
        task: &Task,
        has_sequence: &mut bool,
    ) -> Result<(), TableError> {
        let stored = batch.get(&task.key)?;
        if stored.is_some() && self.mode == ImportMode::Insert {
            return Err(duplicate(&self.merged(table, task, None)?, None));
        }
        let before = stored.map(|stored| load(batch, table, &task.key, &stored)).transpose()?;
        let row = self.merged(table, task, before.as_ref())?;
        replace(batch, &task.key, before.as_ref(), Some(&row))?;
        // Keep the tag's sequence, if it has one, from returning this id later.
        if *has_sequence
            && let Some(id) = id_of(&row)
            && let Ok(key) = layout::primary_key(&table.name, SEQUENCES, [row.get(&table.key[0])])
        {
            let last = batch.get(&key)?;
            *has_sequence = last.is_some();
            if last.is_some_and(|last| decode_id(&last).is_ok_and(|last| last < id)) {
                batch.write(&key, Some(&Value::from(id).to_record()))?;
            }
        }
        Ok(())
    }
}
