//! How the lifecycle test covers each command and each kind of state.
//!
//! A lint (`tests/lint/lifecycle.rs`) compares this table with the types that it names. It fails
//! when a variant or a field is added to one of them and not here. Prefer extending the test to an
//! exemption.

use super::action::Action::*;
use super::action::StateKind::*;
use super::action::{Action, StateKind};
use Covered::{By, Exempt, Using};

/// What exercises a command or a kind of state.
#[derive(Clone, Copy, Debug)]
pub enum Covered {
    By(Action),
    /// The application that keeps using a kind of state.
    Using(StateKind),
    /// Nothing does, for this reason.
    Exempt(&'static str),
}

/// An enum or a struct, and its variants or fields.
#[derive(Debug)]
pub struct Listed {
    /// The source file, relative to the repository's root.
    pub file: &'static str,
    pub name: &'static str,
    /// Names separated by spaces, and what covers them.
    pub members: &'static [(&'static str, Covered)],
}

const READS: Covered = Exempt("changes nothing in the cluster");

/// The types that list the cluster's commands and state.
pub const INVENTORY: &[Listed] = &[
    Listed {
        file: "host/core/src/entry/command.rs",
        name: "Command",
        members: &[
            ("OpenSession Transact Tick Noop", Using(Keys)),
            ("Call", Using(Tables)),
            ("Prepare Decide Finish Conclude Forget Reserve", Using(Transactions)),
            ("SetTimer CancelTimer FireTimer", Using(Timers)),
            ("Bind Recall", Using(IdempotencyKeys)),
            ("ChangeCatalog InstallCatalog StoreComponent UploadPart", By(Deploy)),
            ("AdvanceJob WriteForJob", By(Migrate)),
            ("CancelJob", By(CancelJob)),
            ("Reshard", By(Grow)),
            ("Restore RestoreCatalog Unpause", By(Restore)),
            ("Release MeterChanges", By(ChangeAccess)),
            ("Resume", By(PowerCut)),
            ("SpaceAlarm", By(FillDisk)),
            ("Verify", By(Heal)),
            ("AbortUpload", Exempt("the catalog scenario interrupts uploads at every step")),
            ("RetryTimer", Exempt("rewrites a timer as SetTimer does; see the timers workload")),
            ("DiscardChanges", Exempt("follows corruption, which the repair scenario injects")),
        ],
    },
    Listed {
        file: "host/core/src/entry/catalog.rs",
        name: "CatalogChange",
        members: &[
            ("Deploy EndCanary RemoveAlias LimitFuel", By(Deploy)),
            ("SetQuota", By(SetQuota)),
            ("SetRetention", By(SetRetention)),
            ("DropIndex", By(ChangeIndexes)),
            ("RepairTable", By(Recover)),
            ("DropTable", By(Deploy)),
            ("RegisterTable", Exempt("is sent only by `aspen data import`, to a stopped node")),
            ("SwitchProfile", Exempt("needs a second binary; see the upgrade scenario")),
        ],
    },
    Listed {
        file: "host/core/src/placement/change.rs",
        name: "PlacementChange",
        members: &[
            ("AddNode", By(AddNode)),
            ("RemoveNode", By(RemoveNode)),
            ("Move Rebalance", By(MoveReplica)),
            ("Factor", By(SetReplicas)),
            ("Reshard", By(Shrink)),
            ("CancelReshard", By(CancelReshard)),
            ("LeaderZones", Exempt("moves only leadership; see the zones scenario")),
        ],
    },
    Listed {
        file: "host/core/src/access/list.rs",
        name: "AccessChange",
        members: &[
            ("SetRole SetPrincipal RemovePrincipal", By(ChangeAccess)),
            ("RemoveRole SetKeyScope RotateKey", Exempt("replace the same record as SetRole")),
        ],
    },
    Listed {
        file: "host/core/src/state/resident.rs",
        name: "Resident",
        members: &[
            ("sessions tombstones", Using(Keys)),
            ("leases", Using(Leases)),
            ("locks", Using(Transactions)),
            ("uploads", Using(Components)),
            ("change_log", Using(Consumers)),
            ("quotas", Using(Quotas)),
        ],
    },
    Listed {
        file: "host/core/src/key/internal.rs",
        name: "Kind",
        members: &[
            ("Timer", Using(Timers)),
            ("Idempotency", Using(IdempotencyKeys)),
            ("Job", Using(Tables)),
            ("Catalog", Using(Components)),
        ],
    },
    Listed {
        file: "host/aspen/src/commands/cluster.rs",
        name: "Cluster",
        members: &[
            ("Members Metrics Doctor Alive Ready", READS),
            ("Status Verify", By(Heal)),
            ("Retention", By(SetRetention)),
            ("Unpause", By(Restore)),
            ("AddNode", By(AddNode)),
            ("RemoveNode", By(RemoveNode)),
            ("Replicas", By(SetReplicas)),
            ("Reshard", By(Grow)),
            ("Rebalance Move", By(MoveReplica)),
            ("Upgrade", Exempt("needs a second binary; see the upgrade scenario")),
            ("LeaderZones", Exempt("moves only leadership; see the zones scenario")),
        ],
    },
    Listed {
        file: "host/aspen/src/commands/backup.rs",
        name: "BackupCommand",
        members: &[
            ("Follow", By(Follow)),
            ("Restore Check", By(Restore)),
            ("FromNode", By(Recover)),
            ("NewKey", READS),
        ],
    },
    Listed {
        file: "host/aspen/src/commands/table.rs",
        name: "TableCommand",
        members: &[
            ("List Describe Scan Export Jobs", READS),
            ("Import", Using(Tables)),
            ("Check", By(Recover)),
            ("Cancel", By(CancelJob)),
            ("Drop", By(Deploy)),
            ("DropIndex", By(ChangeIndexes)),
        ],
    },
];
