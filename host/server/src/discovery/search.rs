//! The rounds in which an empty node decides whether to bootstrap, to join or to wait.
//!
//! Guarantees that a node publishes a view only after it has acted on all replies of that round.
//! If every peer's view has the current key of the first node, none of them can still adopt a
//! record from a previous disk of that node. Out of scope: acting on the decision (`declared.rs`).

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::NodeId;
use aspen_net::{Address, PeerAddr, PeerId, Secret, Transport};
use futures::future::{join, join_all};
use tokio::time::sleep;

use super::deployment::{BootstrapRecord, Deployment, Layout};
use super::endpoint::{DiscoveryEndpoint, NodeState, probe};

/// The pause between two rounds. A bootstrap takes three rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// How an empty node becomes a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// It is one of the cluster's bootstrap nodes, and has this ID.
    Bootstrap(BootstrapRecord, NodeId),
    /// A cluster exists, and the node must join it.
    Cluster,
}

/// The result of one round.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Found(Found),
    /// Write a record with these nodes.
    Propose(Vec<PeerAddr>),
    Wait {
        view: Option<Vec<PeerAddr>>,
        reason: String,
    },
}

/// A name, and the reply from it.
type Reply = (Address, Result<NodeState, String>);

/// Probes the peers until the node with this `key` can become a member. Has no time limit.
///
/// The key must be durable, and the directory otherwise empty. `layout` is used only if this node
/// writes the bootstrap record. `transport` must have the deployment's administrator key.
pub async fn search(
    deployment: &Deployment,
    key: PeerId,
    layout: Layout,
    endpoint: &DiscoveryEndpoint,
    transport: &dyn Transport,
) -> Found {
    let own = PeerAddr { id: key, addr: deployment.name() };
    let peers = deployment.peers();
    endpoint.set_empty(key, peers, None);
    loop {
        let probes = deployment.ticket().nodes().iter().map(|peer| probe(transport, peer));
        let (echo, states) = join(probe(transport, &deployment.endpoint()), join_all(probes)).await;
        let replies: Vec<Reply> = peers.iter().copied().zip(states).collect();

        match decide(own, &echo, &replies) {
            Decision::Found(found) => {
                endpoint.set_empty(key, peers, None);
                return found;
            }
            Decision::Propose(nodes) => {
                let record = BootstrapRecord { cluster: random_cluster(), layout, nodes };
                return Found::Bootstrap(record, NodeId::new(1));
            }
            Decision::Wait { view, reason } => {
                endpoint.set_empty(key, peers, view);
                endpoint.set_reason(reason);
            }
        }
        sleep(ROUND_PAUSE).await;
    }
}

/// Generates a random, unique cluster id.
pub fn random_cluster() -> u128 {
    let bytes = Secret::generate().to_bytes();
    u128::from_be_bytes(std::array::from_fn(|at| bytes[at]))
}

/// Decides what the node `own` does. `echo` is the reply from its own name.
fn decide(own: PeerAddr, echo: &Result<NodeState, String>, replies: &[Reply]) -> Decision {
    let name = own.addr;
    match echo {
        Ok(NodeState::Empty { key, .. }) if *key == own.id => {}
        Ok(_) => return wait(format!("another node has the name {name}: give each node its own")),
        Err(error) => {
            return wait(format!("waiting for this node's name {name} to lead to it: {error}"));
        }
    }

    let mut has_cluster = false;
    for (_, state) in replies {
        let Ok(NodeState::Member { record, .. }) = state else { continue };
        has_cluster = true;
        // This key has never been used, or the directory would not be empty.
        if let Some(record) = record
            && let Some(at) = record.nodes.iter().position(|node| is_same_node(node, &own))
        {
            return Decision::Found(Found::Bootstrap(record.clone(), NodeId::new(at as u64 + 1)));
        }
    }
    if has_cluster {
        return Decision::Found(Found::Cluster);
    }
    decide_without_cluster(own, replies)
}

fn is_same_node(listed: &PeerAddr, own: &PeerAddr) -> bool {
    listed.id == own.id || (is_injected(Bug::ResumeByName) && listed.addr == own.addr)
}

/// Decides what the node `own` does if no peer has reported a cluster.
fn decide_without_cluster(own: PeerAddr, replies: &[Reply]) -> Decision {
    let names: Vec<Address> = replies.iter().map(|(name, _)| *name).collect();
    let mut nodes = vec![];
    let mut views = vec![];
    for (name, state) in replies {
        match state {
            Ok(NodeState::Empty { key, peers, view, .. }) if *peers == names => {
                nodes.push(PeerAddr { id: *key, addr: *name });
                views.push(view.as_ref());
            }
            Ok(NodeState::Empty { peers, .. }) => {
                return wait(format!(
                    "{name} has the peers {peers:?}, but this node has {names:?}: a new cluster \
                     needs the same --peers on every node"
                ));
            }
            Ok(_) => return wait(format!("waiting for {name}, which is starting")),
            Err(_) if is_injected(Bug::BootstrapWithoutPeers) => {}
            // The peer may have the cluster's data.
            Err(error) => {
                return wait(format!(
                    "waiting for {name}, because a new cluster needs all of --peers: check that it \
                     is running with the same secret ({error})"
                ));
            }
        }
    }

    let reason = if !nodes.contains(&own) {
        format!("waiting for the peers to form a cluster; {} is not one of them", own.addr)
    } else if nodes[0] != own {
        format!("waiting for {} to bootstrap the cluster", nodes[0].addr)
    } else if views.iter().any(|view| *view != Some(&nodes)) {
        "waiting for all peers to reach each other".into()
    } else {
        return Decision::Propose(nodes);
    };
    Decision::Wait { view: Some(nodes), reason }
}

fn wait(reason: String) -> Decision {
    Decision::Wait { view: None, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the node at name `name` whose disk has the key `key`.
    fn node(name: &str, key: u8) -> PeerAddr {
        PeerAddr { id: PeerId::from_bytes([key; 32]), addr: format!("{name}:1").parse().unwrap() }
    }

    fn first_disks() -> Vec<PeerAddr> {
        vec![node("a", 1), node("b", 2), node("c", 3)]
    }

    fn empty(own: PeerAddr, view: &[PeerAddr]) -> Reply {
        let peers = view.iter().map(|node| node.addr).collect();
        let view = Some(view.to_vec());
        (own.addr, Ok(NodeState::Empty { key: own.id, peers, view, reason: String::new() }))
    }

    fn all_empty(nodes: &[PeerAddr]) -> Vec<Reply> {
        nodes.iter().map(|own| empty(*own, nodes)).collect()
    }

    fn record() -> BootstrapRecord {
        BootstrapRecord {
            cluster: 7,
            layout: Layout { shards: 1, factor: 3 },
            nodes: first_disks(),
        }
    }

    fn member(own: PeerAddr) -> Reply {
        (own.addr, Ok(NodeState::Member { key: own.id, record: Some(record()) }))
    }

    fn decision(own: PeerAddr, replies: &[Reply]) -> Decision {
        decide(own, &empty(own, &[]).1, replies)
    }

    #[track_caller]
    fn assert_waits(decision: Decision, expected: &str) {
        let waits = matches!(&decision, Decision::Wait { reason, .. } if reason.contains(expected));
        assert!(waits, "{decision:?}");
    }

    #[test]
    fn only_the_first_listed_node_bootstraps() {
        let replies = all_empty(&first_disks());
        assert_eq!(decision(node("a", 1), &replies), Decision::Propose(first_disks()));
        assert_waits(decision(node("b", 2), &replies), "a:1 to bootstrap");
        assert_waits(decision(node("A", 4), &replies), "is not one of them");
    }

    #[test]
    fn peer_that_may_have_data_prevents_a_bootstrap() {
        for state in [Err("timed out".into()), Ok(NodeState::Starting)] {
            let mut replies = all_empty(&first_disks());
            replies[2].1 = state;
            assert_waits(decision(node("a", 1), &replies), "waiting for c:1");
        }
    }

    #[test]
    fn peer_that_may_adopt_an_earlier_record_prevents_a_bootstrap() {
        let mut replies = all_empty(&[node("a", 4), node("b", 2), node("c", 3)]);
        replies[1] = empty(node("b", 2), &first_disks());
        assert_waits(decision(node("a", 4), &replies), "to reach each other");
    }

    #[test]
    fn different_peer_lists_prevent_a_bootstrap() {
        let mut replies = all_empty(&first_disks()[..2]);
        replies[1] = empty(node("b", 2), &first_disks());
        assert_waits(decision(node("a", 1), &replies), "the same --peers");
    }

    #[test]
    fn record_is_adopted_only_with_the_key_that_it_lists() {
        let mut replies = all_empty(&first_disks());
        replies[0].1 = Err("timed out".into());
        replies[1] = member(node("b", 2));
        let adopted = Found::Bootstrap(record(), NodeId::new(3));
        assert_eq!(decision(node("c", 3), &replies), Decision::Found(adopted));
        assert_eq!(decision(node("c", 4), &replies), Decision::Found(Found::Cluster));
    }

    #[test]
    fn node_whose_name_leads_to_another_node_waits() {
        let replies = first_disks().into_iter().map(member).collect::<Vec<_>>();
        assert_waits(decide(node("c", 4), &replies[2].1, &replies), "another node has the name");
    }
}
