//! The client side of a stream: sends requests and routes replies to their callers.
//!
//! A call waits for a slot, is registered under a new id, and is removed exactly once: when its
//! reply arrives, when its caller gives up (deadline or dropped future), or when the link closes.
//!
//! While holding the lock, the writer either marks a call as *sent* or, if the call has been
//! removed, drops its frame. So `sent: false` means that the request was definitely not sent, and
//! `sent: true` means that it may have arrived.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio_real::{
    io::AsyncReadExt,
    select,
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot},
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use super::{
    close::{CloseCode, ConnectionEnd, cause_of, is_graceful_close},
    lock::lock,
    outbox::{Outbox, QueuedFrame, WriteEnd},
};
use crate::error::{Cause, NetError, NoReplyCause};
use crate::frame::{Frame, FrameDecoder, FrameError, FrameKind};
use crate::limits::{IDLE_TIMEOUT, REQUESTS_IN_FLIGHT_MAX, SILENT_PERIODS_MAX};
use crate::peer::PeerAddr;

/// A stream that the peer has accepted, with everything needed to run a link.
#[derive(Debug)]
pub(super) struct WelcomedStream {
    pub connection: Connection,
    pub send: SendStream,
    pub recv: RecvStream,
    pub decoder: FrameDecoder,
}

/// A stream to one peer for one purpose.
#[derive(Debug)]
pub(super) struct Link {
    peer: PeerAddr,
    connection: Connection,
    places: Semaphore,
    outbox: Outbox,
    calls: Mutex<Calls>,
}

#[derive(Debug, Default)]
struct Calls {
    last_id: u64,
    waiting: HashMap<u64, WaitingCall>,
    end: Option<LinkEnd>,
}

#[derive(Debug)]
struct WaitingCall {
    reply: oneshot::Sender<Result<Bytes, NetError>>,
    sent: bool,
}

/// Why a link ended.
#[derive(Clone, Debug)]
enum LinkEnd {
    Lost(Cause),
    Malformed(FrameError),
}

/// A registered call, which is removed on drop.
struct Call<'a> {
    link: &'a Link,
    id: u64,
    reply: oneshot::Receiver<Result<Bytes, NetError>>,
    is_settled: bool,
}

/// A guard that closes a link regardless of how the link's task exits.
struct EndOnDrop<'a> {
    link: &'a Link,
    connection: &'a Connection,
}

impl Link {
    pub fn new(peer: PeerAddr, connection: Connection) -> Self {
        Self {
            peer,
            connection,
            places: Semaphore::new(REQUESTS_IN_FLIGHT_MAX),
            outbox: Outbox::new(),
            calls: Mutex::default(),
        }
    }

    /// Returns the number of packets received from the peer.
    pub fn packets(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    /// Returns the round-trip time of the fastest path.
    pub fn round_trip(&self) -> Duration {
        let paths = self.connection.paths();
        paths.iter().map(|path| path.rtt()).min().unwrap_or_default()
    }

    /// Returns true if the link has closed, so that no further call can succeed.
    pub fn has_ended(&self) -> bool {
        lock(&self.calls).end.is_some()
    }

    /// Returns true if the peer closed the link gracefully.
    pub fn was_closed_by_peer(&self) -> bool {
        matches!(&lock(&self.calls).end, Some(LinkEnd::Lost(cause)) if is_graceful_close(cause))
    }

    /// Sends a request and waits for the reply until `deadline`. `after` is the total timeout.
    pub async fn call(
        &self,
        body: Bytes,
        deadline: Instant,
        after: Duration,
    ) -> Result<Bytes, NetError> {
        let late = |sent| NetError::Deadline { peer: self.peer, after, sent };
        let admitted = timeout_at(deadline, self.place(body.len())).await;
        let Some((_place, space)) = admitted.map_err(|_| late(false))? else {
            return Err(self.ended(false));
        };
        let mut call = self.enter(body, space)?;
        match timeout_at(deadline, &mut call.reply).await {
            Ok(Ok(result)) => {
                call.is_settled = true;
                result
            }
            Ok(Err(_)) => Err(self.ended(true)),
            Err(_) => Err(late(self.leave(call.id))),
        }
    }

    /// Waits for an in-flight request slot and for buffer space for the body.
    async fn place(&self, bytes: usize) -> Option<(SemaphorePermit<'_>, OwnedSemaphorePermit)> {
        let place = self.places.acquire().await.ok()?;
        Some((place, self.outbox.space(bytes).await?))
    }

    fn enter(&self, body: Bytes, space: OwnedSemaphorePermit) -> Result<Call<'_>, NetError> {
        let (sender, reply) = oneshot::channel();
        let mut calls = lock(&self.calls);
        if let Some(end) = &calls.end {
            return Err(end.error(self.peer, false));
        }
        calls.last_id += 1;
        let id = calls.last_id;
        calls.waiting.insert(id, WaitingCall { reply: sender, sent: false });
        let is_alone = calls.waiting.len() == 1;
        drop(calls);
        self.outbox.push(Frame { id, kind: FrameKind::Request, body }, space, is_alone);
        Ok(Call { link: self, id, reply, is_settled: false })
    }

    /// Removes a call and returns true if it was sent. Does nothing if it was already removed.
    fn leave(&self, id: u64) -> bool {
        let waiting = lock(&self.calls).waiting.remove(&id);
        waiting.is_none_or(|waiting| waiting.sent)
    }

    /// Marks the calls in a batch as sent, and drops the frames of calls that have been canceled.
    fn mark_sent(&self, batch: &mut Vec<QueuedFrame>) {
        let mut calls = lock(&self.calls);
        batch.retain(|outgoing| match calls.waiting.get_mut(&outgoing.frame.id) {
            Some(waiting) => {
                waiting.sent = true;
                true
            }
            None => false,
        });
    }

    /// Delivers replies to their callers. A reply is dropped if its caller is no longer waiting.
    fn settle(&self, replies: &mut Vec<Frame>) {
        let mut calls = lock(&self.calls);
        let settled = replies.drain(..).filter_map(|frame| {
            let waiting = calls.waiting.remove(&frame.id)?;
            Some((waiting.reply, self.result_of(frame)))
        });
        let settled: Vec<_> = settled.collect();
        drop(calls);
        for (caller, result) in settled {
            // The caller may have just given up, in which case it needs no reply.
            let _ = caller.send(result);
        }
    }

    fn result_of(&self, frame: Frame) -> Result<Bytes, NetError> {
        if frame.kind == FrameKind::Response {
            return Ok(frame.body);
        }
        let cause = NoReplyCause::from_body(&frame.body);
        Err(NetError::Unanswered { peer: self.peer, cause })
    }

    fn ended(&self, sent: bool) -> NetError {
        let end = lock(&self.calls).end.clone().unwrap_or_else(LinkEnd::closing);
        end.error(self.peer, sent)
    }

    /// Closes the link: pending calls fail with `end`, and new calls are rejected.
    fn end(&self, end: LinkEnd) {
        let mut calls = lock(&self.calls);
        if calls.end.is_some() {
            return;
        }
        calls.end = Some(end.clone());
        let waiting = mem::take(&mut calls.waiting);
        drop(calls);
        self.places.close();
        self.outbox.close();
        for waiting in waiting.into_values() {
            // The caller may have just given up, in which case it needs no error.
            let _ = waiting.reply.send(Err(end.error(self.peer, waiting.sent)));
        }
    }

    /// Transfers data until the connection closes or the task is aborted.
    pub async fn run(self: Arc<Self>, stream: WelcomedStream) {
        let WelcomedStream { connection, mut send, mut recv, decoder } = stream;
        let last = EndOnDrop { link: &self, connection: &connection };
        let mut writer = JoinSet::new();
        let link = self.clone();
        writer.spawn(async move {
            link.outbox.write_to(&mut send, |batch| link.mark_sent(batch)).await
        });
        let end = select! {
            biased;
            end = self.read(&mut recv, decoder, &connection) => end,
            end = writer.join_next() => match end {
                Some(Ok(WriteEnd::Stalled)) => LinkEnd::Lost(Arc::new(ConnectionEnd::Stalled)),
                _ => LinkEnd::lost(&connection),
            },
            () = self.silence() => LinkEnd::Lost(Arc::new(ConnectionEnd::Silent)),
        };
        if let LinkEnd::Malformed(error) = &end {
            connection.close(CloseCode::Malformed.to_varint(), error.to_string().as_bytes());
        }
        // Stop the writer first, so that unsent frames remain unsent.
        writer.shutdown().await;
        self.end(end);
        drop(last);
    }

    /// Completes when no packet has arrived for [`SILENT_PERIODS_MAX`] consecutive periods. If this
    /// process is suspended, the suspension counts as one period regardless of its length.
    async fn silence(&self) {
        let mut silent = 0;
        while silent < SILENT_PERIODS_MAX {
            let before = self.packets();
            sleep(IDLE_TIMEOUT).await;
            silent = if self.packets() == before { silent + 1 } else { 0 };
        }
    }

    async fn read(
        &self,
        recv: &mut RecvStream,
        mut decoder: FrameDecoder,
        connection: &Connection,
    ) -> LinkEnd {
        let mut replies = Vec::new();
        loop {
            loop {
                match decoder.next() {
                    Ok(Some(frame)) => match frame.kind {
                        FrameKind::Response | FrameKind::Failure => replies.push(frame),
                        kind => return LinkEnd::Malformed(FrameError::OutOfPlace { kind }),
                    },
                    Ok(None) => break,
                    Err(error) => return LinkEnd::Malformed(error),
                }
            }
            if !replies.is_empty() {
                self.settle(&mut replies);
            }
            match recv.read_buf(decoder.space()).await {
                Ok(0) | Err(_) => return LinkEnd::lost(connection),
                Ok(_) => {}
            }
        }
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if !self.is_settled {
            self.link.leave(self.id);
        }
    }
}

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.connection.close(CloseCode::Closing.to_varint(), b"");
        self.link.end(LinkEnd::closing());
    }
}

impl LinkEnd {
    fn lost(connection: &Connection) -> Self {
        Self::Lost(cause_of(connection))
    }

    fn closing() -> Self {
        Self::Lost(Arc::new(NetError::Closed))
    }

    fn error(&self, peer: PeerAddr, sent: bool) -> NetError {
        match self {
            Self::Lost(source) => NetError::ConnectionLost { peer, sent, source: source.clone() },
            Self::Malformed(source) => NetError::Malformed { peer, sent, source: source.clone() },
        }
    }
}
