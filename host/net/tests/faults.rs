//! Tests that one peer's failures, such as being rejected, crashing and restarting, or sending
//! garbage, do not affect other peers. Uses real iroh on 127.0.0.1, with raw iroh endpoints to send
//! bytes that our own transport never would.

use std::{net::UdpSocket, sync::Arc, sync::atomic::Ordering, time::Duration};

use crate::peers::{HANG, LOCALHOST, PLENTY, Script, ask, bind, client, server};
use aspen_net::{
    CloseCode, Frame, FrameDecoder, FrameKind, IrohTransport, NetError, PeerAddr, PeerId, Purpose,
    Secret, Transport, encode_frames,
    limits::{CLIENT_IDLE_TIMEOUT, KEEP_ALIVE_INTERVAL, REASON_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX},
};
use bytes::Bytes;
use futures::FutureExt;
use iroh::{
    Endpoint, EndpointAddr, EndpointId, RelayMode,
    endpoint::{Connection, presets},
};
use tokio_real::io::AsyncReadExt;
use tokio_real::runtime::{Builder, Runtime};
use tokio_real::task::unconstrained;

async fn echoes(client: &IrohTransport, to: PeerAddr) {
    assert_eq!(ask(client, to, Purpose::Client, b"x").await.unwrap(), "x");
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn rejection_is_per_purpose_and_includes_a_reason() {
    let script = Script::new(Some((Purpose::Snapshot, "not a member of this cluster")));
    let (server, client) = (server(&script).await, client().await);
    let error = ask(&client, server.local(), Purpose::Snapshot, b"x").await.unwrap_err();
    let NetError::Refused { peer, reason } = &error else { panic!("{error:?}") };
    assert_eq!((*peer, &reason[..]), (server.local(), "not a member of this cluster"));
    assert!(!error.is_ambiguous());
    assert_eq!(ask(&client, server.local(), Purpose::Raft, b"x").await.unwrap(), "x");
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn silent_unknown_peer_holds_no_slot() {
    let server = server(&Script::new(Some((Purpose::Client, "unknown")))).await;
    let (outsider, alpn) = (raw(b"none").await, Purpose::Client.alpn());
    let connection = outsider.connect(iroh_addr(server.local()), alpn).await.unwrap();
    // If the server had waited for this peer's hello, the connection would be closed with `Busy`
    // instead.
    assert_eq!(
        CloseCode::of(&connection.closed().await),
        Some((CloseCode::Refused, "unknown".into()))
    );
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn delegation_is_valid_only_for_its_key_and_for_client_requests() {
    let (server, principal) = (server(&Script::new(None)).await, Secret::generate());
    let (delegate, thief) = (raw(b"none").await, raw(b"none").await);
    let alpn = b"aspen/delegated-client/1";
    let signature = principal.sign(&[&alpn[..], delegate.id().as_bytes()].concat());
    let rejection = async |from: &Endpoint, purpose: Purpose| {
        let connection = from.connect(iroh_addr(server.local()), alpn).await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        let hello = Frame { id: 0, kind: FrameKind::Hello, body: vec![purpose.to_byte()].into() };
        let (key, hello) = (principal.public(), encode_frames([hello]).concat());
        send.write_all(&[&key.as_bytes()[..], &signature, &hello].concat()).await.unwrap();
        recv.read_exact(&mut [0; 13]).await.err()?;
        Some(CloseCode::of(&connection.closed().await).unwrap().0)
    };
    assert_eq!(rejection(&delegate, Purpose::Client).await, None);
    assert_eq!(rejection(&delegate, Purpose::Raft).await, Some(CloseCode::Malformed));
    assert_eq!(rejection(&thief, Purpose::Client).await, Some(CloseCode::Refused));
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn long_reason_is_truncated_at_a_character_boundary() {
    let script = Script::new(Some((Purpose::Client, &"éa".repeat(1_000))));
    let (server, client) = (server(&script).await, client().await);
    let error = ask(&client, server.local(), Purpose::Client, b"x").await.unwrap_err();
    let NetError::Refused { reason, .. } = error else { panic!("{error:?}") };
    assert_eq!(reason, "éa".repeat(1_000)[..REASON_BYTES_MAX - 1]);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn peer_is_unreachable_until_it_starts_serving() {
    let (server, asker) = (client().await, client().await);
    let error = ask(&asker, server.local(), Purpose::Client, b"x").await.unwrap_err();
    assert!(matches!(error, NetError::Unreachable { .. }), "{error:?}");
    server.serve(Script::new(None));
    echoes(&asker, server.local()).await;
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn request_to_a_silent_peer_times_out_as_unsent() {
    let unresponsive = UdpSocket::bind(LOCALHOST).unwrap();
    let to = PeerAddr {
        id: Secret::generate().public(),
        addr: unresponsive.local_addr().unwrap().into(),
    };
    let body = Bytes::from_static(b"x");
    let soon = Duration::from_millis(200);
    let error = client().await.request(&to, Purpose::Client, body, soon).await.unwrap_err();
    assert!(matches!(error, NetError::Deadline { sent: false, .. }), "{error:?}");
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn another_identity_at_the_address_is_unreachable() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let no_key = PeerId::from_bytes([0xff; 32]);
    for id in [Secret::generate().public(), no_key, client.local().id] {
        let to = PeerAddr { id, ..server.local() };
        let error = ask(&client, to, Purpose::Client, b"x").await.unwrap_err();
        assert!(matches!(error, NetError::Unreachable { .. }), "{error:?}");
    }
    echoes(&client, server.local()).await;
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn peer_is_reachable_immediately_after_a_clean_restart() {
    let (secret, client) = (Secret::generate(), client().await);
    let mut addr = LOCALHOST.parse().unwrap();
    for _ in 0..3 {
        let server = bind(secret.clone(), addr).await.unwrap();
        server.serve(Script::new(None));
        addr = server.local().addr.socket().unwrap();
        // The first request may still use the closed link; it fails and is retried.
        if let Err(error) = ask(&client, server.local(), Purpose::Client, b"x").await {
            assert!(matches!(error, NetError::ConnectionLost { .. }), "{error:?}");
        }
        echoes(&client, server.local()).await;
        server.close().await;
    }
}

/// Runs many trials concurrently, because about two times in three iroh finds the new address on
/// its own.
#[test]
fn killed_peer_is_reachable_after_dialing_from_a_new_address() {
    std::thread::scope(|scope| (0..16).for_each(|_| drop(scope.spawn(move_and_reach))));
}

/// The new process connects before the killed process's connection has timed out.
fn move_and_reach() {
    let (secret, runtime, doomed) =
        (Secret::generate(), Runtime::new().unwrap(), Runtime::new().unwrap());
    let stays = runtime.block_on(server(&Script::new(None)));
    let start = async || {
        let peer = bind(secret.clone(), LOCALHOST.parse().unwrap()).await.unwrap();
        peer.serve(Script::new(None));
        ask(&peer, stays.local(), Purpose::Raft, b"x").await.unwrap();
        peer
    };
    let _killed = doomed.block_on(start());
    drop(doomed);
    runtime.block_on(async {
        let moved = start().await;
        let reached =
            async { while ask(&stays, moved.local(), Purpose::Raft, b"x").await.is_err() {} };
        tokio_real::time::timeout(PLENTY, reached).await.expect("the new address is dialed");
    });
}

/// Destroys the server's runtime without closing its connections, to simulate `kill -9`.
#[test]
fn killed_peer_is_reachable_after_a_restart() {
    let (secret, runtime) = (Secret::generate(), Runtime::new().unwrap());
    let client = runtime.block_on(client());
    let mut addr = LOCALHOST.parse().unwrap();
    for _ in 0..2 {
        let doomed = Runtime::new().unwrap();
        let server = doomed.block_on(bind(secret.clone(), addr)).unwrap();
        server.serve(Script::new(None));
        addr = server.local().addr.socket().unwrap();
        runtime.block_on(async {
            while let Err(error) = ask(&client, server.local(), Purpose::Client, b"x").await {
                let lost = matches!(&error, NetError::ConnectionLost { sent: true, .. });
                assert!(lost || matches!(&error, NetError::Unreachable { .. }), "{error:?}");
            }
        });
        drop(doomed);
        drop(server);
    }
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn close_ends_requests_tasks_and_the_socket() {
    let script = Script::new(None);
    let (server, asker) = (server(&script).await, client().await);
    let hang = || asker.request(&server.local(), Purpose::Client, Bytes::from_static(HANG), PLENTY);

    // Close the requesting side.
    let request = tokio_real::spawn(hang());
    script.hanging.acquire().await.unwrap().forget();
    asker.close().await;
    let error = request.await.unwrap().unwrap_err();
    assert!(matches!(error, NetError::ConnectionLost { sent: true, .. }), "{error:?}");
    assert!(matches!(hang().await, Err(NetError::Closed)));
    UdpSocket::bind(asker.local().addr.socket().unwrap()).unwrap();

    // Close the responding side, which must also release all of the handler's resources.
    let asker = client().await;
    let body = Bytes::from_static(HANG);
    let request = tokio_real::spawn(asker.request(&server.local(), Purpose::Raft, body, PLENTY));
    script.hanging.acquire().await.unwrap().forget();
    server.close().await;
    let error = request.await.unwrap().unwrap_err();
    assert!(matches!(error, NetError::ConnectionLost { sent: true, .. }), "{error:?}");
    assert_eq!(Arc::strong_count(&script), 1);
    UdpSocket::bind(server.local().addr.socket().unwrap()).unwrap();
    server.close().await;
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn garbage_datagrams_are_ignored() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let socket = UdpSocket::bind(LOCALHOST).unwrap();
    for (round, chunk) in garbage(64 << 10).chunks(997).enumerate() {
        socket.send_to(chunk, server.local().addr.socket().unwrap()).unwrap();
        if round % 16 == 0 {
            echoes(&client, server.local()).await;
        }
    }
    echoes(&client, server.local()).await;
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn an_unknown_protocol_is_refused() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let raw = raw(b"other/1").await;
    assert!(raw.connect(iroh_addr(server.local()), b"other/1").await.is_err());
    echoes(&client, server.local()).await;
}

/// Writes `bytes` to a new connection, preceded by a hello if `greeted`, and returns the reason
/// that the connection closed.
async fn end_of(to: PeerAddr, greeted: bool, bytes: &[u8]) -> Option<(CloseCode, String)> {
    let raw = raw(b"none/1").await;
    let connection = raw.connect(iroh_addr(to), Purpose::Client.alpn()).await.unwrap();
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    if greeted {
        send.write_all(b"\0\0\0\x0a\0\0\0\0\0\0\0\0\x01\x03").await.unwrap();
        let mut welcome = [0; 13];
        recv.read_exact(&mut welcome).await.unwrap();
        assert_eq!(welcome, *b"\0\0\0\x09\0\0\0\0\0\0\0\0\x02");
    }
    // The peer may close the connection before reading everything.
    let _ = send.write_all(bytes).await;
    CloseCode::of(&connection.closed().await)
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn invalid_frames_close_only_their_connection() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    echoes(&client, server.local()).await;
    let too_long = |bytes: u64, limit| format!("frame is {bytes} bytes; the limit is {limit}");
    let wrong_purpose = b"\0\0\0\x0a\0\0\0\0\0\0\0\0\x01\x01";
    for (greeted, bytes, reason) in [
        (false, &[0xff_u8; 64][..], too_long(4_294_967_299, 14)),
        (false, wrong_purpose, "hello frame has an unknown connection purpose".to_owned()),
        (false, b"\0\0\0\x09\0\0\0\0\0\0\0\0\x03", "unexpected Request frame".to_owned()),
        (true, &[0xff; 64], too_long(4_294_967_299, (16 << 10) + 13)),
        (true, b"\0\0\0\x09\0\0\0\0\0\0\0\0\x04", "unexpected Response frame".to_owned()),
        (true, &[0; 64], "frame is 4 bytes, shorter than its header".to_owned()),
    ] {
        let end = end_of(server.local(), greeted, bytes).await;
        assert_eq!(end, Some((CloseCode::Malformed, reason)));
    }
    for greeted in [false, true] {
        let (code, _) = end_of(server.local(), greeted, &garbage(1 << 20)).await.unwrap();
        assert_eq!(code, CloseCode::Malformed);
    }
    // The connection that was opened before these faults still works.
    echoes(&client, server.local()).await;
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn garbage_response_fails_the_request_as_malformed() {
    let raw = raw(Purpose::Client.alpn()).await;
    let id = PeerId::from_bytes(*raw.id().as_bytes());
    let to = PeerAddr { id, addr: raw.bound_sockets()[0].into() };
    let server = tokio_real::spawn(async move {
        let connection: Connection = raw.accept().await.unwrap().await.unwrap();
        let (mut send, mut recv) = connection.accept_bi().await.unwrap();
        let mut hello = [0; 14];
        recv.read_exact(&mut hello).await.unwrap();
        // The first request does not wait for the welcome.
        let mut request = [0; 14];
        recv.read_exact(&mut request).await.unwrap();
        let welcome = Frame { id: 0, kind: FrameKind::Welcome, body: Bytes::new() };
        send.write_all_chunks(&mut encode_frames([welcome])).await.unwrap();
        send.write_all(&[0xff; 64]).await.unwrap();
        CloseCode::of(&connection.closed().await).unwrap().0
    });
    let client = client().await;
    let error = ask(&client, to, Purpose::Client, b"x").await.unwrap_err();
    assert!(matches!(error, NetError::Malformed { sent: true, .. }), "{error:?}");
    assert_eq!(server.await.unwrap(), CloseCode::Malformed);
}

/// A deadline that is shorter than the transfer of 96 KiB through [`slow_proxy`].
const STALL: Duration = Duration::from_secs(1);

/// Returns the address of a proxy for `to` that passes on the main stream at once, and the first
/// `reads` KiB of each bulk stream at 50 KiB/s.
async fn slow_proxy(to: PeerAddr, reads: usize) -> PeerAddr {
    let raw = raw(Purpose::Client.alpn()).await;
    let (id, addr) = (PeerId::from_bytes(*raw.id().as_bytes()), raw.bound_sockets()[0].into());
    let trickle = move |from: Connection, to: Connection| async move {
        let (mut recv, mut send) = (from.accept_uni().await.ok()?, to.open_uni().await.ok()?);
        let (mut ticks, mut buffer) = (tokio_real::time::interval(STALL / 50), [0; 1024]);
        for _ in 0..reads {
            ticks.tick().await;
            let bytes = recv.read(&mut buffer).await.ok()??;
            send.write_all(&buffer[..bytes]).await.ok()?;
        }
        Some(from.closed().await)
    };
    tokio_real::spawn(async move {
        let near: Connection = raw.accept().await.unwrap().await.unwrap();
        let far = raw.connect(iroh_addr(to), Purpose::Client.alpn()).await.unwrap();
        let (mut near_send, mut near_recv) = near.accept_bi().await.unwrap();
        let (mut far_send, mut far_recv) = far.open_bi().await.unwrap();
        let _ = tokio_real::join!(
            tokio_real::io::copy(&mut near_recv, &mut far_send),
            tokio_real::io::copy(&mut far_recv, &mut near_send),
            trickle(near.clone(), far.clone()),
            trickle(far, near),
        );
    });
    PeerAddr { id, addr }
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn transfer_outlasts_its_deadline_while_bytes_move() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let (to, body) = (slow_proxy(server.local(), usize::MAX).await, Bytes::from(garbage(96 << 10)));
    echoes(&client, to).await;
    assert!(client.request(&to, Purpose::Client, body.clone(), STALL).await.unwrap() == body);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn stalled_transfer_times_out_and_blocks_no_small_request() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let (to, body) = (slow_proxy(server.local(), 8).await, Bytes::from(vec![0; 6 << 20]));
    echoes(&client, to).await;
    let error = client.request(&to, Purpose::Client, body, STALL / 2).await.unwrap_err();
    assert!(matches!(error, NetError::Deadline { sent: true, .. }), "{error:?}");
    echoes(&client, to).await;
}

/// Returns pseudorandom bytes (xorshift) that are the same in every run.
fn garbage(bytes: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

/// Returns an endpoint that speaks QUIC and TLS but not Aspen's protocol.
async fn raw(alpn: &[u8]) -> Endpoint {
    let builder = Endpoint::builder(presets::Minimal).relay_mode(RelayMode::Disabled);
    let builder = builder.clear_ip_transports().bind_addr(LOCALHOST).unwrap();
    builder.alpns(vec![alpn.to_vec()]).bind().await.unwrap()
}

/// Converts an Aspen peer address to an iroh address.
fn iroh_addr(peer: PeerAddr) -> EndpointAddr {
    EndpointAddr::new(EndpointId::from_bytes(peer.id.as_bytes()).unwrap())
        .with_ip_addr(peer.addr.socket().unwrap())
}

/// A single-threaded runtime runs only inside `block_on`, so it behaves like a paused process at
/// all other times.
#[test]
fn dead_connection_is_closed_after_a_pause_inflates_the_round_trip_time() {
    let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
    let (remote, local) = (runtime(), runtime());
    let (server, client) = (remote.block_on(server(&Script::new(None))), local.block_on(client()));
    let to = server.local();
    let request = |timeout| {
        local.block_on(async { client.request(&to, Purpose::Client, "x".into(), timeout).await })
    };
    let step = Duration::from_millis(50);
    let run = |runtime: &Runtime| runtime.block_on(async { tokio_real::time::sleep(step).await });
    std::thread::scope(|scope| {
        let connecting = scope.spawn(|| request(PLENTY).unwrap());
        while !connecting.is_finished() {
            run(&remote);
        }
    });
    // The acknowledgment of this request waits in the client's socket during the pause. QUIC's idle
    // timeout then grows to more than three times the pause.
    request(step).unwrap_err();
    run(&local);
    run(&remote);
    std::thread::sleep(Duration::from_secs(8));
    // Read the socket before a new request makes the connection check its timers.
    run(&local);
    let error = request(Duration::from_secs(20)).unwrap_err();
    assert!(!matches!(error, NetError::Deadline { .. }), "{error:?}");
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn idle_client_stays_connected_with_few_packets() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    let packets = || client.packets_from(&server.local(), Purpose::Client);
    echoes(&client, server.local()).await;
    // Path and MTU discovery send packets at first.
    tokio_real::time::sleep(CLIENT_IDLE_TIMEOUT).await;
    let before = packets();
    tokio_real::time::sleep(20 * KEEP_ALIVE_INTERVAL).await;
    assert!(packets() - before < 16, "{} packets", packets() - before);
    echoes(&client, server.local()).await;
    assert_eq!(script.admitted.load(Ordering::Relaxed), 1);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn slow_peer_stays_connected_even_if_it_stops_reading() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    let request = |body, timeout| client.request(&server.local(), Purpose::Client, body, timeout);
    // Canceled requests keep their slots on the server.
    let mut hanging = tokio_real::task::JoinSet::new();
    (0..REQUESTS_IN_FLIGHT_MAX).for_each(|_| drop(hanging.spawn(request(HANG.into(), PLENTY))));
    script.hanging.acquire_many(REQUESTS_IN_FLIGHT_MAX as u32).await.unwrap().forget();
    hanging.shutdown().await;
    let error = request("x".into(), CLIENT_IDLE_TIMEOUT).await.unwrap_err();
    assert!(matches!(error, NetError::Deadline { sent: true, .. }), "{error:?}");
}

#[test]
fn request_detects_a_dead_peer_before_the_idle_timeout() {
    // While a multi-threaded runtime drops its tasks, another worker can still send a close frame.
    let doomed = Builder::new_current_thread().enable_all().build().unwrap();
    let runtime = Runtime::new().unwrap();
    let (server, client) =
        (doomed.block_on(server(&Script::new(None))), runtime.block_on(client()));
    let echo = client.request(&server.local(), Purpose::Client, "x".into(), PLENTY);
    assert_eq!(doomed.block_on(runtime.spawn(echo)).unwrap().unwrap(), "x");
    drop(doomed);
    let error = runtime.block_on(ask(&client, server.local(), Purpose::Client, b"x")).unwrap_err();
    let NetError::ConnectionLost { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.to_string(), "peer stopped responding");
}

/// Lone requests bypass the writer. The peer's receive window ends in the middle of one of them.
#[tokio_real::test(crate = "tokio_real")]
async fn lone_request_that_exceeds_the_window_is_completed_in_order() {
    let (server, client) = (raw(Purpose::Raft.alpn()).await, server(&Script::new(None)).await);
    let id = PeerId::from_bytes(*server.id().as_bytes());
    let to = PeerAddr { id, addr: server.bound_sockets()[0].into() };
    let send = |body: Vec<u8>| client.request(&to, Purpose::Raft, body.into(), PLENTY);
    let first = tokio_real::spawn(send(b"first".to_vec()));
    let connection = server.accept().await.unwrap().await.unwrap();
    let (_replies, mut requests) = connection.accept_bi().await.unwrap();
    let mut decoder = FrameDecoder::new(1 << 20);
    let mut read_until = async |last: &[u8]| {
        let mut bodies = vec![];
        loop {
            match decoder.next().unwrap() {
                Some(frame) if frame.body == last => return bodies,
                Some(frame) => bodies.push(frame.body),
                None => assert_ne!(requests.read_buf(decoder.space()).await.unwrap(), 0),
            }
        }
    };
    read_until(b"first").await;
    first.abort();
    first.await.unwrap_err();
    // Each request is canceled after one poll, so it is sent only if it is written at once.
    let bodies = (0..=u8::MAX).map(|number| vec![number; 16_001]);
    bodies.clone().for_each(|body| assert!(unconstrained(send(body)).now_or_never().is_none()));
    let _last = tokio_real::spawn(send(b"last".to_vec()));
    let received = read_until(b"last").await;
    assert!((2..200).contains(&received.len()), "{} requests", received.len());
    assert!(bodies.zip(received).all(|(sent, received)| sent == received));
}
