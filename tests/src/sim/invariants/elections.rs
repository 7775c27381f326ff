//! No replica campaigns unless there is a fault or its leader asked it to.
//!
//! Distance, packet loss and a saturated link are not faults. The check reads vote requests on the
//! wire, so it also detects an election that the old leader wins.

use std::sync::atomic::{AtomicBool, Ordering};

use aspen_net::{PeerAddr, Purpose};
use bytes::Bytes;

/// Checks the requests of all nodes. Elections are allowed at first.
#[derive(Default)]
pub struct Elections {
    are_forbidden: AtomicBool,
}

impl Elections {
    /// Starts or ends a period without faults.
    pub fn forbid(&self, are_forbidden: bool) {
        self.are_forbidden.store(are_forbidden, Ordering::Relaxed);
    }

    /// Panics if the request starts a forbidden election.
    pub fn check(&self, from: &PeerAddr, purpose: Purpose, body: &Bytes) {
        if self.are_forbidden.load(Ordering::Relaxed)
            && purpose == Purpose::Raft
            && let Some(shard) = aspen_node::contested_shard(body)
        {
            panic!("elections: {} campaigns for {shard} without a fault", from.addr);
        }
    }
}
