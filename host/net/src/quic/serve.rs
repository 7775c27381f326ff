//! The server side of an admitted stream.
//!
//! Each request runs in its own task, so a slow request does not delay others. When request slots
//! or buffer space run out, the reader stops reading and QUIC applies backpressure to the peer. The
//! tasks stop when the connection closes.

use std::{panic::AssertUnwindSafe, sync::Arc};

use bytes::Bytes;
use futures::FutureExt;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio_real::{
    io::AsyncReadExt,
    select,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
};
use tracing::debug;

use super::{
    close::CloseCode,
    outbox::{Outbox, WriteEnd, share},
    silent_dials::SilentDials,
};
use crate::error::NoReplyCause;
use crate::frame::{Frame, FrameDecoder, FrameError, FrameKind};
use crate::limits::{
    REPLY_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX, STREAM_BYTES_MAX, TENANT_BYTES_MAX,
    TENANT_REQUESTS_MAX,
};
use crate::transport::{Handler, Origin, Purpose};

/// A stream from an admitted peer.
#[derive(Debug)]
pub(super) struct Stream {
    pub purpose: Purpose,
    pub send: SendStream,
    pub recv: RecvStream,
    pub decoder: FrameDecoder,
    /// The in-flight request limits shared by all of the tenant's streams.
    pub tenant: Option<Arc<InFlight>>,
}

/// Limits on the number and total size of in-flight requests.
#[derive(Debug)]
pub(super) struct InFlight {
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// The permits that one request holds from an [`InFlight`].
type Permits = (OwnedSemaphorePermit, OwnedSemaphorePermit);

/// The state that all requests of one stream share.
struct StreamState {
    from: Origin,
    purpose: Purpose,
    handler: Arc<dyn Handler>,
    outbox: Outbox,
    in_flight: InFlight,
    tenant: Option<Arc<InFlight>>,
}

/// The reason that the server stopped serving a stream.
enum ServeEnd {
    Lost,
    Stalled,
    Dismissed,
    Malformed(FrameError),
}

/// A guard that closes a connection regardless of how the connection's task exits.
struct CloseOnDrop(Connection);

/// Serves until the connection ends or the task is aborted.
pub(super) async fn run(
    connection: Connection,
    stream: Stream,
    from: Origin,
    handler: Arc<dyn Handler>,
    silent_dials: SilentDials,
) {
    let connection = CloseOnDrop(connection);
    let Stream { purpose, mut send, mut recv, decoder, tenant } = stream;
    let stream_state = Arc::new(StreamState {
        from,
        purpose,
        handler,
        outbox: Outbox::new(),
        in_flight: InFlight::new(REQUESTS_IN_FLIGHT_MAX, STREAM_BYTES_MAX),
        tenant,
    });
    let mut writer = JoinSet::new();
    let writing = stream_state.clone();
    writer.spawn(async move { writing.outbox.write_to(&mut send, |_| {}).await });
    let mut answers = JoinSet::new();
    let mut dismissed = stream_state.handler.dismissed(from.id, purpose);
    // A reader waiting for a slot does not notice a closed connection, so also wait for the
    // connection to close.
    let end = select! {
        biased;
        end = read(&stream_state, &mut recv, decoder, &mut answers) => end,
        end = writer.join_next() => match end {
            Some(Ok(WriteEnd::Stalled)) => ServeEnd::Stalled,
            _ => ServeEnd::Lost,
        },
        _ = connection.0.closed() => ServeEnd::Lost,
        () = &mut dismissed => ServeEnd::Dismissed,
        () = silent_dials.wait_for(from.id), if purpose != Purpose::Client => ServeEnd::Dismissed,
    };
    let (code, reason) = match end {
        ServeEnd::Malformed(error) => (CloseCode::Malformed, error.to_string()),
        ServeEnd::Stalled => (CloseCode::Stalled, "peer is not reading replies".to_owned()),
        ServeEnd::Dismissed => (CloseCode::Dismissed, "reconnect required".to_owned()),
        ServeEnd::Lost => (CloseCode::Closing, String::new()),
    };
    debug!(from = %from.id, ?purpose, ?code, reason, "connection closed");
    connection.0.close(code.to_varint(), reason.as_bytes());
    writer.shutdown().await;
    answers.shutdown().await;
}

async fn read(
    stream_state: &Arc<StreamState>,
    recv: &mut RecvStream,
    mut decoder: FrameDecoder,
    answers: &mut JoinSet<()>,
) -> ServeEnd {
    loop {
        loop {
            let frame = match decoder.next() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return ServeEnd::Malformed(error),
            };
            let kind = frame.kind;
            if kind != FrameKind::Request {
                return ServeEnd::Malformed(FrameError::OutOfPlace { kind });
            }
            let Some(place) = stream_state.place(frame.body.len()).await else {
                return ServeEnd::Lost;
            };
            answers.spawn(answer(stream_state.clone(), frame, place));
        }
        while answers.try_join_next().is_some() {}
        match recv.read_buf(decoder.space()).await {
            Ok(0) | Err(_) => return ServeEnd::Lost,
            Ok(_) => {}
        }
    }
}

/// Handles one request, queues its reply, and then releases the slot.
async fn answer(stream_state: Arc<StreamState>, frame: Frame, place: (Permits, Option<Permits>)) {
    let Frame { id, body, .. } = frame;
    let handling =
        async { stream_state.handler.handle(stream_state.from, stream_state.purpose, body).await };
    // This is unwind safe: the only data that the handler shares with this task is the stream
    // state, which it does not modify.
    let reply = AssertUnwindSafe(handling).catch_unwind().await;
    let (kind, body) = match reply {
        Ok(body) if body.len() <= REPLY_BYTES_MAX => (FrameKind::Response, body),
        Ok(_) => failure(NoReplyCause::ReplyTooLarge),
        Err(_) => failure(NoReplyCause::HandlerFailed),
    };
    if let Some(space) = stream_state.outbox.space(body.len()).await {
        let is_alone =
            stream_state.in_flight.requests.available_permits() == REQUESTS_IN_FLIGHT_MAX - 1;
        stream_state.outbox.push(Frame { id, kind, body }, space, is_alone);
    }
    drop(place);
}

fn failure(cause: NoReplyCause) -> (FrameKind, Bytes) {
    (FrameKind::Failure, Bytes::copy_from_slice(&[cause.to_byte()]))
}

impl StreamState {
    /// Waits for an in-flight request slot and for buffer space for the body.
    async fn place(&self, bytes: usize) -> Option<(Permits, Option<Permits>)> {
        let own = self.in_flight.acquire(bytes).await?;
        match &self.tenant {
            Some(tenant) => Some((own, Some(tenant.acquire(bytes).await?))),
            None => Some((own, None)),
        }
    }
}

impl InFlight {
    pub fn of_tenant() -> Self {
        Self::new(TENANT_REQUESTS_MAX, TENANT_BYTES_MAX)
    }

    fn new(requests: usize, bytes: usize) -> Self {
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
