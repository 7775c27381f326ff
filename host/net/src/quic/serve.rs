//! The server side of an admitted connection.
//!
//! Each request runs in its own task, so a slow request does not delay others. When request slots
//! or buffer space run out, the reader stops reading and QUIC applies backpressure to the peer. The
//! tasks stop when the connection closes. While a request is unanswered, the peer receives a frame
//! every [`KEEP_ALIVE_INTERVAL`], so that it can distinguish a slow node from a dead one.

use std::sync::Arc;

use aspen_core::sync::Mutex;
use bytes::Bytes;
use iroh::endpoint::{Connection, SendStream};
use tokio_real::{
    select,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tracing::debug;

use super::{
    close::{CloseCode, ConnectionEnd},
    outbox::{Outbox, is_bulk, share},
    reader::FrameReader,
    stalled_dials::StalledDials,
    wake::when_woken,
};
use crate::error::NoReplyCause;
use crate::frame::{Frame, FrameKind};
use crate::limits::{
    BODY_BYTES_MAX, KEEP_ALIVE_INTERVAL, REPLY_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX, STREAM_BYTES_MAX,
};
use crate::transport::{Handler, Origin, Purpose};

/// Limits on the number and total size of in-flight requests.
#[derive(Debug)]
pub(super) struct InFlight {
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// The permits that one request holds from an [`InFlight`].
type Permits = (OwnedSemaphorePermit, OwnedSemaphorePermit);

/// The state that all requests of one connection share.
struct StreamState {
    from: Origin,
    purpose: Purpose,
    handler: Arc<dyn Handler>,
    outbox: Outbox,
    in_flight: InFlight,
    /// When a frame was last queued, or a request arrived on the idle stream.
    active_at: Mutex<Instant>,
    /// Notified when a request arrives on the idle stream.
    activated: Notify,
    /// The limits shared by all of the tenant's streams.
    tenant: Option<Arc<InFlight>>,
}

/// A guard that closes a connection regardless of how the connection's task exits.
struct CloseOnDrop(Connection);

/// Serves until the connection ends or the task is aborted.
pub(super) async fn run(
    connection: Connection,
    (send, mut frames): (SendStream, FrameReader),
    from: Origin,
    purpose: Purpose,
    handler: Arc<dyn Handler>,
    tenant: Option<Arc<InFlight>>,
    stalled_dials: &StalledDials,
) {
    let connection = CloseOnDrop(connection);
    let in_flight = InFlight::new(REQUESTS_IN_FLIGHT_MAX, STREAM_BYTES_MAX);
    let outbox = Outbox::new();
    let active_at = Mutex::new(Instant::now());
    let activated = Notify::new();
    let state =
        StreamState { from, purpose, handler, outbox, in_flight, active_at, activated, tenant };
    let state = Arc::new(state);
    let mut writer = JoinSet::new();
    let mut responses = JoinSet::new();
    let writing = state.clone();
    let quic = connection.0.clone();
    writer.spawn(async move { writing.outbox.write_to(quic, send, |_| true).await });
    writer.spawn(state.clone().keep_alive());
    let mut dismissed = state.handler.dismissed(from.id, purpose);
    let reconnect = CloseCode::Dismissed.because("reconnect required");
    // The stream must outlive the connection, or the peer does not receive the close reason.
    let mut bulk = None;
    let mut bulk_responses = JoinSet::new();
    let read_bulk = async {
        let frames = bulk.insert(FrameReader::bulk(&connection.0, BODY_BYTES_MAX).await?);
        read(&state, frames, &mut bulk_responses).await
    };
    // A reader waiting for a slot does not notice a closed connection, so also wait for the
    // connection to close.
    let ended = when_woken(async {
        select! {
            biased;
            Err(end) = read_bulk => end,
            Some(end) = writer.join_next() => end.unwrap_or(ConnectionEnd::Lost),
            _ = connection.0.closed() => ConnectionEnd::Lost,
            () = &mut dismissed => reconnect,
            () = stalled_dials.wait_for(from.id), if purpose != Purpose::Client => reconnect,
        }
    });
    let end = select! {
        biased;
        Err(end) = read(&state, &mut frames, &mut responses) => end,
        end = ended => end,
    };
    let reason = end.close(&connection.0);
    debug!(from = %from.id, ?purpose, %reason, "connection closed");
    writer.shutdown().await;
    state.outbox.close();
    bulk_responses.abort_all();
    responses.shutdown().await;
    bulk_responses.shutdown().await;
}

/// Starts a task for each request until the stream fails.
async fn read(
    state: &Arc<StreamState>,
    frames: &mut FrameReader,
    responses: &mut JoinSet<()>,
) -> Result<(), ConnectionEnd> {
    loop {
        let report = |id| state.outbox.signal(id, FrameKind::Receiving);
        let frame = frames.next_reporting(&[FrameKind::Request], report).await?;
        let permit = state.permit(frame.body.len()).await.ok_or(ConnectionEnd::Lost)?;
        responses.spawn(respond(state.clone(), frame, permit));
        while responses.try_join_next().is_some() {}
    }
}

/// Handles one request, queues its reply, and then releases the slot.
async fn respond(state: Arc<StreamState>, frame: Frame, permit: (Permits, Option<Permits>)) {
    let Frame { id, body, .. } = frame;
    let body = state.handler.handle(state.from, state.purpose, body).await;
    let (kind, body) = if body.len() <= REPLY_BYTES_MAX {
        (FrameKind::Response, body)
    } else {
        failure(NoReplyCause::ReplyTooLarge)
    };
    if is_bulk(&body) {
        state.outbox.signal(id, FrameKind::Replying);
    }
    state.send(Frame { id, kind, body }).await;
    drop(permit);
}

fn failure(cause: NoReplyCause) -> (FrameKind, Bytes) {
    (FrameKind::Failure, Bytes::copy_from_slice(&[cause.to_byte()]))
}

impl StreamState {
    fn unanswered(&self) -> usize {
        REQUESTS_IN_FLIGHT_MAX - self.in_flight.requests.available_permits()
    }

    async fn send(&self, frame: Frame) {
        *self.active_at.lock() = Instant::now();
        self.outbox.push(frame, self.unanswered() == 1, |_| true).await;
    }

    /// Sends keep-alive frames until the task is aborted.
    async fn keep_alive(self: Arc<Self>) -> ConnectionEnd {
        loop {
            let due = *self.active_at.lock() + KEEP_ALIVE_INTERVAL;
            if Instant::now() < due {
                sleep_until(due).await;
            } else if self.unanswered() == 0 {
                self.activated.notified().await;
            } else {
                self.send(Frame { id: 0, kind: FrameKind::KeepAlive, body: Bytes::new() }).await;
            }
        }
    }

    /// Waits for an in-flight request slot and for buffer space for the body.
    async fn permit(&self, bytes: usize) -> Option<(Permits, Option<Permits>)> {
        let own = self.in_flight.acquire(bytes).await?;
        if self.unanswered() == 1 {
            *self.active_at.lock() = Instant::now();
            self.activated.notify_one();
        }
        match &self.tenant {
            Some(tenant) => Some((own, Some(tenant.acquire(bytes).await?))),
            None => Some((own, None)),
        }
    }
}

impl InFlight {
    pub fn new(requests: usize, bytes: usize) -> Self {
        Self {
            requests: Arc::new(Semaphore::new(requests)),
            bytes: Arc::new(Semaphore::new(bytes)),
        }
    }

    async fn acquire(&self, bytes: usize) -> Option<Permits> {
        let request = self.requests.clone().acquire_owned().await.ok()?;
        Some((request, self.bytes.clone().acquire_many_owned(share(bytes)).await.ok()?))
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(CloseCode::Closing.to_varint(), b"");
    }
}
