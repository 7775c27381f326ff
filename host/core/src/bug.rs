//! Bugs that the simulator injects, one at a time, to show that it can detect them.
//!
//! Each bug is a realistic mistake, injected where it would naturally occur. Guarantees that none
//! exists in a normal build: [`is_injected`] is the constant `false`, and the code is compiled out.
//! The exceptions are the simulator (`--cfg madsim`) and the server with which the correctness
//! report tests itself (`--cfg injected_bugs`, see .cargo/bugs.toml).

#[cfg(all(injected_bugs, not(debug_assertions)))]
compile_error!("`--cfg injected_bugs` is only for the dev profile, so that it is never released");

/// A bug that the simulator can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// The log acknowledges entries before they are on disk.
    AckBeforeSync = 1,
    /// A restarted replica applies its whole log, committed or not.
    ApplyBeforeCommit,
    /// A transaction commits without validating its reads.
    SkipReadValidation,
    /// A repeated request is applied again.
    ForgetSessions,
    /// A replica reuses a function's instance without restoring its memory.
    ReuseInstance,
    /// Leases and sessions expire by the clock of the replica that applies the entry.
    LocalClockExpiry,
    /// The log is purged up to the commit index instead of the last entry flushed to the state on
    /// disk.
    PurgeEarly,
    /// The log writes to a new segment without syncing its directory entry.
    UnsyncedRoll,
    /// A leader serves reads without confirming its leadership.
    StaleRead,
    /// Transactions and reads ignore cross-shard locks.
    IgnoreLocks,
    /// A node deletes a replica as soon as a move is planned, while its group still depends on it.
    DeleteReplicaEarly,
    /// A multi-shard view is opened without first pausing the shards.
    OpenGate,
    /// A one-time timer is not removed after it runs.
    RunAgain,
    /// A preempted timer is recorded as having failed.
    FailPreempted,
    /// A timer fires although it was replaced after the leader read it.
    StaleTimer,
    /// A one-time timer is deleted when its call fails.
    DropFailedTimer,
    /// A cross-shard call commits without its changes to timers.
    LocalTimers,
    /// A cross-shard call commits even though its alias now points to another component.
    OldComponent,
    /// A replica that lost its data votes for a candidate that lacks the entries that it held.
    ForgetPromise,
    /// A range read with a limit is validated from the first key found instead of from the start of
    /// the range.
    ShortScan,
    /// A lease id does not identify its shard.
    NamelessLease,
    /// A leader timestamps entries with its own clock, regardless of its skew from the other nodes.
    UnboundedStamp,
    /// A leader without a quorum prevents the voters it can reach from electing a new one.
    HoldVoters,
    /// Raft timeouts do not grow with the round-trip time.
    FixedTiming,
    /// A leader that has lost its quorum reports that its data is up to date.
    ClaimFreshness,
    /// The log is truncated by entry count, regardless of size.
    CutByCount,
    /// Changes are unreadable while being flushed, and the gap goes undetected.
    LoseChanges,
    /// A consumer worker commits after another worker has taken over.
    UncheckedCursor,
    /// A cross-shard transaction uses each shard's entry time instead of its decision time.
    OwnTimes,
    /// An isolated node keeps using its old access list indefinitely.
    OldPermissions,
    /// A quota ignores writes prepared by cross-shard transactions.
    UnreservedQuota,
    /// A backup writes its manifest before its parts.
    ManifestFirst,
    /// A restarted continuous backup resumes from the current time instead of from its last
    /// segment.
    ForgetStart,
    /// A restore skips a missing segment.
    IgnoreHole,
    /// A restore expires all leases immediately.
    EndLeases,
    /// A cross-shard decision's timestamp is not advanced to the latest timestamp among the votes.
    IgnoreVotes,
    /// A shard finishes a transaction without advancing its clock to the commit time.
    SlowFinish,
    /// A client ignores the timestamp returned with a conflict.
    TimelessConflict,
    /// A shard treats a timestamp as closed to new commits as soon as it reaches that millisecond,
    /// instead of after passing it.
    EqualTime,
    /// A leader declares a timestamp closed to new commits based on its own clock, without
    /// confirming its leadership.
    UnconfirmedWatermark,
    /// A timestamp is declared closed to new commits while prepared transactions may still commit
    /// before it.
    EarlyWatermark,
    /// A watermark is delivered before the changes that precede it.
    ReorderedWatermark,
    /// A watch token lags behind the changes already delivered, so a resumed watch delivers some
    /// revisions again.
    RepeatRevision,
    /// A replica deletes changes that are newer than the change log's horizon.
    PruneEarly,
    /// A replica installs a snapshot without the preceding changes, but keeps its old horizon.
    SnapshotGap,
    /// A flush commits without syncing the change log segment that it wrote.
    UnsyncedChanges,
    /// A flush omits previously spilled change sets from the change log's index.
    UnindexedSpill,
    /// A consumer commits its effects first and then stores its cursor in a separate transaction.
    NonAtomicCursor,
    /// Callers in a batch receive each other's outcomes.
    MixedBatch,
    /// A follower passes pipelined appends to Raft in the order of their arrival.
    UnorderedAppends,
    /// An append fails after a fixed time, although its bytes are still moving.
    FixedAppendDeadline,
    /// A large prepare is abandoned after a fixed time, although it is still being replicated.
    FixedPrepareDeadline,
    /// A leader does not extend its timeouts when heartbeats are answered late.
    IgnoreLateHeartbeat,
    /// A read joins a read index round that has already begun.
    LateReadRound,
    /// A node checks the permissions of only the first request in a batch.
    SharedPermission,
    /// A deleted key stays in the record cache.
    StaleCache,
    /// Prefetching reports a stored key as absent.
    LostPrefetch,
    /// A cross-shard call is given the next revision of its coordinator's shard.
    GuessedRevision,
    /// A cross-shard call's timestamp is not advanced to that of the records it reads.
    EarlyCallTime,
    /// Quorum-loss recovery rolls back prepares whose transaction has committed.
    AbortOnRecovery,
    /// A group adds a voter while an existing voter is unresponsive.
    UnsafeAddVoter,
    /// A leader does not repair a follower that has lost log entries.
    IgnoreRollback,
    /// A backup passes verification if its existing files match their checksums, even if other
    /// files are missing.
    TrustChecksums,
    /// A client's timestamp is bounded only by the shard's clock, which the same client can keep
    /// advancing.
    ClientMovesClock,
    /// Any writer may use another principal's lease.
    OwnerlessLease,
    /// A timer runs after the principal that created it was removed.
    OrphanTimer,
    /// One tenant may hold all read views of a shard.
    UnsharedViews,
    /// Errors bypass the response filter.
    RawErrors,
    /// A client reports a write as not applied although the reply to an attempt was lost.
    ForgetLostReply,
    /// Rows are copied before every shard logs the changes to them.
    EarlyBackfill,
    /// A job copies or moves rows without validating that they are unchanged.
    BlindBackfill,
    /// A function maintains only the indexes that its own component declares.
    DeclaredIndexes,
    /// A job switches without copying the rows that changed just before writes were paused.
    UndrainedSwitch,
    /// A delete from a replicated table reaches only the copy on the caller's shard.
    UnreplicatedDelete,
    /// Functions keep writing while a job copies the last changed rows.
    UnpausedSwitch,
    /// A job switches although some rows violate the new schema.
    UnvalidatedSwitch,
    /// A cross-shard query reads at the time of the slowest shard.
    EarlySnapshot,
    /// A cross-shard query does not wait for prepared transactions.
    SnapshotIgnoresLocks,
    /// A live query ignores commits that arrive while its function runs.
    LateRegistration,
    /// A live query follows only the changes of its routing key's shard.
    HomeShardOnly,
    /// A new subscriber receives a cached result without a check that it is current.
    CachedFirstResult,
    /// A repeated request binds its idempotency key to its own shard.
    RebindKey,
    /// A cross-shard commit checks its idempotency key only when it prepares.
    UncheckedDecision,
    /// An idempotency key returns its outcome to a request with different arguments.
    IgnoreArguments,
    /// Idempotency records are deleted before they expire.
    EarlyKeyExpiry,
    /// A forwarded request runs with the identity of the node that forwarded it.
    ForwardAsNode,
    /// A forwarder reports a request whose reply was lost as not delivered.
    ForwardHidesLoss,
    /// A leader purges the entries that a follower needs after the snapshot that it is receiving.
    OutrunFollower,
    /// A leader keeps every entry that a slow follower needs, until its disk is full.
    PinLog,
    /// Replicas are placed without regard to zones.
    IgnoreZones,
    /// The system group's voters are chosen without regard to zones.
    SystemIgnoresZones,
    /// Lowering the replication factor keeps the replicas of unreachable nodes.
    KeepDeadReplica,
    /// A shard applies an entry that was routed by another shard layout.
    IgnoreLayout,
    /// A shard serves a read of a key that it does not own.
    ReadAnyShard,
    /// A prepare does not validate the keys that a function read.
    StaleCallReads,
    /// A call does not see the writes of the earlier members of its group.
    NoOverlay,
    /// A member of a group commits although a member whose writes it read does not.
    IgnoreDependencies,
    /// A decision looks up only the first member of its group in the sessions.
    UncheckedMembers,
    /// A cross-shard call stays optimistic, however often it conflicts.
    NeverReserve,
    /// A blocked single-shard write loses its place in the queue on every retry.
    OvertakeWaiters,
    /// A leader raises the space alarm only for its own disk.
    IgnorePeerSpace,
    /// A follower accepts entries however many it has yet to apply.
    UnboundedApplyLag,
    /// Leadership is transferred to a replica that has the log but has not applied it.
    TransferBeforeApply,
    /// A source does not send the keys that change while it is copied.
    SkipChanges,
    /// Each shard continues from its own revision after a reshard.
    OwnRevisions,
    /// Scans return the records that a reshard has hidden.
    ShowHidden,
    /// A reshard does not delete the records that have moved.
    NoSweep,
    /// A sealed shard expires leases.
    ExpireWhenSealed,
    /// A watch reads the new layout before every old shard has ended.
    WatchWithoutBarrier,
    /// A reshard switches at the time of the slowest shard.
    EarlySwitchTime,
    /// A node refuses a write for its layout without looking it up in the session.
    RefuseBeforeSession,
    /// A watch misses the first change of each shard after a reshard.
    WatchSkipsStart,
    /// A target keeps the source's id of a TTL's lease.
    KeepLeaseId,
    /// A reshard switches before every shard has installed the latest catalog.
    StaleCatalog,
    /// A shard installs the catalog only while a client waits for it.
    UnpolledCatalog,
    /// A change of the catalog returns before every shard has installed it.
    EarlyCatalogReply,
    /// A shard that a reshard has removed does not install the catalog.
    SkipRemovedShards,
    /// A shard keeps the aliases and quotas that the catalog no longer has.
    KeepRemovedItems,
    /// A deployment commits although its alias has changed since it was checked.
    UnfencedDeployment,
    /// A quota does not count the records that a target imports.
    UncountedImports,
    /// A target stores a copy that is older than one that it has.
    LateImport,
    /// A target stores a late copy after it has started serving.
    ImportAfterSwitch,
    /// A source counts the writes during a copy as sent.
    SentSkipsWrites,
    /// A range that was read before a reshard is validated after it.
    KeepHorizon,
    /// Only the targets of a reshard reject the ranges that were read before it.
    HorizonOnTargets,
    /// A sealed shard serves reads.
    ReadWhenSealed,
    /// A sealed shard serves historical reads of times after the switch.
    HistoryWhenSealed,
    /// A shard serves historical reads of times before it owned the keys.
    HistoryBeforeSwitch,
    /// A historical read of a time before a reshard returns the state at the switch.
    SkipUndo,
    /// A node serves a client's read without checking its layout.
    ReadWithoutLayout,
    /// A sealed shard sends a write to the new layout without looking it up in the session.
    RerouteWhenSealed,
    /// A shard ends a long pause by itself.
    UnsealByTimer,
    /// A reshard switches while a cross-shard transaction is prepared.
    SwitchWithPrepares,
    /// A source keeps the timers that have moved.
    TimerOnBoth,
    /// A restarted replica routes by the shard count in its node's configuration.
    ConfiguredRouter,
    /// A group without reservations accepts a run that has missed an earlier member's write.
    OverlappingRuns,
    /// A source of a reshard does not slow the clients that outpace its copy.
    UnthrottledWriters,
    /// The changes that a reshard holds raise the size limit of the Raft log.
    HoldExtendsLog,
    /// Apply takes the key that ends an empty range of the state file to be absent too.
    WideGap,
    /// A leader does not slow the clients that outpace a learner.
    OutrunLearner,
    /// A shard that joins a layout numbers its leases without regard to those that it has received.
    ReuseLeaseIds,
    /// A restarted node builds on file contents that a failed sync left only in the page cache.
    TrustPageCache,
    /// Quorum-loss recovery switches to a new layout although a target lacks its copies.
    RecoverHalfReshard,
    /// The space alarm does not count timers as growth.
    UncountedTimers,
    /// A shard outside the layout needs its quorum before one of its nodes can be removed.
    PinEmptyShard,
    /// A node refuses the reservations of transaction closures.
    UnreservedClosure,
    /// A call that ran ahead of its turn commits, although another call has written a key it read.
    UnvalidatedSpeculation,
    /// A call that ran ahead of its turn commits, although a range that it scanned has changed.
    PhantomSpeculation,
    /// A call that ran ahead of its turn commits, although it saw a revision that it does not get.
    SpeculatedRevision,
    /// A call that ran ahead of its turn commits, although one of its keys is locked.
    SpeculationIgnoresLocks,
    /// A leader serves reads by a lease that outlasts the followers' promise not to vote.
    LongLease,
    /// A follower confirms a leader for a read, although it has voted for a later one.
    ConfirmOldLeader,
    /// An empty node bootstraps a cluster without the peers that do not respond.
    BootstrapWithoutPeers,
    /// A node that has lost its disk takes its former node ID again, because it has the same name.
    ResumeByName,
}

impl Bug {
    pub const ALL: [Bug; 154] = [
        Bug::AckBeforeSync,
        Bug::ApplyBeforeCommit,
        Bug::SkipReadValidation,
        Bug::ForgetSessions,
        Bug::ReuseInstance,
        Bug::LocalClockExpiry,
        Bug::PurgeEarly,
        Bug::UnsyncedRoll,
        Bug::StaleRead,
        Bug::IgnoreLocks,
        Bug::DeleteReplicaEarly,
        Bug::OpenGate,
        Bug::RunAgain,
        Bug::FailPreempted,
        Bug::StaleTimer,
        Bug::DropFailedTimer,
        Bug::LocalTimers,
        Bug::OldComponent,
        Bug::ForgetPromise,
        Bug::ShortScan,
        Bug::NamelessLease,
        Bug::UnboundedStamp,
        Bug::HoldVoters,
        Bug::FixedTiming,
        Bug::ClaimFreshness,
        Bug::CutByCount,
        Bug::LoseChanges,
        Bug::UncheckedCursor,
        Bug::OwnTimes,
        Bug::OldPermissions,
        Bug::UnreservedQuota,
        Bug::ManifestFirst,
        Bug::ForgetStart,
        Bug::IgnoreHole,
        Bug::EndLeases,
        Bug::IgnoreVotes,
        Bug::SlowFinish,
        Bug::TimelessConflict,
        Bug::EqualTime,
        Bug::UnconfirmedWatermark,
        Bug::EarlyWatermark,
        Bug::ReorderedWatermark,
        Bug::RepeatRevision,
        Bug::PruneEarly,
        Bug::SnapshotGap,
        Bug::UnsyncedChanges,
        Bug::UnindexedSpill,
        Bug::NonAtomicCursor,
        Bug::MixedBatch,
        Bug::UnorderedAppends,
        Bug::FixedAppendDeadline,
        Bug::FixedPrepareDeadline,
        Bug::IgnoreLateHeartbeat,
        Bug::LateReadRound,
        Bug::SharedPermission,
        Bug::StaleCache,
        Bug::LostPrefetch,
        Bug::GuessedRevision,
        Bug::EarlyCallTime,
        Bug::AbortOnRecovery,
        Bug::UnsafeAddVoter,
        Bug::IgnoreRollback,
        Bug::TrustChecksums,
        Bug::ClientMovesClock,
        Bug::OwnerlessLease,
        Bug::OrphanTimer,
        Bug::UnsharedViews,
        Bug::RawErrors,
        Bug::ForgetLostReply,
        Bug::EarlyBackfill,
        Bug::BlindBackfill,
        Bug::DeclaredIndexes,
        Bug::UndrainedSwitch,
        Bug::UnreplicatedDelete,
        Bug::UnpausedSwitch,
        Bug::UnvalidatedSwitch,
        Bug::EarlySnapshot,
        Bug::SnapshotIgnoresLocks,
        Bug::LateRegistration,
        Bug::HomeShardOnly,
        Bug::CachedFirstResult,
        Bug::RebindKey,
        Bug::UncheckedDecision,
        Bug::IgnoreArguments,
        Bug::EarlyKeyExpiry,
        Bug::ForwardAsNode,
        Bug::ForwardHidesLoss,
        Bug::OutrunFollower,
        Bug::PinLog,
        Bug::IgnoreZones,
        Bug::SystemIgnoresZones,
        Bug::KeepDeadReplica,
        Bug::IgnoreLayout,
        Bug::ReadAnyShard,
        Bug::StaleCallReads,
        Bug::NoOverlay,
        Bug::IgnoreDependencies,
        Bug::UncheckedMembers,
        Bug::NeverReserve,
        Bug::OvertakeWaiters,
        Bug::IgnorePeerSpace,
        Bug::UnboundedApplyLag,
        Bug::TransferBeforeApply,
        Bug::SkipChanges,
        Bug::OwnRevisions,
        Bug::ShowHidden,
        Bug::NoSweep,
        Bug::ExpireWhenSealed,
        Bug::WatchWithoutBarrier,
        Bug::EarlySwitchTime,
        Bug::RefuseBeforeSession,
        Bug::WatchSkipsStart,
        Bug::KeepLeaseId,
        Bug::StaleCatalog,
        Bug::UnpolledCatalog,
        Bug::EarlyCatalogReply,
        Bug::SkipRemovedShards,
        Bug::KeepRemovedItems,
        Bug::UnfencedDeployment,
        Bug::UncountedImports,
        Bug::LateImport,
        Bug::ImportAfterSwitch,
        Bug::SentSkipsWrites,
        Bug::KeepHorizon,
        Bug::HorizonOnTargets,
        Bug::ReadWhenSealed,
        Bug::HistoryWhenSealed,
        Bug::HistoryBeforeSwitch,
        Bug::SkipUndo,
        Bug::ReadWithoutLayout,
        Bug::RerouteWhenSealed,
        Bug::UnsealByTimer,
        Bug::SwitchWithPrepares,
        Bug::TimerOnBoth,
        Bug::ConfiguredRouter,
        Bug::OverlappingRuns,
        Bug::UnthrottledWriters,
        Bug::HoldExtendsLog,
        Bug::WideGap,
        Bug::OutrunLearner,
        Bug::ReuseLeaseIds,
        Bug::TrustPageCache,
        Bug::RecoverHalfReshard,
        Bug::UncountedTimers,
        Bug::PinEmptyShard,
        Bug::UnreservedClosure,
        Bug::UnvalidatedSpeculation,
        Bug::PhantomSpeculation,
        Bug::SpeculatedRevision,
        Bug::SpeculationIgnoresLocks,
        Bug::LongLease,
        Bug::ConfirmOldLeader,
        Bug::BootstrapWithoutPeers,
        Bug::ResumeByName,
    ];

    /// Returns the name that the simulation's options use.
    pub fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }
}

#[cfg(madsim)]
static INJECTED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Injects a bug for the lifetime of this process.
#[cfg(madsim)]
pub fn inject(bug: Bug) {
    INJECTED.store(bug as u8, std::sync::atomic::Ordering::Relaxed);
}

/// True if the bug is injected.
#[cfg(madsim)]
pub fn is_injected(bug: Bug) -> bool {
    INJECTED.load(std::sync::atomic::Ordering::Relaxed) == bug as u8
}

/// True if the environment variable `ASPEN_INJECTED_BUG` names the bug.
#[cfg(injected_bugs)]
pub fn is_injected(bug: Bug) -> bool {
    static INJECTED: std::sync::LazyLock<Option<Bug>> = std::sync::LazyLock::new(|| {
        let name = std::env::var("ASPEN_INJECTED_BUG").ok()?;
        Bug::ALL.into_iter().find(|bug| bug.name() == name)
    });
    *INJECTED == Some(bug)
}

/// Always returns false, because a normal build has no injected bugs.
#[cfg(not(any(madsim, injected_bugs)))]
pub const fn is_injected(_: Bug) -> bool {
    false
}

/// Reads the local clock, which a correct replica must never do.
#[cfg(madsim)]
pub(crate) fn local_clock() -> crate::ids::Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    crate::ids::Timestamp::new(since.map_or(0, |since| since.as_millis() as u64))
}
