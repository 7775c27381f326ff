//! The state that all simulated sockets share.
//!
//! A run uses one of two networks. By default, each message is a madsim datagram, which may be
//! lost, reordered or duplicated; this is harsher than QUIC, and tests safety. A wide-area run uses
//! connections (`connection.rs`) over links with a bandwidth (`links.rs`); this is close to QUIC,
//! and tests timing. Faults apply to both.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aspen_net::{PeerAddr, PeerId};
use bytes::Bytes;
use madsim::runtime::{Handle, NodeHandle};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;

use super::invariants::elections::Elections;
use super::links::Links;
use super::plan::Plan;
use super::proposals::Proposals;

/// The current network conditions. Clones share the same state.
#[derive(Clone)]
pub struct Network {
    /// Runs the tasks that move bytes, which no fault may stop.
    pub machine: NodeHandle,
    pub elections: Arc<Elections>,
    pub proposals: Arc<Proposals>,
    duplicates: f64,
    links: Arc<Mutex<Links>>,
    listeners: Arc<Mutex<BTreeMap<SocketAddr, Listener>>>,
}

/// Passes requests to a node, each with a function that sends the reply. Closed if the node dies.
pub type Listener = UnboundedSender<(WireRequest, Box<dyn FnOnce(WireReply) + Send>)>;

/// A request on the wire.
#[derive(Clone, Serialize, Deserialize)]
pub struct WireRequest {
    pub from: PeerAddr,
    pub to: PeerId,
    pub purpose: u8,
    pub body: Bytes,
    /// Dropped when the request has been handled or lost. madsim passes messages without encoding.
    #[serde(skip)]
    pub in_flight: std::sync::Arc<()>,
}

/// A reply on the wire.
#[derive(Serialize, Deserialize)]
pub enum WireReply {
    Responded(Bytes),
    Refused(String),
    /// The connection closed before the response.
    Dismissed,
    /// The request was addressed to a different peer key.
    OtherPeer,
}

impl Network {
    /// Creates the network that `plan` describes.
    pub fn new(plan: &Plan) -> Network {
        let mut links = Links::default();
        (links.wide_area, links.loss) = (plan.wide_area, plan.loss);
        Network {
            machine: Handle::current()
                .create_node()
                .name("network")
                .ip([10, 0, 2, 1].into())
                .build(),
            elections: Arc::default(),
            proposals: Arc::default(),
            duplicates: plan.duplicates,
            links: Arc::new(Mutex::new(links)),
            listeners: Arc::default(),
        }
    }

    /// Randomly decides whether to duplicate the next datagram.
    pub fn duplicates(&self) -> bool {
        self.duplicates > 0.0 && rand::random_bool(self.duplicates)
    }

    /// Locks the links. Do not await while holding the lock.
    pub fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the sockets that accept connections.
    pub fn listeners(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Listener>> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
