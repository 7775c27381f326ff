//! [`Policy`]: the part of access control that a backup holds.
//!
//! It has no keys: a restored cluster admits none of the old credentials.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::access::list::AccessList;
use crate::access::permission::Permission;
use crate::ids::Name;
use crate::key::Pattern;

/// The access policy of a cluster. A cluster without an access list has no roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The roles. A name that a role may sign requires signed components.
    pub roles: BTreeMap<Name, Vec<Permission>>,
    /// The keys that functions may touch, by the names of their components.
    pub key_scopes: BTreeMap<Pattern, Vec<Pattern>>,
    /// The units of work per second and node, by prefix.
    pub budgets: BTreeMap<Pattern, NonZeroU32>,
    /// The roles of each principal, for the operator who issues new credentials.
    pub principals: BTreeMap<Name, Vec<Name>>,
}

impl Policy {
    /// Returns the policy of an access list and the budgets of prefixes.
    pub fn new(list: AccessList, budgets: BTreeMap<Pattern, NonZeroU32>) -> Policy {
        let principals = list.principals.into_iter().map(|(name, it)| (name, it.roles)).collect();
        Policy { roles: list.roles, key_scopes: list.reaches, budgets, principals }
    }
}
