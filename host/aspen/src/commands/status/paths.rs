//! The part of `aspen status` that shows forwarded and relayed traffic.
//!
//! Guarantees no text output if the cluster has no relay and the client reaches every node itself.

use aspen_client::{Client, NodeId, NodeStatus, PeerAddr};
use aspen_server::health::Observation;
use serde_json::{Value as Json, json};

use crate::failure::Failure;
use crate::print::{Table, print_line};

/// Prints the paths between the nodes, and the nodes that this client reaches through a peer.
pub fn print(client: &Client, observation: &Observation) -> Result<(), Failure> {
    let list = |nodes: &[NodeId]| match nodes {
        [] => "-".to_string(),
        nodes => nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" "),
    };
    let mut table = Table::new("node, direct, relayed");
    let mut notes = String::new();
    let mut has_relay = client.relay().is_some();
    for (address, NodeStatus { node, paths, .. }) in nodes(observation) {
        has_relay |= !paths.relayed.is_empty();
        table.row(&[node, &list(&paths.direct), &list(&paths.relayed)]);
        if let Some(via) = forwarder(client, observation, address) {
            notes += &format!("\nthis client reaches {node} ({}) only through {via}", address.addr);
        }
    }
    if has_relay {
        print_line(&format!("\n{table}"))?;
    }
    if notes.is_empty() { Ok(()) } else { print_line(&notes) }
}

/// Adds the paths of its node to the JSON object of a replica.
pub fn add_to_json(client: &Client, observation: &Observation, replica: &mut Json) {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
    let node = nodes(observation).find(|(_, status)| replica["node"] == status.node.get());
    if let Some((address, NodeStatus { paths, .. })) = node {
        replica["paths"] = json!({
            "direct": numbers(&paths.direct), "relayed": numbers(&paths.relayed),
            "forwarder": forwarder(client, observation, address).map(|via| via.get()),
        });
    }
}

fn nodes(observation: &Observation) -> impl Iterator<Item = (&PeerAddr, &NodeStatus)> {
    observation.responses.iter().filter_map(|(at, status)| Some((at, status.as_ref().ok()?)))
}

fn forwarder(client: &Client, observation: &Observation, node: &PeerAddr) -> Option<NodeId> {
    let via = client.forwarder(node).filter(|via| via.id != node.id)?;
    nodes(observation).find(|(at, _)| at.id == via.id).map(|(_, status)| status.node)
}
