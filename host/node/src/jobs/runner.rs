//! Runs a schema change job on the leader of shard 0.
//!
//! Each phase first waits until every shard has installed the catalog, then does its work, and then
//! stores the next phase and descriptors in one entry. Guarantees that a job can be interrupted
//! anywhere and continued by another node, that no row or alias changes before the job commits, and
//! that writes pause for a bounded time before it commits. After that, they resume once every shard
//! has switched. The design is in `docs/design/schema-changes.md`.

use std::time::Duration;

use aspen_client::tables::rewrite::{Rejections, Task};
use aspen_client::{Client, Error, ErrorKind, ReadAt, Scan, ScanOptions};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::{CallScope, Manifest};
use aspen_core::ids::{ComponentHash, ShardId};
use aspen_core::key::{Key, KeyRange, Value, escape};
use aspen_core::placement::{descriptor_key, is_table_key};
use aspen_core::refusal::{Refusal, Resource};
use aspen_core::state::{Catalog, Job, JobFailure, JobPhase, JobStep, JobTask, Payer};
use aspen_net::Backoff;
use aspen_protocol::{Consistency, ErrorReply};
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::layout::{self, COPIES, MARKERS, ROWS, SHADOWS};
use aspen_tables::row::Row;
use aspen_tables::shadow;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::access::check_signature;
use crate::catalog::{
    CatalogContext, CheckError, Dependents, await_layout, plan_table, schemas_of,
};
use crate::jobs::authority::Authority;
use crate::jobs::copy::{Clean, CopyRows, REJECTIONS_SHOWN};
use crate::replica::{Replica, failed};

/// Sees every transaction that was prepared before the scan and commits. Unlike a snapshot or a
/// linearizable scan, it does not need an instant at which no key in the range is locked.
const COMMITTED: ReadAt = ReadAt::Stale(Duration::ZERO);

/// How long a job waits for the shards to install the catalog before it reports those that lag.
const DISTRIBUTION_WAIT: Duration = Duration::from_secs(10);

/// The bounds of the number of keys between two checkpoints. For rows, the number doubles as long
/// as they take less than [`CHUNK_TIME`], so that a slow migration function still shows progress.
const CHUNK_KEYS_MIN: usize = 128;
const CHUNK_KEYS_MAX: usize = 4096;
const CHUNK_TIME: Duration = Duration::from_secs(3);

/// A pass over the changed rows that is this short leaves few enough of them to pause writes.
const CAUGHT_UP: Duration = Duration::from_millis(100);

/// How long writes pause for the last changed rows, and how long they resume if that is not enough.
/// To slow down writers that outpace the job, further attempts first halve the second time and then
/// double the first, each [`DOUBLINGS`] times.
const PAUSE: Duration = Duration::from_secs(1);
const DOUBLINGS: u32 = 3;

/// The time by which requests to slow or unavailable shards may extend a pause.
const PAUSE_GRACE: Duration = Duration::from_secs(4);

/// The interval at which a job that is copying rows checks that it may continue.
const CANCEL_POLL: Duration = Duration::from_millis(250);

struct Runner<'a> {
    context: &'a CatalogContext,
    /// The replica of shard 0.
    replica: &'a Replica,
    /// A client with the node's own key.
    client: &'a Client,
    job: Job,
    /// The catalog's descriptors of those of the job's tables that have one.
    descriptors: Vec<Descriptor>,
    /// The number of pauses that were too short.
    attempts: u32,
    chunk_rows: usize,
}

/// Runs a job until it has finished.
///
/// # Errors
/// Fails if the job's record is unavailable. The job must then be run again.
pub async fn run(context: &CatalogContext, replica: &Replica, job: Job) -> Result<Job, Error> {
    let client = &(context.connect)().await?;
    let descriptors = vec![];
    let chunk_rows = CHUNK_KEYS_MIN;
    Runner { context, replica, client, job, descriptors, attempts: 0, chunk_rows }.run().await
}

impl Runner<'_> {
    async fn run(mut self) -> Result<Job, Error> {
        let mut backoff = Backoff::new(Duration::from_millis(10), PAUSE);
        self.load().await?;
        while self.job.is_running() {
            let Err(error) = self.run_phase().await else { continue };
            let revision = self.job.revision;
            self.load().await?;
            // The job was canceled, or a step whose outcome was unknown has committed.
            if self.job.revision != revision {
                continue;
            }
            let mut job = self.job.clone();
            if job.is_undecided() && is_permanent(&error) {
                job.failure = Some(JobFailure::Rejected(error.to_string()));
                self.store(job, vec![]).await?;
            } else if job.is_undecided() && job.phase == JobPhase::Draining {
                self.resume_writes().await?;
            } else {
                job.error = Some(error.to_string());
                if job != self.job {
                    self.store(job, vec![]).await?;
                }
                sleep(backoff.pause()).await;
            }
        }
        Ok(self.job)
    }

    /// Reads the job and its descriptors, as of the same entry.
    async fn load(&mut self) -> Result<(), Error> {
        self.replica.ready(Consistency::Linearizable).await.map_err(ErrorReply::from)?;
        let id = self.job.id;
        let read = self.replica.reader.fetch(move |view, _| {
            let Some(job) = Job::all(view)?.into_iter().find(|job| job.id == id) else {
                return Ok(None);
            };
            let mut tables = vec![];
            for name in &job.spec.tables {
                tables.extend(Catalog::table(view, name)?.map(|table| (name.clone(), table)));
            }
            Ok(Some((job, tables)))
        });
        let (job, tables) = read.await.map_err(failed)?.ok_or(Refusal::BadJob)?;

        self.job = job;
        self.descriptors.clear();
        for (name, table) in tables {
            self.descriptors.push(Descriptor::decode(&name, table.as_bytes())?);
        }
        Ok(())
    }

    fn run_phase(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        match self.job.phase {
            phase if phase < JobPhase::Switching && self.job.failure.is_some() => {
                self.enter(JobPhase::Cleaning, TableState::Cleaning).boxed()
            }
            JobPhase::Planning => self.plan().boxed(),
            JobPhase::Copying => self.copy_unless_stopped().boxed(),
            JobPhase::Draining => self.drain().boxed(),
            JobPhase::Switching => self.switch().boxed(),
            JobPhase::Cleaning | JobPhase::Finished => self.clean().boxed(),
        }
    }

    async fn plan(&mut self) -> Result<(), Error> {
        // Every shard must have the component before it runs a migration function. An unavailable
        // shard also stops the job here, where it can be canceled and does not pause writes.
        self.distribute().await?;
        let live = self.descriptors.iter().filter(|table| table.is_live());
        let next = match &self.job.spec.task {
            JobTask::DropTable => live.map(|table| table.entering(TableState::Dropping)).collect(),
            JobTask::DropIndex(index) => live.map(|table| table.without_index(index)).collect(),
            JobTask::CleanUp => vec![],
            JobTask::Deploy { .. } => {
                let targets = self.check().await?;
                let mut copying = vec![];
                for target in &targets {
                    if let Some(table) = self.descriptor(&target.name)
                        && table.needs_copy(target)
                    {
                        copying.push(table.copying_to(target.clone()));
                    }
                }
                if !copying.is_empty() {
                    return self.advance(JobPhase::Copying, copying).await;
                }
                targets
            }
        };
        self.commit(next).await
    }

    /// Checks that the deployment is still possible and allowed. Returns the tables' next schemas.
    async fn check(&self) -> Result<Vec<Descriptor>, Error> {
        let JobTask::Deploy { alias, component, canary, allow } = &self.job.spec.task else {
            return Ok(vec![]);
        };
        let grant = self.authorize().await?.grant();
        check_signature(&self.context.access, alias, *component).await?;

        let manifest = self.manifest().await?;
        let mut dependents =
            Dependents::of(self.context, self.replica, &grant, alias, *allow).await?;
        let mut targets = vec![];
        for schema in schemas_of(&manifest)? {
            let name = &schema.name;
            let plan = plan_table(self.replica, &schema).await;
            if !self.job.spec.tables.contains(name) {
                // The job has no claim on this table, so another job may have changed it.
                match plan {
                    Ok(plan) if plan.target.is_none() => continue,
                    Err(CheckError::Failed(error @ ErrorReply::Failed { .. })) => {
                        return Err(error.into());
                    }
                    _ => return Err(rejection(format!("table {name} has changed; deploy again"))),
                }
            }
            let plan = plan?;
            if !self.descriptor(name).is_some_and(Descriptor::is_live) {
                self.check_empty(name).await?;
            }
            dependents.check_table(&plan, *canary).await?;
            targets.extend(plan.target);
        }
        dependents.check_timers(&manifest.functions).await?;
        dependents.finish()?;
        Ok(targets)
    }

    async fn authorize(&self) -> Result<Authority, Error> {
        Ok(Authority::of(&self.context.access, &self.job, &self.descriptors).await?)
    }

    /// Commits the job with the tables' new schemas, if it is still authorized.
    async fn commit(&mut self, next: Vec<Descriptor>) -> Result<(), Error> {
        let _authority = self.authorize().await?;
        self.advance(JobPhase::Switching, next).await
    }

    /// Keeps a new table from adopting keys that were written for another schema.
    async fn check_empty(&self, table: &str) -> Result<(), Error> {
        let before_schema = layout::prefix(table, "")..layout::prefix(table, "schema/");
        if self.up_to_last_key(before_schema.into()).await?.is_none() {
            return Ok(());
        }
        Err(rejection(format!(
            "cannot create table {table}: an unfinished import has left keys; complete the import, \
             or run `aspen delete --prefix @table/{table}/ --force`"
        )))
    }

    /// Copies rows until the job can drain, is canceled, or loses its authority.
    async fn copy_unless_stopped(&mut self) -> Result<(), Error> {
        let stopped =
            await_stop(self.context, self.replica, self.job.clone(), self.descriptors.clone());
        tokio::select! {
            biased;
            error = stopped => Err(error),
            copied = self.copy().boxed() => copied,
        }
    }

    /// Copies every row, and then the rows that have changed, until few of them remain.
    async fn copy(&mut self) -> Result<(), Error> {
        if !is_injected(Bug::EarlyBackfill) {
            self.distribute().await?;
        }
        if self.attempts > 0 {
            let until = Instant::now() + PAUSE / (1 << (self.attempts - 1).min(DOUBLINGS));
            while Instant::now() < until {
                let next = Instant::now() + CAUGHT_UP;
                self.pass(MARKERS, Some(until)).await?;
                sleep_until(next).await;
            }
            return self.enter(JobPhase::Draining, TableState::Draining).await;
        }
        self.pass(ROWS, None).await?;
        self.distribute().await?;
        self.check().await?;
        self.check_copies().await?;
        let mut previous = usize::MAX;
        loop {
            let started = Instant::now();
            let rows = self.pass(MARKERS, None).await?;
            if started.elapsed() < CAUGHT_UP || rows >= previous - previous / 8 {
                return self.enter(JobPhase::Draining, TableState::Draining).await;
            }
            previous = rows;
        }
    }

    /// Fails if a forced write has replaced a shard's descriptor. That shard may then not have
    /// marked the rows that changed.
    async fn check_copies(&self) -> Result<(), Error> {
        for table in self.descriptors.iter().filter(|table| table.target.is_some()) {
            if let Some(shard) = self.corrupt_copy(table).await? {
                let name = &table.name;
                return Err(rejection(format!(
                    "{shard} had a corrupt schema of {name}; deploy again"
                )));
            }
        }
        Ok(())
    }

    /// Returns a shard whose copy of an installed descriptor has been replaced by a forced write.
    async fn corrupt_copy(&self, table: &Descriptor) -> Result<Option<ShardId>, Error> {
        let shards: Vec<_> = self.client.router().all().collect();
        let keys = shards.iter().map(|shard| descriptor_key(&table.name, *shard));
        let keys = keys.collect::<Result<Vec<_>, _>>().map_err(rejection)?;
        let copies = self.client.get_many(keys, ReadAt::Latest).await?.records;
        let expected = table.encode();
        for (shard, copy) in shards.into_iter().zip(copies) {
            if copy.is_none_or(|copy| copy.value.as_bytes() != expected) {
                return Ok(Some(shard));
            }
        }
        Ok(None)
    }

    /// Copies the last changed rows while writes are paused, and commits the job.
    async fn drain(&mut self) -> Result<(), Error> {
        let pause = PAUSE * (1 << self.attempts.saturating_sub(DOUBLINGS).min(DOUBLINGS));
        let drained = async {
            self.distribute().await?;
            let deadline = Instant::now() + pause;
            while !is_injected(Bug::UndrainedSwitch)
                && self.pass(MARKERS, Some(deadline)).await? > 0
            {
                if Instant::now() >= deadline {
                    return Ok(false);
                }
            }
            Ok::<_, Error>(true)
        };
        // An unavailable shard must not keep the others paused.
        if !timeout(pause + PAUSE_GRACE, drained).await.unwrap_or(Ok(false))? {
            return self.resume_writes().await;
        }
        let mut next = vec![];
        for schema in schemas_of(&self.manifest().await?)? {
            match self.descriptor(&schema.name) {
                Some(table) if table.target.is_some() => {
                    next.push(table.entering(TableState::Switching));
                }
                // The job also makes the changes that need no copy.
                _ if self.job.spec.tables.contains(&schema.name) => {
                    next.extend(plan_table(self.replica, &schema).await?.target);
                }
                _ => {}
            }
        }
        self.commit(next).await
    }

    async fn resume_writes(&mut self) -> Result<(), Error> {
        self.attempts += 1;
        self.enter(JobPhase::Copying, TableState::Copying).await
    }

    /// Activates the component once every shard has the new schema, and resumes writes.
    async fn switch(&mut self) -> Result<(), Error> {
        self.distribute().await?;
        if self.job.pending.is_some() {
            // The next round of this phase waits until every shard has the alias.
            let job = Job { error: None, ..self.job.clone() };
            return self.propose(JobStep { job, tables: vec![], activates: true }).await;
        }
        self.enter(JobPhase::Cleaning, TableState::Cleaning).await
    }

    /// Removes what the change has made obsolete or, after a failure, what it has built.
    async fn clean(&mut self) -> Result<(), Error> {
        self.distribute().await?;
        let mut next = vec![];
        for table in self.descriptors.clone() {
            // The job cannot be canceled now. A new version of the catalog replaces the copy.
            if self.corrupt_copy(&table).await?.is_some() {
                return self.advance(JobPhase::Cleaning, vec![table]).await;
            }
            next.push(table.entering(match table.state {
                TableState::Cleaning => TableState::Ready,
                TableState::Dropping => TableState::Dropped,
                _ => continue,
            }));
            // These scans wait for the transactions that were prepared under an earlier descriptor,
            // which may still add index entries on other shards.
            self.scan(part(&table, ROWS)).await?.try_next().await?;
            self.delete(&table, part(&table, SHADOWS)).await?;
            for range in shadow::obsolete(&table) {
                self.delete(&table, range.into()).await?;
            }
        }
        if !next.is_empty() {
            return self.advance(JobPhase::Cleaning, next).await;
        }

        // Every shard keeps the descriptor of a dropped table, so the catalog need not.
        let dropped = self.descriptors.iter().filter(|table| table.state == TableState::Dropped);
        let tables = dropped.map(|table| (table.name.clone(), None)).collect();
        let job = Job { phase: JobPhase::Finished, error: None, ..self.job.clone() };
        self.propose(JobStep { job, tables, activates: false }).await
    }

    async fn delete(&mut self, table: &Descriptor, range: KeyRange) -> Result<(), Error> {
        let work = Clean { table, payer: Payer { owner: self.job.owner, is_urgent: false } };
        let mut scan = self.scan(range).await?;
        while let Some(keys) = next_chunk(&mut scan, CHUNK_KEYS_MAX).await? {
            let rejected =
                self.client.tables().rewrite(&table.name, &work, tasks(&keys)).await?.pop();
            if let Some((_, error)) = rejected {
                return Err(error.into());
            }
            self.job.deleted = self.job.deleted.saturating_add(keys.len() as u64);
            self.advance(self.job.phase, vec![]).await?;
        }
        Ok(())
    }

    /// Copies the rows after the cursor, or the rows that have a marker. Returns their number.
    async fn pass(&mut self, keys: &str, deadline: Option<Instant>) -> Result<usize, Error> {
        let schemas = schemas_of(&self.manifest().await?)?;
        let component = self.component()?;
        let removes_markers = keys == MARKERS;
        let payer =
            Payer { owner: self.job.owner, is_urgent: self.job.phase == JobPhase::Draining };
        let mut count = 0;
        for table in &self.descriptors.clone() {
            let schema = schemas.iter().find(|schema| schema.name == table.name);
            let Some((target, schema)) = table.target.as_deref().zip(schema) else { continue };
            let mut range = part(table, keys);
            if let Some(cursor) = self.job.cursor.as_ref().filter(|_| !removes_markers) {
                range.start = KeyRange::all().after(cursor).start.max(range.start);
            }
            let Some(range) = self.up_to_last_key(range).await? else { continue };
            let mut scan = self.scan(range).await?;
            while let Some(chunk) = next_chunk(&mut scan, self.chunk_rows).await? {
                let started = Instant::now();
                let scope = &self.migration_scope().await?;
                let work = CopyRows {
                    table,
                    target,
                    component,
                    schema,
                    scope,
                    removes_markers,
                    deadline,
                    payer,
                };
                let rows: Vec<_> =
                    chunk.iter().map(|it| layout::sibling(&table.name, ROWS, it)).collect();
                let rejections =
                    self.client.tables().rewrite(&table.name, &work, tasks(&rows)).await;
                let rejections = rejections.map_err(over_quota)?;
                if !rejections.is_empty() && is_injected(Bug::UnvalidatedSwitch) {
                    return Ok(0);
                } else if !rejections.is_empty() {
                    return Err(self.rejected(&work, &rows, rejections).await?);
                }
                if rows.len() == self.chunk_rows && started.elapsed() < CHUNK_TIME {
                    self.chunk_rows = (2 * rows.len()).min(CHUNK_KEYS_MAX);
                }
                count += rows.len();
                self.job.rows = self.job.rows.saturating_add(rows.len() as u64);
                if !removes_markers {
                    self.job.cursor = rows.last().map(Key::new).transpose().map_err(rejection)?;
                }
                match deadline {
                    None => self.advance(self.job.phase, vec![]).await?,
                    Some(deadline) if deadline <= Instant::now() => return Ok(count),
                    Some(_) => {}
                }
            }
        }
        Ok(count)
    }

    /// Returns the limits of a call of the job's alias, under which its migration function runs.
    async fn migration_scope(&self) -> Result<CallScope, Error> {
        let keys = self.authorize().await?.scope.map(|scope| scope.read);
        let name = self.job.spec.alias().cloned().ok_or(Refusal::BadJob)?;
        let alias = self.replica.reader.fetch(move |view, _| view.components().alias(&name));
        let fuel_limit = alias.await.map_err(failed)?.and_then(|alias| alias.fuel_limit);
        Ok(CallScope { keys, fuel_limit, ..CallScope::default() })
    }

    /// Ends a range at its last key, so that appended rows cannot prolong a pass. Returns `None` if
    /// the range has no keys.
    async fn up_to_last_key(&self, range: KeyRange) -> Result<Option<KeyRange>, Error> {
        if range.is_empty() {
            return Ok(None);
        }
        let options = ScanOptions::default().at(COMMITTED).keys_only(true).reverse(true).limit(1);
        let last = self.client.scan_all(range.clone(), options).await?.pop();
        Ok(last.map(|last| range.up_to(&last.key, false)))
    }

    /// Returns the error that names rejected rows.
    async fn rejected(
        &self,
        CopyRows { table, target, .. }: &CopyRows<'_>,
        keys: &[Vec<u8>],
        mut rejections: Rejections,
    ) -> Result<Error, Error> {
        let name = &table.name;
        let mut message = if table.version == target.version {
            format!("cannot build the new indexes of {name}; fix these rows")
        } else {
            format!("cannot migrate {name}; fix these rows or the migration function")
        };
        message += ", and deploy again (nothing has changed; later rows were not checked):";
        rejections.sort_by_key(|(position, _)| *position);
        for (position, error) in rejections.iter().take(REJECTIONS_SHOWN) {
            let stored = self.client.get(&keys[*position]).await?;
            let row = stored.and_then(|it| Row::decode(table, it.value.as_bytes()).ok());
            let row = row.map_or(escape(&keys[*position]), |row| row.describe(&table.key));
            message += &format!("\n  row {row}: {error}");
        }
        Ok(rejection(message))
    }

    async fn scan(&self, range: KeyRange) -> Result<Scan, Error> {
        self.client.scan(range, ScanOptions::default().at(COMMITTED).keys_only(true)).await
    }

    fn component(&self) -> Result<ComponentHash, Error> {
        Ok(self.job.pending.as_ref().ok_or(Refusal::BadJob)?.component)
    }

    async fn manifest(&self) -> Result<Manifest, Error> {
        Ok(self.context.manifest(self.replica, self.component()?).await?)
    }

    fn descriptor(&self, name: &str) -> Option<&Descriptor> {
        self.descriptors.iter().find(|table| table.name == name)
    }

    /// Waits until every shard has installed the catalog, and so the job's last step.
    async fn distribute(&self) -> Result<(), Error> {
        let until = Instant::now() + DISTRIBUTION_WAIT;
        while let Some(lagging) = await_layout(&self.context.node, self.replica).await.first() {
            if Instant::now() >= until {
                let message = format!("waiting for {} to install the catalog", lagging.shard);
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
        }
        // A call writes a replicated table under the descriptor of its own shard, and may not have
        // locked the row yet. This scan waits for the calls that saw an earlier descriptor.
        for table in self.descriptors.iter().filter(|table| table.replicated) {
            self.up_to_last_key(part(table, COPIES)).boxed().await?;
        }
        Ok(())
    }

    /// Enters a phase, and moves the tables that are changing to `state`.
    async fn enter(&mut self, phase: JobPhase, state: TableState) -> Result<(), Error> {
        let changing =
            self.descriptors.iter().filter(|it| it.is_live() && it.state != TableState::Ready);
        let next = changing.map(|table| table.entering(state)).collect();
        self.advance(phase, next).await
    }

    async fn advance(&mut self, phase: JobPhase, next: Vec<Descriptor>) -> Result<(), Error> {
        let is_outpaced = self.attempts > 2 * DOUBLINGS && phase < JobPhase::Switching;
        let error = is_outpaced.then(|| "rows change faster than they are copied".into());
        self.store(Job { phase, error, ..self.job.clone() }, next).await
    }

    /// Stores the job and descriptors in one entry, unless the job has changed.
    async fn store(&mut self, job: Job, next: Vec<Descriptor>) -> Result<(), Error> {
        let mut tables = vec![];
        for table in next {
            let descriptor = Value::new(table.encode()).map_err(rejection)?;
            tables.push((table.name, Some(descriptor)));
        }
        self.propose(JobStep { job, tables, activates: false }).await
    }

    /// Commits a step. It goes through the client, so that its time follows that of the copied
    /// rows.
    async fn propose(&mut self, step: JobStep) -> Result<(), Error> {
        let revision = step.job.revision + 1;
        let outcome =
            self.client.must_propose(Job::SHARD, &Command::AdvanceJob(step.into())).await?;
        if let Outcome::CatalogChanged { .. } = outcome {
            let before = self.job.clone();
            self.load().await?;
            if self.job.revision == revision {
                return Ok(());
            }
            self.job = before;
        }
        // The job was canceled, or another leader has taken a step.
        Err(Error::new(ErrorKind::Conflict, "the job has changed"))
    }
}

/// Returns once a job that is copying rows must stop, with the reason.
async fn await_stop(
    context: &CatalogContext,
    replica: &Replica,
    job: Job,
    tables: Vec<Descriptor>,
) -> Error {
    loop {
        sleep(CANCEL_POLL).await;
        let jobs = replica.reader.fetch(|view, _| Job::all(view)).await.unwrap_or_default();
        if jobs.iter().any(|other| other.id == job.id && other.failure.is_some()) {
            return Error::new(ErrorKind::Conflict, "the job was canceled");
        }
        if let Err(CheckError::Refused(refusal)) =
            Authority::of(&context.access, &job, &tables).await
        {
            return refusal.into();
        }
    }
}

/// Returns true if an error will recur, so that a job which has not committed must be undone.
fn is_permanent(error: &Error) -> bool {
    use ErrorKind::{FailedPrecondition, InvalidArgument, NotFound};
    matches!(error.kind(), FailedPrecondition | InvalidArgument | NotFound)
        || matches!(error.reply(), Some(ErrorReply::Unsigned { .. }))
        || matches!(
            error.refusal(),
            Some(Refusal::CatalogFull | Refusal::OverShare { resource: Resource::CatalogBytes })
        )
}

/// Returns an error that makes the job fail.
fn rejection(reason: impl ToString) -> Error {
    Error::new(ErrorKind::FailedPrecondition, reason.to_string())
}

fn part(table: &Descriptor, part: &str) -> KeyRange {
    KeyRange::prefix(layout::prefix(&table.name, part))
}

async fn next_chunk(scan: &mut Scan, limit: usize) -> Result<Option<Vec<Vec<u8>>>, Error> {
    let keys = scan.take(limit).map_ok(|item| item.key.as_bytes().to_vec());
    Ok(Some(keys.try_collect::<Vec<_>>().await?).filter(|keys| !keys.is_empty()))
}

fn tasks(keys: &[Vec<u8>]) -> Vec<Task> {
    keys.iter().cloned().enumerate().map(|(position, key)| Task { position, key }).collect()
}

/// Makes an exceeded quota fail the job. Waiting would keep the table's own writes over the quota.
fn over_quota(error: Error) -> Error {
    let Some(Refusal::OverQuota { prefix, .. }) = error.refusal() else { return error };
    let needed = if is_table_key(prefix.begin()) {
        "a second copy of the rows and the new indexes"
    } else {
        "the rows in their new size"
    };
    rejection(format!(
        "{error}; a schema change needs space for {needed}: raise the quota with `aspen auth \
         quota '{prefix}'`, and deploy again (nothing has changed)"
    ))
}
