//! [`Clients`]: one connection to the cluster for each ticket in use.
//!
//! All sessions with the same ticket share a client, and so its batches and signatures. Guarantees
//! that a session acts only with the secret key in its own password. The addresses come from the
//! gateway's ticket, so a password cannot make the gateway send traffic elsewhere.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, ErrorKind, Options, Ticket};
use aspen_core::sync::Mutex;
use futures::future::{BoxFuture, FutureExt, Shared, join_all};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::error::{Result, SqlError, code};
use crate::function::Component;
use crate::limits::{SIGNATURE_MAX_AGE, TICKETS_MAX};

/// How long a statement or a login waits for shard 0 if it can continue without. An outage of that
/// shard must not stop the calls to the others.
const CATALOG_WAIT: Duration = Duration::from_millis(250);

/// Maximum number of keys that are being tried at a time. Any local user can invent one, and a
/// handshake with the cluster is expensive.
const ATTEMPTS_MAX: usize = 16;

/// How long the gateway waits for the nodes to be notified when it exits.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

const PASSWORD_HINT: &str = "The password is a ticket, such as one that `aspen auth add` prints.";

/// Returns the cluster's current ticket, or the reason why it cannot be read.
pub type Locate = Box<dyn Fn() -> std::result::Result<Ticket, String> + Send + Sync>;

pub struct Clients {
    locate: Locate,
    options: Options,
    entries: Mutex<HashMap<Identity, Entry>>,
    attempts: Arc<Semaphore>,
}

/// The ID of a cluster, and a secret key.
type Identity = (u128, [u8; 32]);

type Connecting = Shared<BoxFuture<'static, Result<Arc<SharedClient>>>>;

struct Entry {
    client: Connecting,
    /// True if no session has used the client since the last sweep.
    was_idle: bool,
}

/// A client, and the signatures that its principal may see.
pub struct SharedClient {
    pub client: Client,
    components: Mutex<HashMap<String, Cached>>,
    /// When the cluster last accepted the key at a login.
    verified: Mutex<Instant>,
}

struct Cached {
    component: Arc<Component>,
    /// When the last check for a new version started.
    checked: Instant,
}

impl Clients {
    pub fn new(locate: Locate, options: Options) -> Clients {
        let attempts = Arc::new(Semaphore::new(ATTEMPTS_MAX));
        Clients { locate, options, entries: Mutex::default(), attempts }
    }

    /// Returns the client for a password, and connects it if necessary.
    pub async fn login(&self, password: &str) -> Result<Arc<SharedClient>> {
        let ticket: Ticket = password.trim().parse().map_err(invalid_password)?;
        let secret = ticket.secret().ok_or_else(|| invalid_password("ticket has no secret key"))?;
        let identity = (ticket.cluster(), secret.to_bytes());

        let connecting = self.connecting(identity, &ticket).await?;
        let result = match connecting.clone().await {
            Ok(shared) => shared.verify().await.map(|()| shared),
            Err(error) => Err(error),
        };
        if result.is_err() {
            // Another login may already have started a new attempt.
            let mut entries = self.entries.lock();
            if entries.get(&identity).is_some_and(|entry| entry.client.ptr_eq(&connecting)) {
                entries.remove(&identity);
            }
        }
        result
    }

    /// Closes the clients that have been idle since the previous sweep. They are kept that long for
    /// applications that connect for each request.
    pub fn sweep(&self) {
        self.entries.lock().retain(|_, entry| {
            let is_expired = entry.was_idle && entry.is_idle();
            entry.was_idle = entry.is_idle();
            !is_expired
        });
    }

    pub async fn close(&self) {
        let entries = std::mem::take(&mut *self.entries.lock());
        let clients = entries.values().filter_map(|entry| entry.client.peek()?.as_ref().ok());
        let closed = join_all(clients.map(|shared| shared.client.close_for_exit()));
        // A node that is not notified frees the connection after a timeout.
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
    }

    /// Returns the client for a key, or the attempt to connect it, which it starts if necessary.
    async fn connecting(&self, identity: Identity, password: &Ticket) -> Result<Connecting> {
        if let Some(existing) = self.existing(identity) {
            return Ok(existing);
        }
        let ticket = self.ticket_for(password)?;
        // The semaphore is fair and never closed, so invented keys only delay a valid one.
        let permit = self.attempts.clone().acquire_owned().await;

        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&identity).filter(|entry| !entry.has_failed()) {
            return Ok(entry.client.clone());
        }
        // A failed attempt remains only if its login was abandoned.
        entries.retain(|_, entry| !entry.has_failed());
        if connected(&entries) >= TICKETS_MAX {
            entries.retain(|_, entry| !entry.is_idle());
        }
        if connected(&entries) >= TICKETS_MAX {
            let message = format!("too many different tickets in use; the limit is {TICKETS_MAX}");
            return Err(SqlError::new(code::TOO_MANY_CONNECTIONS, message));
        }

        let client = connect(ticket, self.options).boxed().shared();
        // The attempt ends even if every login that waits for it is abandoned.
        tokio::spawn(client.clone().map(|_| drop(permit)));
        entries.insert(identity, Entry { client: client.clone(), was_idle: false });
        Ok(client)
    }

    fn existing(&self, identity: Identity) -> Option<Connecting> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(&identity).filter(|entry| !entry.has_failed())?;
        entry.was_idle = false;
        Some(entry.client.clone())
    }

    /// Combines the cluster's current addresses with the key in a password.
    fn ticket_for(&self, password: &Ticket) -> Result<Ticket> {
        let cluster =
            (self.locate)().map_err(|reason| SqlError::new(code::CANNOT_CONNECT_NOW, reason))?;
        if !cluster.is_for(password.cluster()) && !password.is_for(cluster.cluster()) {
            return Err(invalid_password("the ticket is for another cluster"));
        }
        // If either ticket names a cluster, the nodes must belong to it.
        let id = if cluster.is_for(Ticket::ANY_CLUSTER) {
            password.cluster()
        } else {
            cluster.cluster()
        };
        let secret = password.secret().cloned();
        let ticket = Ticket::new(id, cluster.nodes().to_vec(), secret);
        Ok(ticket.map_err(invalid_password)?.with_relay(cluster.relay().cloned()))
    }
}

impl Entry {
    fn has_failed(&self) -> bool {
        matches!(self.client.peek(), Some(Err(_)))
    }

    fn is_idle(&self) -> bool {
        match self.client.peek() {
            None => false,
            Some(Ok(shared)) => Arc::strong_count(shared) == 1,
            Some(Err(_)) => true,
        }
    }
}

impl SharedClient {
    /// Returns a component's signatures, which may be as old as [`SIGNATURE_MAX_AGE`]. While shard
    /// 0 does not respond, they may be older.
    pub async fn component(self: &Arc<Self>, alias: &str) -> Result<Arc<Component>> {
        let known = match self.components.lock().get_mut(alias) {
            None => None,
            Some(cached) if cached.checked.elapsed() < SIGNATURE_MAX_AGE => {
                return Ok(cached.component.clone());
            }
            Some(cached) => {
                cached.checked = Instant::now();
                Some(cached.component.clone())
            }
        };
        let Some(known) = known else { return self.current_component(alias).await };

        // The task updates the cache even if this statement does not wait for it.
        let shared = self.clone();
        let name = alias.to_string();
        let refresh = tokio::spawn(async move { shared.current_component(&name).await });
        match timeout(CATALOG_WAIT, refresh).await {
            Ok(Ok(Ok(current))) => Ok(current),
            Ok(Ok(Err(error))) if is_gone(&error) => Err(error),
            _ => Ok(known),
        }
    }

    /// Fetches a component's signatures.
    pub async fn current_component(&self, alias: &str) -> Result<Arc<Component>> {
        match Box::pin(self.client.functions().describe_or_list(alias)).await {
            Ok(manifest) => {
                let component = Arc::new(Component::new(manifest));
                let cached = Cached { component: component.clone(), checked: Instant::now() };
                self.components.lock().insert(alias.into(), cached);
                Ok(component)
            }
            Err(error) => {
                let error = SqlError::from(error).context(format_args!("component {alias}"));
                if is_gone(&error) {
                    self.components.lock().remove(alias);
                }
                Err(error)
            }
        }
    }

    /// Makes the next statement fetch a component's signatures.
    pub fn evict(&self, alias: &str) {
        self.components.lock().remove(alias);
    }

    /// Fails if the key has been revoked. The nodes check every call, so this only makes the error
    /// appear at the login.
    async fn verify(&self) -> Result<()> {
        if self.verified.lock().elapsed() < SIGNATURE_MAX_AGE {
            return Ok(());
        }
        // Every principal may send this request.
        if let Ok(Err(error)) = timeout(CATALOG_WAIT, self.client.functions().list()).await
            && error.kind() == ErrorKind::PermissionDenied
        {
            return Err(invalid_password(error));
        }
        *self.verified.lock() = Instant::now();
        Ok(())
    }
}

impl Drop for SharedClient {
    fn drop(&mut self) {
        // Without a runtime, the process is exiting.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let client = self.client.clone();
            runtime.spawn(async move { client.close().await });
        }
    }
}

fn connected(entries: &HashMap<Identity, Entry>) -> usize {
    entries.values().filter(|entry| matches!(entry.client.peek(), Some(Ok(_)))).count()
}

async fn connect(ticket: Ticket, options: Options) -> Result<Arc<SharedClient>> {
    match Client::connect_with(&ticket, options).await {
        Ok(client) => {
            let verified = Mutex::new(Instant::now());
            Ok(Arc::new(SharedClient { client, components: Mutex::default(), verified }))
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(invalid_password(error)),
        Err(error) => Err(SqlError::new(code::CANNOT_CONNECT_NOW, error.to_string())),
    }
}

/// Returns true if the alias has been removed, or the principal may no longer use it.
fn is_gone(error: &SqlError) -> bool {
    matches!(error.code, code::UNDEFINED_FUNCTION | code::INSUFFICIENT_PRIVILEGE)
}

fn invalid_password(reason: impl std::fmt::Display) -> SqlError {
    SqlError::new(code::INVALID_PASSWORD, format!("password authentication failed: {reason}"))
        .hint(PASSWORD_HINT)
}
