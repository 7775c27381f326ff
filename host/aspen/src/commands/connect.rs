//! Connecting to the cluster of `--connect`, and giving up after `--timeout`.

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Options, PeerAddr, RequestError, Secret, Ticket};
use aspen_core::protocol::ErrorReply;

use crate::failure::Failure;
use crate::txn_print::print_ms;

/// The time beyond `--timeout` in which the error of a request still gets through: the error says more.
const LAST_WORDS: Duration = Duration::from_millis(300);

/// The time between two looks at the ticket while the cluster does not answer.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Connects with the ticket that `connect` leads to; a request may take `timeout`, or the client's default.
pub async fn connect(connect: &str, timeout: Option<Duration>) -> Result<Client, Failure> {
    let mut ticket = read_ticket(connect).map_err(|failure| match failure {
        Failure::NotFound { message } => Failure::NotReached {
            message: format!(
                "{message}\nstart a cluster with `aspen dev`, or say where one is with --connect"
            ),
        },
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

/// Waits until the ticket is another one: a node that starts with a new address writes it after its start.
async fn newer_ticket(connect: &str, ticket: &Ticket) -> Ticket {
    loop {
        tokio_real::time::sleep(LOOK_EVERY).await;
        let found = read_ticket(connect).ok();
        if let Some(newer) = found.filter(|found| found.to_string() != ticket.to_string()) {
            return newer;
        }
    }
}

/// Returns the limits of a client whose requests may take `timeout`, or the client's default.
pub fn limits(timeout: Option<Duration>) -> Options {
    let limit = timeout.unwrap_or(Options::default().limit);
    Options { limit, attempt: limit.min(Options::default().attempt) }
}

/// The time for which one look of a command that looks again and again waits: what it shows must not be old.
const LOOK_WAIT: Duration = Duration::from_secs(5);

/// Looks once, for a command that looks again and again.
pub async fn one_look<T>(look: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let looked = tokio_real::time::timeout(LOOK_WAIT, look).await;
    looked.unwrap_or_else(|_| {
        let message = format!("no answer from the cluster for {} s", LOOK_WAIT.as_secs());
        Err(Failure::NotReached { message })
    })
}

/// Runs a command to its end, or for as long as `--timeout` says.
pub async fn within(
    timeout: Option<Duration>,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let Some(timeout) = timeout else { return command.await };
    let done = tokio_real::time::timeout(timeout + LAST_WORDS, command).await;
    done.unwrap_or_else(|_| {
        let limit = print_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let message = format!("gave up after {limit} (--timeout); a change may still be made");
        Err(Failure::NotReached { message })
    })
}

/// Finds a ticket: text, file, or folder with a file `ticket`.
pub fn read_ticket(connect: &str) -> Result<Ticket, Failure> {
    let text = match connect.starts_with("aspen1") {
        true => connect.to_string(),
        false => {
            let path = Path::new(connect);
            let path = if path.is_dir() { path.join("ticket") } else { path.to_path_buf() };
            std::fs::read_to_string(&path).map_err(|error| Failure::NotFound {
                message: format!("cannot read the ticket {}: {error}", path.display()),
            })?
        }
    };
    let ticket = text.trim().parse::<Ticket>();
    ticket.map_err(|error| Failure::Usage { message: format!("bad ticket: {error}") })
}

/// Reads a secret key that `aspen access new-key` made.
pub fn read_secret(file: &Path) -> Result<Secret, Failure> {
    if !file.exists() {
        return Err(Failure::NotFound { message: format!("not found: {}", file.display()) });
    }
    aspen_node::secret_file(file).map_err(|error| Failure::Refused { message: error.to_string() })
}

/// Returns the answers of nodes. Fails if one says that this client is over its budget, and if none answers and one says that
/// this client lacks a permission: neither node is silent.
pub fn answers<T>(mut asked: Answers<T>) -> Result<Answers<T>, Failure> {
    let is_silent = asked.iter().all(|(_, answer)| answer.is_err());
    let is_refusal = |error: &RequestError| match error {
        RequestError::Refused { refused: ErrorReply::OverBudget { .. } } => true,
        error => is_silent && error.is_denied(),
    };
    let refused = asked.iter().position(|(_, answer)| answer.as_ref().is_err_and(is_refusal));
    if let Some(at) = refused {
        asked.swap_remove(at).1?;
    }
    Ok(asked)
}

/// The answer of each node, by its address.
pub type Answers<T> = Vec<(PeerAddr, Result<T, RequestError>)>;
