//! Defects that the simulation plants, one at a time, to show that it would find them.
//!
//! Each defect is a mistake that a system of this kind can make, at the place where it would be made.
//! Promises that no defect exists outside of the simulation: without `--cfg madsim` [`is_planted`] is the
//! constant `false`, and the compiler removes the code behind it.

/// A mistake that the simulation can plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Defect {
    /// The log answers before its entries are on disk.
    AckBeforeSync = 1,
    /// A restarted replica applies its whole log, committed or not.
    ApplyBeforeCommit,
    /// A transaction commits without a check of its reads.
    SkipReadValidation,
    /// A repeated request is applied again.
    ForgetSessions,
    /// The cost of a call depends on earlier calls on its machine, as with a heap that is kept.
    ReuseInstance,
    /// Leases and sessions expire by the clock of the replica that applies the entry.
    LocalClockExpiry,
    /// The log is deleted up to the committed entries, not up to the state on disk.
    PurgeEarly,
    /// A leader answers reads without a check that it still leads.
    StaleRead,
    /// Transactions and reads ignore the locks of transactions across shards.
    IgnoreLocks,
    /// A node deletes a replica as soon as it hears that the replica shall move, while its group
    /// counts on it.
    DeleteUnasked,
    /// A view of several shards is pinned while the shards go on.
    OpenGate,
    /// A schedule that has run once stays.
    RunAgain,
    /// A function across shards commits although its name means another component by now.
    OldComponent,
    /// A replica that comes back empty votes before it has its former entries.
    ForgetPromise,
    /// A transaction that reads the first keys of a range checks the range only from the first key found.
    ShortScan,
    /// The id of a lease does not tell the shard of the lease.
    NamelessLease,
    /// A leader stamps entries by its own clock, however far that is from the other nodes' clocks.
    UnboundedStamp,
    /// A leader that reaches no majority keeps the voters that it reaches from electing another.
    HoldVoters,
    /// A leader that no majority follows any more says that its shard is fresh.
    ClaimFreshness,
    /// The log is cut by the number of its entries, however large they are.
    CutByCount,
    /// The latest changes cannot be read while they are written to the file, and nobody notices the gap.
    LoseChanges,
    /// A worker of a consumer commits though another one has taken over.
    UncheckedCursor,
    /// A transaction across shards has the entry time of each shard there, and not the time of its decision.
    OwnTimes,
    /// A node that hears of nothing serves clients by its old access list for ever.
    OldPermissions,
    /// A quota does not count the writes that transactions across shards have prepared.
    UnreservedQuota,
    /// A backup writes its manifest before its parts.
    ManifestFirst,
    /// A followed backup that starts again goes on from now, and not from the end of its last segment.
    ForgetStart,
    /// A restore passes over a missing segment.
    IgnoreHole,
    /// A restore lets all leases end at once.
    EndLeases,
    /// The time of a decision does not rise to the times of the votes.
    IgnoreVotes,
    /// A shard finishes a transaction, and its clock does not rise to the commit time.
    SlowFinish,
    /// A client does not take the time that comes with a conflict.
    TimelessConflict,
    /// A moment counts as over when the shard has reached its millisecond.
    EqualTime,
    /// A leader says by its own clock that a moment is over, though it may have lost its lead.
    UnconfirmedMark,
    /// A moment counts as over while transactions are prepared that may commit before it.
    MarkBeforeFinish,
    /// A mark overtakes the changes before it.
    MarkOvertakes,
    /// The token of a watch lags behind, so the next watch tells revisions again.
    RepeatRevision,
    /// A replica deletes changes that are not behind the horizon yet.
    PruneEarly,
    /// A replica that gets a snapshot lacks the changes up to the snapshot, and keeps its horizon.
    SnapshotGap,
    /// A consumer stores its cursor after the effects, in another transaction.
    CursorApart,
    /// The callers of a pack get each other's outcomes.
    MixedPack,
    /// A cross-shard call is given the next revision of its coordinator's shard.
    GuessedRevision,
    /// The time of a cross-shard call does not rise to the time of the records that it reads.
    EarlyCallTime,
    /// Quorum-loss recovery rolls back prepares whose transaction has committed.
    AbortOnRecovery,
    /// A group gets one more voter while one of its voters is silent.
    GrowBesideSilent,
    /// A leader does not repair a follower whose log went backwards.
    IgnoreRollback,
    /// A restore takes schedules and quotas from the end of a segment.
    LateCatalog,
    /// A backup counts as good if the files that it has match their checksums.
    TrustChecksums,
    /// The time that a client sends is bounded by the shard's clock, which it has advanced.
    ClientMovesClock,
    /// Any writer may use another principal's lease.
    OwnerlessLease,
    /// A schedule runs after its author was removed.
    OrphanSchedule,
    /// One tenant may hold all read views of a shard.
    UnsharedViews,
    /// Errors bypass the filter for responses.
    RawErrors,
}

impl Defect {
    pub const ALL: [Defect; 53] = [
        Defect::AckBeforeSync,
        Defect::ApplyBeforeCommit,
        Defect::SkipReadValidation,
        Defect::ForgetSessions,
        Defect::ReuseInstance,
        Defect::LocalClockExpiry,
        Defect::PurgeEarly,
        Defect::StaleRead,
        Defect::IgnoreLocks,
        Defect::DeleteUnasked,
        Defect::OpenGate,
        Defect::RunAgain,
        Defect::OldComponent,
        Defect::ForgetPromise,
        Defect::ShortScan,
        Defect::NamelessLease,
        Defect::UnboundedStamp,
        Defect::HoldVoters,
        Defect::ClaimFreshness,
        Defect::CutByCount,
        Defect::LoseChanges,
        Defect::UncheckedCursor,
        Defect::OwnTimes,
        Defect::OldPermissions,
        Defect::UnreservedQuota,
        Defect::ManifestFirst,
        Defect::ForgetStart,
        Defect::IgnoreHole,
        Defect::EndLeases,
        Defect::IgnoreVotes,
        Defect::SlowFinish,
        Defect::TimelessConflict,
        Defect::EqualTime,
        Defect::UnconfirmedMark,
        Defect::MarkBeforeFinish,
        Defect::MarkOvertakes,
        Defect::RepeatRevision,
        Defect::PruneEarly,
        Defect::SnapshotGap,
        Defect::CursorApart,
        Defect::MixedPack,
        Defect::GuessedRevision,
        Defect::EarlyCallTime,
        Defect::AbortOnRecovery,
        Defect::GrowBesideSilent,
        Defect::IgnoreRollback,
        Defect::LateCatalog,
        Defect::TrustChecksums,
        Defect::ClientMovesClock,
        Defect::OwnerlessLease,
        Defect::OrphanSchedule,
        Defect::UnsharedViews,
        Defect::RawErrors,
    ];

    /// Returns the name that the simulation's options use.
    pub fn name(self) -> &'static str {
        match self {
            Defect::AckBeforeSync => "ack-before-sync",
            Defect::ApplyBeforeCommit => "apply-before-commit",
            Defect::SkipReadValidation => "skip-read-validation",
            Defect::ForgetSessions => "forget-sessions",
            Defect::ReuseInstance => "reuse-instance",
            Defect::LocalClockExpiry => "local-clock-expiry",
            Defect::PurgeEarly => "purge-early",
            Defect::StaleRead => "stale-read",
            Defect::IgnoreLocks => "ignore-locks",
            Defect::DeleteUnasked => "delete-unasked",
            Defect::OpenGate => "open-gate",
            Defect::RunAgain => "run-again",
            Defect::OldComponent => "old-component",
            Defect::ForgetPromise => "forget-promise",
            Defect::ShortScan => "short-scan",
            Defect::NamelessLease => "nameless-lease",
            Defect::UnboundedStamp => "unbounded-stamp",
            Defect::HoldVoters => "hold-voters",
            Defect::ClaimFreshness => "claim-freshness",
            Defect::CutByCount => "cut-by-count",
            Defect::LoseChanges => "lose-changes",
            Defect::UncheckedCursor => "unchecked-cursor",
            Defect::OwnTimes => "own-times",
            Defect::OldPermissions => "old-permissions",
            Defect::UnreservedQuota => "unreserved-quota",
            Defect::ManifestFirst => "manifest-first",
            Defect::ForgetStart => "forget-start",
            Defect::IgnoreHole => "ignore-hole",
            Defect::EndLeases => "end-leases",
            Defect::IgnoreVotes => "ignore-votes",
            Defect::SlowFinish => "slow-finish",
            Defect::TimelessConflict => "timeless-conflict",
            Defect::EqualTime => "equal-time",
            Defect::UnconfirmedMark => "unconfirmed-mark",
            Defect::MarkBeforeFinish => "mark-before-finish",
            Defect::MarkOvertakes => "mark-overtakes",
            Defect::RepeatRevision => "repeat-revision",
            Defect::PruneEarly => "prune-early",
            Defect::SnapshotGap => "snapshot-gap",
            Defect::CursorApart => "cursor-apart",
            Defect::MixedPack => "mixed-pack",
            Defect::GuessedRevision => "guessed-revision",
            Defect::EarlyCallTime => "early-call-time",
            Defect::AbortOnRecovery => "abort-on-recovery",
            Defect::GrowBesideSilent => "grow-beside-silent",
            Defect::IgnoreRollback => "ignore-rollback",
            Defect::LateCatalog => "late-catalog",
            Defect::TrustChecksums => "trust-checksums",
            Defect::ClientMovesClock => "client-moves-clock",
            Defect::OwnerlessLease => "ownerless-lease",
            Defect::OrphanSchedule => "orphan-schedule",
            Defect::UnsharedViews => "unshared-views",
            Defect::RawErrors => "raw-errors",
        }
    }
}

#[cfg(madsim)]
static PLANTED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Plants a defect, for the rest of this process.
#[cfg(madsim)]
pub fn plant(defect: Defect) {
    PLANTED.store(defect as u8, std::sync::atomic::Ordering::Relaxed);
}

/// True if the defect is planted.
#[cfg(madsim)]
pub fn is_planted(defect: Defect) -> bool {
    PLANTED.load(std::sync::atomic::Ordering::Relaxed) == defect as u8
}

/// False: nothing is planted outside of the simulation.
#[cfg(not(madsim))]
pub const fn is_planted(_: Defect) -> bool {
    false
}

/// Reads the clock of this machine, which no replica may do.
#[cfg(madsim)]
pub(crate) fn local_clock() -> crate::ids::Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    crate::ids::Timestamp::new(since.map_or(0, |since| since.as_millis() as u64))
}
