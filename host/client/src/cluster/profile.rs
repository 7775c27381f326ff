//! Profiles: the settings with which functions run. They decide outcomes, as code and input do.

use aspen_core::ids::{NodeId, ProfileId, ShardId};
use aspen_core::protocol::{ErrorReply, NodeStatus, Request, Response};

use crate::client::Client;
use crate::error::*;

/// The profiles of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profiles {
    /// The profiles of the shards, as their leaders say; several while a switch is under way.
    pub present: Vec<ProfileId>,
    /// The newest profile that every node that answers can run.
    pub newest: Option<ProfileId>,
    /// The profiles that each node can run.
    pub of_nodes: Vec<(NodeId, Vec<ProfileId>)>,
}

impl Profiles {
    /// Collects the profiles from the nodes' own status.
    pub fn of(nodes: &[&NodeStatus]) -> Self {
        let led = |node: &&NodeStatus| {
            let leads = node.shards.iter().filter(|shard| shard.leader == Some(node.node));
            leads.map(|shard| shard.profile).collect::<Vec<_>>()
        };
        let mut present: Vec<ProfileId> = nodes.iter().flat_map(led).collect();
        present.sort();
        present.dedup();
        let all = nodes.iter().flat_map(|node| node.profiles.iter().copied());
        let newest = all.filter(|one| nodes.iter().all(|node| node.profiles.contains(one))).max();
        let of_nodes = nodes.iter().map(|node| (node.node, node.profiles.clone())).collect();
        Self { present, newest, of_nodes }
    }
}

impl Client {
    /// Returns the profiles that functions run with and could run with, as far as nodes answer. Fails if none does.
    pub async fn profiles(&self) -> Result<Profiles, RequestError> {
        let (mut nodes, mut failed) = (vec![], None);
        for (_, status) in self.status().await {
            match status {
                Ok(status) => nodes.push(status),
                Err(error) => failed = Some(error),
            }
        }
        match failed.filter(|_| nodes.is_empty()) {
            Some(error) => Err(error),
            None => Ok(Profiles::of(&nodes.iter().collect::<Vec<_>>())),
        }
    }

    /// Lets functions run with another profile, shard by shard. A shard refuses if a node with a replica
    /// does not say that it can run the profile. Shards that were switched before stay switched; the same
    /// request again switches the rest. From then on no node can go back to a program that does not know
    /// the profile. The cluster also takes the newest version of the protocol, for which all nodes must answer.
    pub async fn switch_profile(&self, profile: ProfileId) -> Result<(), RequestError> {
        let switched = self.on_each_shard(|shard| async move {
            match self.ask(shard, &Request::SwitchProfile { shard, profile }).await? {
                Response::ProfileSwitched => Ok(()),
                _ => ProtocolSnafu.fail(),
            }
        });
        switched.await?;
        // A node requires only the version that it knows itself, and the newest node may lead no shard.
        let again = Request::SwitchProfile { shard: ShardId::new(0), profile };
        for (_, answer) in self.ask_every_node(&again, Some).await {
            if let Err(RequestError::Refused { refused: ErrorReply::Invalid { .. } }) = answer {
                return answer.map(|_| ());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, profiles: &[u32]) -> NodeStatus {
        let profiles = profiles.iter().copied().map(ProfileId::new).collect();
        NodeStatus { node: NodeId::new(id), profiles, ..NodeStatus::default() }
    }

    #[test]
    fn newest_profile_is_one_that_all_nodes_know() {
        let newest = |nodes: &[NodeStatus]| {
            Profiles::of(&nodes.iter().collect::<Vec<_>>()).newest.map(ProfileId::get)
        };
        assert_eq!(newest(&[node(1, &[2, 3]), node(2, &[2, 3, 4])]), Some(3));
        assert_eq!(newest(&[node(1, &[2]), node(2, &[2, 3])]), Some(2));
        assert_eq!(newest(&[node(1, &[2]), node(2, &[3])]), None);
        assert_eq!(newest(&[]), None);
    }
}
