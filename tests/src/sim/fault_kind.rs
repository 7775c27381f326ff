//! The kinds of faults that a run can inject.
//!
//! Reordering the kinds changes what a seed does, because the plan picks from [`FaultKind::ALL`] in
//! order. Out of scope: injecting and healing faults (`faults.rs`).

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A node's process is killed and started again.
    Crash,
    /// A machine loses power in the middle of a commit, so unsynced writes are lost or torn.
    PowerFailure,
    /// All machines lose power at once.
    Blackout,
    /// All nodes are killed at once.
    RestartOfAll,
    /// A machine freezes for a while and then resumes.
    Pause,
    /// A clock jumps forward or backward, and then runs up to 2% fast or slow.
    ClockJump,
    /// Two groups of machines cannot talk to each other.
    Partition,
    /// Messages between two machines are lost in one direction only.
    OneWay,
    /// The leader is cut off from all other nodes while client writes are pending.
    LeaderIsolated,
    /// The link between two machines is slow.
    SlowLink,
    /// One machine's disk is slow.
    SlowDisk,
    /// A log disk is full.
    FullDisk,
    /// Writes to a log disk fail.
    BrokenDisk,
    /// Bits flip in a log after a graceful shutdown. (After an unclean shutdown, redb cannot
    /// distinguish a corrupt last commit from an incomplete one.)
    LogRot,
    /// A shard's state is missing or corrupt when its machine starts.
    StateLost,
    /// A shard's state and snapshot are both missing when its machine starts, so it must recover
    /// from another replica.
    ReplicaLost,
    /// The compiled functions are missing when a machine starts.
    ModulesLost,
    /// A node joins under load, and later leaves.
    Members,
    /// A replica moves to another node, or the cluster is rebalanced.
    Move,
    /// The shard count changes repeatedly, concurrently with the other faults.
    Reshard,
}

impl FaultKind {
    /// The kinds that a plan picks from. It decides on [`Self::Reshard`] separately.
    pub const ALL: [FaultKind; 19] = [
        FaultKind::Crash,
        FaultKind::PowerFailure,
        FaultKind::Blackout,
        FaultKind::RestartOfAll,
        FaultKind::Pause,
        FaultKind::ClockJump,
        FaultKind::Partition,
        FaultKind::OneWay,
        FaultKind::LeaderIsolated,
        FaultKind::SlowLink,
        FaultKind::SlowDisk,
        FaultKind::FullDisk,
        FaultKind::BrokenDisk,
        FaultKind::LogRot,
        FaultKind::StateLost,
        FaultKind::ReplicaLost,
        FaultKind::ModulesLost,
        FaultKind::Members,
        FaultKind::Move,
    ];
}
