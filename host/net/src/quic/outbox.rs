//! The outgoing frame queues of a connection: one each for the main and bulk streams.
//!
//! Tasks push frames, and a single writer writes all queued frames together. Batches therefore grow
//! automatically under load, while a lone frame is sent immediately.
//!
//! QUIC alternates between the streams packet by packet, so neither starves the other.
//!
//! Invariant: a queue holds at most `STREAM_BYTES_MAX` body bytes or a single frame, because each
//! frame holds its share of that budget until it is written or dropped.

use std::{
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use iroh::endpoint::{Connection, SendStream};
use tokio_real::{
    select,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::yield_now,
    time::timeout,
};

use super::{close::ConnectionEnd, lock::lock};
use crate::frame::{Frame, FrameKind, encode_frames};
use crate::limits::{FRAME_BYTES_MAX, SMALL_BODY_BYTES_MAX, STREAM_BYTES_MAX, WRITE_STALL_MAX};

/// A frame and its share of the byte budget.
type QueuedFrame = (Frame, Option<OwnedSemaphorePermit>);

/// The frames waiting to be written to a connection.
#[derive(Debug)]
pub(super) struct Outbox {
    main: Lane,
    bulk: Lane,
}

/// The queue of frames waiting to be written to a stream.
#[derive(Debug)]
struct Lane {
    queue: Mutex<Vec<QueuedFrame>>,
    filled: Notify,
    /// The `is_alone` argument of the most recent call to [`Outbox::push`].
    is_alone: AtomicBool,
    space: Arc<Semaphore>,
}

impl Outbox {
    pub fn new() -> Self {
        Self { main: Lane::new(FRAME_BYTES_MAX), bulk: Lane::new(STREAM_BYTES_MAX) }
    }

    /// Waits for buffer space and queues a frame, unless the outbox is closed. `is_alone` indicates
    /// that no other request is in flight, so the writer need not wait for more frames.
    pub async fn push(&self, frame: Frame, is_alone: bool) {
        let lane = if is_bulk(&frame.body) { &self.bulk } else { &self.main };
        let space = lane.space.clone().acquire_many_owned(share(frame.body.len()));
        let Ok(space) = space.await else { return };
        lane.is_alone.store(is_alone, Ordering::Relaxed);
        lane.push((frame, Some(space)));
    }

    /// Queues a frame that has no body.
    pub fn signal(&self, id: u64, kind: FrameKind) {
        self.main.push((Frame { id, kind, body: Bytes::new() }, None));
    }

    /// Drops the queued frames. Callers no longer wait for buffer space after this.
    pub fn close(&self) {
        for lane in [&self.main, &self.bulk] {
            lane.space.close();
            lock(&lane.queue).clear();
        }
    }

    /// Writes until a stream closes. `keep` receives each frame's id just before the frame is sent,
    /// and returns false to drop it.
    pub async fn write_to(
        &self,
        connection: Connection,
        main: SendStream,
        keep: impl Fn(u64) -> bool,
    ) -> ConnectionEnd {
        let bulk = async {
            self.bulk.filled.notified().await;
            match timeout(WRITE_STALL_MAX, connection.open_uni()).await {
                Ok(Ok(stream)) => self.bulk.write_to(stream, &keep).await,
                Ok(Err(_)) => ConnectionEnd::Lost,
                Err(_) => ConnectionEnd::Stalled,
            }
        };
        select! {
            end = self.main.write_to(main, &keep) => end,
            end = bulk => end,
        }
    }
}

impl Lane {
    fn new(bytes_max: usize) -> Self {
        let (queue, filled, is_alone) = Default::default();
        Self { queue, filled, is_alone, space: Arc::new(Semaphore::new(bytes_max)) }
    }

    fn push(&self, frame: QueuedFrame) {
        let mut queue = lock(&self.queue);
        queue.push(frame);
        if queue.len() == 1 {
            drop(queue);
            self.filled.notify_one();
        }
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

    async fn write_to(&self, mut stream: SendStream, keep: impl Fn(u64) -> bool) -> ConnectionEnd {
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

/// Returns true if a frame with this body travels on the bulk stream.
pub(super) fn is_bulk(body: &Bytes) -> bool {
    body.len() > SMALL_BODY_BYTES_MAX
}

/// Returns the number of byte-budget permits needed for a body of `bytes`.
pub(super) fn share(bytes: usize) -> u32 {
    bytes.min(STREAM_BYTES_MAX) as u32
}
