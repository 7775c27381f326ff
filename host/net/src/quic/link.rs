//! The client side of a connection: sends requests and routes replies to their callers.
//!
//! A call is registered under a new id, waits for a slot, and is removed when its reply arrives or
//! its caller stops waiting (deadline, closed link or dropped future).
//!
//! While holding the lock, the writer either marks a call as *sent* or, if the call has been
//! removed, drops its frame. So `sent: false` means that the request was definitely not sent, and
//! `sent: true` means that it may have arrived.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use aspen_core::sync::Mutex;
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
    dial,
    outbox::Outbox,
    reader::FrameReader,
    traversal::protocol,
    wake::when_woken,
};
use crate::error::{Cause, NetError, NoReplyCause};
use crate::frame::{Frame, FrameError, FrameKind};
use crate::limits::{IDLE_TIMEOUT, REPLY_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX, SILENCE_MAX};
use crate::peer::PeerAddr;
use crate::transport::{NetworkPath, Purpose};

/// How often a link with unanswered requests checks for new packets.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum number of round trips before a silent peer is considered lost. This approximates
/// QUIC's minimum of three probe timeouts (RFC 9000, section 10.1).
const UNRESPONSIVE_ROUND_TRIPS: u32 = 9;

/// A connection to one peer for one purpose.
#[derive(Debug)]
pub(super) struct Link {
    peer: PeerAddr,
    connection: Connection,
    permits: Semaphore,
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

#[derive(Debug, Default)]
struct WaitingCall {
    /// Dropped when the link closes, which wakes the caller.
    reply: Option<oneshot::Sender<Frame>>,
    sent: bool,
    /// True once the peer has queued the reply on its bulk stream.
    has_bulk_reply: bool,
    /// When a transfer that this call waits for last made progress.
    progress_at: Option<Instant>,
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
        let permits = Semaphore::new(REQUESTS_IN_FLIGHT_MAX);
        let outbox = Outbox::new();
        let (calls, sent, end) = Default::default();
        Self { peer, connection, permits, outbox, calls, sent, end }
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

    /// Returns the kind of the selected path.
    pub fn path(&self) -> Option<NetworkPath> {
        let paths = self.connection.paths();
        let is_relayed = paths.iter().max_by_key(|path| path.is_selected())?.is_relay();
        Some(if is_relayed { NetworkPath::Relayed } else { NetworkPath::Direct })
    }

    /// Returns true if the link has closed, so that no further call can succeed.
    pub fn has_ended(&self) -> bool {
        self.end.get().is_some()
    }

    /// Returns true once a close frame has been passed to the socket.
    pub fn has_sent_close(&self) -> bool {
        self.connection.stats().frame_tx.connection_close > 0
    }

    /// Returns true if the peer closed the link gracefully.
    pub fn was_closed_by_peer(&self) -> bool {
        self.end.get().is_some_and(is_graceful_close)
    }

    /// Sends a request and waits for the reply until `deadline`, or for `after` since the last
    /// progress.
    pub async fn call(
        &self,
        body: Bytes,
        mut deadline: Instant,
        after: Duration,
    ) -> Result<Bytes, NetError> {
        let (sender, reply) = oneshot::channel();
        let peer = self.peer;
        let call = self.register(sender);
        let mut exchange = pin!(async {
            let _place = self.permits.acquire().await.ok()?;
            let is_alone = self.permits.available_permits() == REQUESTS_IN_FLIGHT_MAX - 1;
            let frame = Frame { id: call.id, kind: FrameKind::Request, body };
            self.outbox.push(frame, is_alone, |id| self.mark_sent(id)).await;
            reply.await.ok()
        });
        let outcome = loop {
            let outcome = timeout_at(deadline, &mut exchange).await;
            if outcome.is_err()
                && let Some(at) = call.progress_at().filter(|at| *at + after > deadline)
            {
                deadline = at + after;
            } else {
                break outcome;
            }
        };
        Err(match outcome {
            Ok(Some(Frame { kind: FrameKind::Response, body, .. })) => return Ok(body),
            Ok(Some(failure)) => {
                NetError::Unanswered { peer, cause: NoReplyCause::from_body(&failure.body) }
            }
            Ok(None) => self.ended(call.cancel()),
            Err(_) => NetError::Deadline { peer, after, sent: call.cancel() },
        })
    }

    fn register(&self, reply: oneshot::Sender<Frame>) -> Call<'_> {
        let mut calls = self.calls.lock();
        calls.last_id += 1;
        let id = calls.last_id;
        calls.waiting.insert(id, WaitingCall { reply: Some(reply), ..WaitingCall::default() });
        Call { link: self, id }
    }

    /// Marks a call as sent. Returns false if it has been canceled.
    fn mark_sent(&self, id: u64) -> bool {
        let mut calls = self.calls.lock();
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
        if let Some(rejection) = dial::rejection(self.peer, &source) {
            return rejection;
        }
        match source.downcast_ref::<FrameError>().cloned() {
            Some(source) => NetError::Malformed { peer: self.peer, sent, source },
            None => NetError::ConnectionLost { peer: self.peer, sent, source },
        }
    }

    /// Transfers data until the connection closes or the task is aborted.
    pub async fn run(self: &Arc<Self>, send: SendStream, mut frames: FrameReader) {
        let _end = EndOnDrop(self);
        let mut writer = JoinSet::new();
        let link = self.clone();
        writer.spawn(async move {
            link.outbox.write_to(link.connection.clone(), send, |id| link.mark_sent(id)).await
        });
        // The stream must outlive the connection, or the peer does not receive the close reason.
        let mut bulk = None;
        let ended = when_woken(async {
            select! {
                biased;
                Err(end) = self.read_bulk(&mut bulk) => end,
                Some(end) = writer.join_next() => end.unwrap_or(ConnectionEnd::Lost),
                () = self.silence() => ConnectionEnd::Unresponsive,
            }
        });
        let end = select! {
            biased;
            Err(end) = self.read(&mut frames) => end,
            end = ended => end,
        };
        self.end.get_or_init(|| end.close(&self.connection));
        writer.shutdown().await;
    }

    /// Completes when packets stop arriving while a request is unanswered. If this process is
    /// suspended, the suspension counts as one interval regardless of its length.
    async fn silence(&self) {
        // On other connections, QUIC's own timeout normally expires first.
        let is_client = protocol(&self.connection) == Purpose::Client.alpn();
        let min = if is_client { IDLE_TIMEOUT } else { SILENCE_MAX };
        let limit = || (self.round_trip() * UNRESPONSIVE_ROUND_TRIPS).clamp(min, SILENCE_MAX);
        let mut unresponsive = Duration::ZERO;
        while unresponsive < min || unresponsive < limit() {
            while self.calls.lock().unanswered == 0 {
                unresponsive = Duration::ZERO;
                self.sent.notified().await;
            }
            let before = self.packets();
            sleep(SILENCE_CHECK_INTERVAL).await;
            let is_unresponsive = self.packets() == before;
            unresponsive = if is_unresponsive {
                unresponsive + SILENCE_CHECK_INTERVAL
            } else {
                Duration::ZERO
            };
        }
    }

    /// Delivers replies to their callers until the stream fails.
    async fn read(&self, frames: &mut FrameReader) -> Result<(), ConnectionEnd> {
        dial::admitted(&self.connection, frames).await?;
        loop {
            use FrameKind::{Failure, KeepAlive, Receiving, Replying, Response};
            let frame = frames.next(&[Response, Failure, KeepAlive, Receiving, Replying]).await?;
            match frame.kind {
                KeepAlive => {}
                // A later request may be queued behind this one, or its handler may wait for it.
                Receiving => self.record_progress(|id, _| id >= frame.id),
                Replying => {
                    if let Some(call) = self.calls.lock().waiting.get_mut(&frame.id) {
                        call.has_bulk_reply = true;
                    }
                }
                _ => self.deliver(frame),
            }
        }
    }

    /// Like [`Self::read`], for the peer's bulk stream.
    async fn read_bulk(&self, frames: &mut Option<FrameReader>) -> Result<(), ConnectionEnd> {
        let frames = frames.insert(FrameReader::bulk(&self.connection, REPLY_BYTES_MAX).await?);
        let report = |_| self.record_progress(|_, call| call.has_bulk_reply);
        loop {
            self.deliver(frames.next_reporting(&[FrameKind::Response], report).await?);
        }
    }

    fn record_progress(&self, is_affected: impl Fn(u64, &WaitingCall) -> bool) {
        let now = Instant::now();
        for (id, call) in &mut self.calls.lock().waiting {
            if is_affected(*id, call) {
                call.progress_at = Some(now);
            }
        }
    }

    fn deliver(&self, frame: Frame) {
        let mut calls = self.calls.lock();
        calls.unanswered = calls.unanswered.saturating_sub(1);
        let call = calls.waiting.remove(&frame.id);
        drop(calls);
        if let Some(reply) = call.and_then(|call| call.reply) {
            // The caller may have just given up, in which case it needs no reply.
            let _ = reply.send(frame);
        }
    }
}

impl Call<'_> {
    fn progress_at(&self) -> Option<Instant> {
        self.link.calls.lock().waiting.get(&self.id)?.progress_at
    }

    /// Removes the call, unless its reply has already done so. Returns true if it was sent.
    fn cancel(&self) -> bool {
        self.link.calls.lock().waiting.remove(&self.id).is_none_or(|call| call.sent)
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        let Link { connection, permits, outbox, calls, .. } = self.0;
        connection.close(CloseCode::Closing.to_varint(), b"");
        // Close the slots first, so that a call that registers after the wake-up fails too.
        permits.close();
        outbox.close();
        calls.lock().waiting.values_mut().for_each(|call| call.reply = None);
    }
}
