//! Request batches: several independent requests in one message.
//!
//! ```text
//! request   | format | time | layout | request  | request  | ...
//! reply     | format | time | layout | response | response | ...     one per request, in order
//! ```
//!
//! A batch with a single request is encoded as a [`Timed`] message and may hold any request. The
//! requests of a larger batch must belong to the same [`Queue`]. A reply that holds a single error
//! applies to the whole batch. If one request would delay the rest of its batch, the node answers
//! that request with [`ErrorReply::Deferred`], and the client resends it separately.

use aspen_core::codec::{CodecError, decode_first, encode, take};
use aspen_core::entry::Command;
use aspen_core::ids::{LayoutId, ShardId, Timestamp};
use aspen_core::limits::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, BATCH_READERS_MAX};
use aspen_core::transaction::Read;
use serde::de::DeserializeOwned;

use crate::cost::is_upkeep;
use crate::error::ErrorReply;
use crate::parameters::{Consistency, Query};
use crate::request::{Request, Response};
use crate::timed::Timed;

/// A class of requests that can share a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// Linearizable gets.
    Reads(ShardId),
    /// Linearizable single-shard queries.
    Queries(ShardId),
    /// Single-shard transactions and calls.
    Writes(ShardId),
    /// Calls for a coordinator.
    CrossShard(ShardId),
}

/// Returns a request's queue and its weight toward [`BATCH_OPERATIONS_MAX`], or `None` if the
/// request cannot be batched.
pub fn queue_of(request: &Request) -> Option<(Queue, usize)> {
    let (queue, weight, reads) = match request {
        Request::Get { shard, reads, consistency: Consistency::Linearizable, .. } => {
            (Queue::Reads(*shard), 1, reads)
        }
        Request::Query(Query {
            shard,
            call,
            consistency: Consistency::Linearizable,
            dry_run: false,
            cross_shard: false,
        }) if call.reads.is_empty() => {
            (Queue::Queries(*shard), BATCH_OPERATIONS_MAX / BATCH_READERS_MAX, &call.reads)
        }
        Request::CrossShardCall { shard, call, .. } => {
            (Queue::CrossShard(*shard), BATCH_OPERATIONS_MAX / BATCH_READERS_MAX, &call.reads)
        }
        Request::Write { shard, command, .. } if !is_upkeep(request) => match command {
            // The reply would wait for the writes in its batch that the reservation blocks.
            Command::Transact(it) if it.reservation.is_some() => return None,
            Command::Transact(it) => (Queue::Writes(*shard), command.weight(), &it.reads),
            Command::Call(it) => (Queue::Writes(*shard), command.weight(), &it.reads),
            _ => return None,
        },
        _ => return None,
    };
    // Requests with range reads are not batched, because validating a range can read thousands of
    // keys.
    let has_range = reads.iter().any(|read| matches!(read, Read::Range { .. }));
    (!has_range && request.shard() != Some(ShardId::SYSTEM)).then_some((queue, weight))
}

/// Starts a batch of requests or responses. Add them with [`aspen_core::codec::append`].
pub fn begin(time: Timestamp, layout: LayoutId) -> Vec<u8> {
    encode(&(time, layout)).into()
}

/// Decodes one or more requests, each with its encoded size.
///
/// # Errors
/// `Malformed` if any request is undecodable, or if the requests cannot share a batch.
pub fn decode_requests(bytes: &[u8]) -> Result<Timed<Vec<(Request, usize)>>, ErrorReply> {
    let malformed = |reason: String| ErrorReply::Malformed { reason };
    let batch = decode_all(bytes, |request, bytes| (request, bytes));
    let batch = batch.map_err(|error| malformed(error.to_string()))?;
    if batch.message.len() == 1 {
        return Ok(batch);
    }
    let mut first = None;
    let mut weight = 0;
    let mut size = 0;
    for (request, bytes) in &batch.message {
        let same = queue_of(request).filter(|(queue, _)| first.get_or_insert(*queue) == queue);
        let mixed = || malformed("these requests cannot be sent in the same batch".into());
        weight += same.ok_or_else(mixed)?.1;
        size += bytes;
    }
    if weight > BATCH_OPERATIONS_MAX || size > BATCH_BYTES_MAX {
        return Err(malformed(format!(
            "batch counts as {weight} operations and is {size} bytes; the limits are \
             {BATCH_OPERATIONS_MAX} operations and {BATCH_BYTES_MAX} bytes"
        )));
    }
    Ok(batch)
}

/// Decodes one or more responses.
pub fn decode_responses(bytes: &[u8]) -> Result<Timed<Vec<Response>>, CodecError> {
    decode_all(bytes, |response, _| response)
}

fn decode_all<T: DeserializeOwned, U>(
    bytes: &[u8],
    with_size: impl Fn(T, usize) -> U,
) -> Result<Timed<Vec<U>>, CodecError> {
    let ((time, layout), mut rest) = decode_first(bytes)?;
    let mut message = Vec::new();
    while message.len() < BATCH_OPERATIONS_MAX {
        let (item, after) = take(rest)?;
        let size = rest.len() - after.len();
        if message.is_empty() {
            message.reserve_exact(rest.len().div_ceil(size).min(BATCH_OPERATIONS_MAX));
        }
        message.push(with_size(item, size));
        if after.is_empty() {
            return Ok(Timed { time, layout, message });
        }
        rest = after;
    }
    Err(CodecError::Trailing { bytes: rest.len() })
}
