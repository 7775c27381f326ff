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
        let (caller, reply) = oneshot::channel();
        let start = self.encoded.len();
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
        if self.is_closed() {
            return None;
        }
        let (queue, weight) = queue_of(request)?;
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

        // The latest batch is full or has been sent, so this request starts a new one.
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

    /// Yields as long as other tasks keep adding requests.
    async fn let_batches_fill(&self) {
        // A client with a single active request is unlikely to have another one ready.
        if Arc::strong_count(&self.batches.active) <= 2 {
            return;
        }
        for _ in 0..YIELDS_MAX {
            let before = self.batches.added.load(Ordering::Relaxed);
            tokio::task::yield_now().await;
            if self.batches.added.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }

    /// Closes a batch, sends it once, and passes each caller its reply.
    async fn send_batch(
        self: Arc<Self>,
        shard: ShardId,
        layout: LayoutId,
        shared: Arc<SharedBatch>,
    ) {
        self.let_batches_fill().await;
        let batch = shared.lock().take();
        let Batch { encoded, mut callers, .. } = batch.unwrap_or_default();

        // Leave out the requests that were canceled in the meantime.
        callers.retain(|(caller, _)| !caller.is_closed());
        let mut body = begin(self.latest_time(), layout);
        body.reserve(encoded.len());
        for (_, range) in &callers {
            body.extend_from_slice(&encoded[range.clone()]);
        }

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

        // Ignore send errors, because a caller may have been canceled.
        match responses {
            Ok(responses) => {
                for ((caller, _), response) in callers.into_iter().zip(responses) {
                    let result = self.classify(target, &node, response);
                    let _ = caller.send(reply_of(SentAttempt { node, sent, result }));
                }
            }
            Err(failure) => {
                for (caller, _) in callers {
                    let result = failure.clone();
                    let _ = caller.send(reply_of(SentAttempt { node, sent, result }));
                }
            }
        }
    }
}

fn reply_of(attempt: SentAttempt) -> Reply {
    match attempt.result {
        Attempt::Done(response) => Ok(response),
        _ => Err(Box::new(attempt)),
    }
}
