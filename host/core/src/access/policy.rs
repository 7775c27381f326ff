//! [`Policy`]: the access control settings that are included in a backup.
//!
//! The policy contains no client keys, so a restored cluster accepts none of the old credentials.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::access::list::{AccessList, Principal};
use crate::access::permission::Permission;
use crate::ids::{Name, Timestamp};
use crate::key::Pattern;

/// The access policy of a cluster. A cluster without an access list has no roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The roles. If any role has `sign` permission for an alias, that alias requires signed
    /// components.
    pub roles: BTreeMap<Name, Vec<Permission>>,
    /// Function key scopes, by alias pattern.
    pub key_scopes: BTreeMap<Pattern, Vec<Pattern>>,
    /// The rate limit for each key prefix, in work units per second per node.
    pub budgets: BTreeMap<Pattern, NonZeroU32>,
    /// The principals, listed so that an operator can issue new credentials after a restore.
    /// Invitations are omitted.
    pub principals: BTreeMap<Name, PrincipalPolicy>,
}

/// A [`Principal`] without its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalPolicy {
    pub roles: Vec<Name>,
    /// The expiry time, if there is one.
    pub until: Option<Timestamp>,
    /// The principal's rate limit in work units per second per node, if it has one.
    pub budget: Option<u32>,
}

impl Policy {
    /// Builds the policy from an access list and the prefix budgets.
    pub fn new(list: AccessList, budgets: BTreeMap<Pattern, NonZeroU32>) -> Policy {
        let without_keys = |(name, it): (&Name, &Principal)| {
            let Principal { roles, until, budget, .. } = it.clone();
            (name.clone(), PrincipalPolicy { roles, until, budget })
        };
        let principals = list.principals.iter().filter(|(_, it)| !list.grant(it).is_invitation());
        let principals = principals.map(without_keys).collect();
        Policy { roles: list.roles, key_scopes: list.key_scopes, budgets, principals }
    }
}
