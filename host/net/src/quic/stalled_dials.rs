//! Tracks unanswered dials to a peer that has a live inbound connection to this process.
//!
//! iroh 1.4.1 sends every dial over the path it selected for that peer, regardless of the address
//! dialed. It selects a path when a connection opens, but not when one closes. If a peer is killed
//! and reconnects from a new address within the idle timeout, it is still dialed at its old
//! address, for anywhere from a few seconds to over a minute
//! (`findings/iroh-dials-the-old-address.sh`). The workaround is to close the new connection, so
//! that the peer reconnects and iroh selects a path again.

use tokio_real::sync::broadcast;
use tokio_real::time::Instant;

use crate::limits::NODE_CONNECTIONS_MAX;
use crate::peer::PeerId;

/// Broadcasts the peer and start time of each unanswered dial.
#[derive(Clone, Debug)]
pub(super) struct StalledDials(broadcast::Sender<(PeerId, Instant)>);

impl Default for StalledDials {
    fn default() -> Self {
        Self(broadcast::Sender::new(NODE_CONNECTIONS_MAX))
    }
}

impl StalledDials {
    /// Reports that a dial received no response.
    pub fn record(&self, peer: PeerId, started: Instant) {
        // Sending fails if no node is connected, in which case there is nothing to notify.
        let _ = self.0.send((peer, started));
    }

    /// Waits for a dial to `peer` to go unanswered. Dials that started before this call are
    /// ignored.
    pub async fn wait_for(&self, peer: PeerId) {
        let mut dials = self.0.subscribe();
        let now = Instant::now();
        // The only possible error is a missed notification, which is harmless because the next
        // unanswered dial sends another.
        while !dials.recv().await.is_ok_and(|(to, started)| to == peer && started >= now) {}
    }
}
