//! Combines concurrent requests to a shard's leader into batches.
//!
//! ```text
//! requests   a      b c d      e          a batch is sent when runnable tasks stop adding requests
//! messages   | a    | b c d    | e
//! ```
//!
//! Guarantees that no request waits for a timer or another batch, and that a request that is
//! canceled before its batch is closed is not sent. A batch has its own task, because any caller
//! may be canceled. Only a request's first attempt is batched. Out of scope: retries (`link.rs`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use aspen_core::codec::{append, encoded_len};
use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::limits::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX};
use aspen_core::sync::Mutex;
use aspen_protocol::batch::{Queue, begin, queue_of};
use aspen_protocol::{Request, Response};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::routing::Target;
use super::{Attempt, AttemptLimit, Link, SentAttempt};

/// Maximum number of times that a batch's task yields before sending the batch. tokio polls up to
/// 61 other tasks (`Builder::event_interval`) before resuming a task that yielded, so filling a
/// batch takes several yields.
const YIELDS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct OpenBatches {
    /// The latest batch in each queue. The reference is weak because the task that sends a batch
    /// owns it.
    latest: Mutex<BTreeMap<(Queue, LayoutId), Weak<SharedBatch>>>,
    /// The number of requests added to any batch so far.
    added: AtomicUsize,
    /// Each request to a leader holds a reference until its caller receives the response.
    pub active: Arc<()>,
}

type SharedBatch = Mutex<Option<Batch>>;

/// The response to a request, or the attempt that failed.
pub(super) type Reply = Result<Response, Box<SentAttempt>>;

#[derive(Default)]
struct Batch {
    encoded: Vec<u8>,
    /// For each request, the channel to its caller and its byte range in `encoded`.
    callers: Vec<(oneshot::Sender<Reply>, Range<usize>)>,
    weight: usize,
}

impl Batch {
    fn push(&mut self, request: &Request, weight: usize) -> oneshot::Receiver<Reply> {
        let ((caller, reply), start) = (oneshot::channel(), self.encoded.len());
        append(&mut self.encoded, request);
        self.callers.push((caller, start..self.encoded.len()));
        self.weight += weight;
        reply
    }
}

impl Link {
    /// Adds a request to a batch. Returns `None` if it must be sent on its own.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        layout: LayoutId,
        request: &Request,
    ) -> Option<oneshot::Receiver<Reply>> {
        let (queue, weight) = queue_of(request).filter(|_| !self.is_closed())?;
        let space = BATCH_BYTES_MAX.checked_sub(encoded_len(request))?;
        self.batches.added.fetch_add(1, Ordering::Relaxed);
        let mut open = self.batches.latest.lock();
        let latest = open.entry((queue, layout)).or_default();
        if let Some(shared) = latest.upgrade()
            && let Some(batch) = &mut *shared.lock()
            && batch.encoded.len() <= space
            && batch.weight + weight <= BATCH_OPERATIONS_MAX
        {
            return Some(batch.push(request, weight));
        }
        let mut batch = Batch { encoded: Vec::with_capacity(1 << 10), ..Batch::default() };
        let reply = batch.push(request, weight);
        let shared = Arc::new(Mutex::new(Some(batch)));
        *latest = Arc::downgrade(&shared);
        drop(open);
        let (Queue::Reads(shard)
        | Queue::Queries(shard)
        | Queue::Writes(shard)
        | Queue::CrossShard(shard)) = queue;
        tokio::spawn(self.clone().send_batch(shard, layout, shared));
        Some(reply)
    }

    async fn send_batch(
        self: Arc<Self>,
        shard: ShardId,
        layout: LayoutId,
        shared: Arc<SharedBatch>,
    ) {
        let added = || self.batches.added.load(Ordering::Relaxed);
        // A client with a single active request is unlikely to have another one ready.
        let is_alone = Arc::strong_count(&self.batches.active) <= 2;
        for _ in 0..if is_alone { 0 } else { YIELDS_MAX } {
            let before = added();
            tokio::task::yield_now().await;
            if added() == before {
                break;
            }
        }
        let batch = shared.lock().take();
        let Batch { encoded, mut callers, .. } = batch.unwrap_or_default();
        callers.retain(|(caller, _)| !caller.is_closed());
        let mut body = begin(self.latest_time(), layout);
        body.reserve(encoded.len());
        callers.iter().for_each(|(_, at)| body.extend_from_slice(&encoded[at.clone()]));
        let target = Target::Leader(shard);
        let count = callers.len();
        let node = self.choose(target, &mut vec![]);
        let sent = Instant::now();
        let all_canceled = async {
            for (caller, _) in &mut callers {
                caller.closed().await;
            }
        };
        let limit = AttemptLimit { idle: self.attempt, total: self.timeout };
        let responses = tokio::select! {
            biased;
            () = all_canceled => return,
            responses = self.round_trip(target, &node, body.into(), count, limit) => responses,
        };
        let reply = |result| match result {
            Attempt::Done(response) => Ok(response),
            result => Err(Box::new(SentAttempt { node, sent, result })),
        };
        // Ignore send errors, because a caller may have been canceled.
        let callers = callers.into_iter().map(|(caller, _)| caller);
        match responses {
            Ok(responses) => callers.zip(responses).for_each(|(caller, response)| {
                drop(caller.send(reply(self.classify(target, &node, response))));
            }),
            Err(failure) => callers.for_each(|caller| drop(caller.send(reply(failure.clone())))),
        }
    }
}
