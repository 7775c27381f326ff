//! The kinds of client workloads.
//!
//! Reordering the kinds changes what a seed does, because the plan picks from [`Workload::ALL`] in
//! order. The last 15 kinds are added to plans separately or on request. Out of scope: the
//! implementations (`workloads.rs`).

/// A kind of workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Single keys are read, written and deleted; the history is checked.
    Registers,
    /// Transactions on a few keys; the history is checked.
    Transactions,
    /// Transfers between accounts, using both functions and transactions.
    Bank,
    /// Transactions append to lists.
    Lists,
    /// Single-writer counters, incremented by puts and by functions.
    Counters,
    /// Keys with leases that are kept alive for a while.
    Leases,
    /// Components are uploaded while others call them.
    Uploads,
    /// Reads with bounded staleness.
    Stale,
    /// Like [`Self::Transactions`], with keys on all shards.
    CrossShard,
    /// A bank whose accounts live on all shards.
    Branches,
    /// Functions set, replace and cancel timers; their runs are checked against a model.
    Timers,
    /// An alias is repointed during cross-shard calls.
    Versions,
    /// Transactions allocate numbers by reading the first key of a range.
    Numbers,
    /// Values of up to 1 MiB on small disks.
    Large,
    /// Some clients write keys while others watch them and maintain a local copy.
    Watches,
    /// A consumer's workers count key changes.
    Consumers,
    /// Keys are created and deleted under a quota, on one shard and across shards.
    Quotas,
    /// A continuous backup is repeatedly killed, then restored to several points in time.
    Restores,
    /// Historical reads, and copies that are current up to a watermark, are checked against a model
    /// with full history.
    PointInTime,
    /// A hundred clients that share one client key increment counters.
    Crowd,
    /// One client concurrently sends writes, conflicting writes and a call that panics.
    Batches,
    /// Calls, including cross-shard calls, use their revision, time and seed as keys.
    Stamps,
    /// Functions write a table during index builds, canaries, drops and a migration.
    Tables,
    /// Cross-shard queries read counters while they are written.
    Queries,
    /// Live queries follow counters while they are written.
    Subscriptions,
    /// Clients repeat the same requests under idempotency keys.
    Idempotency,
    /// Concurrent single-shard and cross-shard transfers from one account; none may starve.
    HotKeys,
    /// Bursts of calls and puts share a batch, and conflict when the calls run in parallel.
    Parallel,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Workload; 28] = [
        Workload::Registers,
        Workload::Transactions,
        Workload::Bank,
        Workload::Lists,
        Workload::Counters,
        Workload::Leases,
        Workload::Uploads,
        Workload::Stale,
        Workload::CrossShard,
        Workload::Branches,
        Workload::Timers,
        Workload::Versions,
        Workload::Numbers,
        Workload::Large,
        Workload::Watches,
        Workload::Consumers,
        Workload::Quotas,
        Workload::Restores,
        Workload::PointInTime,
        Workload::Crowd,
        Workload::Batches,
        Workload::Stamps,
        Workload::Tables,
        Workload::Queries,
        Workload::Subscriptions,
        Workload::Idempotency,
        Workload::HotKeys,
        Workload::Parallel,
    ];
}
