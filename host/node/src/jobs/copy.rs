//! The transactions of a job: copying rows to their shadows, and cleaning up afterwards.
//!
//! Guarantees that every transaction validates the descriptor that it was planned for, so the steps
//! of a former leader are harmless, and that frequently written rows cannot starve a job.

use aspen_client::tables::batch::Batch;
use aspen_client::tables::rewrite::{Rejections, Step, Task, Work, writes_per_key};
use aspen_client::{Error, ErrorKind};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::{Call, CallScope};
use aspen_core::ids::{ComponentHash, ComponentRef};
use aspen_core::key::Key;
use aspen_core::state::{JobWrite, Payer};
use aspen_core::val::{Val, encode_vals};
use aspen_tables::TableError;
use aspen_tables::cbor::token::Token;
use aspen_tables::codec::Output;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::layout::{self, MARKERS, ROWS, SHADOWS, sibling};
use aspen_tables::row::{Row, Values};
use aspen_tables::schema::Schema;
use aspen_tables::shadow;
use aspen_tables::store::Store;
use tokio::time::Instant;

/// Number of rejected rows that an error names.
pub(super) const REJECTIONS_SHOWN: usize = 10;

/// Brings the shadows of rows up to date. The tasks have the keys of the rows.
pub(super) struct CopyRows<'a> {
    pub table: &'a Descriptor,
    pub target: &'a Descriptor,
    /// The component that declares the target, and its declaration.
    pub component: ComponentHash,
    pub schema: &'a Schema,
    /// The key scope and the fuel limit of the component's alias.
    pub scope: &'a CallScope,
    pub removes_markers: bool,
    /// No transaction starts after this time.
    pub deadline: Option<Instant>,
    pub payer: Payer,
}

/// Deletes obsolete keys, after moving any shadow rows among them over their stale rows.
pub(super) struct Clean<'a> {
    pub table: &'a Descriptor,
    pub payer: Payer,
}

impl Work for CopyRows<'_> {
    fn operations(&self) -> usize {
        (3 + usize::from(self.removes_markers) + 2 * self.target.new_indexes().count())
            * writes_per_key(self.table)
    }

    fn is_serial(&self) -> bool {
        self.table.replicated
            || self.target.new_indexes().any(|it| it.index.global && it.index.is_aggregate())
    }

    fn sibling(&self, task: &Task) -> Option<Vec<u8>> {
        Some(sibling(&self.table.name, SHADOWS, &task.key))
    }

    fn is_over(&self, rejections: usize) -> bool {
        rejections >= REJECTIONS_SHOWN || self.deadline.is_some_and(|it| it <= Instant::now())
    }

    async fn commit(&self, mut step: Step<'_>) -> Result<Rejections, Error> {
        check_current(&step, self.table)?;
        let mut rows = self.convert(&step).await?;
        while !rows.is_empty() {
            let work = |batch: &mut Batch| {
                batch.validate(&step.descriptor_key);
                let copy = |(task, row): &(&Task, Option<Row<'_>>)| {
                    Some((task.position, self.copy(batch, &task.key, row.as_ref()).err()?))
                };
                rows.iter().filter_map(copy).collect()
            };
            let (rejections, transact) = step.batch.run(step.tables, work).await?;
            let Err(error) = step.tables.client().commit_for(self.payer, transact).await else {
                return Ok(rejections);
            };
            // A row that has changed has a marker, so a later pass copies it.
            let count = rows.len();
            rows.retain(|(task, _)| {
                error.conflicts().iter().all(|it| it.key.as_bytes() != task.key)
            });
            if rows.len() == count {
                return Err(error);
            }
        }
        Ok(vec![])
    }
}

impl CopyRows<'_> {
    fn copy(&self, batch: &mut Batch, key: &[u8], row: Option<&Row<'_>>) -> Result<(), TableError> {
        batch.validate(key);
        shadow::copy(batch, self.target, key, row)?;
        // An index build does not replace the rows, so it must not count against a tag's quota.
        // An encoded shadow could be larger than its row: it has a later epoch, and all defaults.
        if self.target.version == self.table.version {
            let stored = batch.get(key)?;
            batch.write(&sibling(&self.table.name, SHADOWS, key), stored.as_deref())?;
        }
        if self.removes_markers {
            batch.write(&sibling(&self.table.name, MARKERS, key), None)?;
        }
        Ok(())
    }

    /// Returns each task's row in the target schema, or `None` if it has been deleted.
    async fn convert<'t>(
        &self,
        step: &Step<'t>,
    ) -> Result<Vec<(&'t Task, Option<Row<'_>>)>, Error> {
        let stored: Vec<_> =
            step.tasks.iter().filter_map(|it| step.batch.stored(&it.key)).collect();
        let rows = if self.target.version == self.table.version || stored.is_empty() {
            let rows = stored.iter().map(|stored| Row::decode(self.target, stored));
            rows.collect::<Result<_, _>>().map_err(invalid)?
        } else {
            self.migrate(step, &stored).await?
        };
        let mut rows = rows.into_iter();
        let row = |task: &'t Task| (task, step.batch.stored(&task.key).and_then(|_| rows.next()));
        Ok(step.tasks.iter().map(row).collect())
    }

    /// Runs the migration function as a query.
    async fn migrate(&self, step: &Step<'_>, stored: &[&[u8]]) -> Result<Vec<Row<'_>>, Error> {
        let Schema { name, fields, previous, encoding, .. } = self.schema;
        let previous = previous.as_ref().ok_or_else(|| invalid("no migration function"))?;
        let mut input = Output::new(*encoding);
        for token in [Token::Array(2), Token::Text(name), Token::Array(stored.len())] {
            input.token(token);
        }
        for stored in stored {
            let row = Row::decode(self.table, stored);
            row.and_then(|row| row.project(&previous.fields, None, &mut input)).map_err(invalid)?;
        }
        input.end_array();
        input.end_array();
        let args = encode_vals(&[Val::Bytes(input.finish().into())]).map_err(invalid)?;
        let key = Key::new(&step.tasks[0].key).map_err(invalid)?;
        // The call names the component by its hash, so no deployment can replace the function.
        let component = ComponentRef::Hash(self.component);
        let call = Call::new(key, component, previous.export.clone(), args);
        let reply = step.tables.client().query_call(Call { scope: self.scope.clone(), ..call });
        let malformed = || invalid("the migration function returned malformed rows");
        let Some(Val::Bytes(output)) = reply.await?.value else { return Err(malformed()) };
        let mut rest = &output[..];
        if Token::read(&mut rest).ok() != Some(Token::Array(stored.len())) {
            return Err(malformed());
        }
        let row =
            |_| Row::declared(self.target, fields, Values::take(fields, *encoding, &mut rest)?);
        let rows = stored.iter().map(row).collect::<Result<_, _>>()?;
        rest.is_empty().then_some(rows).ok_or_else(malformed)
    }
}

impl Work for Clean<'_> {
    fn operations(&self) -> usize {
        4 * writes_per_key(self.table)
    }

    fn is_serial(&self) -> bool {
        self.table.replicated
    }

    fn sibling(&self, task: &Task) -> Option<Vec<u8>> {
        let (name, rest) = layout::split(&task.key)?;
        let may_move = self.table.has_stale_rows() && rest.starts_with(SHADOWS.as_bytes());
        may_move.then(|| sibling(name, ROWS, &task.key))
    }

    async fn commit(&self, mut step: Step<'_>) -> Result<Rejections, Error> {
        check_current(&step, self.table)?;
        let work = |batch: &mut Batch| {
            batch.validate(&step.descriptor_key);
            step.tasks.iter().try_for_each(|task| match self.sibling(task) {
                Some(row)
                    if batch.stored(&row).is_some_and(|it| shadow::is_stale(self.table, it)) =>
                {
                    shadow::settle(batch, self.table, &row)
                }
                // A row never becomes stale again, so it need not be validated.
                _ => batch.write(&task.key, None),
            })
        };
        let (cleaned, transact) = step.batch.run(step.tables, work).await?;
        cleaned?;
        if step.batch.writes_copies {
            return step.tables.client().commit_for(self.payer, transact).await.map(|_| vec![]);
        }
        let deleted_bytes = step.batch.bytes() as u64;
        let write = JobWrite { transact, checks_quotas: false, payer: self.payer, deleted_bytes };
        let command = Command::WriteForJob(write.into());
        match step.tables.client().must_propose(step.shard, &command).await? {
            Outcome::Committed { .. } => Ok(vec![]),
            _ => Err(Error::new(ErrorKind::Conflict, "a key changed while it was cleaned up")),
        }
    }
}

fn check_current(step: &Step<'_>, table: &Descriptor) -> Result<(), Error> {
    if step.table.revision <= table.revision {
        return Ok(());
    }
    let message = format!("{} has a later schema of {}; cancel the job", step.shard, table.name);
    Err(Error::new(ErrorKind::Unavailable, message))
}

fn invalid(reason: impl ToString) -> Error {
    Error::new(ErrorKind::InvalidArgument, reason.to_string())
}
