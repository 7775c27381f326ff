//! [`Command`]: the effect of an entry of a shard's log. [`Entry`]: the entry itself.
//!
//! Serialized types: their field order and variant numbers are pinned by the golden vectors in
//! `tests/codec`; new variants go to the end.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::Tenant;
use crate::defect::{Defect, is_planted};
use crate::function::Call;
use crate::ids::{
    Caller, ComponentHash, LeaseId, Name, Owner, ProfileId, RequestId, Revision, Timestamp, TxnId,
};
use crate::key::{Key, Pattern};
use crate::protocol::outcome::Outcome;
use crate::state::{LeaseImage, NewSchedule, QuotaLimit, Retention, Schedule, ScheduledRun};
use crate::transaction::Transact;
use crate::two_phase::{Decide, Decision, Finish, Prepare};
use crate::view::Record;

/// One entry of a shard's log: a command, and everything else that its outcome depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The clock of the leader that proposed the entry. Entry time is the highest stamp so far, or a later time that
    /// a command follows: see [`Command::follows`].
    pub stamp: Timestamp,
    /// A random number for guests, drawn by the leader that proposed the entry.
    pub seed: u64,
    /// The client that sent the request.
    pub caller: Caller,
    /// The client's principal; `None` for an administrator or a node.
    pub tenant: Option<Tenant>,
    /// Makes a repeat of this request harmless. `None` only for commands whose repeat is harmless
    /// by nature.
    pub request: Option<RequestId>,
    pub command: Command,
}

/// The effect of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a session. A repeat opens another one, which later expires.
    OpenSession,
    /// Checks, then writes, all or nothing.
    Transact(Transact),
    /// Runs a function and applies its writes.
    Call(Call),
    /// Stores a component and points an alias to it.
    Upload(Upload),
    /// Stores a part of a component that is too large for one entry.
    UploadPart(UploadPart),
    /// Joins the parts and points an alias to the component. Before the leader proposes this, the leader
    /// and the replicas read the parts from their states, check and compile them. Apply joins the
    /// parts, compares the hash, stores the component, points the name and removes the parts.
    FinishUpload {
        name: Name,
        /// The hash of the whole.
        component: ComponentHash,
    },
    /// Points an alias to a stored component.
    Point {
        /// The alias, old or new.
        name: Name,
        component: ComponentHash,
        /// The alias from which an administrator copies the component's default key scope. A
        /// tenant's own permissions apply instead.
        source: Option<Name>,
    },
    /// Sends a share of an alias's calls to another stored component.
    Canary {
        /// The alias; it exists.
        name: Name,
        /// The component, and the share of a hundred tags of keys; `None` ends the canary.
        canary: Option<(ComponentHash, u8)>,
        /// As in [`Command::Point`].
        source: Option<Name>,
    },
    /// Removes an alias, and the components that no other alias mentions.
    RemoveName { name: Name },
    /// Makes a call later, once or repeatedly.
    Schedule(NewSchedule),
    /// Ends a schedule.
    Unschedule {
        /// The name on this shard.
        name: Name,
    },
    /// Checks and locks this shard's part of a transaction across shards. Proposed by nodes.
    Prepare(Prepare),
    /// Decides a transaction across shards that this shard coordinates. Proposed by nodes.
    Decide(Decide),
    /// Applies a decision on this shard. Proposed by nodes.
    Finish(Finish),
    /// Ends a request for a transaction across shards that did nothing, with this answer: no other
    /// attempt at the request commits from here on. On the coordinator's shard; proposed by nodes.
    Conclude(Box<Outcome>),
    /// Forgets decisions that every shard has applied. Proposed by nodes.
    Forget(Vec<TxnId>),
    /// Does nothing besides its stamp: everything that is due expires, and a new quota counts some keys.
    /// Proposed by the leader itself.
    Tick,
    /// Changes the profile of the shard's functions. Proposed by the leader, once every replica
    /// said that it knows the profile.
    SwitchProfile(ProfileId),
    /// Does nothing besides its stamp: each replica hashes its state as of this entry, for
    /// comparison. Proposed by the leader when a client asks for it.
    Verify,
    /// Says that the shard had no service until now: leases get time to be kept alive before any of them
    /// ends. Proposed by the leader before everything else.
    Resume {
        /// Milliseconds without service; more than since the last entry counts as that.
        gap_ms: u64,
    },
    /// Changes the bounds of the shard's change log.
    Retain(Retention),
    /// Does nothing besides its stamp. Proposed by the leader.
    Noop,
    /// Adds a part of a backup to a shard that serves nobody yet.
    Restore(Box<RestoredPart>),
    /// Bounds the data under a prefix.
    SetQuota {
        /// The keys: all that begin as the pattern does.
        prefix: Pattern,
        /// The limit of all shards together; `None` removes the quota.
        limit: Option<QuotaLimit>,
    },
    /// Lets the paused schedules run.
    Unpause,
    /// Runs or pauses a schedule that is due. Proposed by the leader.
    RunSchedule(ScheduledRun),
    /// Ends the sessions, schedules and unfinished uploads of a tenant.
    Release {
        owner: Owner,
        /// Also ends its leases and times to live, which deletes their keys.
        leases: bool,
    },
}

impl Command {
    /// True if a client may ask for the command.
    pub fn is_for_clients(&self) -> bool {
        match self {
            Command::OpenSession | Command::Transact(_) | Command::Unpause => true,
            Command::Call(_) | Command::Upload(_) | Command::SetQuota { .. } => true,
            Command::UploadPart(_) | Command::FinishUpload { .. } => true,
            Command::Point { .. } | Command::RemoveName { .. } | Command::Canary { .. } => true,
            Command::Schedule(_) | Command::Unschedule { .. } | Command::Retain(_) => true,
            Command::Tick | Command::SwitchProfile(_) | Command::Prepare(_) => false,
            Command::Decide(_) | Command::Finish(_) | Command::Noop => false,
            Command::Forget(_) | Command::Conclude(_) => false,
            Command::Verify | Command::Resume { .. } | Command::Restore(_) => false,
            Command::Release { .. } => true,
            Command::RunSchedule(_) => false,
        }
    }

    /// True if the command gives a name a component.
    pub fn deploys(&self) -> bool {
        use Command::{Canary, FinishUpload, Point, Upload};
        matches!(self, Upload(_) | FinishUpload { .. } | Point { .. } | Canary { .. })
    }

    /// Returns the time that another shard has reached before this command, which is a step of a transaction across
    /// shards: entry time rises to it.
    pub fn follows(&self) -> Option<Timestamp> {
        match self {
            Command::Decide(_) if is_planted(Defect::IgnoreVotes) => None,
            Command::Finish(_) if is_planted(Defect::SlowFinish) => None,
            Command::Decide(Decide { decision: Decision::Commit { time, .. }, .. }) => Some(*time),
            Command::Finish(finish) => finish.time,
            _ => None,
        }
    }
}

/// Prints a short text for the kind of the command.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Command::OpenSession => "open a session",
            Command::Transact(_) => "a transaction",
            Command::Call(_) => "a call",
            Command::Upload(_) => "an upload",
            Command::Tick => "let time pass",
            Command::UploadPart(_) => "a part of an upload",
            Command::FinishUpload { .. } => "the end of an upload in parts",
            Command::Prepare(_) => "prepare a transaction across shards",
            Command::Decide(_) => "decide a transaction across shards",
            Command::Finish(_) => "finish a transaction across shards",
            Command::Noop => "a no-op",
            Command::Conclude(_) => "conclude a transaction across shards that did nothing",
            Command::Forget(_) => "forget finished transactions across shards",
            Command::Point { .. } => "point a name to a component",
            Command::RemoveName { .. } => "remove a name",
            Command::Canary { .. } => "set or end a canary",
            Command::Schedule(_) => "schedule a call",
            Command::Unschedule { .. } => "end a schedule",
            Command::SwitchProfile(_) => "switch the profile of functions",
            Command::Verify => "hash the state",
            Command::Resume { .. } => "go on after a gap without service",
            Command::Retain(_) => "change the retention of changes",
            Command::SetQuota { .. } => "set or remove a quota",
            Command::Unpause => "let paused schedules run",
            Command::RunSchedule(_) => "run a schedule",
            Command::Release { .. } => "release the resources of a principal",
            Command::Restore(_) => "restore a part of a backup",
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

/// A part of an upload. One that is not the next changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    /// The hash of the whole.
    pub component: ComponentHash,
    /// Bytes of the whole.
    pub total: u64,
    /// The offset in the whole at which this part begins.
    pub offset: u64,
    /// Up to [`crate::limits::UPLOAD_PART_BYTES_MAX`] bytes.
    pub bytes: Bytes,
}

/// A part of a shard, as a backup has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPart {
    /// The revision of the shard, which no record is above.
    pub revision: Revision,
    /// New leases of the shard get higher numbers than this.
    pub last_lease: LeaseId,
    /// At least those of the records. They are due at [`Self::DUE`] and the time that they have left.
    pub leases: Vec<LeaseImage>,
    pub records: Vec<(Key, Record)>,
    /// Of the last part.
    pub schedules: Vec<(Name, Schedule)>,
    /// Of the last part: the components of names that tenants deployed.
    pub deployers: Vec<(Name, ComponentHash, Tenant)>,
    /// True: nothing more comes, and time goes on for the leases.
    pub is_last: bool,
}

impl RestoredPart {
    /// The moment from which restored leases are due, until the last part comes: no time reaches it.
    pub const DUE: Timestamp = Timestamp::new(1 << 62);
}
