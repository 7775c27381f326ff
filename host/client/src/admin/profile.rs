//! Profiles: the execution settings for functions. A call's outcome depends on the profile as well
//! as on the code and its input.

use aspen_core::entry::CatalogChange;
use aspen_core::ids::{NodeId, ProfileId};
use aspen_protocol::{NodeStatus, request};

use crate::error::{Error, ErrorKind};
use crate::handles::Admin;

/// The profiles of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profiles {
    /// The profiles reported by shard leaders. There can be more than one during a switch.
    pub present: Vec<ProfileId>,
    /// The newest profile that all responding nodes support.
    pub newest: Option<ProfileId>,
    /// The profiles that each node can run.
    pub of_nodes: Vec<(NodeId, Vec<ProfileId>)>,
}

impl Profiles {
    /// Collects the profiles from the status that each node reported.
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

impl Admin<'_> {
    /// Returns the active and supported profiles of responding nodes. Fails if none responds.
    pub async fn profiles(self) -> Result<Profiles, Error> {
        let mut nodes = vec![];
        let mut failed = None;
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

    /// Switches functions to another profile. Every node must respond and support it. Nodes cannot
    /// then be downgraded to a binary without the profile. The cluster also adopts the newest
    /// protocol version that all nodes support.
    ///
    /// # Errors
    /// `FailedPrecondition` if a node does not support the profile. `OutcomeUnknown` if a shard is
    /// unavailable; the cluster completes a committed change by itself.
    pub async fn switch_profile(self, profile: ProfileId) -> Result<(), Error> {
        let switched = self.client.change_catalog(CatalogChange::SwitchProfile(profile)).await;
        switched.map_err(Error::in_reconfiguration)?;
        // Send the request to every node, because a node can raise the cluster only to a version
        // that it supports itself.
        for (_, response) in self.send_to_all_nodes(request::RaiseProtocol).await {
            if let Err(error) = response
                && error.kind() == ErrorKind::InvalidArgument
            {
                return Err(error.partial_if(true));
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
    fn newest_profile_is_one_that_all_nodes_support() {
        let newest = |nodes: &[NodeStatus]| {
            Profiles::of(&nodes.iter().collect::<Vec<_>>()).newest.map(ProfileId::get)
        };
        assert_eq!(newest(&[node(1, &[2, 3]), node(2, &[2, 3, 4])]), Some(3));
        assert_eq!(newest(&[node(1, &[2]), node(2, &[2, 3])]), Some(2));
        assert_eq!(newest(&[node(1, &[2]), node(2, &[3])]), None);
        assert_eq!(newest(&[]), None);
    }
}
