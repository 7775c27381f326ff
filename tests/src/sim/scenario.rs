//! Scripted scenarios that run instead of random faults.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The clock of one node leaks into the results of its functions for a while.
    Diverge,
    /// A rolling upgrade to a newer binary, followed by a switch to its function profile.
    Upgrade,
    /// Five voters are partitioned in every topology that leaves a quorum.
    Shapes,
    /// A replica is moved off a node and then moved back with no data, while another member misses
    /// both moves.
    Comeback,
    /// A client loses its permissions while a node is cut off.
    Removal,
    /// Nodes start from copied, removed or incomplete directories, and change their addresses.
    Directories,
    /// A node is lost, and its replacement is lost in the middle of the membership change.
    Replace,
    /// A node is restored from an older copy of its directory.
    Rollback,
    /// A principal with narrow permissions sends arbitrary requests, and is then removed.
    Hostile,
    /// One shard's time jumps ahead just before each cross-shard query.
    Skew,
    /// All nodes, or one of them, are up to 300 ms away.
    Distance,
    /// Clients reach some nodes only through other nodes.
    Hidden,
    /// Large values saturate narrow links, and a follower must catch up over one.
    Backlog,
    /// The round trip of a running cluster grows from 2 to 300 ms.
    Reroute,
    /// Five nodes in three zones lose each zone in turn.
    Zones,
    /// The replication factor changes while nodes fail.
    Replicas,
    /// A second outage begins just as the cluster recovers from a long one.
    Relapse,
    /// A follower runs low on disk space, and the leader crashes under the alarm.
    Space,
    /// The state file of each running node is corrupted in turn.
    Repair,
    /// A follower receives the entries that it missed much faster than it applies them.
    Lag,
    /// A client keeps reading from a leader that has been replaced.
    Deposed,
    /// A reshard is held at each of its steps.
    Switch,
    /// Calls on one account meet in a group that has no reservations.
    Overlap,
    /// A client writes faster than a reshard copies.
    Flood,
    /// A replica moves while its shard is at the maximum throughput.
    Learner,
    /// A client dies after each request of a deployment or another change of the catalog.
    Catalog,
    /// A long sequence of operator actions and faults, beside every kind of state.
    Lifecycle,
    /// Three nodes find each other by discovery, while they are killed and lose disks.
    Discovery,
}

impl Scenario {
    /// Every scenario.
    pub const ALL: [Scenario; 28] = [
        Scenario::Diverge,
        Scenario::Upgrade,
        Scenario::Shapes,
        Scenario::Comeback,
        Scenario::Removal,
        Scenario::Directories,
        Scenario::Replace,
        Scenario::Rollback,
        Scenario::Hostile,
        Scenario::Skew,
        Scenario::Distance,
        Scenario::Hidden,
        Scenario::Backlog,
        Scenario::Reroute,
        Scenario::Zones,
        Scenario::Replicas,
        Scenario::Relapse,
        Scenario::Space,
        Scenario::Repair,
        Scenario::Lag,
        Scenario::Deposed,
        Scenario::Switch,
        Scenario::Overlap,
        Scenario::Flood,
        Scenario::Learner,
        Scenario::Catalog,
        Scenario::Lifecycle,
        Scenario::Discovery,
    ];
}
