//! The node's transport, which addresses members by key.
//!
//! Guarantees that requests use a member's current address regardless of the one the caller
//! supplies, since Raft memberships keep the address a node joined with. Out of scope: address
//! tracking (`access.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_net::{BoxFuture, NetError, PeerAddr, Purpose, Transport};
use bytes::Bytes;

use super::access::Access;

/// A transport that looks up each member's current address.
pub struct MemberTransport {
    pub wire: Arc<dyn Transport>,
    pub access: Arc<Access>,
}

impl Transport for MemberTransport {
    fn local(&self) -> PeerAddr {
        self.wire.local()
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        self.wire.request(&self.access.present(to), purpose, body, deadline)
    }

    fn left(&self) -> Vec<PeerAddr> {
        self.wire.left()
    }

    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        self.wire.packets_from(&self.access.present(peer), purpose)
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        self.wire.round_trip(&self.access.present(peer), purpose)
    }
}
