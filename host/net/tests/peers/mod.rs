//! Peers for the transport tests: clients, and servers with a scripted handler, on 127.0.0.1.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use aspen_net::{
    BoxFuture, Handler, IrohConfig, IrohTransport, NetError, Origin, PeerAddr, Purpose, Secret,
    Transport, limits::REPLY_BYTES_MAX,
};
use bytes::Bytes;
use tokio_real::sync::Semaphore;

/// A timeout long enough for the slowest machine. Passing tests never reach it.
pub const PLENTY: Duration = Duration::from_secs(60);

pub const LOCALHOST: &str = "127.0.0.1:0";

/// A handler that echoes every request, except for the special bodies defined below.
pub struct Script {
    /// Peers that connect for this purpose are rejected with this message.
    pub refuse: Option<(Purpose, String)>,
    /// Number of connections admitted.
    pub admitted: AtomicUsize,
    /// One permit is added each time the handler starts a `HANG` request.
    pub hanging: Arc<Semaphore>,
}

/// The handler never responds to this body.
pub const HANG: &[u8] = b"hang";
/// The reply to this body exceeds the size limit by one byte.
pub const HUGE: &[u8] = b"huge";

impl Script {
    pub fn new(refuse: Option<(Purpose, &str)>) -> Arc<Self> {
        Arc::new(Self {
            refuse: refuse.map(|(purpose, reason)| (purpose, reason.to_owned())),
            admitted: AtomicUsize::new(0),
            hanging: Arc::new(Semaphore::new(0)),
        })
    }
}

impl Handler for Script {
    fn admit(&self, _from: Origin, purpose: Purpose) -> Result<(), String> {
        match &self.refuse {
            Some((refused, reason)) if *refused == purpose => Err(reason.clone()),
            _ => {
                self.admitted.fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    fn handle(&self, _from: Origin, _purpose: Purpose, body: Bytes) -> BoxFuture<Bytes> {
        let hanging = self.hanging.clone();
        Box::pin(async move {
            match &body[..] {
                HANG => {
                    hanging.add_permits(1);
                    std::future::pending().await
                }
                HUGE => Bytes::from(vec![0; REPLY_BYTES_MAX + 1]),
                _ => body,
            }
        })
    }
}

pub async fn bind(secret: Secret, addr: SocketAddr) -> Result<Arc<IrohTransport>, NetError> {
    IrohTransport::bind(IrohConfig { secret, bind: addr }).await
}

pub async fn client() -> Arc<IrohTransport> {
    let config = IrohConfig { secret: Secret::generate(), bind: LOCALHOST.parse().unwrap() };
    IrohTransport::bind_client(config).await.unwrap()
}

pub async fn server(script: &Arc<Script>) -> Arc<IrohTransport> {
    let server = bind(Secret::generate(), LOCALHOST.parse().unwrap()).await.unwrap();
    server.serve(script.clone());
    server
}

pub async fn ask(
    client: &IrohTransport,
    to: PeerAddr,
    purpose: Purpose,
    body: &[u8],
) -> Result<Bytes, NetError> {
    client.request(&to, purpose, Bytes::copy_from_slice(body), PLENTY).await
}
