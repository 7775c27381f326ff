//! A failed write is `OutcomeUnknown` if it may have been applied, and never otherwise.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_client::{Client, ErrorKind, ErrorReply, Options, Ticket, Timestamp};
use aspen_core::codec::encode;
use aspen_net::{BoxFuture, IrohConfig, IrohTransport, NetError, PeerAddr, Purpose, Transport};
use aspen_protocol::{Response, Timed};
use aspen_tests::cluster::Cluster;
use bytes::Bytes;
use tokio::sync::Notify;

/// The way in which the transport handles a request.
#[derive(Clone, Debug)]
enum Fate {
    Deliver,
    /// The node executes the request, but the reply is lost.
    LoseReply,
    /// The node executes the request, but the reply cannot be decoded.
    CorruptReply,
    /// The request is never sent.
    Drop,
    Reject(ErrorReply),
}

/// A transport that handles each request according to the next `Fate` in a script. The last `Fate`
/// repeats indefinitely.
struct Scripted {
    socket: Arc<IrohTransport>,
    script: Mutex<Vec<Fate>>,
    reply_lost: Arc<Notify>,
}

impl Scripted {
    fn play(&self, script: &[Fate]) {
        *self.script.lock().unwrap() = script.to_vec();
    }
}

impl Transport for Scripted {
    fn local(&self) -> PeerAddr {
        self.socket.local()
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        after: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let mut script = self.script.lock().unwrap();
        let fate = if script.len() > 1 { script.remove(0) } else { script[0].clone() };
        let (peer, socket, reply_lost) = (*to, self.socket.clone(), self.reply_lost.clone());
        Box::pin(async move {
            // Ignore the client's short timeout, so that a slow machine cannot change the scripted
            // result.
            let send = || socket.request(&peer, purpose, body, Duration::from_secs(60));
            match fate {
                Fate::Deliver => send().await,
                Fate::LoseReply => {
                    send().await?;
                    reply_lost.notify_one();
                    Err(NetError::Deadline { peer, after, sent: true })
                }
                Fate::CorruptReply => send().await.map(|_| Bytes::new()),
                Fate::Drop => Err(NetError::Deadline { peer, after, sent: false }),
                Fate::Reject(error) => Ok(encode(&Timed {
                    layout: Default::default(),
                    time: Timestamp::default(),
                    message: Response::Error(error),
                })),
            }
        })
    }
}

/// Returns a client with an open session, and its transport.
async fn connect(cluster: &Cluster) -> (Client, Arc<Scripted>) {
    // Wait for a leader with a client that has a long timeout.
    let patient = cluster.client().await;
    patient.get("k").await.unwrap();
    patient.close().await;
    let ticket: Ticket = cluster.ticket().trim().parse().unwrap();
    let (secret, bind) = (ticket.secret().unwrap().clone(), ([127, 0, 0, 1], 0).into());
    let socket = IrohTransport::bind(IrohConfig { secret, bind }).await.unwrap();
    let script = Mutex::new(vec![Fate::Deliver]);
    let transport = Arc::new(Scripted { socket, script, reply_lost: Arc::default() });
    let timeout = Duration::from_secs(1);
    let options = Options::default().timeout(timeout).attempt_timeout(timeout);
    let client = Client::with_transport(transport.clone(), ticket.nodes().to_vec(), options);
    let client = client.await.unwrap();
    client.delete("k").await.unwrap();
    (client, transport)
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_only_outcome_unknown_follows_an_applied_write() {
    use ErrorKind::*;
    let cluster = Cluster::start(1).await;
    let (client, transport) = connect(&cluster).await;
    let denied = || Fate::Reject(ErrorReply::NoPermission);
    let throttled = || Fate::Reject(ErrorReply::OverBudget { wait_ms: 60_000 });
    for (script, kind) in [
        (vec![Fate::Drop], Unavailable),
        (vec![denied()], PermissionDenied),
        (vec![throttled()], ResourceExhausted),
        (vec![Fate::LoseReply, Fate::Drop], OutcomeUnknown),
        (vec![Fate::LoseReply, denied()], OutcomeUnknown),
        (vec![Fate::LoseReply, throttled()], OutcomeUnknown),
        (vec![Fate::CorruptReply], OutcomeUnknown),
    ] {
        let key = format!("{script:?}");
        transport.play(&script);
        assert_eq!(client.put(&key, "v").await.unwrap_err().kind(), kind, "{key}");
        transport.play(&script);
        assert_ne!(client.get(&key).await.unwrap_err().kind(), OutcomeUnknown, "{key}");
        transport.play(&[Fate::Deliver]);
        assert_eq!(client.get(&key).await.unwrap().is_some(), kind == OutcomeUnknown, "{key}");
    }
    transport.socket.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_close_during_a_write_is_outcome_unknown() {
    let cluster = Cluster::start(1).await;
    let (client, transport) = connect(&cluster).await;
    transport.play(&[Fate::LoseReply, Fate::Drop]);
    let close = async {
        transport.reply_lost.notified().await;
        client.close().await;
    };
    let (put, ()) = tokio::join!(client.put("k", "v"), close);
    assert_eq!(put.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(client.put("k", "v").await.unwrap_err().kind(), ErrorKind::Closed);
    transport.socket.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_partial_range_delete_is_outcome_unknown() {
    let cluster = Cluster::start(1).await;
    let (client, transport) = connect(&cluster).await;
    (0..200)
        .fold(client.transaction(), |all, n| all.put(format!("k{n}"), ""))
        .commit()
        .await
        .unwrap();
    let denied = || Fate::Reject(ErrorReply::NoPermission);
    transport.play(&[Fate::Deliver, denied()]);
    let error = client.delete_range(.., |_| {}).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::PermissionDenied);
    transport.play(&[Fate::Deliver]);
    let error = client.delete_range(.., |_| transport.play(&[denied()])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    transport.socket.close().await;
    cluster.stop().await;
}
