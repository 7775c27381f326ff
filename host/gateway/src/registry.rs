//! [`Registry`]: the open connections, for their limits and for cancel requests.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use aspen_core::sync::Mutex;
use tokio::sync::Notify;

use crate::error::{Result, SqlError, code};
use crate::limits::HANDSHAKES_MAX;

pub struct Registry {
    sessions_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of the last connection.
    accepted: u64,
    /// The connections that have not logged in, by number.
    handshakes: BTreeMap<u64, Arc<Notify>>,
    /// The secret and the signal of each session, by its process ID.
    sessions: HashMap<i32, (i32, Arc<Notify>)>,
}

/// The entry of a connection that has not logged in. Dropping it removes it.
pub struct Handshake {
    registry: Arc<Registry>,
    number: u64,
    evicted: Arc<Notify>,
}

/// The entry of a session. Dropping it removes it.
pub struct Backend {
    registry: Arc<Registry>,
    /// What the protocol calls the process ID.
    pub id: i32,
    /// The key that a cancel request must have.
    pub secret: i32,
    /// Wakes only a statement that is already waiting, so a late request cancels nothing.
    pub canceled: Arc<Notify>,
}

impl Registry {
    pub fn new(sessions_max: usize) -> Arc<Registry> {
        Arc::new(Registry { sessions_max, state: Mutex::default() })
    }

    /// Adds a new connection. At the limit, it takes the place of the oldest.
    pub fn handshake(self: &Arc<Self>) -> Handshake {
        let mut state = self.state.lock();
        if state.handshakes.len() == HANDSHAKES_MAX
            && let Some((_, oldest)) = state.handshakes.pop_first()
        {
            oldest.notify_one();
        }
        state.accepted += 1;
        let number = state.accepted;
        let evicted = Arc::new(Notify::new());
        state.handshakes.insert(number, evicted.clone());
        Handshake { registry: self.clone(), number, evicted }
    }

    pub fn backend(self: &Arc<Self>) -> Result<Backend> {
        let mut state = self.state.lock();
        if state.sessions.len() >= self.sessions_max {
            let message = format!("too many connections; the limit is {}", self.sessions_max);
            return Err(SqlError::new(code::TOO_MANY_CONNECTIONS, message)
                .hint("Use a connection pool, or raise --max-connections."));
        }
        let mut id = 0;
        while id == 0 || state.sessions.contains_key(&id) {
            id = rand::random_range(1..=i32::MAX);
        }
        let secret = rand::random();
        let canceled = Arc::new(Notify::new());
        state.sessions.insert(id, (secret, canceled.clone()));
        Ok(Backend { registry: self.clone(), id, secret, canceled })
    }

    pub fn cancel(&self, id: i32, secret: i32) {
        if let Some((expected, canceled)) = self.state.lock().sessions.get(&id)
            && *expected == secret
        {
            canceled.notify_waiters();
        }
    }
}

impl Handshake {
    /// Completes when a newer connection has taken this one's place.
    pub async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.registry.state.lock().handshakes.remove(&self.number);
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.registry.state.lock().sessions.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn newest_handshake_evicts_only_the_oldest() {
        let registry = Registry::new(1);
        let all = Vec::from_iter((0..=HANDSHAKES_MAX).map(|_| registry.handshake()));
        let is_evicted = |handshake: &Handshake| handshake.evicted().now_or_never().is_some();
        assert!(is_evicted(&all[0]));
        assert!(!all[1..].iter().any(is_evicted));
    }

    #[test]
    fn cancel_needs_the_secret_and_a_waiting_statement() {
        let registry = Registry::new(1);
        let backend = registry.backend().unwrap();
        registry.cancel(backend.id, backend.secret);
        let mut waiting = Box::pin(backend.canceled.notified());
        registry.cancel(backend.id, !backend.secret);
        assert_eq!((&mut waiting).now_or_never(), None);
        registry.cancel(backend.id, backend.secret);
        assert_eq!(waiting.now_or_never(), Some(()));
    }
}
