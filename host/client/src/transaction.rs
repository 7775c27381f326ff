//! Transactions, written as a builder chain or as a closure that is retried until it commits.
//!
//! ```text
//! attempt 1   get a (r7)   get b, if a is still as of r7   commit: a, b as read?  conflict at r9
//! attempt 2   a and b as of r9 came with the conflict      commit: a, b as of r9?  committed r10
//! ```
//!
//! The closure API guarantees:
//! - Reads see a consistent view of each shard, plus the transaction's own writes. A read succeeds
//!   only if all earlier reads on that shard are still valid.
//! - The commit validates all reads. It carries a request id, so the writes are applied at most
//!   once, even if a reply is lost.
//! - A conflict returns the current records, so a retry usually needs no reads.
//! - After several conflicts, an attempt reserves the keys that it reads (`reservation.rs`), so
//!   continuous writers cannot starve it.
//!
//! Reads on different shards may be mutually inconsistent until the commit validates them. A
//! closure may therefore see a cross-shard invariant violated, but that attempt will not commit.
//!
//! The builder is in `builder.rs`. The closure API is in `closure.rs`, built on `attempt.rs`,
//! `read_write_set.rs` and `range_reads.rs`.

mod builder;

mod range_reads;

mod read_write_set;

mod attempt;

mod closure;

pub use attempt::Transaction;
pub use builder::ClientTransaction;
pub use closure::{Attempts, TransactionReply};
