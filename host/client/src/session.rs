//! The client side of a session: assigns sequence numbers and tracks which outcomes can be
//! discarded.
//!
//! Guarantees that in-flight sequence numbers fit in the state machine's deduplication window, so
//! no outcome is lost while it is needed. A canceled request releases its number.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use aspen_core::ids::{RequestId, SessionId};
use aspen_core::limits::SESSION_WINDOW;
use tokio::sync::Notify;

/// One session on one shard.
pub struct Session {
    id: SessionId,
    state: Mutex<State>,
    space: Notify,
}

struct State {
    next: u64,
    in_flight: BTreeSet<u64>,
}

/// A sequence number in use. Dropping it signals that the outcome is no longer needed.
pub struct RequestSlot {
    session: Arc<Session>,
    sequence: u64,
}

impl Session {
    /// Wraps a session that the state machine opened.
    pub fn new(id: SessionId) -> Arc<Self> {
        let state = State { next: 1, in_flight: BTreeSet::new() };
        Arc::new(Self { id, state: Mutex::new(state), space: Notify::new() })
    }

    /// Takes the next number; waits while too many are in flight.
    pub async fn slot(self: &Arc<Self>) -> RequestSlot {
        loop {
            let space = self.space.notified();
            if let Some(sequence) = self.try_take() {
                return RequestSlot { session: self.clone(), sequence };
            }
            space.await;
        }
    }

    fn try_take(&self) -> Option<u64> {
        let mut state = self.lock();
        let first = state.in_flight.first().copied().unwrap_or(state.next);
        if state.next - first >= SESSION_WINDOW as u64 {
            return None;
        }
        let sequence = state.next;
        state.next += 1;
        state.in_flight.insert(sequence);
        Some(sequence)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock is not poisoned")
    }
}

impl RequestSlot {
    /// Returns the request id to send, which also indicates the outcomes that can be discarded.
    pub fn request(&self) -> RequestId {
        let state = self.session.lock();
        let acknowledged = state.in_flight.first().copied().unwrap_or(state.next);
        RequestId { session: self.session.id, sequence: self.sequence, acknowledged }
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        self.session.lock().in_flight.remove(&self.sequence);
        self.session.space.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn in_flight_sequence_numbers_stay_within_the_window() {
        let session = Session::new(SessionId::new(1));
        let first = session.slot().await;
        let mut rest = vec![];
        for _ in 1..SESSION_WINDOW {
            rest.push(session.slot().await);
        }
        assert!(session.try_take().is_none());
        rest.clear();
        assert!(session.try_take().is_none(), "the first is still wanted");
        assert_eq!(first.request().acknowledged, 1);
        drop(first);
        let next = session.slot().await;
        assert_eq!(next.request().sequence, SESSION_WINDOW as u64 + 1);
        assert_eq!(next.request().acknowledged, SESSION_WINDOW as u64 + 1);
    }
}
