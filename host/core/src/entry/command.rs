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
use crate::entry::outcome::Outcome;
use crate::entry::reshard::ReshardStep;
use crate::function::Call;
use crate::ids::{
    Caller, ComponentHash, Fuel, LayoutId, LeaseId, Name, Owner, ProfileId, RequestId, Revision,
    Timestamp, TxnId,
};
use crate::key::{Key, Pattern};
use crate::limits::{BATCH_OPERATIONS_MAX, BATCH_READERS_MAX};
use crate::placement::LayoutChange;
use crate::state::{
    JobSpec, JobStep, LeaseImage, NewTimer, QuotaLimit, Retention, TimerId, TimerRun,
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
    /// Stores a component and points an alias to it.
    Upload(Upload),
    /// Stores a part of a component that is too large for one entry.
    UploadPart(UploadPart),
    /// Assembles the parts and points an alias to the component. Before this command is proposed,
    /// the leader and the other replicas each read the stored parts, then validate and compile the
    /// component. Applying the command concatenates the parts, verifies the hash, stores the
    /// component, updates the alias and removes the parts.
    FinishUpload {
        name: Name,
        /// The hash of the complete component.
        component: ComponentHash,
    },
    /// Points an alias to a stored component.
    Point {
        /// The alias to create or update.
        name: Name,
        component: ComponentHash,
        /// If the caller is an administrator, the component's default key scope is copied from this
        /// alias. If the caller is a tenant, the tenant's own permissions apply instead.
        source: Option<Name>,
    },
    /// Sends a share of an alias's calls to another stored component.
    Canary {
        /// An existing alias.
        name: Name,
        /// The canary component and the percentage of key tags routed to it; `None` removes the
        /// canary.
        canary: Option<(ComponentHash, u8)>,
        /// As in [`Command::Point`].
        source: Option<Name>,
    },
    /// Removes an alias and any components that no other alias references.
    RemoveName { name: Name },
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
    /// write that the leader refuses under the space alarm.
    Conclude(Box<Outcome>),
    /// Discards decisions that every shard has applied. Proposed by nodes.
    Forget(Vec<TxnId>),
    /// Advances entry time, which triggers expiration and continues the initial key count for a new
    /// quota. Proposed by the leader.
    Tick,
    /// Changes the shard's function profile. Proposed by the leader once every replica has reported
    /// support for the new profile.
    SwitchProfile(ProfileId),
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
    /// Changes the retention limits of the shard's change log.
    Retain(Retention),
    /// Has no effect other than advancing entry time. Proposed by the leader.
    Noop,
    /// Loads part of a backup into a shard that is not yet serving clients.
    Restore(Box<RestoredPart>),
    /// Sets or removes the quota on the data under a prefix.
    SetQuota {
        /// The key prefix to limit.
        prefix: Pattern,
        /// The total limit across all shards; `None` removes the quota.
        limit: Option<QuotaLimit>,
    },
    /// Resumes the timers that a restore paused.
    Unpause,
    /// Fires a timer that is due. Proposed by the leader.
    FireTimer(TimerRun),
    /// Removes a tenant's sessions, timers and unfinished uploads.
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
    /// Starts a schema change. Sent to shard 0.
    StartJob(Box<JobSpec>),
    /// Cancels the job with this number, if it has this specification. Sent to shard 0.
    CancelJob { id: u64, spec: Box<JobSpec> },
    /// Takes one step of a job. Sent by the node that runs it.
    AdvanceJob(Box<JobStep>),
    /// Sets the fuel limit of an alias, up to [`crate::limits::ALIAS_FUEL_MAX`]. `None` restores
    /// the default.
    LimitFuel { name: Name, limit: Option<Fuel> },
    /// Queues for the locks of a cross-shard transaction. Proposed by nodes.
    Reserve(Reserve),
    /// Raises or clears the space alarm, under which writes that add data are refused. Proposed by
    /// the leader, according to the free disk space of the shard's voters.
    SpaceAlarm(bool),
    /// Takes one step in changing the shard count. Proposed by nodes.
    Reshard(LayoutChange, Box<ReshardStep>),
    /// Discards the change log. Proposed when the only complete replica has lost part of it.
    DiscardChanges,
    /// Sets the budgets by which the change log meters tenants, in units per second. Proposed by
    /// the leader, according to the access list.
    MeterChanges(BTreeMap<Owner, NonZeroU32>),
}

impl Entry {
    /// Returns the principal that the entry counts against.
    pub fn owner(&self) -> Owner {
        self.tenant.as_ref().map_or(Owner::ADMIN, |tenant| tenant.owner)
    }
}

impl Command {
    /// True if clients may submit the command.
    pub fn is_for_clients(&self) -> bool {
        match self {
            Command::OpenSession | Command::Transact(_) | Command::Unpause => true,
            Command::Call(_) | Command::Upload(_) | Command::SetQuota { .. } => true,
            Command::UploadPart(_) | Command::FinishUpload { .. } => true,
            Command::Point { .. } | Command::RemoveName { .. } | Command::Canary { .. } => true,
            Command::SetTimer(_)
            | Command::CancelTimer(_)
            | Command::RetryTimer(_)
            | Command::Retain(_) => true,
            Command::Tick | Command::SwitchProfile(_) | Command::Prepare(_) => false,
            Command::Decide(_) | Command::Finish(_) | Command::Noop => false,
            Command::Forget(_) | Command::Conclude(_) => false,
            Command::Verify | Command::Resume { .. } | Command::Restore(_) => false,
            Command::Release { .. } | Command::Bind { .. } | Command::Recall => true,
            Command::StartJob(_) | Command::CancelJob { .. } | Command::AdvanceJob(_) => true,
            Command::LimitFuel { .. } => true,
            Command::FireTimer(_) | Command::Reserve(_) | Command::SpaceAlarm(_) => false,
            Command::Reshard(..) | Command::DiscardChanges | Command::MeterChanges(_) => false,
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
    pub fn ignores_layout(&self) -> bool {
        use Command::{Decide, Finish, Forget, Noop, OpenSession, Resume, Tick, Verify};
        matches!(self, OpenSession | Tick | Noop | Verify | Resume { .. })
            || matches!(self, Decide(_) | Finish(_) | Forget(_) | Command::SpaceAlarm(_))
            || matches!(
                self,
                Command::Reshard(..) | Command::DiscardChanges | Command::MeterChanges(_)
            )
    }

    /// True if apply checks the command against the keys that its tenant may access.
    pub fn needs_key_permissions(&self) -> bool {
        let revokes = |operation: &Operation| matches!(operation, Operation::Revoke(_));
        self.deploys() || matches!(self, Command::Transact(it) if it.operations().any(revokes))
    }

    /// True if the command assigns a component to an alias.
    pub fn deploys(&self) -> bool {
        use Command::{Canary, FinishUpload, Point, Upload};
        matches!(self, Upload(_) | FinishUpload { .. } | Point { .. } | Canary { .. })
    }

    /// True if the command assigns a component to an alias from that alias's staging alias.
    pub fn activates_staged(&self) -> bool {
        match self {
            Command::Point { name, component, source }
            | Command::Canary { name, canary: Some((component, _)), source } => {
                *source == Some(name.staging(component.as_bytes()))
            }
            _ => false,
        }
    }

    /// For a step of a cross-shard transaction or a reshard, returns the time that another shard
    /// has reached. Applying the command advances this shard's entry time to at least that time.
    pub fn follows(&self) -> Option<Timestamp> {
        match self {
            Command::Decide(_) if is_injected(Bug::IgnoreVotes) => None,
            Command::Finish(_) if is_injected(Bug::SlowFinish) => None,
            Command::Decide(Decide { decision: Decision::Commit { time, .. }, .. }) => Some(*time),
            Command::Finish(finish) => finish.time,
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
            Command::Upload(_) => "an upload",
            Command::Tick => "advance the clock",
            Command::UploadPart(_) => "upload a part",
            Command::FinishUpload { .. } => "complete a multipart upload",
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
            Command::Point { .. } => "set an alias",
            Command::RemoveName { .. } => "remove an alias",
            Command::LimitFuel { .. } => "set a fuel limit",
            Command::Canary { .. } => "set or remove a canary",
            Command::SetTimer(_) => "set a timer",
            Command::CancelTimer(_) => "cancel a timer",
            Command::RetryTimer(_) => "retry a timer",
            Command::StartJob(_) => "start a job",
            Command::CancelJob { .. } => "cancel a job",
            Command::AdvanceJob(_) => "advance a job",
            Command::SwitchProfile(_) => "switch the function profile",
            Command::Verify => "hash the state",
            Command::Resume { .. } => "resume after an outage",
            Command::Retain(_) => "set the change log retention",
            Command::SetQuota { .. } => "set or remove a quota",
            Command::Unpause => "resume paused timers",
            Command::FireTimer(_) => "fire a timer",
            Command::Release { .. } => "release a principal's resources",
            Command::Restore(_) => "restore part of a backup",
        })
    }
}

/// An upload: the component and its alias.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The name of the alias.
    pub name: Name,
    pub bytes: Bytes,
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
    /// Records which tenant deployed each of an alias's components. Set only in the last part.
    pub deployers: Vec<(Name, ComponentHash, Tenant)>,
    /// True for the final part, which restarts the lease timers.
    pub is_last: bool,
}

impl RestoredPart {
    /// A base time far in the future, which keeps restored leases from expiring before the last
    /// part is applied.
    pub const DUE: Timestamp = Timestamp::new(1 << 62);
}
