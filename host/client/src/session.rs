//! The client side of a session: assigns sequence numbers and tracks which outcomes can be
//! discarded.
//!
//! Guarantees that in-flight sequence numbers fit in the state machine's deduplication window, so
//! no outcome is lost while it is needed. A canceled request releases its number.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use aspen_core::entry::Command;
use aspen_core::ids::{ComponentRef, RequestId, SessionId};
use aspen_core::limits::SESSION_WINDOW;
use aspen_core::sync::Mutex;
use aspen_protocol::Request;
use aspen_protocol::cost::is_upkeep;
use tokio::sync::{Notify, RwLock};

/// A client's sessions on one shard.
///
/// A window cannot advance past its oldest request, so queued calls of a slow function would block
/// every other write. While the shared window is full, each function therefore uses its own,
/// and so do lease renewals.
#[derive(Default)]
pub struct Sessions {
    pub shared: LazySession,
    renewals: Arc<LazySession>,
    overflow: Mutex<BTreeMap<Function, Arc<LazySession>>>,
}

/// A session that is opened on first use, under the write lock.
pub type LazySession = RwLock<Option<Arc<Session>>>;

/// A component and an export, or `None` for the writes that call no function.
type Function = Option<(ComponentRef, String)>;

/// One session on one shard.
pub struct Session {
    id: SessionId,
    state: Mutex<State>,
    space: Notify,
}

struct State {
    /// The lowest sequence number in use, or the next one to assign if none is in use.
    first: u64,
    /// One flag per sequence number, starting at `first`. A flag is true while its number is in
    /// use.
    in_flight: VecDeque<bool>,
}

/// A sequence number in use. Dropping it signals that the outcome is no longer needed.
pub struct RequestSlot {
    pub session: Arc<Session>,
    sequence: u64,
}

impl Sessions {
    /// Returns the session for a request that finds the shared window full.
    pub fn overflow(&self, request: &Request) -> Arc<LazySession> {
        if is_upkeep(request) {
            return self.renewals.clone();
        }
        let call = match request {
            Request::Idempotent { command, .. } if let Command::Call(call) = &**command => {
                Some(call)
            }
            request => request.call(),
        };
        let function = call.map(|call| (call.component.clone(), call.function.to_string()));
        self.overflow.lock().entry(function).or_default().clone()
    }

    /// Discards a session that the shard no longer knows.
    pub async fn discard(&self, request: &Request, expired: &Arc<Session>) {
        for session in [&self.shared, &self.overflow(request)] {
            session.write().await.take_if(|current| Arc::ptr_eq(current, expired));
        }
    }
}

impl Session {
    /// Wraps a session that the state machine opened.
    pub fn new(id: SessionId) -> Arc<Self> {
        let state = State { first: 1, in_flight: VecDeque::new() };
        Arc::new(Self { id, state: Mutex::new(state), space: Notify::new() })
    }

    /// Allocates the next sequence number, waiting while too many requests are in flight.
    pub async fn slot(self: &Arc<Self>) -> RequestSlot {
        loop {
            // Subscribe before checking, so that no notification is missed.
            let space = self.space.notified();
            if let Some(slot) = self.try_slot() {
                return slot;
            }
            space.await;
        }
    }

    /// Allocates the next sequence number, unless too many requests are in flight.
    pub fn try_slot(self: &Arc<Self>) -> Option<RequestSlot> {
        let mut state = self.state.lock();
        let taken = state.in_flight.len();
        if taken >= SESSION_WINDOW {
            return None;
        }
        state.in_flight.push_back(true);
        Some(RequestSlot { session: self.clone(), sequence: state.first + taken as u64 })
    }
}

impl RequestSlot {
    /// Returns the request id to send, which also indicates the outcomes that can be discarded.
    pub fn request(&self) -> RequestId {
        let acknowledged = self.session.state.lock().first;
        RequestId { session: self.session.id, sequence: self.sequence, acknowledged }
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        let mut state = self.session.state.lock();
        let at = (self.sequence - state.first) as usize;
        state.in_flight[at] = false;
        // The window advances only past its oldest request, whose outcome may still be needed.
        while state.in_flight.pop_front_if(|is_used| !*is_used).is_some() {
            state.first += 1;
            self.session.space.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::{LeaseId, ShardId};
    use aspen_core::transaction::{Operation, Transact};

    use super::*;

    #[test]
    fn lease_renewals_do_not_share_a_full_window_with_writes() {
        let sessions = Sessions::default();
        let [renewal, write] = [Operation::KeepAlive, Operation::Revoke].map(|operation| {
            let then = vec![operation(LeaseId::new(1))];
            let command = Command::Transact(Transact { then, ..Transact::default() });
            sessions.overflow(&Request::Write { shard: ShardId::new(0), request: None, command })
        });
        assert!(!Arc::ptr_eq(&renewal, &write));
    }

    #[tokio::test]
    async fn in_flight_sequence_numbers_stay_within_the_window() {
        let session = Session::new(SessionId::new(1));
        let first = session.slot().await;
        let mut rest = vec![];
        for _ in 1..SESSION_WINDOW {
            rest.push(session.slot().await);
        }
        assert!(session.try_slot().is_none());
        rest.clear();
        assert!(session.try_slot().is_none(), "the first is still wanted");
        assert_eq!(first.request().acknowledged, 1);
        drop(first);
        let next = session.slot().await;
        assert_eq!(next.request().sequence, SESSION_WINDOW as u64 + 1);
        assert_eq!(next.request().acknowledged, SESSION_WINDOW as u64 + 1);
    }
}
