//! [`Job`]: a schema change that the cluster carries out in the background.
//!
//! ```text
//! planning -> copying <-> draining -> switching -> cleaning -> finished
//!     |          |           |                        ^
//!     +----------+-----------+-- failed or canceled --+
//! ```
//!
//! A job is an internal record on shard 0, so it survives leader changes and is part of backups.
//! Entering `switching` commits it. Out of scope: changing the record (`apply/jobs.rs`) and doing
//! the work (`docs/design/schema-changes.md`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::ids::{ComponentHash, Name, Owner, Revision, ShardId, Timestamp};
use crate::key::{Key, KeyRange, Kind, Pattern};
use crate::limits::{JOB_FAILURE_REPORTED_MS, JOB_TABLES_MAX, NAME_BYTES_MAX};
use crate::placement::{TABLE_PREFIX, shard_tag, tag_hash};
use crate::state::internal::{Internal, usage_key};
use crate::transaction::{Transact, WriteOp};
use crate::view::{HostError, View};

/// A schema change and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The job's number, starting at 1.
    pub id: u64,
    pub spec: JobSpec,
    /// The principal whose share the job counts against.
    pub owner: Owner,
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
    /// Registers the tables of a [staged](Name::staging) component, and then activates it.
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
}

/// The harmful effects that the deployer has confirmed. By default, each prevents the deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allow {
    /// Other aliases cannot use a migrated table until they are deployed again.
    pub breaking: bool,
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

/// One step of a job, on one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStep {
    /// The job's next state, with the revision that it replaces.
    pub job: Option<Job>,
    /// A transaction on the keys of tables, which commits together with the job.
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
    /// able to record its progress, and to end a pause of writes.
    pub is_urgent: bool,
}

impl Job {
    /// The shard that stores all jobs. Its leader runs them.
    pub const SHARD: ShardId = ShardId::new(0);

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

    pub(crate) fn to_write(&self) -> WriteOp {
        WriteOp::set(self.key(), Internal::new(self.owner, None, encode(self)).to_value())
    }
}

impl JobSpec {
    /// Returns the alias that the job deploys.
    pub fn alias(&self) -> Option<&Name> {
        if let JobTask::Deploy { alias, .. } = &self.task { Some(alias) } else { None }
    }

    /// Returns the alias that holds the job's component.
    pub fn staging(&self) -> Option<Name> {
        let JobTask::Deploy { alias, component, .. } = &self.task else { return None };
        Some(alias.staging(component.as_bytes()))
    }

    /// Returns true if two jobs share a table or an alias, so that they cannot run together.
    pub fn overlaps(&self, other: &JobSpec) -> bool {
        self.tables.iter().any(|table| other.tables.contains(table))
            || self.alias().is_some_and(|alias| Some(alias) == other.alias())
    }

    /// Returns the keys that the job reads and writes.
    pub fn keys(&self) -> Vec<Pattern> {
        if !self.is_valid() {
            return vec![Pattern::all()];
        }
        let keys = |table| Pattern::of_name(&format!("{TABLE_PREFIX}{table}/")).to_prefix();
        self.tables.iter().map(keys).collect()
    }

    /// Returns true if the names are sorted identifiers within the limits.
    pub fn is_valid(&self) -> bool {
        let is_name = |name: &String| {
            name.len() <= NAME_BYTES_MAX
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        (1..=JOB_TABLES_MAX).contains(&self.tables.len())
            && self.tables.iter().all(is_name)
            && self.tables.is_sorted_by(|a, b| a < b)
            && match &self.task {
                JobTask::Deploy { alias, .. } => !alias.is_staging(),
                JobTask::DropTable => true,
                JobTask::DropIndex(index) => is_name(index),
            }
    }
}

impl fmt::Display for JobSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tables = self.tables.join(", ");
        match &self.task {
            JobTask::Deploy { alias, .. } => write!(f, "deploy {alias} with table {tables}"),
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
