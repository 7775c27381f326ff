//! The node's transport, with members reached by their keys.
//!
//! Promises that a request to a member goes to its present address, whatever address the caller has: the
//! memberships of Raft keep the address with which a node joined. Leaves out where that address comes from
//! (`access.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_net::{BoxFuture, NetError, PeerAddr, Purpose, Transport};
use bytes::Bytes;

use super::access::Access;

/// A transport that looks up the present address of each member.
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
