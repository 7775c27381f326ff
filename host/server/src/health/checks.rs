//! Health checks for a running cluster, in decreasing order of severity. Each problem is reported
//! on one line with a remedy:
//!
//! ```text
//! no quorum for s0 to s3, so requests cannot be served: restart n2 and n3
//! s4 FAILED on n1: state /data/shard-4/state-1: ...: restart n1
//! ```

use std::collections::{BTreeMap, BTreeSet};

use aspen_client::{ConsumerProgress, Profiles};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::Reshard;
use aspen_core::state::Catalog;
use aspen_node::WAITS_FOR_SNAPSHOT;
use aspen_protocol::{ReplicaStatus, SpaceStatus, exact_time};
use aspen_store::is_disk_full;

use super::checkup::{
    Checkup, background_problems, few_nodes, large_state, old_profiles, versions,
};
use super::diagnosis::{Diagnosis, names};
use super::{timing, zones};

/// Maximum replica lag in entries, about one second of work in a busy cluster.
const LAG_MAX: u64 = 20_000;

/// Maximum replica lag for the system group, which commits few changes.
const SYSTEM_LAG_MAX: u64 = 200;

/// Maximum amount by which a shard's time may be ahead of the node's clock, in milliseconds.
/// Timestamps from clients and other nodes can legitimately advance a shard's time by several
/// seconds.
const AHEAD_MS_MAX: u64 = 60_000;

/// Maximum time that a shard takes to install a version of the catalog, in milliseconds. This is
/// the time limit for compiling a component of ordinary size.
const INSTALL_MS_MAX: u64 = 60_000;

/// Maximum consumer lag in milliseconds. This is one twelfth of the default change log retention.
const CONSUMER_LAG_MS_MAX: u64 = 300_000;

/// Free disk space is reported as low below this multiple of the node's reserve.
const LOW_SPACE_FACTOR: u64 = 2;

/// A single health check, which returns one line for each finding.
enum Check {
    /// Finds problems for `status`, `doctor`, `top` and the metrics. Its name is the value of the
    /// label `check` in the metric `aspen_check_problems`.
    Status(&'static str, fn(&Diagnosis<'_>) -> Vec<String>),
    /// Finds problems for `doctor` only.
    Doctor(fn(&Checkup<'_>) -> Vec<String>),
    /// Finds potential problems for `doctor`, which do not make it fail.
    Advice(fn(&Checkup<'_>) -> Vec<String>),
}

/// All checks.
const CHECKS: &[Check] = &[
    Check::Status("quorum", quorum),
    Check::Status("replica_failed", replica_failed),
    Check::Status("disk_space", disk_space),
    Check::Status("node_down", node_down),
    Check::Status("replica_reverted", replica_reverted),
    Check::Status("replica_stalled", replica_stalled),
    Check::Status("replica_count", replica_count),
    Check::Status("zones", zones::zones),
    Check::Status("replica_warning", replica_warning),
    Check::Status("replica_lag", replica_lag),
    Check::Status("catalog_lag", catalog_lag),
    Check::Status("node_clock", node_clock),
    Check::Status("shard_clock", shard_clock),
    Check::Status("relay", relay),
    Check::Status("log_size", log_size),
    Check::Status("consumer", consumer),
    Check::Doctor(|checkup| checkup.disconnected.clone()),
    Check::Doctor(background_problems),
    Check::Doctor(|checkup| checkup.outdated_aliases.clone()),
    Check::Advice(|checkup| checkup.metrics.iter().filter_map(large_state).collect()),
    Check::Advice(few_nodes),
    Check::Advice(|checkup| checkup.principals.clone()),
    Check::Advice(|checkup| checkup.paused.clone()),
    Check::Advice(|checkup| checkup.capacity.clone()),
    Check::Advice(short_timeouts),
    Check::Advice(|checkup| Vec::from_iter(zones::advice(checkup.diagnosis))),
    Check::Advice(|checkup| Vec::from_iter(versions(&checkup.metrics))),
    Check::Advice(|checkup| Vec::from_iter(old_profiles(&Profiles::of(&checkup.diagnosis.nodes)))),
];

impl Diagnosis<'_> {
    /// Runs the checks that need only a diagnosis, and returns the problems, most severe first.
    pub fn problems(&self) -> Vec<String> {
        self.by_check().into_iter().flat_map(|(_, problems)| problems).collect()
    }

    /// Like [`Self::problems`], but returns the name of each check with its problems, if any.
    pub fn by_check(&self) -> Vec<(&'static str, Vec<String>)> {
        let mut results = vec![];
        for check in CHECKS {
            if let Check::Status(name, find) = check {
                results.push((*name, find(self)));
            }
        }
        results
    }
}

impl Checkup<'_> {
    /// Returns the problems that all checks find, most severe first.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = vec![];
        for check in CHECKS {
            match check {
                Check::Status(_, find) => problems.extend(find(self.diagnosis)),
                Check::Doctor(find) => problems.extend(find(self)),
                Check::Advice(_) => {}
            }
        }
        problems
    }

    /// Returns advice about potential problems.
    pub fn advice(&self) -> Vec<String> {
        let mut advice = vec![];
        for check in CHECKS {
            if let Check::Advice(find) = check {
                advice.extend(find(self));
            }
        }
        advice
    }
}

fn short_timeouts(checkup: &Checkup<'_>) -> Vec<String> {
    checkup.diagnosis.nodes.iter().copied().filter_map(timing::advice).collect()
}

/// Groups each node's replicas by the result of `about`, and returns one line per group.
fn by_node<T: Ord>(
    diagnosis: &Diagnosis<'_>,
    about: impl Fn(NodeId, &ReplicaStatus) -> Option<T>,
    line: impl Fn(String, NodeId, T) -> String,
) -> Vec<String> {
    let mut groups: BTreeMap<(NodeId, T), Vec<ShardId>> = BTreeMap::new();
    for (node, replica) in diagnosis.replicas() {
        if let Some(found) = about(node, replica) {
            groups.entry((node, found)).or_default().push(replica.shard);
        }
    }
    groups.into_iter().map(|((node, found), shards)| line(names(&shards), node, found)).collect()
}

/// Reports groups without a leader. A group is skipped if its only missing voters are failed
/// replicas, which are reported separately.
fn quorum(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let (unresponsive, mut leaderless) =
        (diagnosis.unresponsive(), BTreeMap::<Vec<NodeId>, Vec<ShardId>>::new());
    for shard in diagnosis.without_leader() {
        let mut missing = diagnosis.missing(shard);
        missing.retain(|node| unresponsive.contains(node));
        if diagnosis.has_quorum(shard) {
            leaderless.entry(vec![]).or_default().push(shard);
        } else if !missing.is_empty() {
            leaderless.entry(missing).or_default().push(shard);
        }
    }
    let line = |(missing, shards): (Vec<NodeId>, Vec<ShardId>)| {
        if missing.is_empty() {
            format!(
                "no leader for {}, although a quorum is reachable: check the network between \
                 the nodes",
                names(&shards)
            )
        } else {
            format!(
                "no quorum for {}, so requests cannot be served: restart {}",
                names(&shards),
                missing.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" and "),
            )
        }
    };
    leaderless.into_iter().map(line).collect()
}

fn replica_failed(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    by_node(
        diagnosis,
        |_, replica| replica.failed.clone(),
        |shards, node, reason| {
            if reason.starts_with(WAITS_FOR_SNAPSHOT) {
                return format!("{shards} on {node}: {reason}: recovery is automatic");
            }
            let remedy = if is_disk_full(&reason) {
                format!("free up disk space on {node}; it will restart automatically")
            } else {
                format!("restart {node}")
            };
            format!("{shards} FAILED on {node}: {reason}: {remedy}")
        },
    )
}

fn disk_space(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let line = |node: NodeId, SpaceStatus { free, reserve, needed, is_alarmed, .. }| {
        let effect = if is_alarmed { "are refused" } else { "will be refused" };
        let alarm = if is_alarmed { ", and has raised the space alarm" } else { "" };
        let remedy = if is_alarmed && needed > free {
            format!(
                "{node} needs {} MiB free to reclaim more space: free up disk space on {node}, \
                 enlarge its disk or replace it",
                needed.div_ceil(1 << 20)
            )
        } else {
            format!(
                "free up disk space on {node}, or reduce `aspen cluster retention` and then delete \
                 data"
            )
        };
        (is_alarmed || free < LOW_SPACE_FACTOR * reserve).then(|| {
            format!(
                "{node} has {} MiB of free disk space{alarm}; writes that add data {effect} below \
                 its reserve of {} MiB; {remedy}",
                free >> 20,
                reserve.div_ceil(1 << 20)
            )
        })
    };
    diagnosis.nodes.iter().filter_map(|it| line(it.node, *it.space)).collect()
}

fn node_down(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    // Without a quorum no node can be removed.
    let is_lost = diagnosis.without_leader().into_iter().any(|it| !diagnosis.has_quorum(it));
    let line = |node: NodeId| {
        let at = diagnosis.info.placement.address(node).unwrap_or_default();
        let at = at.split_once('@').map_or(at, |(_, at)| at);
        let or_else = if is_lost {
            "or see `aspen backup from-node` if it is permanently lost".into()
        } else {
            format!("or remove it with `aspen cluster remove-node {}`", node.get())
        };
        let remedy = "check its log and restart it if it has exited";
        format!("{node} ({at}) is unreachable: {remedy}, {or_else}")
    };
    diagnosis.unresponsive().into_iter().map(line).chain(stranded(diagnosis)).collect()
}

/// Reports the shards outside the layout that have no quorum because their nodes are down.
fn stranded(diagnosis: &Diagnosis<'_>) -> Option<String> {
    let placement = &diagnosis.info.placement;
    let alive: BTreeSet<NodeId> = diagnosis.nodes.iter().map(|status| status.node).collect();
    let mut shards: Vec<ShardId> = placement.groups().collect();
    shards.retain(|shard| placement.is_stranded(*shard, &alive));
    if shards.is_empty() {
        return None;
    }
    Some(format!(
        "{}: no quorum, but no keys are affected: restart the unreachable nodes, or remove them, \
         which discards the changes retained there and cancels a reshard that is copying there",
        names(&shards)
    ))
}

fn relay(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let errors = diagnosis.nodes.iter().map(|it| (it.node, it.paths.relay_error.as_ref()));
    errors.filter_map(|(node, error)| Some(format!("{node}: {}", error?))).collect()
}

fn replica_reverted(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    // A replica that was moved to another node and back is a learner until it has caught up.
    let is_reverted = |node, replica: &ReplicaStatus| {
        replica.lost_up_to.filter(|_| diagnosis.voters(replica.shard).contains(&node)).map(drop)
    };
    by_node(diagnosis, is_reverted, |shards, node, ()| {
        format!(
            "{shards} on {node}: log entries were lost, possibly because the data directory was \
             restored; the replica cannot lead until it catches up: keep all other nodes running"
        )
    })
}

fn replica_stalled(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let is_stalled = |node, replica: &ReplicaStatus| {
        diagnosis.stalled.contains(&(node, replica.shard)).then_some(())
    };
    by_node(diagnosis, is_stalled, |shards, node, ()| {
        format!(
            "{shards} on {node}: replication has stalled: check the logs, disk and network on \
             {node}"
        )
    })
}

/// Reports under-replicated shards when enough nodes are available to host more replicas.
fn replica_count(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let placement = &diagnosis.info.placement;
    let nodes = placement.nodes.values().filter(|node| !node.leaves).count();
    let wanted = usize::from(placement.factor).min(nodes);
    let placed = (0..).map(ShardId::new).zip(&placement.shards);
    let short = placed.filter(|(_, it)| it.is_settled() && it.now.len() < wanted);
    let short: Vec<ShardId> = short.map(|(shard, _)| shard).collect();
    let line =
        format!("{}: fewer than {wanted} replicas: run `aspen cluster rebalance`", names(&short));
    let system = "the system group has fewer than 3 voters: wait for the new nodes to catch up";
    let system = diagnosis.needs_system_voters().then(|| system.into());
    (!short.is_empty()).then_some(line).into_iter().chain(system).collect()
}

fn replica_warning(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let line = |shards, node, warning| format!("{shards} on {node}: {warning}");
    by_node(diagnosis, |_, replica| replica.warning.clone(), line)
}

fn replica_lag(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let mut behind: BTreeMap<NodeId, (u64, Vec<ShardId>)> = BTreeMap::new();
    for (node, ReplicaStatus { shard, .. }, lag) in diagnosis.lagging() {
        if lag > if *shard == ShardId::SYSTEM { SYSTEM_LAG_MAX } else { LAG_MAX } {
            let (most, shards) = behind.entry(node).or_default();
            *most = lag.max(*most);
            shards.push(*shard);
        }
    }
    let line = |(node, (most, shards)): (NodeId, (u64, Vec<ShardId>))| {
        let shards = names(&shards);
        format!(
            "{node} is up to {most} entries behind on {shards}: check for a slow disk or network"
        )
    };
    behind.into_iter().map(line).collect()
}

/// Finds the shards that have not installed the latest catalog. That is normal for a moment after a
/// change, and for the new shards of a reshard.
fn catalog_lag(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let Some((_, first)) = diagnosis.best(Catalog::SHARD) else { return vec![] };
    let placement = &diagnosis.info.placement;
    let is_resharding = placement.reshard.as_ref().is_some_and(Reshard::is_running);
    let groups = if is_resharding { diagnosis.info.shards } else { placement.shards.len() as u16 };

    let mut lagging = vec![];
    for shard in (0..groups).map(ShardId::new) {
        if let Some((_, replica)) = diagnosis.best(shard)
            && replica.catalog < first.catalog
            && replica.installing_ms > INSTALL_MS_MAX
        {
            lagging.push(shard);
        }
    }
    if lagging.is_empty() {
        return vec![];
    }
    vec![format!(
        "{} is not yet installed on {}, where the latest deployments and settings do not apply: a \
         shard installs it by itself while it and s0 have a quorum",
        first.catalog,
        names(&lagging)
    )]
}

fn node_clock(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let wrong = diagnosis.nodes.iter().filter(|node| node.clock_ahead_ms != 0);
    let line = |(node, ahead_ms): (NodeId, i64)| {
        let seconds = ahead_ms.unsigned_abs() / 1000;
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        format!("the clock on {node} is {seconds} s {side} most nodes: synchronize it with NTP")
    };
    wrong.map(|node| line((node.node, node.clock_ahead_ms))).collect()
}

fn shard_clock(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let minutes = |node, replica: &ReplicaStatus| {
        let is_ahead = replica.leader == Some(node) && replica.time_ahead_ms > AHEAD_MS_MAX;
        is_ahead.then_some(replica.time_ahead_ms / 60_000)
    };
    by_node(diagnosis, minutes, |shards, node, minutes| {
        format!(
            "shard time on {shards} is {minutes} min ahead of the clock on {node}, so timers \
             run early: synchronize the clocks; if they are correct, back up and restore to reset \
             shard time"
        )
    })
}

fn log_size(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let line = "Raft logs exceed their size limit: snapshots or a follower are falling behind, \
         or a replica has diverged";
    let full = diagnosis.nodes.iter().filter(|node| node.is_log_full);
    full.map(|node| format!("{}: {line}", node.node)).collect()
}

fn consumer(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let line = |(name, progress): &(String, ConsumerProgress)| {
        let delete = format!("`aspen delete '{{consumer/{name}}}cursor'`");
        match *progress {
            ConsumerProgress::Expired => Some(format!(
                "consumer {name} has expired: changes that it needs were compacted; rebuild its \
                 results, then reset it with {delete}"
            )),
            ConsumerProgress::Behind(time) if diagnosis.now.since(time) > CONSUMER_LAG_MS_MAX => {
                Some(format!(
                    "consumer {name} is behind, at a change from {}: start a worker if none is \
                     catching up; if the consumer is no longer needed, remove it with {delete}",
                    exact_time(time)
                ))
            }
            _ => None,
        }
    };
    diagnosis.consumers.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use aspen_client::Timestamp;
    use aspen_core::ids::{CatalogVersion, LogIndex};
    use aspen_core::placement::Placement;
    use aspen_protocol::{ClusterInfo, NodeStatus};

    use super::*;

    fn info(nodes: u64, shards: u16) -> ClusterInfo {
        let node = |id| (NodeId::new(id), format!("{}@127.0.0.1:400{id}", "ab".repeat(32)));
        let placement = Placement::initial((1..=nodes).map(node), shards, 3).unwrap();
        let cluster = 7;
        let node = NodeId::new(1);
        let epoch = 1;
        let leaders = vec![];
        ClusterInfo { cluster, shards, node, epoch, placement, leaders }
    }

    /// Builds a node whose replicas all follow `leader`.
    fn node(id: u64, shards: u16, leader: Option<u64>, failed: Option<&str>) -> NodeStatus {
        let replica = |shard, failed: Option<&str>| ReplicaStatus {
            shard,
            leader: leader.map(NodeId::new),
            failed: failed.map(String::from),
            replicas: (1..=3).map(|id| (NodeId::new(id), true)).collect(),
            ..ReplicaStatus::default()
        };
        NodeStatus {
            node: NodeId::new(id),
            shards: (0..shards).map(|shard| replica(ShardId::new(shard), failed)).collect(),
            system: Some(Box::new(replica(ShardId::SYSTEM, None))),
            ..NodeStatus::default()
        }
    }

    fn check(nodes: &[NodeStatus], expect: &[&str]) {
        let info = info(3, 4);
        let diagnosis = Diagnosis::new(&info, nodes.iter().collect());
        assert_eq!(diagnosis.problems(), expect);
    }

    #[test]
    fn problems_include_the_node_and_a_remedy() {
        let of = |id, leader| node(id, 4, leader, None);
        let away = |id| {
            format!(
                "n{id} (127.0.0.1:400{id}) is unreachable: check its log and restart it if it has \
                 exited, or remove it with `aspen cluster remove-node {id}`"
            )
        };
        check(&[of(1, Some(1)), of(2, Some(1)), of(3, Some(1))], &[]);
        check(&[of(1, Some(1)), of(2, Some(1))], &[&away(3)]);
        let idle = "no quorum for s0 to s3 and the system group, so requests cannot be served: \
            restart n2 and n3";
        let lost = |id| {
            let remedy = "check its log and restart it if it has exited, or see `aspen backup \
                from-node` if it is permanently lost";
            format!("n{id} (127.0.0.1:400{id}) is unreachable: {remedy}")
        };
        check(&[of(1, None)], &[idle, &lost(2), &lost(3)]);
        // A dead node is not counted as the leader, even though a follower still reports it as
        // such.
        let idle = "no leader for s0 to s3 and the system group, although a quorum is reachable: \
            check the network between the nodes";
        check(&[of(2, Some(1)), of(3, Some(1))], &[idle, &away(1)]);
        let broken = node(3, 4, None, Some("corrupt"));
        check(
            &[of(1, Some(1)), of(2, Some(1)), broken],
            &["s0 to s3 FAILED on n3: corrupt: restart n3"],
        );
        let recovers = node(3, 4, None, Some("waiting for a snapshot from another replica"));
        check(
            &[of(1, Some(1)), of(2, Some(1)), recovers],
            &["s0 to s3 on n3: waiting for a snapshot from another replica: recovery is automatic"],
        );
        let mut warned = of(1, Some(1));
        warned.shards.iter_mut().for_each(|shard| shard.warning = Some("clock".into()));
        check(&[warned, of(2, Some(1)), of(3, Some(1))], &["s0 to s3 on n1: clock"]);
    }

    /// Returns the names of the checks that fail after `change`, with the first problem that each
    /// reports.
    fn failing(
        change: impl FnOnce(&mut [NodeStatus]),
        mut extend: impl FnMut(&mut Diagnosis<'_>),
    ) -> String {
        let info = info(3, 1);
        let mut nodes = [1, 2, 3].map(|id| node(id, 1, Some(1), None));
        change(&mut nodes);
        let mut diagnosis = Diagnosis::new(&info, nodes.iter().collect());
        extend(&mut diagnosis);
        let checks = diagnosis.by_check().into_iter();
        checks.filter_map(|(name, found)| Some(format!("{name}: {}", found.first()?))).collect()
    }

    #[test]
    fn each_kind_of_stall_fails_its_check() {
        let starts = |found: String, start: &str| assert!(found.starts_with(start), "{found}");
        let of_nodes = |change: fn(&mut [NodeStatus])| failing(change, |_| ());
        let unled = |nodes: &mut [NodeStatus]| nodes[0].system.as_mut().unwrap().leader = None;
        starts(of_nodes(unled), "quorum: no leader for the system group");
        let lost =
            |nodes: &mut [NodeStatus]| nodes[1].shards[0].lost_up_to = Some(LogIndex::new(9));
        starts(of_nodes(lost), "replica_reverted: s0 on n2");
        let lag = |nodes: &mut [NodeStatus]| nodes[0].shards[0].applied = LogIndex::new(20_001);
        starts(of_nodes(lag), "replica_lag: n2 is up to 20001 entries behind on s0");
        starts(of_nodes(|nodes| nodes[0].shards[0].time_ahead_ms = 61_000), "shard_clock: ");
        starts(of_nodes(|nodes| nodes[2].clock_ahead_ms = -5_500), "node_clock: the clock on n3");
        starts(of_nodes(|nodes| nodes[2].space.reserve = 1), "disk_space: n3");
        let blocked = of_nodes(|nodes| {
            nodes[2].space.is_alarmed = true;
            nodes[2].space.needed = 5 << 20;
        });
        assert!(blocked.contains("n3 needs 5 MiB free to reclaim more space"), "{blocked}");
        starts(of_nodes(|nodes| nodes[2].is_log_full = true), "log_size: n3");
        starts(of_nodes(|nodes| nodes[2].paths.relay_error = Some("down".into())), "relay: n3");
        let learner =
            |nodes: &mut [NodeStatus]| nodes[0].system.as_mut().unwrap().replicas[2].1 = false;
        starts(of_nodes(learner), "replica_count: the system group has fewer than 3 voters");
        const STALLED: [(NodeId, ShardId); 1] = [(NodeId::new(3), ShardId::new(0))];
        starts(failing(|_| (), |it| it.stalled = &STALLED), "replica_stalled: s0 on n3");
        let consumer = |progress, now| {
            let all: &[_] = vec![("mail".to_string(), progress)].leak();
            failing(|_| (), |it| (it.consumers, it.now) = (all, Timestamp::new(now)))
        };
        starts(consumer(ConsumerProgress::Expired, 0), "consumer: consumer mail has expired");
        let behind = ConsumerProgress::Behind(Timestamp::new(0));
        assert_eq!(consumer(behind, CONSUMER_LAG_MS_MAX), "");
        starts(consumer(behind, CONSUMER_LAG_MS_MAX + 1), "consumer: consumer mail is behind");
    }

    #[test]
    fn lagging_catalog_is_reported_once_an_installation_takes_long() {
        let problems = |installing_ms| {
            let info = info(3, 2);
            let mut nodes = [1, 2, 3].map(|id| node(id, 2, Some(1), None));
            nodes[0].shards[0].catalog = CatalogVersion::new(7);
            nodes[0].shards[1].installing_ms = installing_ms;
            Diagnosis::new(&info, nodes.iter().collect()).problems().join("\n")
        };
        assert_eq!(problems(INSTALL_MS_MAX), "");
        assert!(problems(INSTALL_MS_MAX + 1).contains("is not yet installed on s1"));
    }

    #[test]
    fn under_replicated_shards_are_reported_with_a_remedy() {
        let mut info = info(3, 2);
        let replicas = &mut info.placement.shards[1];
        replicas.now.pop();
        replicas.target.pop();
        let nodes = [1, 2, 3].map(|id| node(id, 2, Some(1), None));
        let problems = Diagnosis::new(&info, nodes.iter().collect()).problems();
        assert_eq!(problems, ["s1: fewer than 3 replicas: run `aspen cluster rebalance`"]);
    }

    #[test]
    fn shard_outside_the_layout_without_a_quorum_is_reported() {
        let mut info = info(3, 1);
        let mut outside = info.placement.shards[0].clone();
        outside.now = vec![NodeId::new(3)];
        info.placement.shards.push(outside);
        let nodes = [1, 2].map(|id| node(id, 1, Some(1), None));
        let problems = Diagnosis::new(&info, nodes.iter().collect()).problems();
        assert!(problems[0].ends_with("`aspen cluster remove-node 3`"), "{problems:?}");
        assert!(problems[1].starts_with("s1: no quorum, but no keys"), "{problems:?}");
    }

    #[test]
    fn groups_that_depend_on_one_zone_are_reported() {
        let mut info = info(4, 1);
        let nodes = [1, 2, 3, 4].map(|id| node(id, 1, Some(1), None));
        let mut diagnose = |labels: [&str; 4]| {
            for (node, zone) in info.placement.nodes.values_mut().zip(labels) {
                node.zone = aspen_core::ids::Name::new(zone).ok();
            }
            let diagnosis = Diagnosis::new(&info, nodes.iter().collect());
            let stopped: Vec<_> = diagnosis.stopped_by_zone().values().map(Vec::len).collect();
            (diagnosis.problems().concat(), stopped)
        };
        assert_eq!(diagnose(["a", "b", "c", "a"]), (String::new(), vec![0, 0, 0]));
        assert_eq!(diagnose(["a", "a", "b", "b"]), (String::new(), vec![2, 0]));
        assert!(diagnose(["a", "a", "b", "c"]).0.starts_with("s0 and the system group: too many"));
        assert!(diagnose(["a", "b", "c", ""]).0.starts_with("n4 has no zone"));
    }

    #[test]
    fn full_disk_is_not_reported_as_an_unreachable_node() {
        let info = info(1, 2);
        let mut full = node(1, 2, None, Some("database or disk is full"));
        full.system = node(1, 0, Some(1), None).system;
        let problems = Diagnosis::new(&info, vec![&full]).problems();
        let expect = "s0 s1 FAILED on n1: database or disk is full: free up disk space on n1; it \
            will restart automatically";
        assert_eq!(problems, [expect]);
    }

    #[test]
    fn consecutive_shards_are_printed_as_a_range() {
        let check = |shards: &[u16], expect: &str| {
            let shards: Vec<ShardId> = shards.iter().copied().map(ShardId::new).collect();
            assert_eq!(names(&shards), expect);
        };
        check(&[3], "s3");
        check(&[0, 1, 4], "s0 s1 s4");
        check(&[0, 1, 2, 3, 7], "s0 to s3 s7");
    }
}
