//! Cross-shard transactions and calls. A node drives those it receives from clients and resolves
//! those that other nodes abandoned.
//!
//! ```text
//! client -> leader of the coordinator's shard -> leaders of the other shards        (Propose)
//!           a reader or writer meets a lock   -> leader of the coordinator's shard  (Settle)
//! ```
//!
//! `aspen_core::cross_shard::Coordinator` defines the protocol; this module adds messaging, waits
//! and retries. `transact.rs` serves a client, `attempt.rs` drives one attempt, `locks.rs` waits
//! for locks, `sweep.rs` finds abandoned transactions, and `call.rs` and `function_run.rs` execute
//! cross-shard calls.

mod attempt;
mod call;
mod function_run;
mod locks;
mod sweep;
mod transact;

pub use attempt::Requester;
pub use call::call;
pub use locks::{locked_by, settle, unlocked, wait_for};
pub use sweep::sweep;
pub use transact::transact;
