//! [`Alias`]: a name that points to a component.
//!
//! An alias keeps a history of its previous components and may route a share of calls to a canary.
//! Guarantees that all keys with the same tag use the same component. Out of scope: updating
//! aliases (`apply/aliases.rs`).

use serde::{Deserialize, Serialize};

use crate::access::Tenant;
use crate::ids::{Caller, ComponentHash, Fuel, Name, Owner, Timestamp};
use crate::key::Key;
use crate::placement::tag;

/// A name that points to a component, with the components that it pointed to before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// The components that the alias has pointed to, ending with the current one. The list has
    /// between one and [`crate::limits::ALIAS_HISTORY_MAX`] elements.
    pub history: Vec<AliasTarget>,
    /// A second component that receives a percentage of the calls, selected by hashing each call's
    /// tag. The hash is seeded with the alias name, so routing is deterministic. Repointing the
    /// alias removes the canary.
    pub canary: Option<Canary>,
    /// The fuel limit per call that an administrator has set, which deployments keep.
    pub fuel_limit: Option<Fuel>,
}

/// A second component that gets a share of an alias's calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// The canary component and the client that configured it.
    pub target: AliasTarget,
    /// The percentage of key tags whose calls are routed to the canary, capped at 100.
    pub percent: u8,
}

/// A component assigned to an alias, along with when and by whom it was assigned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasTarget {
    pub component: ComponentHash,
    /// The entry time of the assignment.
    pub time: Timestamp,
    /// The client that made the assignment.
    pub caller: Caller,
    /// The deployer and the keys that it could access at the time; `None` for an administrator.
    /// Those keys are the component's key scope unless the access list sets one for the alias.
    pub deployer: Option<Box<Tenant>>,
}

impl AliasTarget {
    /// Returns the owner whose share the component counts against.
    pub fn owner(&self) -> Owner {
        self.deployer.as_ref().map_or(Owner::ADMIN, |deployer| deployer.owner)
    }
}

impl Alias {
    /// Returns the current component.
    pub fn current(&self) -> &AliasTarget {
        self.history.last().expect("an alias always has a target")
    }

    /// Resolves the component for a call with this key. The result depends only on the key's tag.
    pub fn of(&self, name: &Name, key: &Key) -> ComponentHash {
        self.target(name, key).component
    }

    /// Resolves the target for a call with this key.
    pub fn target(&self, name: &Name, key: &Key) -> &AliasTarget {
        match &self.canary {
            Some(canary) if canary_bucket(name, key) < canary.percent => &canary.target,
            _ => self.current(),
        }
    }

    /// Returns the previous, current and canary targets.
    pub fn targets(&self) -> impl Iterator<Item = &AliasTarget> {
        self.history.iter().chain(self.canary.iter().map(|canary| &canary.target))
    }

    /// Returns the components that receive calls: the current one, and that of the canary.
    pub fn active(&self) -> impl Iterator<Item = ComponentHash> {
        let canary = self.canary.as_ref().map(|canary| canary.target.component);
        [self.current().component].into_iter().chain(canary)
    }

    /// Returns the components of [`Self::targets`], possibly with duplicates.
    pub fn components(&self) -> impl Iterator<Item = &ComponentHash> {
        self.targets().map(|target| &target.component)
    }

    /// True if the component is one of [`Self::components`].
    pub fn mentions(&self, component: &ComponentHash) -> bool {
        self.components().any(|mentioned| mentioned == component)
    }
}

/// Maps a key's tag to one of 100 canary buckets for this alias. The bucket is independent of other
/// aliases and of the shard.
fn canary_bucket(name: &Name, key: &Key) -> u8 {
    let of_name = seahash::hash(name.as_str().as_bytes());
    // The other seeds are those of SeaHash's reference implementation.
    let b = 0xb480_a793_d8e6_c86c;
    let c = 0x6fe2_e5aa_f078_ebc9;
    let d = 0x14f9_94a4_c525_9381;
    (seahash::hash_seeded(tag(key.as_bytes()), of_name, b, c, d) % 100) as u8
}
