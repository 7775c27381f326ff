//! Dials that got no answer from a peer whose own connection to this process lives.
//!
//! iroh 1.4.1 sends every dial of a peer to the path that it selected for that peer, whatever address is dialled. It selects
//! when a connection opens, not when one ends. So a peer that is killed and connects from a new address within the idle time
//! is dialled at its old address: for some seconds, or for a minute and more (`findings/iroh-dials-the-old-address.sh`). The
//! remedy: the new connection ends, the peer connects again, and iroh selects anew.

use tokio_real::sync::broadcast;
use tokio_real::time::Instant;

use crate::limits::NODE_CONNECTIONS_MAX;
use crate::peer::PeerId;

/// The news of such dials: the peer, and the begin of the dial.
#[derive(Clone, Debug)]
pub(super) struct SilentDials(broadcast::Sender<(PeerId, Instant)>);

impl Default for SilentDials {
    fn default() -> Self {
        Self(broadcast::Sender::new(NODE_CONNECTIONS_MAX))
    }
}

impl SilentDials {
    /// Tells that a dial got no answer.
    pub fn note(&self, peer: PeerId, begun: Instant) {
        // Fails if no node is connected.
        let _ = self.0.send((peer, begun));
    }

    /// Waits until a dial of `peer` that begins from now on gets no answer.
    pub async fn next_of(&self, peer: PeerId) {
        let (mut dials, now) = (self.0.subscribe(), Instant::now());
        // The only error is for news that were missed: the next dial tells again.
        while !dials.recv().await.is_ok_and(|(to, begun)| to == peer && begun >= now) {}
    }
}
