//! The anomalies that a history can contain, under their standard names.

use std::fmt;

/// A violation of strict serializability or of Aspen's versioning rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The kind of violation.
    pub kind: Kind,
    /// The indexes of the transactions involved, in cycle order if they form a cycle.
    pub transactions: Vec<usize>,
    /// An explanation that lists those transactions.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.text)
    }
}

/// The kinds of violation. Kinds that can be detected from individual reads and versions come
/// first, followed by kinds that appear only as dependency cycles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A value written by an aborted transaction was read (Adya's G1a).
    AbortedRead,
    /// A read returned a value that was never written to that key.
    UnwrittenRead,
    /// A read returned a value that its writer later overwrote in the same transaction (G1b).
    IntermediateRead,
    /// A transaction did not see its own write.
    InternalRead,
    /// A scan returned a key twice, or a key outside its range.
    BadScan,
    /// One write exists at two revisions: it was applied twice.
    DuplicateWrite,
    /// A transaction's writes to one shard have different revisions.
    TornTransaction,
    /// Two transactions wrote the same key at the same revision.
    TwoWriters,
    /// Two observations of the same state of a key disagree.
    RecordsDisagree,
    /// A key's versions or revisions decreased or are inconsistent.
    NonMonotonicVersions,
    /// A key's version exceeds the number of writes, so a write was applied twice.
    VersionGap,
    /// A key was recreated without having been deleted.
    LostWrite,
    /// Write dependencies form a cycle (G0).
    WriteCycle,
    /// Write and read dependencies form a cycle (G1c).
    CircularReads,
    /// A transaction replaced a state that it had not read (G-single on one key).
    LostUpdate,
    /// A transaction read states that never coexisted (G-single).
    ReadSkew,
    /// Two readers saw two writes in opposite orders.
    LongFork,
    /// Several transactions each read a state that another one replaced (G2-item).
    WriteSkew,
    /// A scan missed a key that it should have seen, given the order of the transactions (G2).
    Phantom,
    /// A read missed a write that completed before the read began.
    StaleRead,
    /// A read saw a write that began after the read completed.
    FutureRead,
    /// Writes took effect out of real-time order.
    WriteOrder,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::AbortedRead => "aborted read",
            Kind::UnwrittenRead => "read of a value that nobody wrote",
            Kind::IntermediateRead => "intermediate read",
            Kind::InternalRead => "internal read",
            Kind::BadScan => "bad scan",
            Kind::DuplicateWrite => "duplicate write",
            Kind::TornTransaction => "torn transaction",
            Kind::TwoWriters => "two writers of one state",
            Kind::RecordsDisagree => "records disagree",
            Kind::NonMonotonicVersions => "non-monotonic versions",
            Kind::VersionGap => "version gap",
            Kind::LostWrite => "lost write",
            Kind::WriteCycle => "write cycle",
            Kind::CircularReads => "circular reads",
            Kind::LostUpdate => "lost update",
            Kind::ReadSkew => "read skew",
            Kind::LongFork => "long fork",
            Kind::WriteSkew => "write skew",
            Kind::Phantom => "phantom",
            Kind::StaleRead => "stale read",
            Kind::FutureRead => "future read",
            Kind::WriteOrder => "write order contradicts real time",
        })
    }
}
