//! What an operator or a fault does to a cluster, and the kinds of state that it holds meanwhile.

macro_rules! listed {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident,)+ }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $($(#[$doc])* $variant,)+
        }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$variant),+];
        }
    };
}

listed! {
    /// One step of a sequence. Most actions only start a job, which the next step may interrupt.
    Action {
        /// Starts a reshard to more shards.
        Grow,
        /// Starts a reshard to fewer shards.
        Shrink,
        CancelReshard,
        /// Uploads the next version of the table, which rewrites its rows.
        Migrate,
        /// Builds the table's missing indexes, or drops one.
        ChangeIndexes,
        /// Cancels the latest schema change.
        CancelJob,
        /// Uploads a component, or rolls its alias back.
        Deploy,
        SetQuota,
        SetRetention,
        /// Changes the tenant's role, or adds or removes the tenant.
        ChangeAccess,
        /// Starts a full backup.
        Backup,
        /// Starts a continuous backup, which runs until the cluster is replaced.
        Follow,
        /// Replaces the cluster with its latest full backup, sometimes on another shard count.
        Restore,
        /// Replaces the cluster with a point in time of its continuous backup.
        RestoreToTime,
        /// Stops all nodes, and replaces the cluster with what some of their disks hold.
        Recover,
        AddNode,
        RemoveNode,
        /// Adds a node in place of a lost or a healthy one.
        ReplaceNode,
        /// Moves a replica, or rebalances all of them.
        MoveReplica,
        /// Changes the number of replicas.
        SetReplicas,
        /// Another process fills a disk until its node raises the space alarm.
        FillDisk,
        FreeDisk,
        /// Under the space alarm, one kind of state grows as much as the cluster allows.
        Flood,
        /// Kills a node, which restarts after a few seconds.
        Crash,
        /// Cuts the power of one machine or of all of them.
        PowerCut,
        /// Makes one sync of a node fail, or all of them for a few seconds.
        FailSync,
        /// Makes some or all of a node's opens, reads, writes or deletions fail for a few seconds.
        FailIo,
        /// Cuts a node off from another node or from all, or stalls one replica, for a few seconds.
        Lag,
        /// Stops a node for good, unless a shard with data would lose its quorum.
        LoseNode,
        /// Ends the faults, follows the runbooks until the cluster is healthy, and checks its data.
        Heal,
    }
}

listed! {
    /// Something that the cluster holds throughout a sequence.
    StateKind {
        Keys,
        /// Pairs of keys that a closure writes atomically, usually across shards.
        Transactions,
        Leases,
        Ttls,
        Timers,
        IdempotencyKeys,
        Consumers,
        /// A table with local, global, table-wide, unique, list and aggregate indexes. Some seeds
        /// replicate it.
        Tables,
        Components,
        Quotas,
        Principals,
    }
}

impl Action {
    /// Returns the name that the simulator's options use.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The inverse of [`Self::name`].
    pub fn named(name: &str) -> Result<Action, String> {
        let found = Action::ALL.iter().find(|action| action.name() == name.to_lowercase());
        found.copied().ok_or_else(|| format!("{name:?} is not one of {:?}", Action::ALL))
    }
}
