//! The outgoing frame queues of a connection: one each for the main and bulk streams.
//!
//! Tasks push frames, and a single writer writes all queued frames together. Batches therefore grow
//! automatically under load. A lone frame on an idle stream is written by the task that pushes it,
//! so a connection with one request in flight never wakes its writer.
//!
//! QUIC alternates between the streams packet by packet, so neither starves the other.
//!
//! Invariant: a queue holds at most `STREAM_BYTES_MAX` body bytes or a single frame, because each
//! frame holds its share of that budget until it is written or dropped. In addition, the main
//! stream may hold the unwritten part of one lone frame.

use std::time::Duration;
use std::{mem, sync::Arc};

use aspen_core::sync::Mutex;
use bytes::Bytes;
use futures::FutureExt;
use iroh::endpoint::{Connection, SendStream};
use tokio_real::{
    select,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::yield_now,
    time::timeout,
};

use super::close::ConnectionEnd;
use crate::frame::{Frame, FrameKind, encode_frames};
use crate::limits::{FRAME_BYTES_MAX, SMALL_BODY_BYTES_MAX, STREAM_BYTES_MAX};

/// A peer that reads nothing for this long is disconnected, because its pending replies consume
/// memory in this process.
const WRITE_STALL_MAX: Duration = Duration::from_secs(10);

/// The frames waiting to be written to a connection.
#[derive(Debug)]
pub(super) struct Outbox {
    main: Lane,
    bulk: Lane,
}

/// The queue of frames waiting to be written to a stream.
#[derive(Debug)]
struct Lane {
    queue: Mutex<Queue>,
    filled: Notify,
    space: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The stream, while its writer is waiting for frames.
    idle: Option<SendStream>,
    /// The part of a lone frame that flow control held back. It precedes `frames`.
    unwritten: Vec<Bytes>,
    /// Each frame, with its share of the byte budget.
    frames: Vec<(Frame, Option<OwnedSemaphorePermit>)>,
}

impl Outbox {
    pub fn new() -> Self {
        Self { main: Lane::new(FRAME_BYTES_MAX), bulk: Lane::new(STREAM_BYTES_MAX) }
    }

    /// Writes or queues a frame, waiting for buffer space unless the outbox is closed. `is_alone`
    /// indicates that no other request is in flight, so no more frames are expected. `keep` must be
    /// the function that [`Self::write_to`] received.
    pub async fn push(&self, frame: Frame, is_alone: bool, keep: impl Fn(u64) -> bool) {
        let lane = if is_bulk(&frame.body) { &self.bulk } else { &self.main };
        if is_alone && !is_bulk(&frame.body) && lane.write_if_idle(&frame, keep) {
            return;
        }
        let space = lane.space.clone().acquire_many_owned(share(frame.body.len()));
        let Ok(space) = space.await else { return };
        lane.push(frame, Some(space));
    }

    /// Queues a frame that has no body.
    pub fn signal(&self, id: u64, kind: FrameKind) {
        self.main.push(Frame { id, kind, body: Bytes::new() }, None);
    }

    /// Drops the queued frames. Callers no longer wait for buffer space after this.
    pub fn close(&self) {
        for lane in [&self.main, &self.bulk] {
            lane.space.close();
            *lane.queue.lock() = Queue::default();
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
        let (queue, filled) = Default::default();
        Self { queue, filled, space: Arc::new(Semaphore::new(bytes_max)) }
    }

    fn push(&self, frame: Frame, space: Option<OwnedSemaphorePermit>) {
        let mut queue = self.queue.lock();
        queue.frames.push((frame, space));
        if queue.frames.len() == 1 {
            drop(queue);
            self.filled.notify_one();
        }
    }

    /// Writes a frame without blocking. Returns false if it must be queued behind other frames.
    fn write_if_idle(&self, frame: &Frame, keep: impl Fn(u64) -> bool) -> bool {
        let mut queue = self.queue.lock();
        let is_empty = queue.is_empty();
        let Some(stream) = queue.idle.as_mut().filter(|_| is_empty) else { return false };
        let mut chunks = encode_frames(keep(frame.id).then(|| frame.clone()));
        let mut rest = &mut chunks[..];
        // After an error, nothing has been written, and the writer gets the same error.
        let _ = stream.write_many_chunks(&mut rest).now_or_never();
        if !rest.is_empty() {
            queue.unwritten = rest.to_vec();
            self.filled.notify_one();
        }
        true
    }

    /// Lends out the stream until there is something to write, and then takes the whole queue.
    async fn take(&self, stream: SendStream) -> Queue {
        self.queue.lock().idle = Some(stream);
        while self.queue.lock().is_empty() {
            self.filled.notified().await;
            // The scheduler runs the most recently woken task first. Without yielding, the writer
            // would send a single frame while a hundred tasks are about to queue more frames.
            yield_now().await;
        }
        mem::take(&mut *self.queue.lock())
    }

    async fn write_to(&self, mut stream: SendStream, keep: impl Fn(u64) -> bool) -> ConnectionEnd {
        loop {
            let Queue { idle, unwritten: mut chunks, frames } = self.take(stream).await;
            let Some(returned) = idle else { return ConnectionEnd::Lost };
            stream = returned;
            // These permits are released at the end of the iteration, once the whole batch is
            // written.
            let (frames, _permits): (Vec<_>, Vec<_>) =
                frames.into_iter().filter(|(frame, _)| keep(frame.id)).unzip();
            chunks.extend(encode_frames(frames));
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

impl Queue {
    fn is_empty(&self) -> bool {
        self.unwritten.is_empty() && self.frames.is_empty()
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
