//! Checks concurrent histories for strict serializability.
//!
//! Guarantees soundness: every [`Violation`] is real, whether or not the transactions with unknown
//! outcomes were applied. Out of scope: anomalies that are merely likely. [`check`] uses no clocks,
//! randomness, threads or tasks; those belong to [`Recorder`] and [`Workload`], which produce
//! histories. Start reading at [`History`].
//!
//! ```text
//! history ─ index ─ evidence ─ timelines ─ versions, reads ─ edges ─ graph ─ cycles ─ report
//!           keys    who wrote  the states  consistency       dependencies and
//!           to ids  what, when of each key checks            cycle detection
//! ```
//!
//! Every value identifies its writer and every record carries its mod revision, so each key's
//! version order is known exactly. This yields Adya's dependencies between transactions (ww:
//! overwrites, wr: reads, rw: reads what another overwrites). Real-time edges connect transactions
//! that completed before others began. A history is strictly serializable only if the graph is
//! acyclic. Shard revisions are used only to order the states of a single key, so the graph is
//! valid across shards.
//!
//! ```text
//! T1  get x = v1 r1, set x ──> v2 r2         x:  r1 ────── r2 ────── r3
//! T2  get x = v1 r1, set x ──> v3 r3              T0   ww   T1   ww   T2
//!
//! T1 -ww-> T2 (x at r2 is replaced at r3), T2 -rw-> T1 (read r1, which T1 replaced): lost update
//! ```
//!
//! Assumes that keys are initially absent and are written only by the history's transactions. The
//! checker may miss violations. A transaction with an unknown outcome counts only once one of its
//! values is read or a version proves that it committed. To order a read of an absent key, the
//! checker uses real time, the transaction's own write and the key's states, but not the rest of
//! the graph. Source: Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental
//! Observations", VLDB 2020; Adya, "Weak Consistency", 1999.

mod check;
mod cycle;
mod edges;
mod evidence;
mod explain;
mod generate;
mod graph;
mod index;
mod reads;
mod recorder;
mod stored;
mod timeline;
mod transaction;
mod versions;
mod violation;
mod workload;

pub use check::{Report, check};
pub use generate::{Choices, Plan, Step, serial};
pub use recorder::{Recorder, Running};
pub use stored::StoredError;
pub use transaction::{History, Operation, Outcome, Record, Transaction};
pub use violation::{Kind, Violation};
pub use workload::Workload;
