//! Runs a schema change job. The leader of shard 0 does this with its own client.
//!
//! Each phase first gives every shard the current descriptors, then does its work, and then stores
//! the next phase and descriptors in one entry. Guarantees that a job can be interrupted anywhere
//! and continued by another node, that no row or alias changes before the job commits, and that
//! each pause of writes is bounded. The design is in `docs/design/schema-changes.md`.

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, Name};
use aspen_core::key::{KeyRange, escape};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Job, JobFailure, JobPhase, JobSpec, JobStep, JobTask, Payer};
use aspen_core::transaction::TransactionBuilder;
use aspen_net::Backoff;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::layout::{self, COPIES, MARKERS, ROWS, SHADOWS};
use aspen_tables::row::Row;
use aspen_tables::{evolve, shadow};
use futures::future::{BoxFuture, join_all, try_join_all};
use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::catalog::{COMMITTED, PRIMARY, key_of};
use super::copy::{Clean, CopyRows, REJECTIONS_SHOWN};
use super::dependents::{Deployment, schemas};
use super::deploy::assign;
use super::rewrite::{Rejections, Task};
use crate::arguments::to_key;
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::options::{ReadAt, ScanOptions};
use crate::scan::Scan;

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

/// The interval at which a job that is copying rows checks whether it has been canceled.
const CANCEL_POLL: Duration = Duration::from_millis(250);

struct Runner<'a> {
    tables: Tables<'a>,
    job: Job,
    /// The authoritative descriptors of those of the job's tables that have one.
    descriptors: Vec<Descriptor>,
    manifest: Option<Manifest>,
    /// The number of pauses that were too short.
    attempts: u32,
    chunk_rows: usize,
}

impl<'a> Tables<'a> {
    /// Runs a job until it has finished. For use by nodes.
    ///
    /// # Errors
    /// Fails if the job's record is unavailable. The job must then be run again.
    #[doc(hidden)]
    pub fn run_job(self, job: Job) -> BoxFuture<'a, Result<Job, Error>> {
        Runner {
            tables: self,
            job,
            descriptors: vec![],
            manifest: None,
            attempts: 0,
            chunk_rows: CHUNK_KEYS_MIN,
        }
        .run()
        .boxed()
    }
}

impl Runner<'_> {
    async fn run(mut self) -> Result<Job, Error> {
        use ErrorKind::{FailedPrecondition, InvalidArgument, NotFound};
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
            let may_fail = job.phase < JobPhase::Switching && job.failure.is_none();
            if may_fail && matches!(error.kind(), FailedPrecondition | InvalidArgument | NotFound) {
                job.failure = Some(JobFailure::Rejected(error.to_string()));
                self.store(job, vec![]).await?;
            } else if may_fail && job.phase == JobPhase::Draining {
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

    async fn load(&mut self) -> Result<(), Error> {
        // The descriptors belong to the job if it is the same before and after reading them.
        loop {
            let job = self.tables.job(self.job.id).await?;
            self.descriptors.clear();
            for name in &job.spec.tables {
                match self.tables.stored(name, PRIMARY, ReadAt::Latest).await {
                    Ok(stored) => self.descriptors.extend(stored.table),
                    // Planning reports an invalid name or a corrupt descriptor.
                    Err(it)
                        if matches!(
                            it.kind(),
                            ErrorKind::FailedPrecondition | ErrorKind::InvalidArgument
                        ) => {}
                    Err(error) => return Err(error),
                }
            }
            self.job = self.tables.job(job.id).await?;
            if self.job == job {
                return Ok(());
            }
        }
    }

    fn run_phase(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        match self.job.phase {
            phase if phase < JobPhase::Switching && self.job.failure.is_some() => {
                self.enter(JobPhase::Cleaning, TableState::Cleaning).boxed()
            }
            JobPhase::Planning => self.plan().boxed(),
            JobPhase::Copying => self.copy_unless_canceled().boxed(),
            JobPhase::Draining => self.drain().boxed(),
            JobPhase::Switching => self.switch().boxed(),
            JobPhase::Cleaning | JobPhase::Finished => self.clean().boxed(),
        }
    }

    async fn plan(&mut self) -> Result<(), Error> {
        let live = self.descriptors.iter().filter(|table| table.is_live());
        let next = match &self.job.spec.task {
            JobTask::DropTable => live.map(|it| it.entering(TableState::Dropping)).collect(),
            JobTask::DropIndex(index) => live.map(|it| it.without_index(index)).collect(),
            JobTask::Deploy { .. } => {
                let targets = self.check().await?;
                let copying = |target: &Descriptor| {
                    let table = self.descriptor(&target.name).filter(|it| it.needs_copy(target))?;
                    Some(table.copying_to(target.clone()))
                };
                let copying: Vec<_> = targets.iter().filter_map(copying).collect();
                if !copying.is_empty() {
                    return self.advance(JobPhase::Copying, copying).await;
                }
                targets
            }
        };
        self.advance(JobPhase::Switching, next).await
    }

    /// Checks that the deployment is possible and allowed. Returns the tables' next schemas.
    async fn check(&mut self) -> Result<Vec<Descriptor>, Error> {
        let manifest = self.manifest().await?;
        let (deployment, component, staging) = deployment(&self.job.spec)?;
        let mut plans = vec![];
        // The errors must not reveal what the deployer may not read.
        for schema in schemas(&manifest)? {
            let name = &schema.name;
            let table = self.tables.stored(name, PRIMARY, ReadAt::Latest).await?.table;
            let plan = evolve::plan(table.as_ref(), &schema);
            if self.job.spec.tables.contains(name) {
                plans.push(plan?);
            } else if !plan.is_ok_and(|plan| plan.target.is_none()) {
                return Err(Error::precondition(format!("table {name} has changed; deploy again")));
            }
            if !table.is_some_and(|table| table.is_live()) {
                self.check_empty(name).await?;
            }
        }
        match self.tables.check_dependents(deployment, Some(&manifest), &plans).await {
            Err(it) if it.kind() == ErrorKind::FailedPrecondition && !self.job.owner.is_admin() => {
                return Err(Error::precondition(
                    "the change would break aliases or pending timers; `aspen upload --plan` names \
                     them to an administrator",
                ));
            }
            checked => checked?,
        }
        let targets: Vec<_> = plans.into_iter().filter_map(|plan| plan.target).collect();
        let functions = self.tables.client.functions();
        if deployment.canary.is_some() {
            functions.history(deployment.alias.as_str()).await?;
        }
        // This changes nothing, but fails unless every shard has the staged component.
        let probe = assign(&staging, component, None, Some(staging.clone()));
        if self.is_applied(&probe).await? || (targets.is_empty() && self.is_active().await?) {
            return Ok(targets);
        }
        Err(unstaged())
    }

    /// Keeps a new table from adopting keys that were written for another schema.
    async fn check_empty(&self, table: &str) -> Result<(), Error> {
        let before_schema = layout::prefix(table, "")..layout::prefix(table, "schema/");
        if self.up_to_last_key(before_schema.into()).await?.is_none() {
            return Ok(());
        }
        Err(Error::precondition(format!(
            "cannot create table {table}: an unfinished import has left keys; complete the import, \
             or run `aspen delete --prefix @table/{table}/ --force`"
        )))
    }

    async fn copy_unless_canceled(&mut self) -> Result<(), Error> {
        let tables = self.tables;
        let id = self.job.id;
        let canceled = async {
            while !tables.job(id).await.is_ok_and(|job| job.failure.is_some()) {
                sleep(CANCEL_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = canceled => Err(Error::new(ErrorKind::Conflict, "the job was canceled")),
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
        for schema in schemas(&self.manifest().await?)? {
            match self.descriptor(&schema.name) {
                Some(table) if table.target.is_some() => {
                    next.push(table.entering(TableState::Switching));
                }
                table if self.job.spec.tables.contains(&schema.name) => {
                    next.extend(evolve::plan(table, &schema)?.target);
                }
                _ => {}
            }
        }
        self.advance(JobPhase::Switching, next).await
    }

    async fn resume_writes(&mut self) -> Result<(), Error> {
        self.attempts += 1;
        self.enter(JobPhase::Copying, TableState::Copying).await
    }

    /// Activates the component once every shard has the new schema, and resumes writes.
    async fn switch(&mut self) -> Result<(), Error> {
        self.distribute().await?;
        if let Ok((Deployment { alias, canary, .. }, component, staging)) =
            deployment(&self.job.spec)
            && !self.is_applied(&assign(alias, component, canary, Some(staging))).await?
            && !self.is_active().await?
        {
            let reason = format!("the tables have their new schema, but {}", unstaged());
            self.job.failure = Some(JobFailure::Rejected(reason));
        }
        self.enter(JobPhase::Cleaning, TableState::Cleaning).await
    }

    /// Removes what the change has made obsolete or, after a failure, what it has built.
    async fn clean(&mut self) -> Result<(), Error> {
        self.distribute().await?;
        if let Some(staging) = self.job.spec.staging() {
            self.tables.client.functions().unchecked().remove_alias(staging.as_str()).await?;
        }
        let mut next = vec![];
        for table in self.descriptors.clone() {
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
        self.advance(JobPhase::Finished, vec![]).await
    }

    async fn delete(&mut self, table: &Descriptor, range: KeyRange) -> Result<(), Error> {
        let work = Clean { table, payer: Payer { owner: self.job.owner, is_urgent: false } };
        let mut scan = self.scan(range).await?;
        while let Some(keys) = next_chunk(&mut scan, CHUNK_KEYS_MAX).await? {
            let rejected = self.tables.rewrite(&table.name, &work, tasks(&keys)).await?.pop();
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
        let schemas = schemas(&self.manifest().await?)?;
        let (_, _, staging) = deployment(&self.job.spec)?;
        let alias = &staging;
        let removes_markers = keys == MARKERS;
        let payer =
            Payer { owner: self.job.owner, is_urgent: self.job.phase == JobPhase::Draining };
        let mut count = 0;
        for table in &self.descriptors.clone() {
            let schema = schemas.iter().find(|schema| schema.name == table.name);
            let Some((target, schema)) = table.target.as_deref().zip(schema) else { continue };
            let work = CopyRows { table, target, alias, schema, removes_markers, deadline, payer };
            let mut range = part(table, keys);
            if let Some(cursor) = self.job.cursor.as_ref().filter(|_| !removes_markers) {
                range.start = KeyRange::all().after(cursor).start.max(range.start);
            }
            let Some(range) = self.up_to_last_key(range).await? else { continue };
            let mut scan = self.scan(range).await?;
            while let Some(chunk) = next_chunk(&mut scan, self.chunk_rows).await? {
                let started = Instant::now();
                let rows: Vec<_> =
                    chunk.iter().map(|it| layout::sibling(&table.name, ROWS, it)).collect();
                let rejections = self.tables.rewrite(&table.name, &work, tasks(&rows)).await;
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
                    self.job.cursor = rows.last().map(to_key).transpose()?;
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

    /// Ends a range at its last key, so that appended rows cannot prolong a pass. Returns `None` if
    /// the range has no keys.
    async fn up_to_last_key(&self, range: KeyRange) -> Result<Option<KeyRange>, Error> {
        if range.is_empty() {
            return Ok(None);
        }
        let options = ScanOptions::default().at(COMMITTED).keys_only(true).reverse(true).limit(1);
        let last = self.tables.client.scan_all(range.clone(), options).await?.pop();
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
            let stored = self.tables.client.get(&keys[*position]).await?;
            let row = stored.and_then(|it| Row::decode(table, it.value.as_bytes()).ok());
            let row = row.map_or(escape(&keys[*position]), |row| row.describe(&table.key));
            message += &format!("\n  row {row}: {error}");
        }
        Ok(Error::precondition(message))
    }

    async fn scan(&self, range: KeyRange) -> Result<Scan, Error> {
        self.tables.client.scan(range, ScanOptions::default().at(COMMITTED).keys_only(true)).await
    }

    async fn manifest(&mut self) -> Result<Manifest, Error> {
        if self.manifest.is_none() {
            self.manifest = self.tables.manifest(deployment(&self.job.spec)?.1).await?;
        }
        self.manifest.clone().ok_or_else(unstaged)
    }

    /// Updates an alias on every shard. Returns false if a shard lacks the staged component.
    async fn is_applied(&self, command: &Command) -> Result<bool, Error> {
        let client = self.tables.client;
        let propose = |shard| async move {
            match client.must_propose(shard, command).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
                result => result.map(|_| true),
            }
        };
        Ok(!try_join_all(client.router().all().map(propose)).await?.contains(&false))
    }

    /// Returns true if an equal, concurrent deployment has activated the component. Its job has
    /// then also removed the staging alias.
    async fn is_active(&self) -> Result<bool, Error> {
        let (Deployment { alias, canary, .. }, component, _) = deployment(&self.job.spec)?;
        let all = self.tables.client.functions().list().await?;
        Ok(canary.is_none() && all.iter().any(|it| it.name == *alias && it.component == component))
    }

    fn descriptor(&self, name: &str) -> Option<&Descriptor> {
        self.descriptors.iter().find(|table| table.name == name)
    }

    async fn distribute(&self) -> Result<(), Error> {
        let all: Vec<_> = self.descriptors.iter().map(|it| self.tables.distribute(it)).collect();
        join_all(all).await.into_iter().collect::<Result<(), _>>()?;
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
        let mut transaction = TransactionBuilder::new();
        for table in &next {
            transaction = transaction.write(key_of(&table.name, PRIMARY)?, table.encode());
        }
        // Only a new table counts against a quota here: a schema's size is bounded.
        let checks_quotas = next.iter().any(|table| self.descriptor(&table.name).is_none());
        let transact =
            if next.is_empty() { Default::default() } else { transaction.build()?.into() };
        let step = JobStep {
            job: Some(job.clone()),
            transact,
            checks_quotas,
            payer: Payer { owner: job.owner, is_urgent: true },
            deleted_bytes: 0,
        };
        self.tables.commit_step(Job::SHARD, step).await.map_err(over_quota)?;
        self.job = Job { revision: job.revision + 1, ..job };
        self.descriptors.retain(|table| next.iter().all(|it| it.name != table.name));
        self.descriptors.extend(next);
        // One cursor covers all tables, because their keys have the order of their names.
        self.descriptors.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }
}

/// Returns the deployment that a job makes, with its component and staging alias.
fn deployment(spec: &JobSpec) -> Result<(Deployment<'_>, ComponentHash, Name), Error> {
    let JobTask::Deploy { ref alias, component, canary, allow } = spec.task else {
        return Err(Error::invalid("the job is not a deployment"));
    };
    Ok((Deployment { alias, canary, allow }, component, alias.staging(component.as_bytes())))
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

fn unstaged() -> Error {
    Error::precondition("the staged component has been removed; deploy it again")
}

/// Makes an exceeded quota fail the job. Waiting would keep the table's own writes over the quota.
fn over_quota(error: Error) -> Error {
    if !matches!(error.refusal(), Some(Refusal::OverQuota { .. })) {
        return error;
    }
    Error::precondition(format!(
        "{error}; a schema change needs space for a second copy of the rows and the new indexes"
    ))
}
