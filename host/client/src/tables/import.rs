//! Imports rows into a table.
//!
//! Guarantees that a row is stored only in the version that it was written for, and that an upsert
//! changes only the fields that it names.

use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::guest::{decode_id, id_of};
use aspen_tables::layout::{self, SEQUENCES};
use aspen_tables::row::Row;
use aspen_tables::shadow::load;
use aspen_tables::store::Store;
use aspen_tables::value::Value;
use aspen_tables::write::{duplicate, replace};

use super::batch::Batch;
use super::catalog::live;
use super::rewrite::{Rejections, Step, Task, Work, writes_per_key};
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

type Fields = Vec<(String, Value)>;

struct Import {
    table: Descriptor,
    rows: Vec<Fields>,
    mode: ImportMode,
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
        mut rows: Vec<Vec<(String, Value)>>,
        mode: ImportMode,
    ) -> Result<Vec<(usize, TableError)>, Error> {
        let table = self.describe(table).await?;
        let mut tasks = vec![];
        let mut rejections = vec![];
        for (position, fields) in rows.iter_mut().enumerate() {
            let version = fields.extract_if(.., |(name, _)| name == VERSION_FIELD).next();
            let checked = version.map_or(Ok(()), |(_, it)| check_row_version(&table, &it));
            match checked.and_then(|()| layout::row_key(&Row::new(&table, fields.clone())?)) {
                Ok(key) => tasks.push(Task { position, key }),
                Err(error) => rejections.push((position, error)),
            }
        }
        let import = Import { table, rows, mode };
        rejections.extend(self.rewrite(&import.table.name, &import, tasks).await?);
        rejections.sort_by_key(|(position, _)| *position);
        Ok(rejections)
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

impl Work for Import {
    const IS_VISIBLE: bool = true;

    fn operations(&self) -> usize {
        (3 + 2 * self.table.indexes.len()) * writes_per_key(&self.table)
    }

    fn is_serial(&self) -> bool {
        self.table.replicated
            || self.table.indexes.iter().any(|it| it.index.global && it.index.is_aggregate())
    }

    async fn commit(&self, mut step: Step<'_>) -> Result<Rejections, Error> {
        let name = &self.table.name;
        let table = &live(name, Some(step.table))?;
        if matches!(table.state, TableState::Draining | TableState::Switching) {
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
        let work = |batch: &mut Batch| {
            batch.validate(&step.descriptor_key);
            let write = |task: &Task| Some((task.position, self.write(batch, table, task).err()?));
            step.tasks.iter().filter_map(write).collect()
        };
        let (rejections, transact) = step.batch.run(step.tables, work).await?;
        step.tables.client.forced().commit(transact).await.map(|_| rejections)
    }
}

impl Import {
    fn write(&self, batch: &mut Batch, table: &Descriptor, task: &Task) -> Result<(), TableError> {
        let fields = &self.rows[task.position];
        let mut row = Row::new(table, fields.clone())?;
        let stored = batch.get(&task.key)?;
        if stored.is_some() && self.mode == ImportMode::Insert {
            return Err(duplicate(&row, None));
        }
        let before = stored.map(|stored| load(batch, table, &task.key, &stored)).transpose()?;
        if let Some(before) = &before {
            row.keep_omitted(before, fields.iter().map(|(name, _)| name));
        }
        replace(batch, &task.key, before.as_ref(), Some(&row))?;
        // Keep the tag's sequence, if it has one, from returning this id later.
        if let Some(id) = id_of(&row)
            && let Ok(key) = layout::primary_key(&table.name, SEQUENCES, [row.get(&table.key[0])])
            && batch.get(&key)?.is_some_and(|last| decode_id(&last).is_ok_and(|last| last < id))
        {
            batch.write(&key, Some(&Value::from(id).to_record()))?;
        }
        Ok(())
    }
}
