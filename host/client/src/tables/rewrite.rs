//! Writes many rows in bounded transactions: imports, index builds, migrations and drops.
//!
//! Guarantees that each row commits together with its index entries, under the descriptor of its
//! shard, and that a rejected row does not affect the others. Out of scope: atomicity across rows.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_core::limits::VALUE_BYTES_MAX;
use aspen_core::val::Val;
use aspen_net::Backoff;
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::{Corrupt, Duplicate, Invalid};
use aspen_tables::descriptor::{Descriptor, Migration, TableState};
use aspen_tables::guest::{decode_id, id_of};
use aspen_tables::layout::{self, SEQUENCES};
use aspen_tables::row::{Row, epoch_of};
use aspen_tables::store::Store;
use aspen_tables::value::Value;
use aspen_tables::write::{duplicate, replace};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::batch::Batch;
use super::catalog::{key_of, live, not_found};
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::options::ReadAt;

/// Maximum number of rows per transaction, which blocks a shard for a few milliseconds.
const STEP_ROWS: usize = 128;

/// Maximum size of the rows that one transaction replaces. The change log must be able to keep
/// their previous values.
const STEP_BYTES: usize = VALUE_BYTES_MAX;

/// Maximum number of shards that are written concurrently.
const CONCURRENT_SHARDS: usize = 8;

/// The treatment of an imported row whose primary key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportMode {
    /// Reject the row.
    Insert,
    /// Replace the stored row.
    Upsert,
}

type Fields = Vec<(String, Value)>;

/// A key to write. Tasks that run together have the same kind of action.
pub(super) struct Task {
    /// The row's position in the input.
    pub position: usize,
    pub key: Vec<u8>,
    pub action: Action,
}

pub(super) enum Action {
    Import(ImportMode, Fields),
    /// Bring the stored row up to date.
    Refresh,
    /// Delete a key of a dropped table or index.
    Delete,
}

/// The rejected rows, by position.
type Rejections = Vec<(usize, TableError)>;

impl Tables<'_> {
    /// Writes rows, each given as the names and values of its fields. Omitted fields get their
    /// defaults. Returns the positions of the rejected rows, in order, with the reasons; all other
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
        let mut tasks = vec![];
        let mut rejections = vec![];
        for (position, fields) in rows.into_iter().enumerate() {
            match Row::new(&table, fields.clone()).and_then(|row| layout::row_key(&row)) {
                Ok(key) => tasks.push(Task { position, key, action: Action::Import(mode, fields) }),
                Err(error) => rejections.push((position, error)),
            }
        }
        rejections.extend(self.rewrite(&table, tasks).await?);
        rejections.sort_by_key(|(position, _)| *position);
        Ok(rejections)
    }

    pub(super) async fn rewrite(
        self,
        table: &Descriptor,
        tasks: Vec<Task>,
    ) -> Result<Rejections, Error> {
        let mut by_shard: BTreeMap<ShardId, Vec<Task>> = BTreeMap::new();
        for task in tasks {
            by_shard.entry(self.client.router().shard(&task.key)).or_default().push(task);
        }
        let writer = |(shard, tasks)| ShardWriter {
            tables: self,
            table,
            shard,
            tasks,
            done: 0,
            rejections: vec![],
        };
        let mut writers: Vec<_> = by_shard.into_iter().map(writer).collect();
        // Concurrent transactions would conflict on the groups of a global count or sum.
        let is_shared = table.maintained().any(|it| it.index.global && it.index.is_aggregate());
        let mut errors = vec![];
        for group in writers.chunks_mut(if is_shared { 1 } else { CONCURRENT_SHARDS }) {
            if errors.is_empty() {
                let running: Vec<_> = group.iter_mut().map(ShardWriter::run).collect();
                errors.extend(join_all(running).await.into_iter().filter_map(Result::err));
            }
        }
        // A backfill changes no row's contents, so its errors keep their kinds.
        let is_partial = writers
            .iter()
            .any(|it| it.done > 0 && matches!(it.tasks[0].action, Action::Import(..)));
        match errors.into_iter().max_by_key(|error| error.kind() == ErrorKind::OutcomeUnknown) {
            Some(error) => Err(error.partial_if(is_partial)),
            None => Ok(writers.into_iter().flat_map(|writer| writer.rejections).collect()),
        }
    }
}

/// Writes the rows of one shard.
struct ShardWriter<'a> {
    tables: Tables<'a>,
    table: &'a Descriptor,
    shard: ShardId,
    tasks: Vec<Task>,
    done: usize,
    rejections: Rejections,
}

impl ShardWriter<'_> {
    /// Halves the step after a conflict or when it exceeds a limit, and grows it after a commit.
    async fn run(&mut self) -> Result<(), Error> {
        use ErrorKind::{FunctionError, FunctionFault, InvalidArgument};
        let initial = || Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
        let mut size = STEP_ROWS;
        let mut backoff = initial();
        let mut progressed = Instant::now();
        while self.done < self.tasks.len() {
            size = size.clamp(1, STEP_ROWS.min(self.tasks.len() - self.done));
            let tasks = &self.tasks[self.done..][..size];
            let is_divisible =
                |kind| matches!(kind, InvalidArgument | FunctionFault | FunctionError);
            let rejections = match self.step(tasks).await {
                Err(error) if is_divisible(error.kind()) => {
                    (size == 1).then(|| vec![(tasks[0].position, Invalid.error(error.to_string()))])
                }
                result => result?,
            };
            if let Some(rejections) = rejections {
                self.rejections.extend(rejections);
                self.done += size;
                (size, backoff, progressed) = (size + size / 8 + 1, initial(), Instant::now());
            } else if size > 1 {
                (size, progressed) = (size / 2, Instant::now());
            } else if progressed.elapsed() < self.tables.client.link().timeout() {
                sleep(backoff.pause().mul_f64(rand::random())).await;
            } else {
                return Err(Error::new(ErrorKind::Conflict, "a row changed on every attempt"));
            }
        }
        Ok(())
    }

    /// Writes rows in one transaction. Returns `None` if it conflicts or is too large.
    async fn step(&self, tasks: &[Task]) -> Result<Option<Rejections>, Error> {
        let name = &self.table.name;
        let mut batch = Batch::default();
        let descriptor = key_of(name, self.shard)?;
        let mut keys: Vec<_> = tasks.iter().map(|task| task.key.clone()).collect();
        keys.push(descriptor.as_bytes().into());
        batch.fetch(self.tables, keys).await?;
        if tasks.len() > 1 && batch.bytes() > STEP_BYTES {
            return Ok(None);
        }
        let table = batch.stored(descriptor.as_bytes()).map(|it| Descriptor::decode(name, it));
        let table = &match tasks[0].action {
            Action::Delete => table.ok_or_else(|| not_found(name))??,
            _ => live(name, table.transpose()?)?,
        };
        // Another client has finished the drop. Any keys here are in a new table's global indexes.
        if table.state == TableState::Dropped {
            return Ok(Some(vec![]));
        }
        // This also keeps a slow drop from deleting the rows of a table that was created again.
        if table.since != self.table.since {
            return Err(Error::precondition(format!(
                "the version of {name} is changing; try again"
            )));
        }
        let migrated =
            match table.migration.as_ref().filter(|_| matches!(tasks[0].action, Action::Refresh)) {
                Some(migration) => self.migrate(table, migration, &batch, tasks).await?,
                None => BTreeMap::new(),
            };
        // A row that a function has rewritten stays up to date. Validating it would let a
        // frequently written row starve the backfill.
        let is_old = |stored| epoch_of(stored) < table.backfill_epoch();
        let (tasks, done): (Vec<_>, Vec<_>) = tasks.iter().partition(|task| {
            !matches!(task.action, Action::Refresh) || batch.stored(&task.key).is_some_and(is_old)
        });
        done.iter().for_each(|task| batch.evict(&task.key));
        let work = |batch: &mut Batch| {
            let rejection = |Task { position, key, action }: &Task| {
                let written = match action {
                    Action::Import(mode, fields) => import_row(batch, table, key, *mode, fields),
                    Action::Delete => batch.write(key, None),
                    Action::Refresh => refresh_row(batch, table, key, migrated.get(position)),
                };
                Some((*position, written.err()?))
            };
            tasks.iter().copied().filter_map(rejection).collect()
        };
        batch.commit(self.tables, work).await
    }

    /// Runs the migration function, as a query, on the rows that have the previous version.
    async fn migrate(
        &self,
        table: &Descriptor,
        Migration { alias, function, output, .. }: &Migration,
        batch: &Batch,
        tasks: &[Task],
    ) -> Result<BTreeMap<usize, Fields>, Error> {
        let old = |task: &Task| {
            let row =
                Row::decode(table, batch.stored(&task.key)?).ok().filter(Row::needs_migration)?;
            let values = function.fields.iter().map(|field| row.get(&field.name).clone());
            Some((task.position, Value::List(values.collect())))
        };
        let (positions, rows): (Vec<_>, Vec<_>) = tasks.iter().filter_map(old).unzip();
        if rows.is_empty() {
            return Ok(BTreeMap::new());
        }
        let input = Value::List(vec![table.name.clone().into(), Value::List(rows)]);
        let args = [Val::Bytes(input.encode().into())];
        let client = self.tables.client;
        let reply =
            client.query(alias, &function.export, &tasks[0].key, &args, ReadAt::Latest).await;
        let reply = reply.map_err(|error| error.context(&format!("migration in {alias}")))?;
        let Some(Val::Bytes(rows)) = reply.value else { return Err(Error::protocol()) };
        let named = |row: Value| Ok(output.iter().cloned().zip(row.into_list()?).collect());
        let rows = Value::decode(&rows)?.into_list()?.into_iter().map(named);
        Ok(positions.into_iter().zip(rows.collect::<Result<Vec<_>, Error>>()?).collect())
    }
}

fn import_row(
    batch: &mut Batch,
    table: &Descriptor,
    key: &[u8],
    mode: ImportMode,
    fields: &Fields,
) -> Result<(), TableError> {
    let row = Row::new(table, fields.clone())?;
    let stored = batch.get(key)?;
    if stored.is_some() && mode == ImportMode::Insert {
        return Err(duplicate(&row, None));
    }
    let before = stored.map(|stored| Row::decode(table, &stored)).transpose()?;
    replace(batch, key, before.as_ref(), Some(&row))?;
    // Keep the tag's sequence, if it has one, from returning this id later.
    if let Some(id) = id_of(&row)
        && let Ok(sequence) = layout::primary_key(&table.name, SEQUENCES, [row.get(&table.key[0])])
        && batch.get(&sequence)?.is_some_and(|last| decode_id(&last).is_ok_and(|last| last < id))
    {
        batch.write(&sequence, Some(&Value::from(id).to_record()))?;
    }
    Ok(())
}

/// Rewrites a row at the current epoch.
fn refresh_row(
    batch: &mut Batch,
    table: &Descriptor,
    key: &[u8],
    migrated: Option<&Fields>,
) -> Result<(), TableError> {
    let Some(stored) = batch.get(key)? else { return Ok(()) };
    let before = Row::decode(table, &stored)?;
    let fields = match migrated {
        Some(fields) => fields.clone(),
        None if before.needs_migration() => return Err(Corrupt.error("the row was not migrated")),
        None => before.clone().into_entries(),
    };
    let after = Row::new(table, fields)?;
    if layout::row_key(&after)? != key {
        return Err(Invalid.error("the primary key cannot change"));
    }
    replace(batch, key, Some(&before), Some(&after)).map_err(|error| {
        let pointer = batch.last_read.take().filter(|_| error.kind() == Duplicate);
        let other =
            pointer.and_then(|it| batch.get(&layout::pointed_key(&table.name, &it)).ok()?);
        match other.and_then(|stored| Row::decode(table, &stored).ok()) {
            Some(other) => Duplicate.error(format!("{error} from {}", other.describe(&table.key))),
            None => error,
        }
    })
}
