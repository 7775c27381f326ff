//! The links of a process, one per peer, address and purpose.
//!
//! Guarantees one connection attempt per link: the first request starts it, and concurrent requests
//! share its outcome. An entry is removed when its link closes, so the next request redials and
//! never sees a stale failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use aspen_core::sync::Mutex;
use iroh::endpoint::QuicTransportConfig;
use tokio_real::sync::watch;
use tokio_real::time::{Instant, timeout};

use super::endpoint::Endpoints;
use super::traversal::Traversal;
use super::{close::ConnectionEnd, dial, link::Link, stalled_dials::StalledDials};
use crate::error::NetError;
use crate::limits::{DIAL_TIMEOUT, IDLE_TIMEOUT};
use crate::peer::{PeerAddr, PeerId};
use crate::transport::{NetworkPath, Purpose};

type Dialed = Result<Arc<Link>, NetError>;
/// `None` while the link is connecting.
type Outcome = Option<Dialed>;
type Key = (PeerAddr, Purpose);

/// All links, whether connecting or established.
#[derive(Debug, Default)]
pub(super) struct Links {
    entries: Mutex<BTreeMap<Key, watch::Receiver<Outcome>>>,
    /// Peers that closed a link gracefully and have not been reported yet.
    left: Mutex<BTreeSet<PeerAddr>>,
    pub stalled_dials: StalledDials,
}

/// The link task's handle to a connecting or established link. The entry is freed when the task
/// exits.
#[derive(Debug)]
pub(super) struct LinkEntry {
    links: Arc<Links>,
    key: Key,
    outcome: watch::Sender<Outcome>,
}

impl Links {
    /// Waits for a link. If none exists, passes a new entry to `dial`, which must run it in a task.
    /// Returns `Closed` if the entry is dropped before it connects.
    pub async fn get(self: &Arc<Self>, key: Key, dial: impl FnOnce(LinkEntry)) -> Dialed {
        let mut entry = {
            let mut entries = self.entries.lock();
            let usable = entries.get(&key).filter(|entry| is_usable(&entry.borrow())).cloned();
            usable.unwrap_or_else(|| {
                let (outcome, entry) = watch::channel(None);
                entries.insert(key, entry.clone());
                drop(entries);
                dial(LinkEntry { links: self.clone(), key, outcome });
                entry
            })
        };
        let outcome = entry.wait_for(Option::is_some).await;
        outcome.ok().and_then(|outcome| outcome.clone()).unwrap_or(Err(NetError::Closed))
    }

    /// Returns the live link to a peer, if there is one.
    pub fn live(&self, to: PeerAddr, purpose: Purpose) -> Option<Arc<Link>> {
        let entries = self.entries.lock();
        let outcome = entries.get(&(to, purpose))?.borrow();
        outcome.as_ref()?.as_ref().ok().cloned()
    }

    /// Like [`Self::live`], but ignores a link that has just closed.
    pub fn usable(&self, to: PeerAddr, purpose: Purpose) -> Option<Arc<Link>> {
        self.live(to, purpose).filter(|link| !link.has_ended())
    }

    /// Returns all live links.
    pub fn established(&self) -> Vec<Arc<Link>> {
        self.entries.lock().values().filter_map(|entry| entry.borrow().clone()?.ok()).collect()
    }

    /// Returns the path of the live links to a peer. It is `Relayed` if any of them is relayed.
    pub fn path(&self, peer: PeerId) -> Option<NetworkPath> {
        let keys: Vec<Key> =
            self.entries.lock().keys().filter(|(to, _)| to.id == peer).copied().collect();
        keys.into_iter().filter_map(|(to, purpose)| self.live(to, purpose)?.path()).max()
    }

    /// Returns the peers that have closed a link gracefully since the last call.
    pub fn take_departed(&self) -> Vec<PeerAddr> {
        mem::take(&mut *self.left.lock()).into_iter().collect()
    }
}

fn is_usable(outcome: &Outcome) -> bool {
    match outcome {
        None => true,
        Some(Ok(link)) => !link.has_ended(),
        Some(Err(_)) => false,
    }
}

impl LinkEntry {
    /// Dials, notifies the waiting requests, and transfers data until the link closes.
    pub async fn run(
        self,
        endpoints: Arc<Endpoints>,
        traversal: Arc<Traversal>,
        config: QuicTransportConfig,
    ) {
        let ((to, purpose), started) = (self.key, Instant::now());
        let opened =
            timeout(DIAL_TIMEOUT, dial::open(&endpoints, &traversal, config, to, purpose)).await;
        // A link must not keep the socket alive, because `close` waits for this task and then
        // releases the socket.
        drop(endpoints);
        match opened.unwrap_or(Err(dial::unreachable(to, Arc::new(ConnectionEnd::Timeout)))) {
            Ok((connection, send, frames)) => {
                let link = Arc::new(Link::new(to, connection));
                self.outcome.send_replace(Some(Ok(link.clone())));
                link.run(send, frames).await;
                if link.was_closed_by_peer() {
                    self.links.left.lock().insert(to);
                }
            }
            Err(error) => {
                if started.elapsed() >= IDLE_TIMEOUT {
                    self.links.stalled_dials.record(to.id, started);
                }
                self.outcome.send_replace(Some(Err(error)));
            }
        }
    }
}

impl Drop for LinkEntry {
    fn drop(&mut self) {
        let mut links = self.links.entries.lock();
        // A newer link may already have replaced this entry.
        let is_ours = |entry: &watch::Receiver<_>| entry.same_channel(&self.outcome.subscribe());
        if links.get(&self.key).is_some_and(is_ours) {
            links.remove(&self.key);
        }
    }
}
