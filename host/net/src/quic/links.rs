//! The links of a process, one per peer, address and purpose.
//!
//! Guarantees one connection attempt per link: the first request starts it, and concurrent requests
//! share its outcome. An entry is removed when its link closes, so the next request redials and
//! never sees a stale failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, Mutex},
};

use tokio_real::{sync::watch, time::Instant};

use super::{link::Link, lock::lock, silent_dials::SilentDials};
use crate::error::NetError;
use crate::peer::PeerAddr;
use crate::transport::Purpose;

type Outcome = Option<Result<Arc<Link>, NetError>>;
type Key = (PeerAddr, Purpose);

/// All links, whether connecting or established.
#[derive(Debug, Default)]
pub(super) struct Links {
    entries: Mutex<BTreeMap<Key, watch::Receiver<Outcome>>>,
    /// Peers that closed a link gracefully and have not been reported yet.
    left: Mutex<BTreeSet<PeerAddr>>,
    pub silent_dials: SilentDials,
}

/// A request's handle to a connecting or established link.
#[derive(Debug)]
pub(super) struct LinkWaiter(watch::Receiver<Outcome>);

/// The link task's handle to a connecting or established link. The entry is freed when the task
/// exits.
#[derive(Debug)]
pub(super) struct LinkEntry {
    links: Arc<Links>,
    key: Key,
    outcome: watch::Sender<Outcome>,
}

impl Links {
    /// Finds a usable entry, or creates one and calls `begin` to start its task.
    pub fn find_or_begin(
        self: &Arc<Self>,
        to: PeerAddr,
        purpose: Purpose,
        begin: impl FnOnce(LinkEntry) -> Result<(), NetError>,
    ) -> Result<LinkWaiter, NetError> {
        let key = (to, purpose);
        let mut links = lock(&self.entries);
        if let Some(entry) = links.get(&key)
            && is_usable(&entry.borrow())
        {
            return Ok(LinkWaiter(entry.clone()));
        }
        let (outcome, entry) = watch::channel(None);
        links.insert(key, entry.clone());
        drop(links);
        begin(LinkEntry { links: self.clone(), key, outcome })?;
        Ok(LinkWaiter(entry))
    }

    /// Returns the live link to a peer, if there is one.
    pub fn live(&self, to: PeerAddr, purpose: Purpose) -> Option<Arc<Link>> {
        let entry = lock(&self.entries).get(&(to, purpose)).cloned()?;
        let outcome = entry.borrow();
        outcome.as_ref()?.as_ref().ok().cloned()
    }

    /// Returns the peers that have closed a link gracefully since the last call.
    pub fn take_departed(&self) -> Vec<PeerAddr> {
        mem::take(&mut *lock(&self.left)).into_iter().collect()
    }
}

fn is_usable(outcome: &Outcome) -> bool {
    match outcome {
        None => true,
        Some(Ok(link)) => !link.has_ended(),
        Some(Err(_)) => false,
    }
}

impl LinkWaiter {
    /// Waits for the connection attempt to finish. Returns `Closed` if its task was stopped first.
    pub async fn wait(mut self) -> Result<Arc<Link>, NetError> {
        let outcome = self.0.wait_for(Option::is_some).await;
        outcome.ok().and_then(|outcome| outcome.clone()).unwrap_or(Err(NetError::Closed))
    }
}

impl LinkEntry {
    /// Reports the outcome to all waiting requests.
    pub fn report(&self, outcome: Result<Arc<Link>, NetError>) {
        self.outcome.send_replace(Some(outcome));
    }

    /// Records that the dial started at `begun` received no response.
    pub fn record_unanswered_dial(&self, begun: Instant) {
        self.links.silent_dials.record(self.key.0.id, begun);
    }

    /// Records that the peer closed the link gracefully.
    pub fn record_departure(&self) {
        lock(&self.links.left).insert(self.key.0);
    }
}

impl Drop for LinkEntry {
    fn drop(&mut self) {
        let mut links = lock(&self.links.entries);
        // A newer link may already have replaced this entry.
        let is_ours = |entry: &watch::Receiver<_>| entry.same_channel(&self.outcome.subscribe());
        if links.get(&self.key).is_some_and(is_ours) {
            links.remove(&self.key);
        }
    }
}
