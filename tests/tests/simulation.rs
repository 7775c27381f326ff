//! Simulation tests: seed sweeps, regressions and injected bugs.
//!
//! Each run covers a subset of the seeds and bugs, which rotates with every Git commit, and prints
//! the command to reproduce it (`aspen_fuzz::share`). Each seed runs in its own `aspen-sim`
//! process. In a normal build this file is empty.
//!
//! Run with `make sim`, or use `make test-all` to cover
//! every seed and bug. See `docs/internals/simulator.md` for how the simulation works and how to
//! replay a seed. For long sweeps, use `make sim SEEDS=2000`.
#![cfg(madsim)]

#[path = "simulation/command_line.rs"]
mod command_line;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;

use aspen_core::bug::Bug;
use aspen_fuzz::share::Share;
use aspen_tests::sweep::{Run, Sweep, SweepReport, headline, prepare, scratch};

const SIM: &str = env!("CARGO_BIN_EXE_aspen-sim");

/// Seeds for the sweep, across all test partitions. Use `make sim SEEDS=N` for more.
const SEEDS: Range<u64> = 1..151;

/// Seeds for the lifecycle test.
const LIFECYCLE_SEEDS: Range<u64> = 1..241;

/// Seeds for each regression scenario and single-mechanism test.
const SCENARIO_SEEDS: Range<u64> = 1..13;

/// Seeds for cross-shard transactions.
const CROSS_SHARD_SEEDS: Range<u64> = 1..41;

/// The seeds to try when searching for an injected bug. There are far more than any bug needs.
const BUG_SEEDS: Range<u64> = 1..2_001;

/// The arguments that best exercise the timestamp rules.
const POINTS_IN_TIME: &str = "--workload pointintime --shards 3";

/// The arguments for the workload in which calls use their context values as keys.
const STAMPS: &str = "--workload stamps --shards 3";

/// The arguments for the workload that changes the schema of a table.
const TABLES: &str = "--workload tables --nodes 3 --shards 2 --loss 0.002";

/// The arguments for the workload of cross-shard queries.
const QUERIES: &str = "--workload queries --nodes 3 --shards 8 --loss 0.002";

/// The arguments under which no call on a hot key may starve.
const HOT_KEYS: &str = "--workload hotkeys --nodes 3 --shards 4 --loss 0";

/// The arguments under which a coordinator's node lacks replicas of some shards.
const REMOTE_HOT_KEYS: &str = "--workload hotkeys --nodes 5 --shards 6 --loss 0";

/// The arguments under which the calls of a batch conflict with puts, with calls and with locks.
const PARALLEL: &str = "--workload parallel --workload hotkeys --nodes 3 --loss 0";

/// The arguments under which a deposed leader still has clients.
const DEPOSED_LEADER: &str =
    "--workload registers --nodes 3 --shards 1 --fault leaderisolated --fault partition";

/// The arguments for the workload of idempotency keys.
const IDEMPOTENCY: &str = "--workload idempotency --nodes 3 --shards 3 --loss 0.002";

/// The arguments for the workload of live queries. Each node lacks replicas of some shards.
const SUBSCRIPTIONS: &str = "--workload subscriptions --nodes 5 --shards 4 --loss 0.002";

/// The arguments for writes that are faster than the link to one follower.
const SLOW_FOLLOWER: &str =
    "--workload large --nodes 3 --shards 1 --round-trip 300 --far-node 2 --fault clockjump";

/// The arguments for the scenario in which one tenant attacks the others.
const HOSTILE: &str = "--scenario hostile";

/// The arguments for the scenario in which clients die while they change the catalog.
const CATALOG: &str = "--scenario catalog";

/// The simulator, with the components that its runs upload, built once for all tests.
struct Simulator {
    components: PathBuf,
    share: Share,
}

impl Simulator {
    fn build() -> Simulator {
        static PREPARED: Once = Once::new();
        let components = Path::new(env!("CARGO_TARGET_TMPDIR")).join("sim-components");
        PREPARED.call_once(|| prepare(Path::new(SIM), &components).unwrap());
        Simulator { components, share: Share::of_this_run() }
    }

    /// Runs the currently selected subset of the seeds, all of which must pass.
    fn must_pass(&self, args: &[&str], seeds: Range<u64>) {
        let (seeds, args) = (self.share.range(seeds), args.join(" "));
        let share = self.share.variable();
        println!("seeds {} to {} ({share}): {args}", seeds.start, seeds.end - 1);
        let report = self.sweep(&args, seeds);
        if let Some(failure) = report.failures.first() {
            panic!("`{}` fails:\n{}", failure.run.replay(), failure.what);
        }
        println!("{} seeds passed in {:.0} s", report.passed, report.took.as_secs_f64());
    }

    /// Runs seeds until one fails. Arguments are separated by spaces.
    fn sweep(&self, args: &str, seeds: Range<u64>) -> SweepReport {
        let sweep = Sweep {
            program: PathBuf::from(SIM),
            components: self.components.clone(),
            runs: seeds.map(|seed| Run { seed, options: args.into() }).collect(),
            jobs: std::thread::available_parallelism().map_or(1, usize::from),
            stops_at_failure: true,
            is_shown: false,
        };
        sweep.run(&|_, _| {})
    }
}

#[test]
fn simulation_is_deterministic_for_a_seed() {
    let simulator = Simulator::build();
    let directory = scratch().unwrap();
    let trace = |seed: u64, args: &str, name: &str| {
        let path = directory.path().join(name);
        let mut command = Command::new(SIM);
        command.args(["run", "--brief", "--components"]).arg(&simulator.components);
        command.arg("--trace").arg(&path).args(args.split_whitespace()).arg(seed.to_string());
        assert!(command.status().unwrap().success(), "seed {seed}");
        fs::read_to_string(path).unwrap()
    };
    let mut hashes = BTreeSet::new();
    // The last run overflows the record cache, and includes a restore.
    let lifecycle = "--scenario lifecycle --steps migrate:0+500,restore:0+500,recover:1+0";
    for (seed, args) in [(1, ""), (2, ""), (3, ""), (7, ""), (1, lifecycle)] {
        let (first, again) = (trace(seed, args, "first"), trace(seed, args, "again"));
        if let Some((a, b)) = first.lines().zip(again.lines()).find(|(a, b)| a != b) {
            panic!("seed {seed} is not deterministic; first difference:\n{a}\n{b}");
        }
        assert_eq!(first.len(), again.len());
        hashes.insert(seahash::hash(first.as_bytes()));
    }
    assert_eq!(hashes.len(), 5, "other seeds do otherwise");
}

#[test]
fn simulation_sweep_upholds_every_invariant() {
    Simulator::build().must_pass(&[], SEEDS);
}

#[test]
fn simulation_lifecycle_loses_no_data_and_ends_healthy() {
    Simulator::build().must_pass(&["--scenario lifecycle"], LIFECYCLE_SEEDS);
}

#[test]
fn simulation_nodes_form_one_cluster_in_every_order_despite_kills_and_a_lost_disk() {
    Simulator::build().must_pass(&["--scenario discovery"], 1..73);
}

/// Shrunk sequences of the faults that the lifecycle test has found.
#[test]
fn simulation_lifecycle_regression_sequences_pass() {
    let sequences = [
        // Writes that replace values grew a state's write-ahead log until the disk was full.
        "restore:122+1500,flood:225+1700,flood:9+6000",
        // Recovery from the copies of a reshard kept rows without their table.
        "recover:125+50,grow:64+1500,recover:194+500",
        // After such a recovery, a consumer waited ten minutes for the lease of its old worker.
        "grow:0+200,lag:4+2500,recover:1+0",
        // Without a change log, a continuous backup had a base that was newer than its time.
        "setretention:3+100,restoretotime:48+1500",
    ];
    let simulator = Simulator::build();
    for steps in sequences {
        simulator.must_pass(&["--scenario lifecycle --steps", steps], SCENARIO_SEEDS);
    }
}

/// Regression tests for bugs that the simulator found. A seed's behavior changes whenever the
/// simulator does, so each test specifies the faults that triggered the bug and runs twelve seeds.
/// The comments below give the seeds that originally failed.
///
/// Two leaders in one term are not a bug. openraft orders leaders by term and node, so a node with
/// a higher ID may depose one with a lower ID within a term (`invariants/terms.rs`).
#[test]
fn simulation_regression_scenarios_pass() {
    let scenarios: [(&str, &str); 12] = [
        // Seed 8. The leader of shard 0 changed the membership of all shards. A shard led by
        // another node rejected the change, and the two leaders redirected the client to each
        // other. Nodes could be added or removed only if one node led every shard. Now each leader
        // changes its own shard's membership.
        (
            "nodes join shards that have different leaders",
            "--shards 3 --fault members --fault crash",
        ),
        // Seed 370. SQLite detects malformed pages but not a corrupt value, so a replica with a
        // corrupt state file diverged. Pages now have checksums, verified on each read.
        //
        // Seed 102080. A file's format version was corrupted, so the state was rejected as
        // belonging to a newer binary instead of being rebuilt. The version is now stored with its
        // complement.
        ("a value changes on the disk", "--fault statelost --workload bank --workload counters"),
        // Seed 318. The same kind of corruption affected uploaded code, which is identified by its
        // checksum.
        ("a component changes on the disk", "--fault statelost --workload uploads"),
        // Seed 177 corrupted a log after an unclean shutdown, which is not handled
        // (docs/internals/testing.md, "What is not covered"). After a clean shutdown redb detects
        // the corruption, and a new node replaces the halted one.
        ("a log rots after a clean stop", "--fault logrot --fault members"),
        // Seed 10143. The log persisted a commit index covering entries that were not yet durable.
        // A node that crashed at that point could not restart. Now only durable entries are
        // recorded as committed.
        ("committed entries wait for a slow disk", "--fault slowdisk --fault restartofall"),
        // Seed 205152. A prerelease of openraft started the first election and then considered
        // itself leader while awaiting votes, so it never retried and the shard had no leader until
        // a restart. The scenario drops 30% of messages, and 5%
        // after faults are healed. At 30%, half of all attempts fail and cost a second or two each,
        // and 4% of seeds had a request exceed 20 s.
        ("votes of a first election get lost", "--nodes 3 --shards 1 --loss 0.3 --fault clockjump"),
        // A replica's directory is deleted while another node pauses. The replica fetches a
        // snapshot from another replica, keeps its vote, and grants no votes in the meantime.
        ("a replica is lost", "--fault replicalost --fault pause"),
        // Seed 3132. The peer allowlist came from the replica's own log. A node that had been
        // offline, or had just installed an older snapshot, did not know newer members. If one was
        // the leader, the node rejected it forever and never caught up. Now a node that rejects a
        // peer fetches the membership from known members.
        ("the leader joined while a node was away", "--fault logrot --fault members --fault pause"),
        // Seed 4978. A full disk kept entries out of a follower's log while they were applied from
        // memory. On restart, openraft purges such a log up to the applied state. The replica's
        // snapshot was older, so as leader it kept resending the snapshot and nothing else. Now a
        // replica opens with a snapshot that covers its purged log.
        ("a log is behind its state", "--fault fulldisk --fault crash --fault oneway"),
        // Seed 7991. The SQLite index of leased keys had no checksums. A corrupt entry went
        // undetected and stopped the replica when the lease expired. Page checksums now cover it.
        ("an index changes on the disk", "--fault statelost --workload leases"),
        // Seed 176. A snapshot scan takes three steps per shard, and one lost response restarted
        // it, so a scan of eight shards could run forever. Each step is now retried individually.
        ("answers of many shards get lost", "--nodes 5 --shards 8 --loss 0.05 --workload watches"),
        // Seed 148. A shard moved off one of three nodes while the third node's disk was full,
        // committed more entries and moved back. The third node missed both moves and requested a
        // vote from the first, which remembered its term but not its entries. They elected a leader
        // that was missing committed entries. A deleted replica now records its last log position,
        // and does not help elect a shorter log.
        ("a replica comes back empty", "--nodes 5 --fault move --fault fulldisk --fault blackout"),
    ];
    let simulator = Simulator::build();
    for (name, args) in scenarios {
        print!("{name}: ");
        simulator.must_pass(&[args], SCENARIO_SEEDS);
    }
}

/// Seed 28: the client received a conflict, yet the transaction committed. The client had retried
/// after a late response. The second attempt hit a conflict, which was returned immediately because
/// nothing had been decided; the first attempt then found the conflict gone and committed. A
/// conflict is now written to the log before it is returned. See
/// `core/tests/two_phase_outcomes.rs`.
///
/// Seed 171 (with a bug injected at the time): a cross-shard call could not find its component,
/// because a new leader had not yet applied the upload. Reads go to the leaders and are validated
/// at commit, but the alias was resolved locally. Now it is resolved after a linearizable read.
///
/// Another bug was found by comparing the replicas' full states. The result of a no-op cross-shard
/// transaction is stored by a separate entry. For a closed or unknown session, applying that entry
/// panicked. For an acknowledged request, it left an outcome on only some replicas. Now such an
/// entry has no effect.
#[test]
fn simulation_cross_shard_transactions_keep_their_guarantees() {
    let args = ["--workload", "crossshard", "--workload", "branches", "--shards", "5"];
    Simulator::build().must_pass(&args, CROSS_SHARD_SEEDS);
}

/// The old leader could reach only one voter, which two other voters could also reach. The leader
/// had no quorum, but its heartbeats kept that voter from electing a new leader. Now a leader
/// without a quorum stops sending heartbeats.
#[test]
fn simulation_five_voters_serve_in_every_partition_with_a_majority() {
    Simulator::build().must_pass(&["--scenario", "shapes"], SCENARIO_SEEDS);
}

/// A partitioned member believes that it forms a quorum with an empty replica. The random faults in
/// "a replica comes back empty" above rarely produce this case.
#[test]
fn simulation_wiped_replica_does_not_help_elect_a_leader() {
    Simulator::build().must_pass(&["--scenario", "comeback"], SCENARIO_SEEDS);
}

#[test]
fn simulation_loss_of_any_one_zone_stops_nothing() {
    Simulator::build().must_pass(&["--scenario", "zones"], 1..7);
}

#[test]
fn simulation_replica_count_changes_under_load_and_faults() {
    Simulator::build().must_pass(&["--scenario", "replicas"], 1..4);
}

/// A partitioned node has an outdated access list and serves stale reads.
#[test]
fn simulation_every_node_rejects_a_client_without_permissions() {
    Simulator::build().must_pass(&["--scenario", "removal"], SCENARIO_SEEDS);
}

/// Seeds 1 and 7 of the second sweep: `backup check` reported a valid backup as corrupt. A
/// cross-shard transaction had finished after a later commit, at a higher revision than the one in
/// the manifest.
#[test]
fn simulation_backups_restore_despite_moves_partitions_and_power_failures() {
    let args = "--workload restores --nodes 5 --shards 3 --fault move --fault partition --fault \
        powerfailure";
    let simulator = Simulator::build();
    simulator.must_pass(&[args], SCENARIO_SEEDS);
    simulator.must_pass(
        &["--workload restores --workload crossshard --workload counters --shards 4"],
        SCENARIO_SEEDS,
    );
}

#[test]
fn simulation_historical_reads_and_watermarks_match_the_model() {
    Simulator::build().must_pass(&[POINTS_IN_TIME], CROSS_SHARD_SEEDS);
}

#[test]
fn simulation_each_entry_of_a_batch_has_its_own_outcome() {
    Simulator::build().must_pass(&["--workload batches"], SCENARIO_SEEDS);
}

#[test]
fn simulation_revision_time_and_seed_are_safe_as_keys() {
    Simulator::build().must_pass(&[STAMPS], SCENARIO_SEEDS);
}

#[test]
fn simulation_cross_shard_queries_read_one_recent_snapshot() {
    for args in [QUERIES, "--scenario skew"] {
        Simulator::build().must_pass(&[args], SCENARIO_SEEDS);
    }
}

#[test]
fn simulation_one_request_commits_per_idempotency_key() {
    Simulator::build().must_pass(&[IDEMPOTENCY], 1..5);
}

#[test]
fn simulation_live_queries_deliver_real_states_in_order() {
    Simulator::build().must_pass(&[SUBSCRIPTIONS], SCENARIO_SEEDS);
}

#[test]
fn simulation_indexes_match_their_table_through_schema_changes() {
    Simulator::build().must_pass(&[TABLES], SCENARIO_SEEDS);
}

#[test]
fn simulation_catalog_changes_complete_without_their_client() {
    Simulator::build().must_pass(&[CATALOG], SCENARIO_SEEDS);
}

#[test]
fn simulation_finds_every_injected_bug() {
    let simulator = Simulator::build();
    println!("bugs ({}):", simulator.share.variable());
    let bugs = Bug::ALL.into_iter().enumerate();
    for (_, bug) in bugs.filter(|(place, _)| simulator.share.has(*place)) {
        let conditions = reshard_conditions(bug).unwrap_or_else(|| conditions(bug).into());
        let args = format!("--bug {} {conditions}", bug.name());
        let report = simulator.sweep(&args, BUG_SEEDS);
        let Some(failure) = report.failures.first() else {
            panic!("{} is not found by {} seeds", bug.name(), report.passed);
        };
        let seeds = report.passed + 1;
        println!("{} found after {seeds} seeds: {}", bug.name(), headline(&failure.what));
        assert!(failure.is_finished, "expected a violation, not a timeout");
    }
}

/// Returns the arguments needed to trigger a bug.
fn conditions(bug: Bug) -> &'static str {
    match bug {
        Bug::GuessedRevision | Bug::EarlyCallTime => STAMPS,
        Bug::EarlyBackfill | Bug::BlindBackfill | Bug::WideGap | Bug::DeclaredIndexes => TABLES,
        Bug::UndrainedSwitch | Bug::UnpausedSwitch | Bug::UnvalidatedSwitch => TABLES,
        Bug::UnreplicatedDelete => TABLES,
        Bug::EarlySnapshot | Bug::SnapshotIgnoresLocks => QUERIES,
        Bug::OpenGate | Bug::TimelessConflict => "--scenario skew",
        Bug::RebindKey | Bug::UncheckedDecision => IDEMPOTENCY,
        Bug::IgnoreArguments | Bug::EarlyKeyExpiry => IDEMPOTENCY,
        Bug::LateRegistration | Bug::HomeShardOnly | Bug::CachedFirstResult => SUBSCRIPTIONS,
        Bug::ForgetLostReply => "--workload counters",
        Bug::UnsyncedRoll => "--fault powerfailure --fault blackout",
        Bug::MixedBatch | Bug::LostPrefetch => "--workload batches",
        Bug::SharedPermission | Bug::IgnoreLayout | Bug::ReadAnyShard => HOSTILE,
        Bug::StaleCache => "--workload leases",
        Bug::RunAgain
        | Bug::FailPreempted
        | Bug::StaleTimer
        | Bug::DropFailedTimer
        | Bug::LocalTimers => "--workload timers",
        Bug::StaleCallReads | Bug::NoOverlay | Bug::IgnoreDependencies | Bug::UncheckedMembers => {
            "--workload hotkeys --shards 4"
        }
        Bug::UnvalidatedSpeculation | Bug::PhantomSpeculation => PARALLEL,
        Bug::SpeculatedRevision => PARALLEL,
        Bug::SpeculationIgnoresLocks => HOT_KEYS,
        Bug::StaleRead | Bug::LongLease | Bug::ConfirmOldLeader => "--scenario deposed",
        Bug::OverlappingRuns => "--scenario overlap",
        Bug::NeverReserve | Bug::OvertakeWaiters | Bug::UnreservedClosure => HOT_KEYS,
        Bug::OldComponent => "--workload versions",
        Bug::ShortScan => "--workload numbers",
        // Requires leases with the same ID on two shards.
        Bug::NamelessLease => "--workload leases --shards 4",
        Bug::UnboundedStamp => "--workload leases",
        // Requires a replica move and a member that is unaware of it.
        Bug::ForgetPromise | Bug::DeleteReplicaEarly => "--scenario comeback",
        Bug::HoldVoters => "--scenario shapes",
        Bug::ClaimFreshness => "--workload stale --fault partition --fault leaderisolated",
        // Small values do not fill the disk.
        Bug::CutByCount => "--workload large",
        Bug::LoseChanges | Bug::RepeatRevision | Bug::PruneEarly => "--workload watches",
        Bug::UncheckedCursor | Bug::NonAtomicCursor => "--workload consumers",
        Bug::OwnTimes
        | Bug::IgnoreVotes
        | Bug::SlowFinish
        | Bug::EqualTime
        | Bug::UnconfirmedWatermark
        | Bug::EarlyWatermark
        | Bug::ReorderedWatermark => POINTS_IN_TIME,
        // Requires a read of old history on a rebuilt replica.
        Bug::SnapshotGap => "--workload pointintime --shards 3 --fault replicalost",
        // All replicas must lose their change log segments at once. Otherwise, the segments are
        // repaired from an intact replica.
        Bug::UnsyncedChanges => {
            "--workload watches --workload counters --nodes 3 --shards 1 --fault blackout"
        }
        // Requires enough writes between flushes to cause a spill.
        Bug::UnindexedSpill => {
            "--workload pointintime --workload watches --workload batches --shards 1"
        }
        Bug::OldPermissions => "--scenario removal",
        Bug::UnreservedQuota => "--workload quotas --shards 3",
        Bug::ManifestFirst | Bug::ForgetStart | Bug::IgnoreHole | Bug::EndLeases => {
            "--workload restores"
        }
        Bug::TrustChecksums => "--workload restores",
        Bug::StaleCatalog | Bug::UnpolledCatalog | Bug::EarlyCatalogReply => CATALOG,
        Bug::SkipRemovedShards | Bug::KeepRemovedItems | Bug::UnfencedDeployment => CATALOG,
        Bug::ClientMovesClock | Bug::OwnerlessLease | Bug::OrphanTimer => HOSTILE,
        Bug::UnsharedViews | Bug::RawErrors => HOSTILE,
        Bug::ReuseLeaseIds => "--scenario lifecycle --actions shrink,restore,grow",
        Bug::TrustPageCache => "--scenario lifecycle --actions failsync,crash,deploy",
        Bug::UncountedTimers => "--scenario lifecycle --actions flood,freedisk",
        Bug::PinEmptyShard => "--scenario lifecycle --actions setreplicas,grow,shrink,losenode",
        // The surviving node's replica of a target must lag while the reshard switches. Drawn
        // sequences rarely combine the three.
        Bug::RecoverHalfReshard => {
            "--scenario lifecycle --nodes 3 --shards 2 --steps lag:5+0,shrink:0+2500,recover:1+0"
        }
        // The leaders must have spread, and only a recovery from all disks must be consistent.
        Bug::AbortOnRecovery => {
            "--scenario lifecycle --nodes 3 --shards 4 --steps backup:0+5000,recover:4+0"
        }
        Bug::BootstrapWithoutPeers | Bug::ResumeByName => "--scenario discovery",
        Bug::UnsafeAddVoter => "--scenario replace",
        Bug::IgnoreZones | Bug::SystemIgnoresZones => "--scenario zones",
        Bug::KeepDeadReplica => "--scenario replicas",
        Bug::IgnoreRollback => "--scenario rollback",
        Bug::IgnorePeerSpace => "--scenario space",
        Bug::UnboundedApplyLag | Bug::TransferBeforeApply => "--scenario lag",
        Bug::OutrunLearner => "--scenario learner",
        _ => network_conditions(bug),
    }
}

/// Returns the arguments for a bug that needs a reshard. A job starts only while all nodes are up.
fn reshard_conditions(bug: Bug) -> Option<String> {
    let workload = match bug {
        Bug::SkipChanges | Bug::KeepLeaseId => "watches",
        Bug::OwnRevisions | Bug::ShowHidden | Bug::NoSweep | Bug::ExpireWhenSealed => "watches",
        Bug::WatchWithoutBarrier | Bug::WatchSkipsStart => "watches",
        Bug::EarlySwitchTime => "pointintime",
        Bug::RefuseBeforeSession => "counters",
        Bug::UncountedImports => "quotas",
        Bug::LateImport
        | Bug::ImportAfterSwitch
        | Bug::SentSkipsWrites
        | Bug::KeepHorizon
        | Bug::HorizonOnTargets
        | Bug::ReadWhenSealed
        | Bug::HistoryWhenSealed
        | Bug::HistoryBeforeSwitch
        | Bug::SkipUndo
        | Bug::ReadWithoutLayout
        | Bug::RerouteWhenSealed
        | Bug::UnsealByTimer
        | Bug::SwitchWithPrepares
        | Bug::TimerOnBoth
        | Bug::ConfiguredRouter => return Some("--scenario switch".into()),
        Bug::UnthrottledWriters | Bug::HoldExtendsLog => return Some("--scenario flood".into()),
        _ => return None,
    };
    Some(format!("--reshards true --fault clockjump --nodes 3 --workload {workload}"))
}

#[test]
fn simulation_reshards_uphold_every_invariant() {
    let simulator = Simulator::build();
    simulator.must_pass(&["--reshards true"], CROSS_SHARD_SEEDS);
    simulator.must_pass(&["--scenario switch"], SCENARIO_SEEDS);
    simulator.must_pass(&["--scenario flood"], SCENARIO_SEEDS);
    for args in [TABLES, IDEMPOTENCY, SUBSCRIPTIONS, QUERIES] {
        simulator.must_pass(&["--reshards true", args], 1..4);
    }
}

/// Returns the arguments for a bug that needs a particular network.
fn network_conditions(bug: Bug) -> &'static str {
    match bug {
        Bug::FixedTiming | Bug::IgnoreLateHeartbeat => "--scenario distance",
        Bug::FixedAppendDeadline | Bug::UnorderedAppends => "--scenario backlog",
        Bug::FixedPrepareDeadline => "--scenario backlog",
        Bug::OutrunFollower | Bug::LateReadRound => "--scenario backlog",
        Bug::PinLog => SLOW_FOLLOWER,
        Bug::ForwardAsNode | Bug::ForwardHidesLoss => "--scenario hidden",
        _ => "",
    }
}

/// In every run, some nodes apply serially and some in parallel. Odd seeds read by lease.
#[test]
fn simulation_parallel_apply_and_lease_reads_change_no_result() {
    for args in [PARALLEL, DEPOSED_LEADER, "--scenario deposed"] {
        Simulator::build().must_pass(&[args], SCENARIO_SEEDS);
    }
}

#[test]
fn simulation_no_call_on_a_hot_key_starves() {
    for args in [HOT_KEYS, REMOTE_HOT_KEYS, "--scenario overlap"] {
        Simulator::build().must_pass(&[args], SCENARIO_SEEDS);
    }
}

#[test]
fn simulation_slow_follower_does_not_fill_the_disk_of_its_leader() {
    Simulator::build().must_pass(&[SLOW_FOLLOWER], SCENARIO_SEEDS);
}

#[test]
fn simulation_distant_and_hidden_nodes_serve_without_elections() {
    let simulator = Simulator::build();
    for scenario in ["distance", "hidden"] {
        simulator.must_pass(&["--scenario", scenario], SCENARIO_SEEDS);
    }
}

#[test]
fn simulation_timeouts_follow_the_round_trip_but_not_a_pause() {
    Simulator::build().must_pass(&["--scenario reroute"], SCENARIO_SEEDS);
}

#[test]
fn simulation_lease_survives_an_interrupted_recovery() {
    Simulator::build().must_pass(&["--scenario relapse"], SCENARIO_SEEDS);
}

/// Seed 5: leader balancing chose a follower that was a few entries, but megabytes, behind. The
/// transfer timed out and caused an election. The target must now catch up first.
#[test]
fn simulation_narrow_links_starve_no_shard_and_no_follower() {
    Simulator::build().must_pass(&["--scenario backlog"], SCENARIO_SEEDS);
}

/// Seed 5: a backup never started. Its watermark had the time of the fastest shard, which a shard
/// with a slow clock rejected as being in the future. The client now advances that shard's clock.
#[test]
fn simulation_wide_area_upholds_every_invariant_under_faults() {
    Simulator::build().must_pass(&["--round-trip 300 --hidden 1"], SCENARIO_SEEDS);
}

#[test]
fn simulation_hostile_principal_cannot_affect_others() {
    Simulator::build().must_pass(&[HOSTILE], CROSS_SHARD_SEEDS);
}

#[test]
fn simulation_operator_recovers_from_every_failure() {
    let simulator = Simulator::build();
    for scenario in ["replace", "rollback"] {
        simulator.must_pass(&["--scenario", scenario], SCENARIO_SEEDS);
    }
}

#[test]
fn simulation_diverged_replica_is_detected_and_rejoins() {
    Simulator::build().must_pass(&["--scenario", "diverge"], SCENARIO_SEEDS);
}

#[test]
fn simulation_space_alarm_of_a_follower_outlasts_the_leader() {
    Simulator::build().must_pass(&["--scenario space"], SCENARIO_SEEDS);
}

#[test]
fn simulation_corrupt_replica_repairs_itself_without_a_restart() {
    Simulator::build().must_pass(&["--scenario repair"], SCENARIO_SEEDS);
}

#[test]
fn simulation_follower_applies_its_log_before_it_takes_more_or_leads() {
    Simulator::build().must_pass(&["--scenario lag"], SCENARIO_SEEDS);
}

#[test]
fn simulation_learner_catches_up_with_a_saturated_shard() {
    Simulator::build().must_pass(&["--scenario learner"], 1..5);
}

#[test]
fn simulation_mixed_version_cluster_upgrades_to_the_newer_profile() {
    Simulator::build().must_pass(&["--scenario", "upgrade"], SCENARIO_SEEDS);
}

#[test]
fn simulation_copied_removed_incomplete_and_moved_directories_are_safe() {
    Simulator::build().must_pass(&["--scenario", "directories"], SCENARIO_SEEDS);
}
