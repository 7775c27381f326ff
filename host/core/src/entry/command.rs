//! [`Entry`]: an entry in a shard's log. [`Command`]: the operation that the entry performs.
//!
//! These types are serialized. Their field order and variant numbers are frozen by
//! `tests/golden`, so add new variants at the end.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::Tenant;
use crate::bug::{Bug, is_injected};
use crate::entry::catalog::{CatalogChange, CheckedChange};
use crate::entry::outcome::Outcome;
use crate::entry::reshard::ReshardStep;
use crate::function::Call;
use crate::ids::{
    Caller, CatalogVersion, ComponentHash, Fuel, LayoutId, LeaseId, Owner, RequestId, Revision,
    Timestamp, TxnId,
};
use crate::key::Key;
use crate::limits::{BATCH_OPERATIONS_MAX, BATCH_READERS_MAX};
use crate::placement::LayoutChange;
use crate::state::{
    CatalogUpdate, JobSpec, JobStep, JobWrite, LeaseImage, NewTimer, TimerId, TimerRun,
};
use crate::transaction::{Claim, Operation, Transact};
use crate::two_phase::{Decide, Decision, Finish, Prepare, Reserve};
use crate::view::Record;

/// An entry in a shard's log: a command, plus every other input that determines its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's clock reading when it proposed the entry. Entry time is the highest such
    /// timestamp so far, unless a command has carried a later time from another shard: see
    /// [`Command::follows`].
    pub stamp: Timestamp,
    /// A random number for guests, drawn by the leader that proposed the entry.
    pub seed: u64,
    /// The client that sent the request.
    pub caller: Caller,
    /// The client's principal; `None` for an administrator or a node.
    pub tenant: Option<Tenant>,
    /// The id used to deduplicate retries. `None` only for inherently idempotent commands.
    pub request: Option<RequestId>,
    pub command: Command,
    /// The idempotency key of the request, if it has one.
    pub claim: Option<Box<Claim>>,
    /// The layout by which the command was routed to this shard.
    pub layout: LayoutId,
    /// The fuel that the leader's scheduler has granted to the entry's call. A call that needs more
    /// has no effect, and is proposed again.
    pub quantum: Option<Fuel>,
}

/// The operation that an entry performs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a session. A retry opens a second one, which eventually expires.
    OpenSession,
    /// Validates reads and applies writes atomically.
    Transact(Transact),
    /// Runs a function and applies its writes.
    Call(Call),
    /// Stores a part of a component. A client sends the parts of a large component to shard 0, and
    /// the leader of any other shard copies a component in the same way.
    UploadPart(UploadPart),
    /// Discards the parts of a component that the caller has uploaded.
    AbortUpload(ComponentHash),
    /// Changes the catalog, or starts a job that does. Proposed by the leader of shard 0.
    ChangeCatalog(Box<CheckedChange>),
    /// Assembles the copied parts of a component that `version` of the catalog needs. Proposed by
    /// the leader.
    StoreComponent { component: ComponentHash, version: CatalogVersion },
    /// Installs a later version of the catalog. Proposed by the leader.
    InstallCatalog(Box<CatalogUpdate>),
    /// Installs a restored catalog on shard 0, after removing from it the components that the
    /// backup did not have.
    RestoreCatalog,
    /// Creates or replaces a timer.
    SetTimer(NewTimer),
    /// Deletes a timer.
    CancelTimer(TimerId),
    /// Validates and locks this shard's part of a cross-shard transaction. Proposed by nodes.
    Prepare(Prepare),
    /// Decides a cross-shard transaction that this shard coordinates. Proposed by nodes.
    Decide(Decide),
    /// Applies a decision on this shard. Proposed by nodes.
    Finish(Finish),
    /// Records the final outcome of a cross-shard request that had no effect, so that no other
    /// attempt can commit. Proposed by nodes on the coordinator's shard. Also replaces a large
    /// write that the leader refuses under the space alarm, and a refused change of the catalog.
    Conclude(Box<Outcome>),
    /// Discards decisions that every shard has applied. Proposed by nodes.
    Forget(Vec<TxnId>),
    /// Advances entry time, which triggers expiration and continues the initial key count for a new
    /// quota. Proposed by the leader.
    Tick,
    /// Makes each replica hash its state as of this entry. The only effect on the state is to
    /// advance entry time. Proposed by the leader at a client's request.
    Verify,
    /// Records the end of an outage and gives clients time to renew leases before any expire.
    /// Proposed by the leader before any other command.
    Resume {
        /// The duration of the outage in milliseconds, capped at the time since the last entry.
        /// `u64::MAX` means that it is unknown.
        gap_ms: u64,
    },
    /// Has no effect other than advancing entry time. Proposed by the leader.
    Noop,
    /// Loads part of a backup into a shard that is not yet serving clients.
    Restore(Box<RestoredPart>),
    /// Resumes the timers that a restore paused.
    Unpause,
    /// Fires a timer that is due. Proposed by the leader.
    FireTimer(TimerRun),
    /// Removes a tenant's sessions, timers and unfinished uploads, and cancels its jobs.
    Release {
        owner: Owner,
        /// If true, also expires the tenant's leases and TTLs, which deletes the attached keys.
        leases: bool,
    },
    /// Binds the entry's idempotency key to its anchor unless the key is already bound, and keeps
    /// the binding for at least `retention_ms`.
    Bind { retention_ms: u64 },
    /// Returns the outcome stored for the entry's idempotency key, if there is one.
    Recall,
    /// Makes a failed timer pending again.
    RetryTimer(TimerId),
    /// Cancels the job with this number, if it has this specification. Sent to shard 0.
    CancelJob { id: u64, spec: Box<JobSpec> },
    /// Stores the next state of a job. Sent to shard 0 by the node that runs the job.
    AdvanceJob(Box<JobStep>),
    /// Copies or deletes rows for a job. Sent by the node that runs the job.
    WriteForJob(Box<JobWrite>),
    /// Queues for the locks of a cross-shard transaction, or for a client. Proposed by nodes.
    Reserve(Reserve),
    /// Raises the space alarm with this [allowance](crate::state::SpaceAlarm::allowance), or clears
    /// it. Proposed by the leader, according to the free disk space of the shard's members.
    SpaceAlarm(Option<u32>),
    /// Takes one step in changing the shard count. Proposed by nodes.
    Reshard(LayoutChange, Box<ReshardStep>),
    /// Discards the change log. Proposed when the only complete replica has lost part of it.
    DiscardChanges,
    /// Sets the budgets by which the change log meters tenants, in units per second. Proposed by
    /// the leader, according to the access list.
    MeterChanges(BTreeMap<Owner, NonZeroU32>),
}

/// Who may send a [`Command`] in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Senders {
    /// Any client that has the permission.
    Clients,
    /// Only the nodes of the cluster.
    Nodes,
    /// Nobody: a leader creates the command itself.
    None,
}

impl Entry {
    /// Returns the principal that the entry counts against.
    pub fn owner(&self) -> Owner {
        self.tenant.as_ref().map_or(Owner::ADMIN, |tenant| tenant.owner)
    }
}

impl Command {
    /// Returns who may send the command in a request.
    pub fn senders(&self) -> Senders {
        match self {
            Command::OpenSession | Command::Transact(_) | Command::Call(_) => Senders::Clients,
            Command::UploadPart(_) | Command::AbortUpload(_) => Senders::Clients,
            Command::SetTimer(_) | Command::CancelTimer(_) => Senders::Clients,
            Command::RetryTimer(_) | Command::Unpause => Senders::Clients,
            Command::Release { .. } | Command::CancelJob { .. } => Senders::Clients,
            Command::Bind { .. } | Command::Recall => Senders::Clients,
            Command::AdvanceJob(_) | Command::WriteForJob(_) => Senders::Nodes,
            Command::ChangeCatalog(_) | Command::InstallCatalog(_) => Senders::None,
            Command::StoreComponent { .. } | Command::RestoreCatalog => Senders::None,
            Command::Tick | Command::Noop | Command::FireTimer(_) => Senders::None,
            Command::Reserve(_) | Command::Prepare(_) | Command::Decide(_) => Senders::None,
            Command::Finish(_) | Command::Forget(_) | Command::Conclude(_) => Senders::None,
            Command::Verify | Command::Resume { .. } | Command::Restore(_) => Senders::None,
            Command::SpaceAlarm(_) | Command::Reshard(..) => Senders::None,
            Command::DiscardChanges | Command::MeterChanges(_) => Senders::None,
        }
    }

    /// Returns the number of operations that this command counts as in a request batch; see
    /// [`BATCH_OPERATIONS_MAX`].
    pub fn weight(&self) -> usize {
        let is_get = |operation: &Operation| matches!(operation, Operation::Get(_));
        match self {
            Command::Transact(it) if it.reads.is_empty() && !it.operations().any(is_get) => 1,
            _ => BATCH_OPERATIONS_MAX / BATCH_READERS_MAX,
        }
    }

    /// True if the command is valid under every shard layout, and on a sealed shard. Such a command
    /// concerns no keys, completes a transaction that is already prepared, or changes the layout.
    /// A shard also installs the catalog at any time; see `apply/install.rs`.
    pub fn ignores_layout(&self) -> bool {
        use Command::{Decide, Finish, Forget, Noop, OpenSession, Resume, Tick, Verify};
        matches!(self, OpenSession | Tick | Noop | Verify | Resume { .. })
            || matches!(self, Decide(_) | Finish(_) | Forget(_) | Command::SpaceAlarm(_))
            || matches!(self, Command::StoreComponent { .. } | Command::InstallCatalog(_))
            || matches!(
                self,
                Command::Reshard(..) | Command::DiscardChanges | Command::MeterChanges(_)
            )
    }

    /// True if apply checks the command against the keys that its tenant may access.
    pub fn needs_key_permissions(&self) -> bool {
        match self {
            Command::Transact(transact) => {
                transact.operations().any(|operation| matches!(operation, Operation::Revoke(_)))
            }
            Command::ChangeCatalog(checked) => matches!(checked.change, CatalogChange::Deploy(_)),
            _ => false,
        }
    }

    /// For a command that follows from an entry of another shard, returns the time which that shard
    /// has reached. Applying the command advances this shard's entry time to at least that time.
    pub fn follows(&self) -> Option<Timestamp> {
        match self {
            Command::Decide(_) if is_injected(Bug::IgnoreVotes) => None,
            Command::Finish(_) if is_injected(Bug::SlowFinish) => None,
            Command::Decide(Decide { decision: Decision::Commit { time, .. }, .. }) => Some(*time),
            Command::Finish(finish) => finish.time,
            Command::InstallCatalog(update) => Some(update.time),
            Command::Reshard(_, step) if let ReshardStep::Switch { time, .. } = **step => {
                Some(time)
            }
            _ => None,
        }
    }
}

/// Formats a short label for the command type.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Command::OpenSession => "open a session",
            Command::Transact(_) => "a transaction",
            Command::Call(_) => "a call",
            Command::Tick => "advance the clock",
            Command::UploadPart(_) => "upload a part",
            Command::AbortUpload(_) => "abort an upload",
            Command::ChangeCatalog(_) => "change the catalog",
            Command::StoreComponent { .. } => "store a component",
            Command::InstallCatalog(_) => "install the catalog",
            Command::RestoreCatalog => "restore the catalog",
            Command::Prepare(_) => "prepare a cross-shard transaction",
            Command::Reserve(_) => "reserve keys for a cross-shard transaction",
            Command::Decide(_) => "decide a cross-shard transaction",
            Command::Finish(_) => "finish a cross-shard transaction",
            Command::Bind { .. } => "bind an idempotency key",
            Command::Recall => "look up an idempotency key",
            Command::Noop => "a no-op",
            Command::SpaceAlarm(_) => "raise or clear the space alarm",
            Command::Reshard(..) => "a step of a reshard",
            Command::MeterChanges(_) => "set the budgets of the change log",
            Command::DiscardChanges => "discard the change log",
            Command::Conclude(_) => "conclude a request that had no effect",
            Command::Forget(_) => "discard finished cross-shard transactions",
            Command::SetTimer(_) => "set a timer",
            Command::CancelTimer(_) => "cancel a timer",
            Command::RetryTimer(_) => "retry a timer",
            Command::CancelJob { .. } => "cancel a job",
            Command::AdvanceJob(_) => "advance a job",
            Command::WriteForJob(_) => "write rows for a job",
            Command::Verify => "hash the state",
            Command::Resume { .. } => "resume after an outage",
            Command::Unpause => "resume paused timers",
            Command::FireTimer(_) => "fire a timer",
            Command::Release { .. } => "release a principal's resources",
            Command::Restore(_) => "restore part of a backup",
        })
    }
}

/// One part of an upload. Out-of-order parts are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    /// The hash of the complete component.
    pub component: ComponentHash,
    /// The size of the complete component in bytes.
    pub total: u64,
    /// The byte offset of this part.
    pub offset: u64,
    /// The contents of this part, at most [`crate::limits::UPLOAD_PART_BYTES_MAX`] bytes.
    pub bytes: Bytes,
}

/// Part of a shard's data from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPart {
    /// The shard's revision; no record has a higher one.
    pub revision: Revision,
    /// Leases granted after the restore are numbered above this one.
    pub last_lease: LeaseId,
    /// The leases to restore, including every lease that the records use. Each lease's expiry time
    /// is expressed as [`Self::DUE`] plus its remaining TTL.
    pub leases: Vec<LeaseImage>,
    pub records: Vec<(Key, Record)>,
    /// If true in the last part, the restored timers are paused.
    pub pauses_timers: bool,
    /// True for the final part, which restarts the lease timers.
    pub is_last: bool,
}

impl RestoredPart {
    /// A base time far in the future, which keeps restored leases from expiring before the last
    /// part is applied.
    pub const DUE: Timestamp = Timestamp::new(1 << 62);
}
