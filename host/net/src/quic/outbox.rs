//! The outgoing frame queue for one stream.
//!
//! Tasks push frames, and a single writer writes all queued frames together. Batches therefore grow
//! automatically under load, while a lone frame is sent immediately.
//!
//! Invariant: the queue holds at most `STREAM_BYTES_MAX` body bytes, because each frame holds its
//! share of that budget until it is written or dropped.

use std::{
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use iroh::endpoint::SendStream;
use tokio_real::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::yield_now,
    time::timeout,
};

use super::lock::lock;
use crate::frame::{Frame, encode_frames};
use crate::limits::{STREAM_BYTES_MAX, WRITE_STALL_MAX};

/// A frame and its share of the byte budget.
#[derive(Debug)]
pub(super) struct QueuedFrame {
    pub frame: Frame,
    pub space: OwnedSemaphorePermit,
}

/// The queue of frames waiting to be written to a stream.
#[derive(Debug)]
pub(super) struct Outbox {
    queue: Mutex<Vec<QueuedFrame>>,
    filled: Notify,
    /// The `is_alone` argument of the most recent call to [`Self::push`].
    is_alone: AtomicBool,
    space: Arc<Semaphore>,
}

/// Why a writer stopped.
#[derive(Debug)]
pub(super) enum WriteEnd {
    /// The connection was lost; its close reason gives the cause.
    Lost,
    /// The peer has stopped reading.
    Stalled,
}

impl Outbox {
    pub fn new() -> Self {
        let space = Arc::new(Semaphore::new(STREAM_BYTES_MAX));
        Self {
            queue: Mutex::default(),
            filled: Notify::new(),
            is_alone: AtomicBool::default(),
            space,
        }
    }

    /// Waits for buffer space for a body of `bytes`. Returns `None` once the outbox is closed.
    pub async fn space(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.space.clone().acquire_many_owned(share(bytes)).await.ok()
    }

    /// Queues a frame. `is_alone` indicates that the stream has no other request in flight, so the
    /// writer need not wait for more frames.
    pub fn push(&self, frame: Frame, space: OwnedSemaphorePermit, is_alone: bool) {
        self.is_alone.store(is_alone, Ordering::Relaxed);
        let mut queue = lock(&self.queue);
        queue.push(QueuedFrame { frame, space });
        let is_first = queue.len() == 1;
        drop(queue);
        if is_first {
            self.filled.notify_one();
        }
    }

    /// Drops the queued frames. Callers no longer wait for buffer space after this.
    pub fn close(&self) {
        self.space.close();
        lock(&self.queue).clear();
    }

    /// Waits for frames and takes them all.
    async fn take(&self) -> Vec<QueuedFrame> {
        loop {
            let batch = mem::take(&mut *lock(&self.queue));
            if !batch.is_empty() {
                return batch;
            }
            self.filled.notified().await;
            // The scheduler runs the most recently woken task first. Without yielding, the writer
            // would send a single frame while a hundred tasks are about to queue more frames.
            if !self.is_alone.load(Ordering::Relaxed) {
                yield_now().await;
            }
        }
    }

    /// Writes until the stream closes. `keep` sees each frame just before it is sent and may drop
    /// it.
    pub async fn write_to(
        &self,
        stream: &mut SendStream,
        mut keep: impl FnMut(&mut Vec<QueuedFrame>),
    ) -> WriteEnd {
        loop {
            let mut batch = self.take().await;
            keep(&mut batch);
            // These permits are released at the end of the iteration, once the whole batch is
            // written.
            let mut permits = Vec::with_capacity(batch.len());
            let mut chunks =
                encode_frames(batch.into_iter().map(|QueuedFrame { frame, space }| {
                    permits.push(space);
                    frame
                }));
            let mut rest = &mut chunks[..];
            while !rest.is_empty() {
                match timeout(WRITE_STALL_MAX, stream.write_many_chunks(&mut rest)).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) => return WriteEnd::Lost,
                    Err(_) => return WriteEnd::Stalled,
                }
            }
        }
    }
}

/// Returns the number of byte-budget permits needed for a body of `bytes`.
pub(super) fn share(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("bodies are checked against REPLY_BYTES_MAX")
}
