//! [`Gateway`]: the listening socket, and the graceful shutdown.
//!
//! Guarantees that it listens only on loopback or on a Unix socket.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Options, Ticket};
use snafu::{ResultExt, Snafu, ensure};
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::clients::Clients;
use crate::limits::{CONNECTIONS_DEFAULT, HANDSHAKES_MAX};
use crate::registry::Registry;
use crate::startup::{self, Shared};
use crate::wire::{Reader, Wire, Writer};

/// The interval at which unused clients of the cluster are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A gateway that is listening.
///
/// ```no_run
/// # async fn example(ticket: aspen_client::Ticket) -> Result<(), aspen_gateway::BindError> {
/// use aspen_gateway::{Config, Gateway};
/// let gateway = Gateway::bind(([127, 0, 0, 1], 5432).into())?;
/// gateway.serve(move || Ok(ticket.clone()), Config::default(), std::future::pending()).await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Gateway(Listener);

#[derive(Debug)]
enum Listener {
    Tcp(TcpListener, SocketAddr),
    Unix(UnixListener, PathBuf),
}

/// The settings of a gateway.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Config {
    /// True if a call that may write must have an idempotency key.
    pub requires_idempotency_keys: bool,
    /// Maximum number of connections that have logged in.
    pub connections_max: usize,
    /// The timeouts of requests to the cluster.
    pub client: Options,
}

/// A gateway cannot listen.
#[derive(Debug, Snafu)]
#[non_exhaustive]
pub enum BindError {
    /// The address can be reached from other machines.
    #[snafu(display(
        "{address} is not a loopback address; passwords are not encrypted, so run a gateway on \
         each machine that needs one"
    ))]
    NotLoopback { address: SocketAddr },
    /// The operating system refused the address or the path.
    #[snafu(display("cannot listen on {place}: {source}"))]
    Listen { place: String, source: io::Error },
}

impl Default for Config {
    fn default() -> Config {
        Config {
            requires_idempotency_keys: false,
            connections_max: CONNECTIONS_DEFAULT,
            client: Options::default(),
        }
    }
}

impl Gateway {
    /// Listens on a loopback address. Port 0 selects a free port. Requires a Tokio runtime.
    ///
    /// # Errors
    /// If the address is not a loopback address, or is in use.
    pub fn bind(address: SocketAddr) -> Result<Gateway, BindError> {
        ensure!(address.ip().to_canonical().is_loopback(), NotLoopbackSnafu { address });
        bind_tcp(address).map(Gateway).context(ListenSnafu { place: address.to_string() })
    }

    /// Listens on the Unix socket that drivers expect for this directory and port. Like
    /// PostgreSQL's, it is open to every user who can enter the directory.
    ///
    /// # Errors
    /// If the directory is not writable, or another server is listening there.
    pub async fn bind_socket(directory: &Path, port: u16) -> Result<Gateway, BindError> {
        let path = directory.join(format!(".s.PGSQL.{port}"));
        let place = path.display().to_string();
        bind_unix(path).await.map(Gateway).context(ListenSnafu { place })
    }

    /// Returns the address, or the path of the socket.
    pub fn address(&self) -> String {
        match &self.0 {
            Listener::Tcp(_, address) => address.to_string(),
            Listener::Unix(_, path) => path.display().to_string(),
        }
    }

    /// Serves connections until `stop` completes. Each statement that is running then finishes, and
    /// its reply is sent.
    ///
    /// `locate` returns a ticket with the cluster's addresses, or the reason why there is none. It
    /// is called for each new password, and the secret key in its ticket is never used.
    pub async fn serve(
        self,
        locate: impl Fn() -> Result<Ticket, String> + Send + Sync + 'static,
        config: Config,
        stop: impl Future<Output = ()>,
    ) {
        let shared = Arc::new(Shared {
            clients: Clients::new(Box::new(locate), config.client),
            registry: Registry::new(config.connections_max),
            requires_idempotency_keys: config.requires_idempotency_keys,
        });
        let is_stopping = watch::Sender::new(false);
        let mut connections = JoinSet::new();
        let mut sweeps = interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stop = pin!(stop);

        loop {
            tokio::select! {
                () = &mut stop => break,
                accepted = self.0.accept() => match accepted {
                    Ok((reader, writer)) => {
                        let wire = Wire::new(reader, writer, is_stopping.subscribe());
                        let handshake = shared.registry.handshake();
                        connections.spawn(startup::serve(shared.clone(), wire, handshake));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(ended) = connections.join_next() => resume_panic(ended),
                _ = sweeps.tick() => shared.clients.sweep(),
            }
        }

        drop(self);
        is_stopping.send_replace(true);
        while let Some(ended) = connections.join_next().await {
            resume_panic(ended);
        }
        shared.clients.close().await;
    }
}

impl Listener {
    async fn accept(&self) -> io::Result<(Reader, Writer)> {
        match self {
            Listener::Tcp(listener, _) => {
                let (stream, _) = listener.accept().await?;
                // This fails only if the client has already left, which the first read reports.
                let _ = stream.set_nodelay(true);
                let (reader, writer) = stream.into_split();
                Ok((Box::new(reader), Box::new(writer)))
            }
            Listener::Unix(listener, _) => {
                let (reader, writer) = listener.accept().await?.0.into_split();
                Ok((Box::new(reader), Box::new(writer)))
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Listener::Unix(_, path) = self {
            // The next start removes a socket that remains.
            let _ = fs::remove_file(path);
        }
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<Listener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    // A pool may open all its connections at once.
    let listener = socket.listen(HANDSHAKES_MAX as u32)?;
    let address = listener.local_addr()?;
    Ok(Listener::Tcp(listener, address))
}

async fn bind_unix(path: PathBuf) -> io::Result<Listener> {
    // A gateway that was killed leaves a socket on which nothing listens.
    let is_socket = fs::symlink_metadata(&path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket
        && let Err(error) = UnixStream::connect(&path).await
        && error.kind() == io::ErrorKind::ConnectionRefused
    {
        fs::remove_file(&path)?;
    }
    let listener = Listener::Unix(UnixListener::bind(&path)?, path.clone());
    fs::set_permissions(&path, Permissions::from_mode(0o777))?;
    Ok(listener)
}

/// Makes a bug in one connection visible to the owner of the gateway.
fn resume_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}
