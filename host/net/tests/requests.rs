//! Request and response tests: any number of replies can arrive in any order, and an error reports
//! whether the request was sent. Uses real iroh endpoints on 127.0.0.1.

use std::{sync::atomic::Ordering, time::Duration};

use crate::peers::{HANG, HUGE, PLENTY, Script, ask, bind, client, server};
use aspen_net::{
    NetError, NoReplyCause, Purpose, Secret, Transport,
    limits::{BODY_BYTES_MAX, REQUESTS_IN_FLIGHT_MAX},
};
use bytes::Bytes;
use tokio_real::task::JoinSet;

/// A deadline that is expected to expire.
const SOON: Duration = Duration::from_millis(300);

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn bodies_of_every_size_round_trip_for_every_purpose() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    for purpose in [Purpose::Raft, Purpose::Data, Purpose::Snapshot, Purpose::Client] {
        for bytes in [0, 1, 4_096, 4_097, 16_384, 16_385, 100_000, BODY_BYTES_MAX] {
            let body: Vec<u8> = (0..bytes).map(|at| at as u8).collect();
            let reply = ask(&client, server.local(), purpose, &body).await.unwrap();
            assert!(reply == body, "{purpose:?} {bytes}");
        }
    }
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn ten_thousand_concurrent_requests_share_one_connection() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    let mut requests = JoinSet::new();
    for id in 0..10_000_u64 {
        let (client, to) = (client.clone(), server.local());
        let body = Bytes::copy_from_slice(&id.to_be_bytes());
        requests.spawn(async move {
            let reply = client.request(&to, Purpose::Client, body.clone(), PLENTY).await.unwrap();
            assert_eq!(reply, body);
        });
    }
    assert_eq!(requests.join_all().await.len(), 10_000);
    assert_eq!(script.admitted.load(Ordering::Relaxed), 1);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn a_request_that_hangs_delays_no_other() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    let hanging = client.request(&server.local(), Purpose::Raft, Bytes::from_static(HANG), PLENTY);
    let hanging = tokio_real::spawn(hanging);
    script.hanging.acquire().await.unwrap().forget();
    for _ in 0..100 {
        assert_eq!(ask(&client, server.local(), Purpose::Raft, b"x").await.unwrap(), "x");
    }
    assert!(!hanging.is_finished());
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn connection_reports_its_round_trip_time() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let round_trip = || client.round_trip(&server.local(), Purpose::Client);
    assert_eq!(round_trip(), Duration::ZERO);
    ask(&client, server.local(), Purpose::Client, b"x").await.unwrap();
    assert!(round_trip() > Duration::ZERO);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn stream_survives_a_request_timeout() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    ask(&client, server.local(), Purpose::Client, b"connect").await.unwrap();
    let body = Bytes::from_static(HANG);
    let late = client.request(&server.local(), Purpose::Client, body, SOON).await.unwrap_err();
    assert!(matches!(late, NetError::Deadline { sent: true, .. }), "{late:?}");
    assert!(late.is_ambiguous());
    assert_eq!(ask(&client, server.local(), Purpose::Client, b"x").await.unwrap(), "x");
    assert_eq!(script.admitted.load(Ordering::Relaxed), 1);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn a_request_over_the_limit_is_never_sent() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    let error = ask(&client, server.local(), Purpose::Client, &vec![0; BODY_BYTES_MAX + 1]).await;
    let error = error.unwrap_err();
    assert_eq!(error.to_string(), "request is 8388596 bytes; the limit is 8388595");
    assert!(!error.is_ambiguous());
    assert_eq!(script.admitted.load(Ordering::Relaxed), 0);
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn oversized_reply_affects_only_its_request() {
    let (server, client) = (server(&Script::new(None)).await, client().await);
    let error = ask(&client, server.local(), Purpose::Client, HUGE).await.unwrap_err();
    assert!(
        matches!(error, NetError::Unanswered { cause: NoReplyCause::ReplyTooLarge, .. }),
        "{error}"
    );
    assert!(error.is_ambiguous());
    assert_eq!(ask(&client, server.local(), Purpose::Client, b"x").await.unwrap(), "x");
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn dropped_requests_release_their_permits() {
    let script = Script::new(None);
    let (server, client) = (server(&script).await, client().await);
    let to = server.local();
    let ask_soon = || client.request(&to, Purpose::Client, Bytes::from_static(b"x"), SOON);

    let mut requests = JoinSet::new();
    for _ in 0..REQUESTS_IN_FLIGHT_MAX {
        let body = Bytes::from_static(HANG);
        requests.spawn(client.request(&to, Purpose::Client, body, PLENTY));
    }
    let all = REQUESTS_IN_FLIGHT_MAX as u32;
    script.hanging.acquire_many(all).await.unwrap().forget();

    // All local slots are in use, so the next request is queued and not sent.
    let error = ask_soon().await.unwrap_err();
    assert!(matches!(error, NetError::Deadline { sent: false, .. }), "{error:?}");
    assert!(!error.is_ambiguous());

    // Canceling the requests frees the local slots. The peer is still processing them, so there is
    // no reply yet.
    requests.shutdown().await;
    let error = ask_soon().await.unwrap_err();
    assert!(matches!(error, NetError::Deadline { sent: true, .. }), "{error:?}");

    // Other streams to the same peer are unaffected.
    assert_eq!(ask(&client, to, Purpose::Raft, b"x").await.unwrap(), "x");
}

#[tokio_real::test(flavor = "multi_thread", crate = "tokio_real")]
async fn client_reaches_the_other_address_family_until_it_is_closed() {
    let (script, client) = (Script::new(None), client().await);
    let ipv4 = server(&script).await;
    let ipv6 = bind(Secret::generate(), "[::1]:0".parse().unwrap()).await.unwrap();
    ipv6.serve(script.clone());
    let mut requests = JoinSet::new();
    for to in [ipv4.local(), ipv6.local(), ipv4.local()] {
        assert_eq!(ask(&client, to, Purpose::Client, b"echo").await.unwrap(), "echo");
        requests.spawn(client.request(&to, Purpose::Client, Bytes::from_static(HANG), PLENTY));
        script.hanging.acquire().await.unwrap().forget();
    }
    client.close().await;
    for reply in requests.join_all().await {
        assert!(matches!(reply, Err(NetError::ConnectionLost { sent: true, .. })), "{reply:?}");
    }
}
