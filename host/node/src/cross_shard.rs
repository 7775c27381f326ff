//! Cross-shard transactions. A node coordinates the transactions that it receives from clients and
//! resolves transactions that other nodes abandoned.
//!
//! ```text
//! client -> leader of the coordinator's shard -> leaders of the other shards        (Propose)
//!           a reader or writer meets a lock   -> leader of the coordinator's shard  (Settle)
//! ```
//!
//! `aspen_core::cross_shard::Coordinator` defines the protocol; this module adds messaging, waits
//! and cleanup. `driver.rs` drives one attempt, `participant.rs` serves its steps, `locks.rs` waits
//! for locks, and `sweep.rs` finds abandoned attempts. Out of scope: groups (`group_commit`).

mod attempts;
mod driver;
mod locks;
mod participant;
mod sweep;

pub use attempts::Attempts;
pub use driver::{drive, propose_on};
pub use locks::{Waiter, is_live_reservation, locked_by, settle, unlocked, wait_for_writers};
pub use participant::{propose, reserve, reserve_for_client};
pub use sweep::sweep;
