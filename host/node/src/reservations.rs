//! The reservations that clients hold while they run a transaction that keeps conflicting.
//!
//! ```text
//! ReserveKeys    queue behind older reservations and writes; younger writes wait from here
//! commit         names the reservation, and takes its place in the queue
//! ReleaseKeys    younger writes continue
//! ```
//!
//! These are the reservations of `aspen_core::two_phase`, without a coordinator. Guarantees that a
//! principal reserves only keys that it may write. A reservation expires a fixed time after the
//! start that is also its priority, so no sequence of reservations blocks a write for longer than
//! that. Out of scope: dropping the expired ones (`cross_shard/locks.rs`).

use aspen_core::access::{Grant, Permission};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::ids::{Caller, TxnId};
use aspen_core::key::{Key, KeyRange, Pattern, is_internal};
use aspen_core::limits::{TXN_BYTES_MAX, TXN_OPS_MAX};
use aspen_core::two_phase::{Finish, LockSet, Reserve};
use aspen_protocol::ErrorReply;
use aspen_protocol::request::{ReleaseKeys, ReserveKeys};

use crate::access::Sender;
use crate::cross_shard::{is_live_reservation, reserve_for_client};
use crate::replica::Replica;
use crate::replication::{LocalNode, local_leader};

/// Maximum number of keys and ranges in one shard's part of a reservation. It covers the reads and
/// writes of two attempts.
const RESERVED_KEYS_MAX: usize = 4 * TXN_OPS_MAX;

/// Reserves keys, and returns the reservation's id once nothing is ahead of it. Returns `None` if
/// it has expired, exceeds a limit or has not reached the front of the queue in time.
pub async fn reserve_keys(
    node: &LocalNode,
    sender: &Sender<'_>,
    ReserveKeys { shard, reservation, reads, ranges, writes }: ReserveKeys,
) -> Result<Option<TxnId>, ErrorReply> {
    let replica = local_leader(node, shard)?;
    let txn = reservation.unwrap_or_else(|| TxnId::of_client(replica.now(), rand::random()));
    check_holder(&replica, sender, txn)?;
    let count = reads.len() + ranges.len() + writes.len();
    if count > RESERVED_KEYS_MAX || !is_live_reservation(node, &replica, txn) {
        return Ok(None);
    }

    let locks = writable(sender.grant, reads, ranges, writes);
    if locks.bytes() > TXN_BYTES_MAX || is_injected(Bug::UnreservedClosure) {
        return Ok(None);
    }
    if locks == LockSet::default() {
        // The client may have keys to reserve on other shards.
        return Ok(Some(txn));
    }

    let reserve = Reserve { txn, owner: sender.owner(), priority: txn.started, locks };
    if reserve_for_client(node, &replica, sender.layout, reserve).await? {
        return Ok(Some(txn));
    }
    // The client does not learn the id of a new reservation, so it could not release it.
    if reservation.is_none() {
        release(&replica, txn).await?;
    }
    Ok(None)
}

/// Releases a shard's part of a reservation. Returns true if the reservation had expired.
pub async fn release_keys(
    node: &LocalNode,
    sender: &Sender<'_>,
    ReleaseKeys { shard, reservation }: ReleaseKeys,
) -> Result<bool, ErrorReply> {
    let replica = local_leader(node, shard)?;
    check_holder(&replica, sender, reservation)?;
    let has_expired = !is_live_reservation(node, &replica, reservation);
    release(&replica, reservation).await?;
    Ok(has_expired)
}

async fn release(replica: &Replica, txn: TxnId) -> Result<(), ErrorReply> {
    if replica.reader.locks().prepared(&txn).is_some() {
        let finish = Command::Finish(Finish::abort(txn));
        replica.propose(replica.encoded_entry(Caller::LOCAL, None, finish)).await?;
    }
    Ok(())
}

/// Fails if an id names another principal's reservation, or an attempt of a coordinator. Releasing
/// the locks of such an attempt could abort one part of a committed transaction.
fn check_holder(replica: &Replica, sender: &Sender<'_>, txn: TxnId) -> Result<(), ErrorReply> {
    let holder = replica.reader.locks().prepared(&txn).map(|held| held.owner);
    if txn.is_held_by_client() && holder.is_none_or(|holder| holder == sender.owner()) {
        return Ok(());
    }
    Err(ErrorReply::Invalid { reason: format!("{txn} is not a reservation of this principal") })
}

/// Returns the locks on those keys and ranges that `grant` allows to be written.
fn writable(grant: &Grant, reads: Vec<Key>, ranges: Vec<KeyRange>, writes: Vec<Key>) -> LockSet {
    let mut locks = LockSet::default();
    locks.reads.extend(reads.into_iter().filter(|key| may_write(grant, key)));
    locks.writes.extend(writes.into_iter().filter(|key| may_write(grant, key)));
    for range in ranges {
        if !range.has_internal() && grant.allows(&Permission::Write(Pattern::around(&range))) {
            locks.ranges.insert(&range);
        }
    }
    locks
}

fn may_write(grant: &Grant, key: &Key) -> bool {
    !is_internal(key.as_bytes()) && grant.write(key).is_ok()
}
