//! A model of the QUIC connection that the real transport opens for each peer and purpose.
//!
//! ```text
//! small requests --> | stream | -->        --> | stream | --> small replies
//! large requests --> | stream | -->  node  --> | stream | --> large replies
//! ```
//!
//! A stream is reliable and ordered, so a message waits for every earlier one, including those
//! whose caller has given up. A handshake costs a round trip, a deadline counts only time without
//! progress, and a silent connection is closed. Out of scope: graceful closes, and the limits on
//! requests in flight.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aspen_net::limits::{
    DIAL_TIMEOUT, FRAME_HEADER_BYTES, IDLE_TIMEOUT, KEEP_ALIVE_INTERVAL, RECEIVE_WINDOW_BYTES,
    SILENCE_MAX, SMALL_BODY_BYTES_MAX,
};
use aspen_net::{NetError, PeerAddr};
use madsim::time::{Instant, sleep, sleep_until, timeout};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Semaphore, oneshot};

use super::addresses::socket_of;
use super::links::{QUEUE_DELAY, Route};
use super::network::{Listener, Network, WireReply, WireRequest};

/// The number of bytes that a stream sends before the next stream's turn.
const SEGMENT_BYTES: usize = 4_800;

/// How often a sender probes a link that is cut.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum number of round trips before a silent connection closes, as in `net/quic/link`.
const UNRESPONSIVE_ROUND_TRIPS: u32 = 9;

/// Both ends of a connection.
pub struct Connection {
    peer: PeerAddr,
    route: Route,
    network: Network,
    /// Closed when the handshake succeeds or fails.
    handshake: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Empty unless the connection is established.
    streams: BTreeMap<StreamId, UnboundedSender<Message>>,
    calls: BTreeMap<u64, Call>,
    last_call: u64,
    packets: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StreamId {
    is_reply: bool,
    is_large: bool,
}

/// A request that has no reply yet.
struct Call {
    reply: oneshot::Sender<WireReply>,
    progressed: Instant,
    has_large_reply: bool,
}

struct Message {
    call: u64,
    bytes: usize,
    payload: Payload,
}

enum Payload {
    Request(WireRequest),
    Reply(WireReply),
}

/// A part of a message in flight. The last part carries the payload.
struct Segment {
    call: u64,
    arrival: Instant,
    payload: Option<Payload>,
}

impl Connection {
    /// Starts to connect.
    pub fn dial(network: &Network, from: &PeerAddr, peer: PeerAddr) -> Arc<Connection> {
        let connection = Arc::new(Connection {
            peer,
            route: (socket_of(from).ip(), socket_of(&peer).ip()),
            network: network.clone(),
            handshake: Semaphore::new(0),
            state: Mutex::default(),
        });
        network.machine.spawn(connection.clone().run());
        connection
    }

    /// Returns true if the handshake failed or the connection was lost.
    pub fn has_ended(&self) -> bool {
        self.handshake.is_closed() && self.lock().streams.is_empty()
    }

    /// Returns the number of packets received from the peer.
    pub fn packets(&self) -> u64 {
        self.lock().packets
    }

    /// Returns the round trip, or `None` unless the connection is established.
    pub fn round_trip(&self) -> Option<Duration> {
        (!self.lock().streams.is_empty()).then(|| self.network.links().round_trip(self.route))
    }

    /// Waits for the handshake.
    pub async fn established(&self) -> Result<(), NetError> {
        self.handshake.acquire().await.expect_err("there are no permits");
        if self.has_ended() {
            let source = Arc::new(io::Error::other("the handshake timed out"));
            return Err(NetError::Unreachable { peer: self.peer, source });
        }
        Ok(())
    }

    /// Sends a request and waits for its reply, until there has been no progress for `after`.
    pub async fn call(&self, request: WireRequest, after: Duration) -> Result<WireReply, NetError> {
        let (peer, mut progressed) = (self.peer, Instant::now());
        let expired = |sent| NetError::Deadline { peer, after, sent };
        timeout(after, self.established()).await.map_err(|_| expired(false))??;
        let (reply, mut replied) = oneshot::channel();
        let call = {
            let mut state = self.lock();
            state.last_call += 1;
            let call = state.last_call;
            state.calls.insert(call, Call { reply, progressed, has_large_reply: false });
            call
        };
        self.send(call, Payload::Request(request));
        while let Some(left) = after.checked_sub(progressed.elapsed()) {
            if let Ok(reply) = timeout(left, &mut replied).await {
                return Ok(reply.unwrap_or(WireReply::Dismissed));
            }
            progressed = self.lock().calls[&call].progressed;
        }
        Err(expired(true))
    }

    fn send(&self, call: u64, payload: Payload) {
        let (is_reply, bytes) = match &payload {
            Payload::Request(request) => (false, request.body.len()),
            Payload::Reply(WireReply::Responded(body)) => (true, body.len()),
            Payload::Reply(_) => (true, 0),
        };
        let (mut state, is_large) = (self.lock(), bytes > SMALL_BODY_BYTES_MAX);
        // A lost connection has neither calls nor streams.
        let Some(waiting) = state.calls.get_mut(&call) else { return };
        waiting.has_large_reply = is_reply && is_large;
        let message = Message { call, bytes: FRAME_HEADER_BYTES + bytes, payload };
        assert!(state.streams[&StreamId { is_reply, is_large }].send(message).is_ok());
    }

    /// Connects, and moves bytes until the connection is lost.
    async fn run(self: Arc<Self>) {
        let listener = timeout(DIAL_TIMEOUT, self.shake_hands()).await;
        self.handshake.close();
        let Ok(listener) = listener else { return };
        let mut tasks = vec![];
        for (is_reply, is_large) in [(false, false), (false, true), (true, false), (true, true)] {
            let stream = StreamId { is_reply, is_large };
            let ((sender, messages), (wire, segments)) = (unbounded_channel(), unbounded_channel());
            self.lock().streams.insert(stream, sender);
            let receive = self.clone().receive(stream, segments, listener.clone());
            tasks.push(madsim::task::spawn(self.clone().transmit(stream, messages, wire)));
            tasks.push(madsim::task::spawn(receive));
        }
        let silence = self.network.links().round_trip(self.route) * UNRESPONSIVE_ROUND_TRIPS;
        let mut last_contact = Instant::now();
        while last_contact.elapsed() < silence.clamp(IDLE_TIMEOUT, SILENCE_MAX) {
            sleep(KEEP_ALIVE_INTERVAL).await;
            if self.is_open() && !listener.is_closed() {
                last_contact = Instant::now();
                self.lock().packets += 1;
            }
        }
        tasks.iter().for_each(|task| task.abort());
        *self.lock() = State::default();
    }

    async fn shake_hands(&self) -> Listener {
        loop {
            let listener = self.network.listeners().get(&socket_of(&self.peer)).cloned();
            if let Some(listener) = listener.filter(|it| self.is_open() && !it.is_closed()) {
                let round_trip = self.network.links().round_trip(self.route);
                sleep(round_trip).await;
                return listener;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Puts a stream's messages on the link, as fast as its share and the receive window allow.
    async fn transmit(
        self: Arc<Self>,
        stream: StreamId,
        mut messages: UnboundedReceiver<Message>,
        wire: UnboundedSender<Segment>,
    ) {
        let route = if stream.is_reply { (self.route.1, self.route.0) } else { self.route };
        let mut window_opens = Instant::now();
        while let Some(Message { call, bytes, payload }) = messages.recv().await {
            let (mut left, mut payload) = (bytes, Some(payload));
            while left > 0 {
                while !self.is_open() {
                    sleep(PROBE_INTERVAL).await;
                }
                let bytes = left.min(SEGMENT_BYTES);
                left -= bytes;
                let (departure, arrival) = self.network.links().transmit(route, bytes);
                let payload = payload.take_if(|_| left == 0);
                assert!(wire.send(Segment { call, arrival, payload }).is_ok());
                let round_trip = self.network.links().round_trip(route);
                window_opens = window_opens.max(Instant::now())
                    + round_trip * bytes as u32 / RECEIVE_WINDOW_BYTES;
                let backlog = departure.max(window_opens).saturating_duration_since(Instant::now());
                if let Some(excess) = backlog.checked_sub(QUEUE_DELAY) {
                    sleep(excess).await;
                }
            }
        }
    }

    /// Delivers a stream's segments in order.
    async fn receive(
        self: Arc<Self>,
        stream: StreamId,
        mut segments: UnboundedReceiver<Segment>,
        listener: Listener,
    ) {
        while let Some(Segment { call, arrival, payload }) = segments.recv().await {
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            if listener.is_closed() {
                continue;
            }
            let (mut state, now) = (self.lock(), Instant::now());
            state.packets += 1;
            for (id, waiting) in &mut state.calls {
                let awaits_reply = stream.is_large && waiting.has_large_reply;
                if (stream.is_reply && awaits_reply) || (!stream.is_reply && *id >= call) {
                    waiting.progressed = now;
                }
            }
            match payload {
                Some(Payload::Request(request)) => {
                    let connection = self.clone();
                    let reply = move |reply| connection.send(call, Payload::Reply(reply));
                    assert!(listener.send((request, Box::new(reply))).is_ok());
                }
                Some(Payload::Reply(reply)) => {
                    let waiting = state.calls.remove(&call).expect("a call has one reply");
                    // The caller may have given up.
                    let _ = waiting.reply.send(reply);
                }
                None => {}
            }
        }
    }

    fn is_open(&self) -> bool {
        self.network.links().is_open(self.route)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
