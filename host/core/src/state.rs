//! The state of a shard: the records, components and aliases accessed through [`State`], and the
//! data structures held in memory.
//!
//! Guarantees that the state changes only through `apply`. Out of scope: storage (`aspen-store`).

mod session;
mod reshard;
mod lease;
mod tombstone;
mod upload;
mod change_log;
mod quota;
mod resident;
mod space_alarm;
mod shard;
mod internal;
mod timer;
mod timer_queue;
mod job;
mod catalog;
mod model;
mod hash;

pub use catalog::{Catalog, CatalogItem, CatalogRecord, CatalogUpdate, HeldComponents, ItemName};
pub use change_log::{ChangeLog, ChangeLogStatus, Retention};
pub use hash::{StateHash, Verification, hash_state};
pub use internal::Internal;
pub(crate) use internal::put_derived;
pub use job::{
    Allow, Job, JobFailure, JobPhase, JobSpec, JobStep, JobTask, JobWrite, Payer, is_identifier,
};
pub use lease::{LeaseChanges, LeaseImage, Leases};
pub use model::Model;
pub use quota::{Amount, NextUsage, Quota, QuotaLimit, Quotas};
pub(crate) use quota::{CountWork, Replacement, UsageChange, Visibility};
pub use reshard::{Ownership, ReshardStage, Resharding};
pub use resident::{Resident, ResidentChanges};
pub use session::{RequestStatus, SessionChange, SessionImage, Sessions};
pub use shard::{Header, State};
pub use space_alarm::SpaceAlarm;
pub use timer::{
    Authority, FirstRun, KeyLimit, LastRun, NewTimer, Timer, TimerChange, TimerId, TimerRun,
    TimerState,
};
pub use timer_queue::{QueuedTimer, TimerFilter, TimerHealth, TimerPage, TimerQueue};
pub use tombstone::Tombstones;
pub(crate) use upload::upload_row;
pub use upload::{UploadId, UploadParts, Uploads};
