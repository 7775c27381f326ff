//! Conditional reads, which validate earlier reads and wait for cross-shard transactions.
//!
//! Guarantees that a result is returned only if the earlier reads are valid at its revision, and
//! that no key is read while a cross-shard transaction has it write-locked.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::entry::Outcome;
use aspen_core::ids::TxnId;
use aspen_core::state::{Header, Resident};
use aspen_core::transaction::{Expectation, Read};
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};
use aspen_protocol::{ErrorReply, Validated};
use tokio::time::Instant;

use crate::cross_shard::wait_for;
use crate::limits::LOCKED_WAIT;
use crate::replica::{Replica, failed};
use crate::replication::LocalNode;

/// Runs `read` and validates the earlier `reads` at the same revision. If validation fails, returns
/// the same error as a transaction with that read set. Waits while a cross-shard transaction holds
/// a lock on a key being read (`locked`).
pub async fn read_validated<T: Send + 'static>(
    node: &LocalNode,
    replica: &Replica,
    reads: Vec<Read>,
    locked: impl Fn(&Locks) -> Option<TxnId> + Clone + Send + 'static,
    read: impl Fn(&dyn View, Header) -> Result<T, HostError> + Clone + Send + 'static,
) -> Result<Validated<T>, ErrorReply> {
    let until = Instant::now() + LOCKED_WAIT;
    // Only the apply worker has the tombstones and locks.
    let mut needs_apply_worker = reads.iter().any(needs_tombstones);
    loop {
        if !needs_apply_worker {
            let resident = Resident::default();
            let answer = replica.reader.read(|view, header| match header.prepared {
                0 => read_if_valid(view, &resident, header, &reads, &read).map(Some),
                _ => Ok(None),
            });
            if let Some(answer) = answer.map_err(failed)? {
                return Ok(answer);
            }
        }
        needs_apply_worker = true;
        let (reads, read, locked) = (reads.clone(), read.clone(), locked.clone());
        let inspect = move |view: &dyn View, resident: &Resident, header: Header| {
            let locks = &resident.locks;
            match locks.blocks_reads(&reads).or_else(|| locked(locks)) {
                Some(by) if !is_injected(Bug::IgnoreLocks) => Ok(Err(by)),
                _ => read_if_valid(view, resident, header, &reads, &read).map(Ok),
            }
        };
        match replica.reader.inspect(inspect).await.map_err(failed)? {
            Ok(answer) => return Ok(answer),
            Err(by) => Box::pin(wait_for(node, replica, by, until)).await?,
        }
    }
}

/// Returns true if validating a read requires the tombstones of deleted keys.
fn needs_tombstones(read: &Read) -> bool {
    match read {
        Read::Range { .. } | Read::Key { expected: Expectation::UnchangedSince(_), .. } => true,
        Read::Key { .. } => false,
    }
}

fn read_if_valid<T>(
    view: &dyn View,
    resident: &Resident,
    header: Header,
    reads: &[Read],
    read: &impl Fn(&dyn View, Header) -> Result<T, HostError>,
) -> Result<Validated<T>, HostError> {
    match aspen_core::apply::check_reads(view, resident, &header, reads)? {
        Ok(conflicts) if conflicts.is_empty() => read(view, header).map(Ok),
        Ok(conflicts) => {
            let outcome = Outcome::Conflict { revision: header.revision, conflicts };
            Ok(Err(encode(&outcome)))
        }
        Err(refusal) => Ok(Err(encode(&Outcome::Refused(refusal)))),
    }
}
