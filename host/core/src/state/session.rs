//! Sessions make retried requests idempotent.
//!
//! ```text
//! sequence   1   2   3   4   5   6   7   8          window of session c1
//!            forgotten   |   kept outcomes   |
//!                      floor
//! ```
//!
//! A client opens a session through the log and numbers its requests. The state machine caches each
//! outcome until the client acknowledges it, and returns it on a retry. A session's floor is the
//! sequence number up to which outcomes have been discarded; a request at or below the floor is
//! rejected, never reapplied. The number and total size of cached outcomes are limited. The number
//! of sessions is also limited, and idle sessions expire based on entry time. An owner that exceeds
//! its share loses only its own idle sessions. Eviction depends only on the log, so all replicas
//! agree.
//!
//! Sessions are held in memory; [`Sessions::take_changes`] returns the changes to persist with the
//! batch. Out of scope: authentication, which relies on the connection's key (`aspen-net`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use byteview::ByteView;
use serde::{Deserialize, Serialize};

use crate::access::Ledger;
use crate::ids::{Caller, Owner, RequestId, SessionId, Timestamp};
use crate::limits::{
    ALARM_SESSION_BYTES, SESSION_BYTES_MAX, SESSION_IDLE_MS, SESSION_WINDOW, SESSIONS_BYTES_MAX,
    SESSIONS_MAX,
};

/// Approximate memory of a session without its outcomes, including its entries in the indexes.
const SESSION_OVERHEAD_BYTES: usize = 320;

/// The sessions of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    by_id: BTreeMap<SessionId, Session>,
    by_age: BTreeSet<(Timestamp, SessionId, Owner)>,
    held: Ledger,
    bytes: Ledger,
    /// The number of cached outcomes in all sessions.
    outcomes: usize,
    touched: BTreeSet<SessionId>,
    changes: Vec<SessionChange>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    caller: Caller,
    owner: Owner,
    used: Timestamp,
    floor: u64,
    bytes: usize,
    /// The cached outcomes, ordered by sequence number. Requests mostly arrive and are acknowledged
    /// in that order.
    outcomes: VecDeque<KeptOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeptOutcome {
    sequence: u64,
    /// The encoded outcome, or empty if it was discarded to stay within [`SESSION_BYTES_MAX`].
    encoded: ByteView,
    /// True once the outcome has been passed to storage. Most outcomes are discarded before that
    /// happens.
    is_stored: bool,
}

/// A session without its outcomes, as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionImage {
    pub session: SessionId,
    /// The client that opened the session; no other client may use it.
    pub caller: Caller,
    /// The owner whose share the session counts against.
    pub owner: Owner,
    /// The entry time of the session's most recent request.
    pub used: Timestamp,
    /// The highest sequence number whose outcome has been discarded.
    pub floor: u64,
}

/// A session change to persist. Once a session's floor is stored, outcomes with sequence numbers at
/// or below it may be dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionChange {
    /// The session was opened or used, or its floor advanced.
    Touched(SessionImage),
    /// An outcome was cached. An empty value marks a discarded outcome, and replaces any outcome
    /// stored with the same sequence number.
    Kept { session: SessionId, sequence: u64, outcome: Bytes },
    /// The session was closed; remove all its data.
    Closed(SessionId),
}

/// The status of a request within its session.
#[derive(Debug, PartialEq, Eq)]
pub enum RequestStatus {
    /// The request is new: apply it.
    New,
    /// The request was applied, with this outcome.
    Repeat(ByteView),
    /// The request is too old, and its outcome has been discarded.
    Expired,
    /// The session does not exist or belongs to another client.
    NoSession,
}

impl Sessions {
    /// Opens `session` for `caller` at entry time `now`. If this exceeds the session limit, another
    /// session is evicted.
    pub fn open(&mut self, session: SessionId, caller: Caller, owner: Owner, now: Timestamp) {
        assert!(!self.by_id.contains_key(&session), "session {session} opened twice");
        self.restore(SessionImage { session, caller, owner, used: now, floor: 0 });
        self.touched.insert(session);
        self.evict(session, |sessions| sessions.held.excess(owner, SESSIONS_MAX));
    }

    /// Closes the least recently used sessions of whichever owner `excess` reports as over the
    /// limit. Never closes `active`.
    fn evict(&mut self, active: SessionId, excess: impl Fn(&Self) -> Option<Owner>) {
        while let Some(owner) = excess(self)
            && let Some(&(_, idle, _)) =
                self.by_age.iter().find(|(_, id, of)| *of == owner && *id != active)
        {
            self.close(idle);
        }
    }

    /// Closes the least recently used sessions, other than `active`, while there are more than
    /// `count_max`, or their outcomes exceed `bytes_max`.
    pub(crate) fn shrink(&mut self, active: SessionId, count_max: usize, bytes_max: usize) {
        self.evict(active, |sessions| sessions.held.excess(Owner::ADMIN, count_max));
        while self.bytes.total() > bytes_max
            && let Some(idle) = self.oldest_large(active)
        {
            self.close(idle);
        }
    }

    /// Returns the least recently used session whose outcomes are worth discarding. One client's
    /// large outcomes must not close the sessions of all others.
    fn oldest_large(&self, active: SessionId) -> Option<SessionId> {
        let mut ids = self.by_age.iter().map(|(_, id, _)| *id);
        ids.find(|id| *id != active && self.by_id[id].bytes > ALARM_SESSION_BYTES as usize)
    }

    /// Closes all sessions of `owner`.
    pub fn release(&mut self, owner: Owner) {
        let owned = self.by_age.iter().filter(|(.., of)| *of == owner);
        for id in owned.map(|(_, id, _)| *id).collect::<Vec<_>>() {
            self.close(id);
        }
    }

    /// Returns each owner's session count and the total size of its cached outcomes.
    pub fn held(&self) -> (&Ledger, &Ledger) {
        (&self.held, &self.bytes)
    }

    /// Closes the sessions that have been idle too long at entry time `now`.
    pub fn expire(&mut self, now: Timestamp) {
        while let Some(&(used, oldest, _)) = self.by_age.first()
            && now.since(used) > SESSION_IDLE_MS
        {
            self.close(oldest);
        }
    }

    /// Looks up a request in the session of `caller`.
    pub fn status(&self, request: &RequestId, caller: &Caller) -> RequestStatus {
        let session = self.by_id.get(&request.session).filter(|s| s.caller == *caller);
        let Some(session) = session else { return RequestStatus::NoSession };
        if request.sequence <= session.floor {
            return RequestStatus::Expired;
        }
        match session.find(request.sequence) {
            Ok(at) if session.outcomes[at].encoded.is_empty() => RequestStatus::Expired,
            Ok(at) => RequestStatus::Repeat(session.outcomes[at].encoded.clone()),
            Err(_) => RequestStatus::New,
        }
    }

    /// Caches a new request's outcome and discards outcomes that the client has acknowledged or
    /// that exceed the session's limits.
    pub fn keep(&mut self, request: &RequestId, now: Timestamp, outcome: ByteView) {
        let RequestId { session: id, sequence, acknowledged } = *request;
        // The request itself may have closed its session.
        let Some(session) = self.by_id.get_mut(&id) else { return };
        debug_assert!(sequence > session.floor, "the request was checked to be new");
        let owner = session.owner;
        let bytes_before = session.bytes;
        self.outcomes -= session.outcomes.len();
        if session.used != now {
            self.by_age.remove(&(session.used, id, owner));
            self.by_age.insert((now, id, owner));
        }
        session.used = now;
        session.insert(KeptOutcome { sequence, encoded: outcome, is_stored: false });
        // Do not raise the floor past this request, even if the client acknowledges sequence
        // numbers that it has not used yet.
        session.expire_to(acknowledged.saturating_sub(1).min(sequence.saturating_sub(1)));
        while session.outcomes.len() > SESSION_WINDOW {
            session.expire_to(session.outcomes[0].sequence);
        }
        // Discard the largest outcomes without raising the floor. Raising it would reject requests
        // with lower sequence numbers that have not arrived yet.
        while session.bytes > SESSION_BYTES_MAX
            && let Some(largest) = session.largest_except(sequence)
        {
            largest.is_stored = false;
            let discarded = std::mem::take(&mut largest.encoded);
            session.bytes -= discarded.len();
        }
        self.outcomes += session.outcomes.len();
        self.bytes.add(owner, session.bytes.saturating_sub(bytes_before));
        self.bytes.remove(owner, bytes_before.saturating_sub(session.bytes));
        self.touched.insert(id);
        self.evict(id, |sessions| sessions.bytes.excess(owner, SESSIONS_BYTES_MAX));
    }

    /// Returns all sessions in id order, each with its cached outcomes by sequence number.
    pub fn all(&self) -> impl Iterator<Item = (SessionImage, BTreeMap<u64, &[u8]>)> {
        self.by_id.iter().map(|(id, session)| {
            let outcomes = session.outcomes.iter().map(|kept| (kept.sequence, &*kept.encoded));
            (session.image(*id), outcomes.collect())
        })
    }

    /// Returns the number of open sessions.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Estimates the memory of the sessions and their outcomes, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.by_id.len() * SESSION_OVERHEAD_BYTES
            + self.outcomes * size_of::<KeptOutcome>()
            + self.bytes.total()
    }

    /// Estimates the memory of the pending changes, in bytes.
    pub(crate) fn pending_bytes(&self) -> usize {
        (self.changes.len() + self.touched.len()) * size_of::<SessionChange>()
    }

    /// Takes the pending changes, in the order in which to persist them.
    pub fn take_changes(&mut self) -> Vec<SessionChange> {
        let mut changes = std::mem::take(&mut self.changes);
        for id in std::mem::take(&mut self.touched) {
            let Some(session) = self.by_id.get_mut(&id) else { continue };
            for kept in session.outcomes.iter_mut().filter(|kept| !kept.is_stored) {
                kept.is_stored = true;
                let outcome = Bytes::from_owner(kept.encoded.clone());
                changes.push(SessionChange::Kept { session: id, sequence: kept.sequence, outcome });
            }
            session.outcomes.shrink_to_fit();
            changes.push(SessionChange::Touched(session.image(id)));
        }
        changes
    }

    /// Restores a stored session. Its outcomes are restored separately afterward.
    pub fn restore(&mut self, image: SessionImage) {
        let SessionImage { session, caller, owner, used, floor } = image;
        let outcomes = VecDeque::new();
        self.by_id.insert(session, Session { caller, owner, used, floor, bytes: 0, outcomes });
        self.by_age.insert((used, session, owner));
        self.held.add(owner, 1);
    }

    /// Restores a stored outcome. Drops it if it is at or below the floor, or if its session is
    /// closed.
    pub fn restore_outcome(&mut self, session: SessionId, sequence: u64, outcome: Bytes) {
        if let Some(session) = self.by_id.get_mut(&session).filter(|s| sequence > s.floor) {
            self.bytes.remove(session.owner, session.bytes);
            self.outcomes -= session.outcomes.len();
            session.insert(KeptOutcome { sequence, encoded: outcome[..].into(), is_stored: true });
            self.outcomes += session.outcomes.len();
            self.bytes.add(session.owner, session.bytes);
        }
    }

    fn close(&mut self, id: SessionId) {
        if let Some(session) = self.by_id.remove(&id) {
            self.by_age.remove(&(session.used, id, session.owner));
            self.held.remove(session.owner, 1);
            self.bytes.remove(session.owner, session.bytes);
            self.outcomes -= session.outcomes.len();
            self.changes.push(SessionChange::Closed(id));
        }
    }
}

impl Session {
    fn image(&self, session: SessionId) -> SessionImage {
        let Session { caller, owner, used, floor, .. } = *self;
        SessionImage { session, caller, owner, used, floor }
    }

    /// Returns the position of an outcome, or the position at which to insert it.
    fn find(&self, sequence: u64) -> Result<usize, usize> {
        if self.outcomes.back().is_none_or(|last| last.sequence < sequence) {
            return Err(self.outcomes.len());
        }
        self.outcomes.binary_search_by_key(&sequence, |kept| kept.sequence)
    }

    fn insert(&mut self, kept: KeptOutcome) {
        match self.find(kept.sequence) {
            Err(at) => {
                self.bytes += kept.encoded.len();
                self.outcomes.insert(at, kept);
            }
            Ok(at) if kept.encoded.is_empty() => {
                self.bytes -= std::mem::replace(&mut self.outcomes[at], kept).encoded.len();
            }
            Ok(_) => {}
        }
    }

    /// Returns the largest outcome other than that of `sequence`, preferring the oldest on a tie.
    fn largest_except(&mut self, sequence: u64) -> Option<&mut KeptOutcome> {
        let others = self.outcomes.iter_mut().rev().filter(|kept| kept.sequence != sequence);
        others.max_by_key(|kept| kept.encoded.len()).filter(|kept| !kept.encoded.is_empty())
    }

    /// Raises the floor to `floor` and drops the outcomes up to it.
    fn expire_to(&mut self, floor: u64) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        while let Some(first) = self.outcomes.pop_front_if(|first| first.sequence <= floor) {
            self.bytes -= first.encoded.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(sequence: u64, acknowledged: u64) -> RequestId {
        RequestId { session: SessionId::new(1), sequence, acknowledged }
    }

    fn open() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.open(SessionId::new(1), Caller::LOCAL, Owner::ADMIN, Timestamp::new(0));
        sessions
    }

    #[test]
    fn retry_gets_the_first_outcome_until_acknowledged() {
        let mut sessions = open();
        assert_eq!(sessions.status(&request(1, 0), &Caller::LOCAL), RequestStatus::New);
        sessions.keep(&request(1, 0), Timestamp::new(1), ByteView::new(b"one"));
        assert_eq!(
            sessions.status(&request(1, 0), &Caller::LOCAL),
            RequestStatus::Repeat(ByteView::new(b"one"))
        );
        sessions.keep(&request(2, 2), Timestamp::new(2), ByteView::new(b"two"));
        assert_eq!(sessions.status(&request(1, 0), &Caller::LOCAL), RequestStatus::Expired);
        assert_eq!(
            sessions.status(&request(2, 0), &Caller::LOCAL),
            RequestStatus::Repeat(ByteView::new(b"two"))
        );
    }

    #[test]
    fn large_outcomes_do_not_displace_small_or_pending_requests() {
        let mut sessions = open();
        sessions.keep(&request(2, 0), Timestamp::new(1), ByteView::new(b"small"));
        for sequence in 3..10 {
            sessions.keep(&request(sequence, 0), Timestamp::new(1), vec![0; 1 << 20].into());
        }
        let status = |sequence| sessions.status(&request(sequence, 0), &Caller::LOCAL);
        assert_eq!(status(1), RequestStatus::New);
        assert_eq!(status(2), RequestStatus::Repeat(ByteView::new(b"small")));
        assert_eq!(status(3), RequestStatus::Expired);
        assert!(sessions.bytes.total() <= SESSION_BYTES_MAX);
    }

    #[test]
    fn window_is_bounded_and_never_applies_twice() {
        let mut sessions = open();
        for sequence in 1..=SESSION_WINDOW as u64 + 1 {
            sessions.keep(&request(sequence, 0), Timestamp::new(1), ByteView::new(b"x"));
        }
        assert_eq!(sessions.status(&request(1, 0), &Caller::LOCAL), RequestStatus::Expired);
        assert!(matches!(
            sessions.status(&request(2, 0), &Caller::LOCAL),
            RequestStatus::Repeat(_)
        ));
        sessions.keep(&request(9_999, 0), Timestamp::new(1), vec![0; SESSION_BYTES_MAX].into());
        assert_eq!(sessions.status(&request(1_000, 0), &Caller::LOCAL), RequestStatus::Expired);
        assert!(matches!(
            sessions.status(&request(9_999, 0), &Caller::LOCAL),
            RequestStatus::Repeat(_)
        ));
    }

    #[test]
    fn acknowledging_unused_numbers_discards_only_earlier_outcomes() {
        let mut sessions = open();
        sessions.keep(&request(5, u64::MAX), Timestamp::new(1), ByteView::new(b"five"));
        assert!(matches!(
            sessions.status(&request(5, 0), &Caller::LOCAL),
            RequestStatus::Repeat(_)
        ));
        assert_eq!(sessions.status(&request(6, 0), &Caller::LOCAL), RequestStatus::New);
    }

    #[test]
    fn memory_is_counted_until_outcomes_are_acknowledged_or_the_session_closes() {
        let mut sessions = open();
        let one = 100 + size_of::<KeptOutcome>();
        for (sequence, acknowledged, kept) in [(1, 0, 1), (2, 0, 2), (3, 3, 1)] {
            sessions.keep(&request(sequence, acknowledged), Timestamp::new(1), vec![0; 100].into());
            assert_eq!(sessions.memory_bytes(), SESSION_OVERHEAD_BYTES + kept * one);
        }
        sessions.release(Owner::ADMIN);
        assert_eq!(sessions.memory_bytes(), 0);
    }

    #[test]
    fn session_is_private_to_its_owner() {
        let sessions = open();
        assert_eq!(
            sessions.status(&request(1, 0), &Caller::new([1; 32])),
            RequestStatus::NoSession
        );
    }

    #[test]
    fn idle_sessions_expire_by_entry_time() {
        let mut sessions = open();
        sessions.expire(Timestamp::new(SESSION_IDLE_MS));
        assert_eq!(sessions.len(), 1);
        sessions.expire(Timestamp::new(SESSION_IDLE_MS + 1));
        assert_eq!(sessions.status(&request(1, 0), &Caller::LOCAL), RequestStatus::NoSession);
    }

    #[test]
    fn longest_idle_session_is_evicted() {
        let mut sessions = Sessions::default();
        for id in 1..=SESSIONS_MAX as u64 + 1 {
            sessions.open(SessionId::new(id), Caller::LOCAL, Owner::ADMIN, Timestamp::new(id));
        }
        assert_eq!(sessions.len(), SESSIONS_MAX);
        assert_eq!(sessions.status(&request(1, 0), &Caller::LOCAL), RequestStatus::NoSession);
    }

    #[test]
    fn stored_changes_restore_the_same_sessions() {
        let mut sessions = open();
        for sequence in 1..50 {
            let acknowledged = sequence / 2;
            let outcome = vec![sequence as u8; 3].into();
            sessions.keep(&request(sequence, acknowledged), Timestamp::new(sequence), outcome);
        }
        let changes = sessions.take_changes();
        let mut restored = Sessions::default();
        for change in &changes {
            if let SessionChange::Touched(image) = change {
                restored.restore(*image);
            }
        }
        for change in changes {
            if let SessionChange::Kept { session, sequence, outcome } = change {
                restored.restore_outcome(session, sequence, outcome);
            }
        }
        assert_eq!(restored, sessions);
    }
}
