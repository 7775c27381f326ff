//! The outgoing frame queue for one stream.
//!
//! Tasks push frames, and a single writer writes all queued frames together. Batches therefore grow
//! automatically under load, while a lone frame is sent immediately.
//!
//! Invariant: the queue holds at most `STREAM_BYTES_MAX` body bytes or a single frame, because each
//! frame holds its share of that budget until it is written or dropped.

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

use super::{close::ConnectionEnd, lock::lock};
use crate::frame::{Frame, encode_frames};
use crate::limits::{STREAM_BYTES_MAX, WRITE_STALL_MAX};

/// A frame and its share of the byte budget.
type QueuedFrame = (Frame, OwnedSemaphorePermit);

/// The queue of frames waiting to be written to a stream.
#[derive(Debug)]
pub(super) struct Outbox {
    queue: Mutex<Vec<QueuedFrame>>,
    filled: Notify,
    /// The `is_alone` argument of the most recent call to [`Self::push`].
    is_alone: AtomicBool,
    space: Arc<Semaphore>,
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

    /// Waits for buffer space and queues a frame, unless the outbox is closed. `is_alone` indicates
    /// that the stream has no other request in flight, so the writer need not wait for more frames.
    pub async fn push(&self, frame: Frame, is_alone: bool) {
        let space = self.space.clone().acquire_many_owned(share(frame.body.len()));
        let Ok(space) = space.await else { return };
        self.is_alone.store(is_alone, Ordering::Relaxed);
        let mut queue = lock(&self.queue);
        queue.push((frame, space));
        if queue.len() == 1 {
            drop(queue);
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

    /// Writes until the stream closes. `keep` receives each frame's id just before the frame is
    /// sent, and returns false to drop it.
    pub async fn write_to(
        &self,
        mut stream: SendStream,
        keep: impl Fn(u64) -> bool,
    ) -> ConnectionEnd {
        loop {
            let batch = self.take().await.into_iter().filter(|(frame, _)| keep(frame.id));
            // These permits are released at the end of the iteration, once the whole batch is
            // written.
            let (frames, _permits): (Vec<_>, Vec<_>) = batch.unzip();
            let mut chunks = encode_frames(frames);
            let mut rest = &mut chunks[..];
            while !rest.is_empty() {
                match timeout(WRITE_STALL_MAX, stream.write_many_chunks(&mut rest)).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) => return ConnectionEnd::Lost,
                    Err(_) => return ConnectionEnd::Stalled,
                }
            }
        }
    }
}

/// Returns the number of byte-budget permits needed for a body of `bytes`.
pub(super) fn share(bytes: usize) -> u32 {
    bytes.min(STREAM_BYTES_MAX) as u32
}
