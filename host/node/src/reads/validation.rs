//! Conditional reads, which validate earlier reads and wait for cross-shard transactions.
//!
//! Guarantees that a result is returned only if the earlier reads are valid at its revision, and
//! that the read waits for the locks that its caller selects. A stale scan selects only the locks
//! that existed when it began; other reads select every write lock on their keys.

use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::entry::Outcome;
use aspen_core::ids::TxnId;
use aspen_core::key::Key;
use aspen_core::state::{Header, Resident};
use aspen_core::transaction::{Expectation, Read};
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};
use aspen_protocol::{ErrorReply, Validated};
use bytes::Bytes;

use crate::cross_shard::Waiter;
use crate::replica::{Replica, failed};
use crate::replication::LocalNode;

/// Runs `read` and validates the earlier `reads` at the same revision. If validation fails, returns
/// the same error as a transaction with that read set. Waits while a cross-shard transaction holds
/// a lock on a key being read (`locked`).
pub async fn read_validated<T: Send + 'static>(
    node: &LocalNode,
    replica: &Replica,
    reads: Vec<Read>,
    locked: impl Fn(&Locks) -> Option<TxnId> + Sync + Send + 'static,
    read: impl Fn(&dyn View, Header) -> Result<T, HostError> + Sync + Send + 'static,
) -> Result<Validated<T>, ErrorReply> {
    let needs_resident = reads.iter().any(needs_tombstones);
    read_unlocked(node, replica, &[], needs_resident, move |view, resident, header| {
        let result = match check_read(view, resident, header, &reads, locked(&resident.locks))? {
            ReadCheck::Passed => Ok(read(view, header)?),
            ReadCheck::Failed(outcome) => Err(outcome),
            ReadCheck::Locked(by) => return Ok(Unlocked::BlockedBy(by)),
        };
        Ok(Unlocked::Read(result))
    })
    .await
}

/// A result, or the cross-shard transaction that blocks it.
pub enum Unlocked<T> {
    Read(T),
    BlockedBy(TxnId),
}

/// Whether a read may proceed.
pub enum ReadCheck {
    Passed,
    /// An earlier read is no longer valid. Has the encoded outcome that reports this.
    Failed(Bytes),
    Locked(TxnId),
}

/// Runs `read` until no lock blocks it. `read` receives the actual memory-resident state if
/// `needs_resident` is true, and only the locks otherwise. `keys` are prefetched.
pub async fn read_unlocked<T: Send + 'static>(
    node: &LocalNode,
    replica: &Replica,
    keys: &[Key],
    needs_resident: bool,
    read: impl Fn(&dyn View, &Resident, Header) -> Result<Unlocked<T>, HostError>
    + Send
    + Sync
    + 'static,
) -> Result<T, ErrorReply> {
    let mut waiter = Waiter::for_read(node, replica);
    let read = Arc::new(read);
    loop {
        let read = read.clone();
        let response = if needs_resident {
            // Only the apply worker has the horizon of the tombstones.
            replica.reader.inspect(move |view, all, header| read(view, all, header)).await
        } else {
            replica
                .reader
                .fetch_with_locks(keys, move |view, locks, header| {
                    read(view, &Resident { locks: locks.snapshot(), ..Resident::default() }, header)
                })
                .await
        };
        match response.map_err(failed)? {
            Unlocked::Read(response) => return Ok(response),
            Unlocked::BlockedBy(by) => waiter.wait(by).await?,
        }
    }
}

/// Returns true if validating a read requires the tombstones of deleted keys.
pub fn needs_tombstones(read: &Read) -> bool {
    match read {
        Read::Range { .. } | Read::Key { expected: Expectation::UnchangedSince(_), .. } => true,
        Read::Key { .. } => false,
    }
}

/// Checks that no lock blocks a read, and that the earlier `reads` are still valid. `writer` is the
/// transaction, if any, that has locked the keys that are about to be read.
pub fn check_read(
    view: &dyn View,
    resident: &Resident,
    header: Header,
    reads: &[Read],
    writer: Option<TxnId>,
) -> Result<ReadCheck, HostError> {
    if let Some(by) = resident.locks.blocks_reads(reads).or(writer)
        && !is_injected(Bug::IgnoreLocks)
    {
        return Ok(ReadCheck::Locked(by));
    }
    let outcome = match aspen_core::apply::check_reads(view, resident, &header, reads)? {
        Ok(conflicts) if conflicts.is_empty() => return Ok(ReadCheck::Passed),
        Ok(conflicts) => Outcome::Conflict { revision: header.revision, conflicts },
        Err(refusal) => Outcome::Refused(refusal),
    };
    Ok(ReadCheck::Failed(encode(&outcome)))
}
