//! [`Job`]: a schema change that the cluster carries out in the background.
//!
//! ```text
//! planning -> copying <-> draining -> switching -> cleaning -> finished
//!     |          |           |                        ^
//!     +----------+-----------+-- failed or canceled --+
//! ```
//!
//! A job is an internal record on shard 0, so it survives leader changes and is part of backups.
//! Entering `switching` commits it; a job that copies no rows goes there from `planning`. Out of
//! scope: changing the record (`apply/jobs.rs`) and doing the work
//! (`docs/design/schema-changes.md`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::ids::{Caller, ComponentHash, Name, Owner, Revision, ShardId, Timestamp};
use crate::key::{Key, KeyRange, Kind, Pattern, Value};
use crate::limits::{JOB_FAILURE_REPORTED_MS, JOB_TABLES_MAX, NAME_BYTES_MAX};
use crate::placement::{shard_tag, tag_hash};
use crate::state::internal::{Internal, usage_key};
use crate::transaction::{Transact, WriteOp};
use crate::view::{AliasTarget, HostError, View};

/// A schema change and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The job's number, starting at 1.
    pub id: u64,
    pub spec: JobSpec,
    /// The principal whose share the job counts against.
    pub owner: Owner,
    /// The client that submitted the job.
    pub caller: Caller,
    /// That client's principal, if it had one. The job commits only while it is authorized.
    pub principal: Option<Name>,
    /// The component that the job deploys, until it is active or the job is undone. Every shard
    /// stores it, but no alias refers to it.
    pub pending: Option<AliasTarget>,
    /// The number of changes to this record. It fences former leaders.
    pub revision: u64,
    pub phase: JobPhase,
    /// The reason why the change is being, or has been, undone.
    pub failure: Option<JobFailure>,
    /// The error that the job is retrying.
    pub error: Option<String>,
    /// The number of rows copied. A row counts again if it is written meanwhile.
    pub rows: u64,
    /// The number of obsolete keys deleted.
    pub deleted: u64,
    /// The last row that the first pass has copied.
    pub cursor: Option<Key>,
    /// The entry time at which the job started.
    pub started: Timestamp,
    /// The entry time of the last progress.
    pub updated: Timestamp,
}

/// The work of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    pub task: JobTask,
    /// The tables that the job may change, sorted by name. No other job changes them meanwhile.
    pub tables: Vec<String>,
}

/// The kind of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobTask {
    /// Registers the tables of a component, and then activates it.
    Deploy {
        alias: Name,
        component: ComponentHash,
        /// The percentage of key tags, if the component becomes the alias's canary.
        canary: Option<u8>,
        allow: Allow,
    },
    DropTable,
    /// Drops the index with this name.
    DropIndex(String),
    /// Finishes the work of a job that quorum-loss recovery has lost.
    CleanUp,
}

/// The harmful effects that the deployer has confirmed. By default, each prevents the deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allow {
    /// Other aliases cannot use a migrated table until they are deployed again. This implies
    /// `signatures`.
    pub breaking: bool,
    /// Functions are removed, or change their signatures.
    pub signatures: bool,
    /// A migration discards the values of fields.
    pub data_loss: bool,
    /// Pending timers fail when they are due. They are kept, and can be retried.
    pub failing_timers: bool,
}

/// The stage that a job has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobPhase {
    /// Nothing has changed yet.
    Planning,
    /// Rows are converted and validated, while the current version serves.
    Copying,
    /// Writes are paused while the last changed rows are copied.
    Draining,
    /// The change is committed. The shards receive the new schema and component.
    Switching,
    /// Obsolete keys are deleted, while calls continue.
    Cleaning,
    Finished,
}

/// The reason why a job did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobFailure {
    Canceled,
    /// The change is impossible. The message names the offending rows, if there are any.
    Rejected(String),
}

/// A job's next state, and the changes of the catalog that commit with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStep {
    /// The next state, with the revision that it replaces.
    pub job: Job,
    /// The next descriptors of the job's tables, as JSON. `None` removes a dropped table.
    pub tables: Vec<(String, Option<Value>)>,
    /// True if the step assigns the pending component to its alias.
    pub activates: bool,
}

/// A job's transaction on the keys of a table, on one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWrite {
    pub transact: Transact,
    /// False for the steps that must succeed, such as those that free space.
    pub checks_quotas: bool,
    pub payer: Payer,
    /// The size of the values that the step deletes, which the payer is charged for.
    pub deleted_bytes: u64,
}

/// The principal whose budget pays for a step of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payer {
    pub owner: Owner,
    /// True if the step does not wait for the budget, and may overdraw it. A job must always be
    /// able to end a pause of writes.
    pub is_urgent: bool,
}

impl Job {
    /// The shard that stores all jobs. Its leader runs them.
    pub const SHARD: ShardId = ShardId::new(0);

    /// Returns a job that has done nothing yet. It has no principal and no pending component.
    pub fn new(id: u64, spec: JobSpec, owner: Owner, caller: Caller, now: Timestamp) -> Job {
        Job {
            id,
            spec,
            owner,
            caller,
            principal: None,
            pending: None,
            revision: 0,
            phase: JobPhase::Planning,
            failure: None,
            error: None,
            rows: 0,
            deleted: 0,
            cursor: None,
            started: now,
            updated: now,
        }
    }

    /// Returns the running jobs and the most recent others, oldest first.
    pub fn all(view: &dyn View) -> Result<Vec<Job>, HostError> {
        let mut values = vec![];
        if Job::last_change(view)?.is_some() {
            view.scan(&KeyRange::internal(Kind::Job, &[]), false, &mut |_, record| {
                values.push(record.value);
                true
            })?;
        }
        let corrupt = |error| HostError::new("reading a job", error);
        values.iter().map(|it| decode(&Internal::of(it)?.payload).map_err(corrupt)).collect()
    }

    /// Returns a revision that changes with every job, or `None` if there are no jobs.
    pub fn last_change(view: &dyn View) -> Result<Option<Revision>, HostError> {
        Ok(view.get(&usage_key(Kind::Job, None))?.map(|record| record.mod_revision))
    }

    /// Returns the recent failures that were neither canceled nor followed by another job on the
    /// same tables or alias.
    pub fn unresolved(all: &[Job], now: Timestamp) -> impl Iterator<Item = &Job> {
        all.iter().filter(move |job| {
            matches!(job.failure, Some(JobFailure::Rejected(_)))
                && now.since(job.updated) < JOB_FAILURE_REPORTED_MS
                && !all.iter().any(|later| later.id > job.id && later.spec.overlaps(&job.spec))
        })
    }

    /// Returns the job that keeps an alias, or the declarations of tables, from changing. A job
    /// that only has to clean up does not.
    pub fn blocking<'a>(
        all: &'a [Job],
        alias: Option<&Name>,
        tables: &[String],
    ) -> Option<&'a Job> {
        all.iter().find(|job| job.phase < JobPhase::Cleaning && job.spec.concerns(alias, tables))
    }

    /// Returns the running job that keeps another job from starting.
    pub fn overlapping<'a>(all: &'a [Job], spec: &JobSpec) -> Option<&'a Job> {
        all.iter().find(|job| job.is_running() && job.spec.overlaps(spec))
    }

    /// True until the job is committed, canceled or has failed.
    pub fn is_undecided(&self) -> bool {
        self.phase < JobPhase::Switching && self.failure.is_none()
    }

    /// True while writes to the job's tables may be paused.
    pub fn pauses_writes(&self) -> bool {
        matches!(self.phase, JobPhase::Draining | JobPhase::Switching)
    }

    pub fn is_running(&self) -> bool {
        self.phase != JobPhase::Finished
    }

    /// Returns the phase in lowercase, or `undoing`, `succeeded`, `failed` or `canceled`.
    pub fn state(&self) -> &'static str {
        match (self.phase, &self.failure) {
            (JobPhase::Finished, None) => "succeeded",
            (JobPhase::Finished, Some(JobFailure::Canceled)) => "canceled",
            (JobPhase::Finished, Some(JobFailure::Rejected(_))) => "failed",
            (_, Some(_)) => "undoing",
            (JobPhase::Planning, None) => "planning",
            (JobPhase::Copying, None) => "copying",
            (JobPhase::Draining, None) => "draining",
            (JobPhase::Switching, None) => "switching",
            (JobPhase::Cleaning, None) => "cleaning",
        }
    }

    /// Returns the reason for the failure, or the error that is being retried.
    pub fn message(&self) -> Option<&str> {
        match &self.failure {
            Some(JobFailure::Rejected(reason)) => Some(reason),
            _ => self.error.as_deref(),
        }
    }

    pub(crate) fn key(&self) -> Key {
        let tag_hash = tag_hash(shard_tag(Self::SHARD).as_bytes());
        Key::internal(Kind::Job, &self.id.to_be_bytes(), tag_hash).expect("the body is short")
    }

    /// Returns the key and the value of the job's record.
    pub fn to_record(&self) -> (Key, Value) {
        (self.key(), Internal::new(self.owner, None, encode(self)).to_value())
    }

    pub(crate) fn to_write(&self) -> WriteOp {
        let (key, value) = self.to_record();
        WriteOp::set(key, value)
    }
}

impl JobSpec {
    /// Returns the alias that the job deploys.
    pub fn alias(&self) -> Option<&Name> {
        if let JobTask::Deploy { alias, .. } = &self.task { Some(alias) } else { None }
    }

    /// Returns true if two jobs share a table or an alias, so that they cannot run together.
    pub fn overlaps(&self, other: &JobSpec) -> bool {
        self.concerns(other.alias(), &other.tables)
    }

    fn concerns(&self, alias: Option<&Name>, tables: &[String]) -> bool {
        self.tables.iter().any(|table| tables.contains(table))
            || alias.is_some_and(|alias| Some(alias) == self.alias())
    }

    /// Returns the keys that the job reads and writes.
    pub fn keys(&self) -> Vec<Pattern> {
        if !self.is_valid() {
            return vec![Pattern::all()];
        }
        self.tables.iter().map(|table| Pattern::of_table(table)).collect()
    }

    /// Returns true if the names are sorted identifiers within the limits.
    pub fn is_valid(&self) -> bool {
        (1..=JOB_TABLES_MAX).contains(&self.tables.len())
            && self.tables.iter().all(|table| is_identifier(table))
            && self.tables.is_sorted_by(|a, b| a < b)
            && match &self.task {
                JobTask::Deploy { .. } | JobTask::DropTable | JobTask::CleanUp => true,
                JobTask::DropIndex(index) => is_identifier(index),
            }
    }
}

/// Returns true if `name` may name a table or an index.
pub fn is_identifier(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

impl fmt::Display for JobSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tables = match &self.tables[..] {
            [first, second, rest @ ..] if rest.len() > 1 => {
                format!("{first}, {second} and {} others", rest.len())
            }
            all => all.join(", "),
        };
        match &self.task {
            JobTask::Deploy { alias, .. } => write!(f, "deploy {alias} with table {tables}"),
            JobTask::CleanUp => write!(f, "clean up table {tables}"),
            JobTask::DropTable => write!(f, "drop table {tables}"),
            JobTask::DropIndex(index) => write!(f, "drop index {index} of {tables}"),
        }
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job {} ({})", self.id, self.spec)
    }
}
