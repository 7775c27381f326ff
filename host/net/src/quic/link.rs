//! The client side of a stream: sends requests and routes replies to their callers.
//!
//! A call is registered under a new id, waits for a slot, and is removed when its reply arrives or
//! its caller stops waiting (deadline, closed link or dropped future).
//!
//! While holding the lock, the writer either marks a call as *sent* or, if the call has been
//! removed, drops its frame. So `sent: false` means that the request was definitely not sent, and
//! `sent: true` means that it may have arrived.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use iroh::endpoint::{Connection, SendStream};
use tokio_real::{
    select,
    sync::{Notify, Semaphore, oneshot},
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use super::{
    close::{CloseCode, ConnectionEnd, is_graceful_close},
    lock::lock,
    outbox::Outbox,
    reader::FrameReader,
};
use crate::error::{Cause, NetError, NoReplyCause};
use crate::frame::{Frame, FrameError, FrameKind};
use crate::limits::{IDLE_TIMEOUT, REQUESTS_IN_FLIGHT_MAX, SILENCE_MAX};
use crate::peer::PeerAddr;
use crate::transport::Purpose;

/// How often a link with unanswered requests checks for new packets.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum number of round trips before a silent peer is considered lost. This approximates
/// QUIC's minimum of three probe timeouts (RFC 9000, section 10.1).
const SILENT_ROUND_TRIPS: u32 = 9;

/// A stream to one peer for one purpose.
#[derive(Debug)]
pub(super) struct Link {
    peer: PeerAddr,
    connection: Connection,
    places: Semaphore,
    outbox: Outbox,
    calls: Mutex<Calls>,
    /// Notified when a request is sent.
    sent: Notify,
    /// The error that closed the link.
    end: OnceLock<Cause>,
}

#[derive(Debug, Default)]
struct Calls {
    last_id: u64,
    /// The number of sent requests with no reply yet, including canceled ones.
    unanswered: usize,
    waiting: HashMap<u64, WaitingCall>,
}

#[derive(Debug)]
struct WaitingCall {
    /// Dropped when the link closes, which wakes the caller.
    reply: Option<oneshot::Sender<Frame>>,
    sent: bool,
}

/// A registered call, which is removed on drop.
struct Call<'a> {
    link: &'a Link,
    id: u64,
}

/// A guard that closes a link regardless of how the link's task exits.
struct EndOnDrop<'a>(&'a Link);

impl Link {
    pub fn new(peer: PeerAddr, connection: Connection) -> Self {
        let (places, outbox) = (Semaphore::new(REQUESTS_IN_FLIGHT_MAX), Outbox::new());
        let (calls, sent, end) = Default::default();
        Self { peer, connection, places, outbox, calls, sent, end }
    }

    /// Returns the number of packets received from the peer.
    pub fn packets(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    /// Returns the round-trip time of the selected path. Other paths have outdated estimates.
    pub fn round_trip(&self) -> Duration {
        let paths = self.connection.paths();
        paths.iter().max_by_key(|path| path.is_selected()).map_or(Duration::ZERO, |it| it.rtt())
    }

    /// Returns true if the link has closed, so that no further call can succeed.
    pub fn has_ended(&self) -> bool {
        self.end.get().is_some()
    }

    /// Returns true if the peer closed the link gracefully.
    pub fn was_closed_by_peer(&self) -> bool {
        self.end.get().is_some_and(is_graceful_close)
    }

    /// Sends a request and waits for the reply until `deadline`. `after` is the total timeout.
    pub async fn call(
        &self,
        body: Bytes,
        deadline: Instant,
        after: Duration,
    ) -> Result<Bytes, NetError> {
        let (sender, reply) = oneshot::channel();
        let (peer, call) = (self.peer, self.register(sender));
        let exchange = async {
            let _place = self.places.acquire().await.ok()?;
            let is_alone = self.places.available_permits() == REQUESTS_IN_FLIGHT_MAX - 1;
            self.outbox.push(Frame { id: call.id, kind: FrameKind::Request, body }, is_alone).await;
            reply.await.ok()
        };
        Err(match timeout_at(deadline, exchange).await {
            Ok(Some(Frame { kind: FrameKind::Response, body, .. })) => return Ok(body),
            Ok(Some(failure)) => {
                NetError::Unanswered { peer, cause: NoReplyCause::from_body(&failure.body) }
            }
            Ok(None) => self.ended(call.cancel()),
            Err(_) => NetError::Deadline { peer, after, sent: call.cancel() },
        })
    }

    fn register(&self, reply: oneshot::Sender<Frame>) -> Call<'_> {
        let mut calls = lock(&self.calls);
        calls.last_id += 1;
        let id = calls.last_id;
        calls.waiting.insert(id, WaitingCall { reply: Some(reply), sent: false });
        Call { link: self, id }
    }

    /// Marks a call as sent. Returns false if it has been canceled.
    fn mark_sent(&self, id: u64) -> bool {
        let mut calls = lock(&self.calls);
        let Some(call) = calls.waiting.get_mut(&id) else { return false };
        call.sent = true;
        calls.unanswered += 1;
        self.sent.notify_one();
        true
    }

    /// Returns the error for a call that failed because the link closed.
    fn ended(&self, sent: bool) -> NetError {
        // A link has no cause if its task was aborted.
        let source = self.end.get().cloned().unwrap_or_else(|| Arc::new(NetError::Closed));
        match source.downcast_ref::<FrameError>().cloned() {
            Some(source) => NetError::Malformed { peer: self.peer, sent, source },
            None => NetError::ConnectionLost { peer: self.peer, sent, source },
        }
    }

    /// Transfers data until the connection closes or the task is aborted.
    pub async fn run(self: &Arc<Self>, send: SendStream, mut frames: FrameReader) {
        let _end = EndOnDrop(self);
        let (mut writer, link) = (JoinSet::new(), self.clone());
        writer.spawn(async move { link.outbox.write_to(send, |id| link.mark_sent(id)).await });
        let end = select! {
            biased;
            Err(end) = self.read(&mut frames) => end,
            Some(end) = writer.join_next() => end.unwrap_or(ConnectionEnd::Lost),
            () = self.silence() => ConnectionEnd::Silent,
        };
        self.end.get_or_init(|| end.close(&self.connection));
        writer.shutdown().await;
    }

    /// Completes when packets stop arriving while a request is unanswered. If this process is
    /// suspended, the suspension counts as one interval regardless of its length.
    async fn silence(&self) {
        // On other connections, QUIC's own timeout normally expires first.
        let is_client = self.connection.alpn() == Purpose::Client.alpn();
        let min = if is_client { IDLE_TIMEOUT } else { SILENCE_MAX };
        let limit = || (self.round_trip() * SILENT_ROUND_TRIPS).clamp(min, SILENCE_MAX);
        let mut silent = Duration::ZERO;
        while silent < min || silent < limit() {
            while lock(&self.calls).unanswered == 0 {
                silent = Duration::ZERO;
                self.sent.notified().await;
            }
            let before = self.packets();
            sleep(SILENCE_CHECK_INTERVAL).await;
            let is_silent = self.packets() == before;
            silent = if is_silent { silent + SILENCE_CHECK_INTERVAL } else { Duration::ZERO };
        }
    }

    /// Delivers replies to their callers until the stream fails.
    async fn read(&self, frames: &mut FrameReader) -> Result<(), ConnectionEnd> {
        loop {
            let kinds = [FrameKind::Response, FrameKind::Failure, FrameKind::KeepAlive];
            let frame = frames.next(&kinds).await?;
            if frame.kind == FrameKind::KeepAlive {
                continue;
            }
            let mut calls = lock(&self.calls);
            calls.unanswered = calls.unanswered.saturating_sub(1);
            let call = calls.waiting.remove(&frame.id);
            drop(calls);
            if let Some(reply) = call.and_then(|call| call.reply) {
                // The caller may have just given up, in which case it needs no reply.
                let _ = reply.send(frame);
            }
        }
    }
}

impl Call<'_> {
    /// Removes the call, unless its reply has already done so. Returns true if it was sent.
    fn cancel(&self) -> bool {
        lock(&self.link.calls).waiting.remove(&self.id).is_none_or(|call| call.sent)
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        let Link { connection, places, outbox, calls, .. } = self.0;
        connection.close(CloseCode::Closing.to_varint(), b"");
        // Close the slots first, so that a call that registers after the wake-up fails too.
        places.close();
        outbox.close();
        lock(calls).waiting.values_mut().for_each(|call| call.reply = None);
    }
}
