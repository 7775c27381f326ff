//! Completes and limits the writes that set and cancel timers.
//!
//! The runtime knows a call's component, but neither its alias nor its rights. Guarantees that a
//! function changes only the timers of the alias that was called, and that these timers record the
//! rights of the call.

use crate::access::is_within_share;
use crate::codec::encoded_len;
use crate::function::{Call, CallScope, GuestFault};
use crate::ids::Owner;
use crate::key::Kind;
use crate::limits::{TIMERS_BYTES_MAX, TIMERS_MAX, TXN_BYTES_MAX, VALUE_BYTES_MAX};
use crate::refusal::{Refusal, Resource};
use crate::state::{Amount, Authority, Internal, TimerChange, TimerId};
use crate::transaction::{Transact, WriteOp, read_keys};
use crate::view::{HostError, View};

/// True if the write sets or cancels a timer.
pub fn is_timer(write: &WriteOp) -> bool {
    matches!(write.key().internal_parts(), Some((Kind::Timer, _)))
}

/// Returns true if a write updates the key of the transaction's first condition. A timer that fires
/// is that condition of its call, and recording its run is always allowed.
pub fn may_record_run(transact: &Transact, write: &WriteOp) -> bool {
    !matches!(write, WriteOp::Delete { .. })
        && read_keys(&transact.reads).next() == Some(write.key())
}

/// Assigns the timers in `writes` to the alias and the principal of `call`.
pub fn adopt(writes: &mut [WriteOp], call: &Call, authority: &Authority) -> Result<(), GuestFault> {
    // Even the largest key scope must leave space for the rest of the record.
    if encoded_len(authority) > VALUE_BYTES_MAX / 2 {
        return Err(GuestFault::TooManyWrites);
    }
    let mut bytes = 0;
    for write in writes {
        if let Some(change) = TimerChange::of(write) {
            let component = call.component.clone();
            *write = match change {
                TimerChange::Set(mut timer) => {
                    timer.call.component = component;
                    timer.call.scope =
                        CallScope { keys: None, cross_shard: false, ..call.scope.clone() };
                    timer.authority.clone_from(authority);
                    timer.to_write()
                }
                TimerChange::Cancel(id) => {
                    let key = TimerId { component, ..id }.key();
                    WriteOp::Delete { key: key.map_err(|_| GuestFault::Timer)? }
                }
            };
        }
        bytes += write.bytes();
        if bytes > TXN_BYTES_MAX {
            return Err(GuestFault::TooManyWrites);
        }
    }
    Ok(())
}

/// Returns a refusal if the writes add timers beyond the share of `owner`. Prepared transactions
/// reserve nothing, so they can exceed a share by their own bounded size.
pub fn check_share<'a>(
    view: &impl View,
    owner: Owner,
    writes: impl Iterator<Item = &'a WriteOp>,
) -> Result<Option<Refusal>, HostError> {
    let mut added = Amount::default();
    let mut removed = Amount::default();
    for write in writes.filter(|write| is_timer(write)) {
        let key = write.key();
        if let WriteOp::Set { value, .. } = write {
            added = added.plus(Amount::of(key.as_bytes(), Some(value)));
        }
        if let Some(before) = view.get(key)?
            && owner.may_use(Internal::of(&before.value)?.owner)
        {
            removed = removed.plus(Amount::of(key.as_bytes(), Some(&before.value)));
        }
    }
    let more = added.minus(removed);
    if more == Amount::default() {
        return Ok(None);
    }
    let own = Internal::usage(view, Kind::Timer, Some(owner))?.plus(more);
    let total = Internal::usage(view, Kind::Timer, None)?.plus(more);
    let exceeds = |of: fn(Amount) -> u64, capacity| {
        of(more) > 0 && !is_within_share(owner, of(own) as usize, of(total) as usize, capacity)
    };
    let resource = if exceeds(|it| it.keys, TIMERS_MAX) {
        Resource::Timers
    } else if exceeds(|it| it.bytes, TIMERS_BYTES_MAX) {
        Resource::TimerBytes
    } else {
        return Ok(None);
    };
    Ok(Some(if owner.is_admin() {
        Refusal::TooManyTimers
    } else {
        Refusal::OverShare { resource }
    }))
}
