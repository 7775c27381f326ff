//! Cross-shard transactions. A node coordinates the transactions that it receives from clients and
//! resolves transactions that other nodes abandoned.
//!
//! ```text
//! client -> leader of the coordinator's shard -> leaders of the other shards        (Propose)
//!           a reader or writer meets a lock   -> leader of the coordinator's shard  (Settle)
//! ```
//!
//! `aspen_core::cross_shard::Coordinator` defines the protocol; this module adds messaging, waits
//! and retries. `transact.rs` serves a client, `driver.rs` drives one attempt, `locks.rs` waits
//! for locks, and `sweep.rs` finds abandoned transactions.

mod attempts;
mod driver;
mod locks;
mod sweep;
mod transact;

pub use attempts::Attempts;
pub use driver::Requester;
pub use locks::{locked_by, settle, unlocked, wait_for, wait_for_writers};
pub use sweep::sweep;
pub use transact::{commit, conclude, transact};
