//! Implements the `--connect` and `--timeout` options.

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind, Options, PeerAddr, Secret, Ticket};

use crate::failure::Failure;
use crate::txn_print::print_ms;

/// Grace period after `--timeout`, so that the request's more specific error can be reported.
const GRACE_PERIOD: Duration = Duration::from_millis(300);

/// Interval for rereading the ticket while the cluster is unreachable.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Connects with the ticket that `connect` leads to; a request may take `timeout`, or the client's
/// default.
pub async fn connect(connect: &str, timeout: Option<Duration>) -> Result<Client, Failure> {
    let mut ticket = read_ticket(connect).map_err(|failure| match failure {
        Failure { kind: ErrorKind::NotFound, message } => Failure::unavailable(format!(
            "{message}\nstart a cluster with `aspen dev`, or specify one with --connect"
        )),
        failure => failure,
    })?;
    loop {
        let connected = Client::connect_with(&ticket, limits(timeout));
        ticket = tokio_real::select! {
            connected = connected => return Ok(connected?),
            newer = newer_ticket(connect, &ticket) => newer,
        };
    }
}

/// Waits for the ticket to change. A node that starts on a new address rewrites it after startup.
async fn newer_ticket(connect: &str, ticket: &Ticket) -> Ticket {
    loop {
        tokio_real::time::sleep(POLL_INTERVAL).await;
        let found = read_ticket(connect).ok();
        if let Some(newer) = found.filter(|found| found.to_string() != ticket.to_string()) {
            return newer;
        }
    }
}

/// Returns the limits of a client whose requests may take `timeout`, or the client's default.
pub fn limits(timeout: Option<Duration>) -> Options {
    let limit = timeout.unwrap_or(Options::default().timeout);
    Options::default().timeout(limit).attempt_timeout(limit.min(Options::default().attempt_timeout))
}

/// Timeout for one poll of a repeating command, which keeps its output fresh.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs one poll of a repeating command.
pub async fn poll_once<T>(sample: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let sampled = tokio_real::time::timeout(POLL_TIMEOUT, sample).await;
    sampled.unwrap_or_else(|_| {
        let message = format!("no response from the cluster within {} s", POLL_TIMEOUT.as_secs());
        Err(Failure::unavailable(message))
    })
}

/// Runs a command until it completes or `--timeout` elapses.
pub async fn within(
    timeout: Option<Duration>,
    is_read_only: bool,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let Some(timeout) = timeout else { return command.await };
    let done = tokio_real::time::timeout(timeout + GRACE_PERIOD, command).await;
    done.unwrap_or_else(|_| {
        let limit = print_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let message = format!("timed out after {limit}");
        if is_read_only {
            return Err(Failure::unavailable(message));
        }
        Err(Failure::new(ErrorKind::OutcomeUnknown, message + "; a write may still be applied"))
    })
}

/// Finds a ticket: text, file, or directory with a file `ticket`.
pub fn read_ticket(connect: &str) -> Result<Ticket, Failure> {
    let text = if connect.starts_with("aspen1") {
        connect.to_string()
    } else {
        let path = Path::new(connect);
        let path = if path.is_dir() { path.join("ticket") } else { path.to_path_buf() };
        std::fs::read_to_string(&path).map_err(|error| {
            Failure::not_found(format!("cannot read the ticket {}: {error}", path.display()))
        })?
    };
    let ticket = text.trim().parse::<Ticket>();
    ticket.map_err(|error| Failure::usage(format!("invalid ticket: {error}")))
}

/// Reads a secret key that `aspen auth new-key` made.
pub fn read_secret(file: &Path) -> Result<Secret, Failure> {
    if !file.exists() {
        return Err(Failure::not_found(format!("{} does not exist", file.display())));
    }
    aspen_node::secret_file(file).map_err(|error| Failure::other(error.to_string()))
}

/// Returns the nodes' responses. Fails if any node reports that this client is over budget, or if
/// none succeeds and one denies permission, since those nodes are not unreachable.
pub fn answers<T>(mut responses: Answers<T>) -> Result<Answers<T>, Failure> {
    let is_silent = responses.iter().all(|(_, answer)| answer.is_err());
    let is_refusal = |error: &Error| match error.kind() {
        ErrorKind::ResourceExhausted => true,
        kind => is_silent && kind == ErrorKind::PermissionDenied,
    };
    let refused = responses.iter().position(|(_, answer)| answer.as_ref().is_err_and(is_refusal));
    if let Some(at) = refused {
        responses.swap_remove(at).1?;
    }
    Ok(responses)
}

/// Each node's address and response.
pub type Answers<T> = Vec<(PeerAddr, Result<T, Error>)>;
