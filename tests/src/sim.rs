//! Deterministic, single-threaded simulation of a cluster and its clients.
//!
//! Runs the production node, storage, function and client code, built with `--cfg madsim`
//! (`cargo sim`) so that madsim controls time, randomness, tasks and messages. Guarantees that the
//! seed determines a run down to the bytes on the wire. The simulator hooks in at these points:
//!
//! - `store/runtime`: the async runtime, and workers as tasks instead of threads;
//! - the `Transport` ([`SimTransport`]);
//! - the log's `LogDirectory` ([`SimDisk`]), and how long commits of the log take;
//! - `store/files/sim_files`: copies of the state's files as they were synced, for power failures;
//! - `store/space`: the free disk space that a node measures;
//! - `aspen_node::Clock`, which can be wrong; compilation on the calling thread;
//! - `core/bug`: injectable bugs.
//!
//! ```text
//! seed -> plan: cluster, network, workloads, faults (plan.rs)
//!      -> cluster (cluster.rs, boot.rs)  <- faults (faults.rs)
//!      -> clients (workloads/)           -> histories, tallies
//!      -> invariants (invariants/), all the time and at the end
//! ```
//!
//! Out of scope: iroh, torn writes to SQLite files, and unsynced directory entries. Start reading
//! at `run.rs`, and see `docs/internals/simulator.md` for usage.

mod addresses;
mod background;
mod backlog;
mod boot;
mod catalog;
mod cluster;
mod comeback;
pub mod components;
mod connection;
mod discovery;
mod disk;
mod diverge;
mod fault_kind;
mod faults;
mod directories;
mod flood;
mod hostile;
mod skew;
mod operator;
mod invariants;
mod join;
mod learner;
mod lifecycle;
mod links;
mod mortal;
mod network;
mod overlap;
mod plan;
mod proposals;
mod relapse;
mod removal;
mod reroute;
mod reshard;
mod run;
mod running_nodes;
mod scenario;
mod seed;
mod deposed;
mod shapes;
mod site;
mod storage;
mod switch;
mod trace;
mod transport;
mod upgrade;
mod wide_area;
mod workload;
mod workloads;
mod zones;

pub use cluster::SimCluster;
pub use disk::SimDisk;
pub use fault_kind::FaultKind;
pub use links::WideArea;
pub use plan::Plan;
pub use run::run;
pub use scenario::Scenario;
pub use seed::{Report, run_seed};
pub use trace::Trace;
pub use transport::SimTransport;
pub use workload::Workload;
