//! Cross-shard transactions in the log: two-phase commit between Raft groups.
//!
//! ```text
//! client   leader of coordinator shard s1       leaders of shards s4, s7
//!   |-- CrossShard -->|   (5)
//!   |                 |== Prepare ==> s1 log    == Prepare ==> s4, s7 logs    round trip 1
//!   |     (1)         |   validate, lock, vote     validate, lock, vote
//!   |                 |<--------------------------- votes with prepare ids
//!   |     (2)         |== Decide ===> s1 log                                  round trip 2
//!   |                 |   write and unlock s1; record the decision, its time and
//!   |                 |   the prepare ids; cache the outcome in the client's session
//!   |<--- outcome ----|   (3)                      now committed
//!   |                 |-----------------------> == Finish ==> s4, s7 logs     round trip 3
//!   |                 |   (4)                      write, unlock
//!   |                 |== Forget ===> s1 log, batched
//! ```
//!
//! Guarantees that either all shards apply the same branch or none does. The decision is recorded
//! only in the log of the coordinator's shard. That shard is also a participant, so it needs no
//! extra message. The client gets its response after two round trips: the transaction is committed
//! once decided, and a read that reaches s4 before the finish command waits on the lock.
//!
//! - (1) The driver crashes or a vote is lost, so nothing is decided. A request blocked on a lock
//!   for over 250 ms, or a leader that sees the same lock twice within a second, contacts the
//!   leader of the coordinator's shard. Unless that leader is driving the attempt, it proposes an
//!   abort. If another decision was logged first, the abort entry returns that decision as its
//!   outcome. An abort is retained until the attempt is too old to prepare
//!   ([`TXN_AGE_MS_MAX`](crate::limits::TXN_AGE_MS_MAX) of entry time), so a delayed attempt cannot
//!   be accepted after its abort record is discarded.
//! - (2) The outcome of the decision is unknown. Like any entry, it either committed or did not.
//!   The client retries with the same request id and gets the cached outcome or a new attempt.
//! - (3) The driver crashes after the decision. The outcome is cached, shards that hold locks learn
//!   of the commit as in (1), and a background sweep by the coordinator's leader finishes the
//!   transaction on the remaining shards.
//! - (4) A message is delayed or duplicated. Each attempt and each prepare has a unique id, and a
//!   decision lists the prepares that it covers. A prepare that arrives after its attempt has
//!   finished is aborted; a finish for a different prepare is ignored.
//! - (5) The client retries after a slow response, so two attempts at one request are in flight.
//!   Their decisions carry the request id, so at most one commits. A conflict or refusal is also
//!   logged on s1 under the request id (`Conclude`) before it is returned, so the other attempt
//!   cannot commit afterward.
//!
//! A transaction has the same commit time on all shards: the entry time of its decision. Each vote
//! carries its shard's entry time, the decision advances the coordinator's time to the highest of
//! those times, and each finish advances its shard's time to the commit time. A transaction's
//! commit time is therefore never earlier than that of a transaction that it depends on, and the
//! changes up to a time `T` form a prefix of the serial order. To read that state on a shard, wait
//! until the shard's time has passed `T` and the prepares pending at that point have finished. Any
//! later prepare gets a later commit time. (Using only the highest vote timestamp is not enough: a
//! coordinator with a fast clock could decide at time 9 on a transaction that commits at time 5.)
//!
//! An attempt commits a *group* of transactions (`cross_shard/group.rs`). Shards vote on each
//! member, and the decision says which members commit.
//!
//! A prepared attempt never waits. Under contention, an attempt first *reserves* its keys, and
//! waits for older reservations before it reads (`two_phase/locks.rs`). Reservations only ensure
//! progress: a prepare validates every read regardless. Lease expiration is deferred while the
//! lease's keys are locked. When nothing is locked, a single-shard operation pays one comparison
//! with zero.
//!
//! Out of scope: message sequencing (`cross_shard/coordinator.rs`), applying each step
//! (`apply/prepare.rs`, `apply/decide.rs`), and driving and sweeping (`aspen-node`).
//! `core/tests/two_phase.rs` explores every message interleaving on two and three shards. Sources:
//! Gray, "Notes on Data Base Operating Systems", 1978; for presumed abort, Mohan, Lindsay and
//! Obermarck, "Transaction Management in the R* Distributed Database Management System", 1986.

mod lock_set;
mod prepare;
mod decision;
mod locks;

pub use decision::{Branch, CommitReply, Decide, Decision, Finish, FunctionRun, Requester};
pub use lock_set::LockSet;
pub use locks::{LockChange, Locks, PendingPrepare, Stage};
pub use prepare::{Part, PartVote, Prepare, RangeDigest, Reserve, Vote};
