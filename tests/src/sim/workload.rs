//! The kinds of work that clients of a run do.
//!
//! The order of the kinds is a part of a seed's meaning: the plan picks from [`Workload::ALL`] in that
//! order, but for the last nine, which some plans have in addition. Leaves out the work itself: see `workloads.rs`.

/// A kind of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Single keys are read, written and deleted; the history is checked.
    Registers,
    /// Transactions on few keys; the history is checked.
    Transactions,
    /// Transfers between accounts, as function and as transaction.
    Bank,
    /// Lists grow by transactions.
    Lists,
    /// Counters that one client each increments, by put and by function.
    Counters,
    /// Keys with leases that are kept alive for a while.
    Leases,
    /// Components are uploaded while others call them.
    Uploads,
    /// Reads that may be old, and must not be older.
    Stale,
    /// As [`Self::Transactions`], on keys of all shards.
    Across,
    /// A bank whose accounts live on all shards.
    Branches,
    /// Calls that the cluster makes by itself.
    Schedules,
    /// A name changes its component while it is called across shards.
    Versions,
    /// Numbers are drawn by transactions that read the first key of a range.
    Numbers,
    /// Values of up to 1 MiB, on disks that are small.
    Large,
    /// Keys are written while others watch them and keep a copy.
    Watches,
    /// Workers of a consumer count the changes of keys.
    Consumers,
    /// Keys come and go under a quota, on one shard and across shards.
    Quotas,
    /// A backup follows the cluster and is killed again and again; some of its moments are restored.
    Restores,
    /// Reads of the past and copies up to marks are compared with a model that keeps everything.
    Moments,
    /// A hundred clients with one key between them count.
    Crowd,
    /// One client sends writes, conflicts and a call that panics at the same moment.
    Packs,
    /// Calls use their revision, time and seed as keys, also across shards.
    Stamps,
}

impl Workload {
    /// All of them.
    pub const ALL: [Workload; 22] = [
        Workload::Registers,
        Workload::Transactions,
        Workload::Bank,
        Workload::Lists,
        Workload::Counters,
        Workload::Leases,
        Workload::Uploads,
        Workload::Stale,
        Workload::Across,
        Workload::Branches,
        Workload::Schedules,
        Workload::Versions,
        Workload::Numbers,
        Workload::Large,
        Workload::Watches,
        Workload::Consumers,
        Workload::Quotas,
        Workload::Restores,
        Workload::Moments,
        Workload::Crowd,
        Workload::Packs,
        Workload::Stamps,
    ];
}
