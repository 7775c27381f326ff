//! `aspen gateway`: function calls for applications that use a PostgreSQL driver.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use aspen_gateway::limits::CONNECTIONS_DEFAULT;
use aspen_gateway::{BindError, Config};
use clap::Args;
use tokio::sync::oneshot;

use crate::commands::common::connect::{limits, read_ticket};
use crate::commands::common::serving::{ready, stop_signal};
use crate::failure::Failure;

const HELP: &str = r#"The password of a connection is a ticket, whose permissions and budget apply
to its calls. The ticket of --connect only locates the cluster, and needs no secret key.

Example:
  aspen gateway &
  export PGPASSWORD=$(cat .aspen/ticket)
  psql -h 127.0.0.1 -c "CALL bank.transfer('ada', 'ben', 5, idempotency_key => 'order-17')"
  psql -h 127.0.0.1 -c "SELECT * FROM bank.balance('ada')""#;

/// `aspen gateway`
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct Gateway {
    /// The loopback address and port to listen on.
    #[arg(long, env = "ASPEN_GATEWAY_LISTEN", value_name = "ADDRESS")]
    #[arg(default_value = "127.0.0.1:5432")]
    pub listen: SocketAddr,
    /// Listen on a Unix socket in this directory instead. Its name ends with the port of --listen.
    #[arg(long, env = "ASPEN_GATEWAY_SOCKET", value_name = "DIR")]
    pub socket: Option<PathBuf>,
    /// Refuse a call that may write unless it has an idempotency key. Use this with a driver or a
    /// pool that repeats statements.
    #[arg(long, env = "ASPEN_GATEWAY_REQUIRE_IDEMPOTENCY_KEYS")]
    pub require_idempotency_keys: bool,
    /// Maximum number of connections.
    #[arg(long, env = "ASPEN_GATEWAY_MAX_CONNECTIONS", value_name = "COUNT")]
    #[arg(default_value_t = CONNECTIONS_DEFAULT.try_into().unwrap_or(NonZeroUsize::MIN))]
    pub max_connections: NonZeroUsize,
    /// Number of threads. One has the lowest latency; add more if it is always busy.
    #[arg(long, env = "ASPEN_GATEWAY_THREADS", value_name = "COUNT", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
}

impl Gateway {
    /// Returns the async runtime for the gateway.
    pub fn runtime(&self) -> tokio::runtime::Builder {
        // On one thread, a call passes from its socket to the network without waking another.
        if self.threads == 1 {
            return tokio::runtime::Builder::new_current_thread();
        }
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(self.threads.into());
        builder
    }
}

/// Serves until a signal arrives. `timeout` limits each request to the cluster.
pub async fn run(
    connect: &str,
    timeout: Option<Duration>,
    options: &Gateway,
) -> Result<(), Failure> {
    // Report a wrong path now. The cluster itself may start later.
    read_ticket(connect)?;
    let gateway = match &options.socket {
        Some(directory) => {
            aspen_gateway::Gateway::bind_socket(directory, options.listen.port()).await
        }
        None => aspen_gateway::Gateway::bind(options.listen),
    };
    let gateway = gateway.map_err(|error| match error {
        BindError::NotLoopback { .. } => Failure::usage(error),
        _ => Failure::other(format!("{error}; choose another place with --listen or --socket")),
    })?;

    let mut config = Config::default();
    config.requires_idempotency_keys = options.require_idempotency_keys;
    config.connections_max = options.max_connections.get();
    config.client = limits(timeout);
    let connect = connect.to_string();
    let locate = move || read_ticket(&connect).map_err(|failure| failure.message);

    let first_signal = stop_signal();
    let (stop, stopped) = oneshot::channel::<()>();
    let signals = async {
        first_signal.await;
        let second_signal = stop_signal();
        tracing::info!("stopping after the calls in flight; a second signal stops at once");
        drop(stop);
        second_signal.await;
    };
    ready(&format!("ready {}", gateway.address()));
    tokio::select! {
        () = gateway.serve(locate, config, async { drop(stopped.await) }) => Ok(()),
        () = signals => Err(Failure::other("interrupted; calls in flight may still commit")),
    }
}
