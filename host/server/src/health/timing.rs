//! The checks of the network between the nodes, and a summary of its round-trip times.
//!
//! ```text
//! round trips: 2 ms (n1 to n2) to 200 ms (n2 to n3); election timeout: 3000 ms
//! ```
//!
//! Out of scope: measuring them (`aspen-node`).

use aspen_core::ids::NodeId;
use aspen_protocol::{NodeStatus, TimingStatus};

/// Describes the shortest and longest round trips and the election timeout, if any node has a peer.
pub fn round_trip_summary(nodes: &[&NodeStatus]) -> Option<String> {
    let all = || nodes.iter().copied().flat_map(links);
    let [shortest, longest] =
        [all().min()?, all().max()?].map(|(ms, from, to)| format!("{ms} ms ({from} to {to})"));
    let election_ms = nodes.iter().map(|node| node.timing.election_ms).max()?;
    Some(format!("round trips: {shortest} to {longest}; election timeout: {election_ms} ms"))
}

/// Returns advice if a node's timeouts are too short for its measured round trips.
pub fn advice(node: &NodeStatus) -> Option<String> {
    let (ms, from, to) = links(node).max()?;
    let TimingStatus { heartbeat_ms, is_fixed, .. } = *node.timing;
    let remedy = if is_fixed {
        format!("restart {from} without --round-trip")
    } else {
        "check the network and the load on both nodes".into()
    };
    (ms > heartbeat_ms * 3 / 4).then(|| {
        format!(
            "a round trip from {from} to {to} takes {ms} ms, and heartbeats time out after \
             {heartbeat_ms} ms: {remedy}"
        )
    })
}

/// Returns a problem for each pair of running nodes that cannot reach each other.
pub fn disconnected(nodes: &[&NodeStatus]) -> Vec<String> {
    let reaches = |from: &NodeStatus, to: &NodeStatus| {
        let connected = from.paths.direct.iter().chain(&from.paths.relayed);
        connected.chain(from.timing.peers.iter().map(|(peer, _)| peer)).any(|id| *id == to.node)
    };
    let pairs = nodes.iter().flat_map(|a| nodes.iter().map(move |b| (*a, *b)));
    let broken = pairs.filter(|(a, b)| a.node < b.node && !reaches(a, b) && !reaches(b, a));
    let line = |(a, b): (&NodeStatus, &NodeStatus)| {
        format!(
            "{} and {} cannot reach each other, so some requests may fail, and losing another node \
             may lose a quorum: check firewalls, or use --relay if both are behind NAT",
            a.node, b.node
        )
    };
    broken.map(line).collect()
}

fn links(node: &NodeStatus) -> impl Iterator<Item = (u64, NodeId, NodeId)> {
    node.timing.peers.iter().map(|(peer, ms)| (*ms, node.node, *peer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_reported_with_advice_if_timeouts_are_too_short() {
        let mut node = NodeStatus { node: NodeId::new(1), ..NodeStatus::default() };
        assert_eq!((round_trip_summary(&[&node]), advice(&node)), (None, None));
        node.timing.peers = vec![(NodeId::new(2), 200), (NodeId::new(3), 2)];
        (node.timing.heartbeat_ms, node.timing.election_ms) = (450, 3000);
        let line = "round trips: 2 ms (n1 to n3) to 200 ms (n1 to n2); election timeout: 3000 ms";
        assert_eq!((round_trip_summary(&[&node]), advice(&node)), (Some(line.into()), None));
        (node.timing.heartbeat_ms, node.timing.is_fixed) = (150, true);
        assert!(advice(&node).unwrap().ends_with("150 ms: restart n1 without --round-trip"));
    }

    #[test]
    fn nodes_that_cannot_reach_each_other_are_named() {
        let [mut a, b, mut c] =
            [1, 2, 3].map(|id| NodeStatus { node: NodeId::new(id), ..NodeStatus::default() });
        (a.timing.peers, c.paths.relayed) = (vec![(b.node, 2)], vec![a.node]);
        let lines = disconnected(&[&a, &b, &c]);
        assert!(matches!(&lines[..], [line] if line.starts_with("n2 and n3 cannot")), "{lines:?}");
    }
}
