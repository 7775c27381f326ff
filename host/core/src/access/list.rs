//! [`AccessList`]: roles, principals, and the changes of both.
//!
//! Promises that a change is whole or refused, and that a list always names the last changes with their author. The list
//! depends on nothing but the changes and their times. Leaves out the agreement on it (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use snafu::{OptionExt, Snafu, ensure};

use crate::access::grant::Grant;
use crate::access::permission::{Permission, check_names};
use crate::error_text::debug_is_text;
use crate::ids::{Caller, Name, NameError, Timestamp};
use crate::key::Pattern;
use crate::limits::{
    ACCESS_EVENT_BYTES_MAX, ACCESS_EVENTS_MAX, OWN_ROTATION_MS_MIN, PERMISSIONS_MAX,
    PRINCIPAL_ROLES_MAX, PRINCIPALS_MAX, ROLES_MAX,
};

/// The key of the access list in the system group.
pub const ACCESS_KEY: &str = "access";

/// The roles and principals of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList {
    pub roles: BTreeMap<Name, Vec<Permission>>,
    pub principals: BTreeMap<Name, Principal>,
    /// The keys that functions may touch, by the names of their components.
    pub reaches: BTreeMap<Pattern, Vec<Pattern>>,
    /// The last changes, the oldest first; at most [`ACCESS_EVENTS_MAX`].
    pub events: Vec<AccessEvent>,
}

/// A client's key, and the roles that the key has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal {
    pub key: Caller,
    /// The key before the last rotation.
    pub previous: Option<PreviousKey>,
    /// In order, each once.
    pub roles: Vec<Name>,
    /// The time from which on the key is a stranger's; `None`: never.
    pub until: Option<Timestamp>,
    /// The units of work that the key may ask of each node in a second; `None`: any number. A request is a unit, and so
    /// are 4 KiB in either direction and a million fuel.
    pub budget: Option<u32>,
}

/// A key that stays valid for a while after a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousKey {
    pub key: Caller,
    /// The time from which on the key is refused.
    pub until: Timestamp,
}

impl Principal {
    fn new(key: Caller, roles: Vec<Name>) -> Principal {
        Principal { key, previous: None, roles, until: None, budget: None }
    }

    /// Returns the principal's keys, each with the time from which on it is refused.
    pub fn keys(&self) -> impl Iterator<Item = (Caller, Option<Timestamp>)> {
        let end = |it: PreviousKey| self.until.map_or(it.until, |until| until.min(it.until));
        let previous = self.previous.map(|it| (it.key, Some(end(it))));
        [(self.key, self.until)].into_iter().chain(previous)
    }
}

/// A change of the list, as it is remembered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEvent {
    pub time: Timestamp,
    /// The principal that asked for the change, by its name at that time; or its key, if it is none.
    pub by: String,
    /// The change, as [`AccessChange`] prints it; cut at [`ACCESS_EVENT_BYTES_MAX`].
    pub what: String,
}

/// A change of the access list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates a role, or gives it other permissions.
    SetRole { role: Name, permissions: Vec<Permission> },
    /// Removes a role that no principal has; one that is gone already is no error.
    RemoveRole { role: Name },
    /// Creates a principal, or gives it other roles, another end or another budget.
    SetPrincipal {
        principal: Name,
        /// The key of a new principal; `None` for one that exists.
        key: Option<Caller>,
        /// Empty: the roles that the principal has.
        roles: Vec<Name>,
        /// The time that the principal lasts from now on, in milliseconds, or for ever; `None`: as before.
        lasts_ms: Option<Option<u64>>,
        /// As in [`Principal`]; `None`: as before.
        budget: Option<Option<u32>>,
    },
    /// Removes a principal: its key is a stranger's from then on. One that is gone already is no error.
    RemovePrincipal { principal: Name },
    /// Lets the functions of these names touch these keys alone; without keys: those of their deployer.
    SetReach { names: Pattern, keys: Vec<Pattern> },
    /// Gives a principal a new key. The present key stays valid for `overlap_ms` milliseconds. If
    /// `key` is the present key, the overlap is only shortened.
    RotateKey { principal: Name, key: Caller, overlap_ms: u64 },
}

/// The reasons for which a change of the access list is refused.
#[derive(Clone, Snafu, PartialEq, Eq)]
pub enum AccessError {
    #[snafu(display("role {role}: make it first with `aspen access role {role} PERMISSION...`"))]
    NoRole { role: Name },
    #[snafu(display("principal {principal}"))]
    NoPrincipal { principal: Name },
    #[snafu(display("role {role} is held by {principal}"))]
    RoleHeld { role: Name, principal: Name },
    #[snafu(display("a budget is at least 1 unit per second"))]
    ZeroBudget,
    #[snafu(display(
        "principal {principal} has two valid keys already: end the overlap first with \
         `aspen access rotate {principal} --finish`"
    ))]
    Rotating { principal: Name },
    /// An invitation is used once per key, so a new key would make it usable again.
    #[snafu(display("{principal} is an invitation: create another with `aspen access invite`"))]
    Invitation { principal: Name },
    /// Only a rotation changes the key of a name, so nobody gets another's permissions by mistake.
    #[snafu(display(
        "principal {principal} has another key: use `aspen access rotate`, or take another name"
    ))]
    OtherKey { principal: Name },
    #[snafu(display("that key is principal {principal} already"))]
    KnownKey { principal: Name },
    #[snafu(display("that key is not one of a client"))]
    BadKey,
    #[snafu(display("a {of} without {lacks} can do nothing: remove it instead"))]
    Nothing { of: &'static str, lacks: &'static str },
    /// So there is always an administrator left.
    #[snafu(display("nobody takes their own permissions away: let another administrator do it"))]
    Own,
    /// Nothing has such a name.
    #[snafu(display("{source}"), context(false))]
    BadNames { source: NameError },
    #[snafu(display("{what} are {count}, limit is {limit}"))]
    TooMany { what: &'static str, count: usize, limit: usize },
}

debug_is_text!(AccessError);

impl AccessList {
    /// Returns the first list of a cluster: the keys that were let in before have the role `admin`.
    pub fn founded(keys: impl IntoIterator<Item = Caller>) -> AccessList {
        let admin = Name::new("admin").expect("it is a name");
        let name = |number| match number {
            1 => Name::new("founder"),
            _ => Name::new(format!("founder-{number}")),
        };
        let principal = |(number, key): (usize, Caller)| {
            Some((name(number).ok()?, Principal::new(key, vec![admin.clone()])))
        };
        AccessList {
            principals: (1..).zip(keys).filter_map(principal).collect(),
            roles: [(admin.clone(), vec![Permission::Admin])].into(),
            reaches: BTreeMap::new(),
            events: vec![],
        }
    }

    /// Returns the name of the principal with this key.
    pub fn find(&self, key: Caller) -> Option<&Name> {
        let has = |principal: &Principal| principal.keys().any(|(own, _)| own == key);
        self.principals.iter().find(|(_, principal)| has(principal)).map(|(name, _)| name)
    }

    /// Returns the keys that the functions of a component with this name may touch; `None`: those of its deployer. Of several patterns
    /// that have the name, each adds its keys.
    pub fn reach(&self, name: &Name) -> Option<Vec<Pattern>> {
        let name = Pattern::of_name(name.as_str());
        let mut all = self.reaches.iter().filter(|(names, _)| names.includes(&name)).peekable();
        all.peek()?;
        Some(all.flat_map(|(_, keys)| keys).cloned().collect())
    }

    /// Returns the permissions of a principal.
    pub fn grant(&self, principal: &Principal) -> Grant {
        let held = principal.roles.iter().filter_map(|role| self.roles.get(role));
        Grant::new(held.flatten().cloned(), principal.until).with_budget(principal.budget)
    }

    /// Returns true if a name takes signed components only.
    pub fn demands_signature(&self, name: &Name) -> bool {
        self.signed_names().any(|names| names.includes(&Pattern::of_name(name.as_str())))
    }

    fn signed_names(&self) -> impl Iterator<Item = &Pattern> {
        self.roles.values().flatten().filter_map(|permission| match permission {
            Permission::Sign(names) => Some(names),
            _ => None,
        })
    }

    /// Returns the principals that have a permission at the time `now`, once for each key.
    pub fn holders(&self, permission: &Permission, now: Timestamp) -> Vec<(&Name, Caller)> {
        let mut holders = vec![];
        for (name, principal) in &self.principals {
            if self.grant(principal).allows(permission) {
                let valid = principal.keys().filter(|(_, until)| until.is_none_or(|end| now < end));
                holders.extend(valid.map(|(key, _)| (name, key)));
            }
        }
        holders
    }

    /// Returns true if `next` may forbid something that this list allows.
    pub fn is_narrowed_by(&self, next: &AccessList) -> bool {
        let is_same = |(name, before): (&Name, &Principal)| {
            let now = next.principals.get(name);
            now.is_some_and(|now| now == before && next.grant(now) == self.grant(before))
        };
        !self.principals.iter().all(is_same)
            || self.reaches != next.reaches
            || self.signed_names().ne(next.signed_names())
    }

    /// Returns true for a whole list, and false for a part that [`AccessList::only`] returns to a client that is no
    /// administrator: none of its roles is one with `admin`.
    pub fn is_whole(&self) -> bool {
        self.roles.values().any(|permissions| permissions.contains(&Permission::Admin))
    }

    /// Returns the part of the list that is about one principal.
    pub fn only(&self, principal: &Name) -> AccessList {
        let Some(held) = self.principals.get(principal) else { return AccessList::default() };
        let roles = self.roles.iter().filter(|(role, _)| held.roles.contains(role));
        let roles = roles.map(|(role, permissions)| (role.clone(), permissions.clone())).collect();
        let principals = [(principal.clone(), held.clone())].into();
        AccessList { roles, principals, ..AccessList::default() }
    }

    /// Makes a change that a client with the key `by` asks for at the time `now`. Returns false if the list has it
    /// already.
    pub fn change(
        &mut self,
        change: &AccessChange,
        by: Caller,
        now: Timestamp,
    ) -> Result<bool, AccessError> {
        let mut next = self.clone();
        next.apply(change, now)?;
        next.check()?;
        if next == *self {
            return Ok(false);
        }
        let grant = |list: &AccessList| {
            let principal = list.principals.get(list.find(by)?)?;
            Some(list.grant(principal))
        };
        let (before, after) = (grant(self), grant(&next));
        let stays = |after: &Grant, until| after.is_admin() && after.until == until;
        let is_own =
            before.is_some_and(|before| !after.is_some_and(|after| stays(&after, before.until)));
        let cuts_own_key = matches!(change, AccessChange::RotateKey { principal, key, overlap_ms }
            if self.find(by) == Some(principal) && *key != by && *overlap_ms < OWN_ROTATION_MS_MIN);
        ensure!(!is_own && !cuts_own_key, OwnSnafu);
        let by = self.find(by).map_or_else(|| by.to_string(), Name::to_string);
        let mut what = change.to_string();
        what.truncate(what.floor_char_boundary(ACCESS_EVENT_BYTES_MAX));
        next.events.push(AccessEvent { time: now, by, what });
        let too_many = next.events.len().saturating_sub(ACCESS_EVENTS_MAX);
        next.events.drain(..too_many);
        *self = next;
        Ok(true)
    }

    fn apply(&mut self, change: &AccessChange, now: Timestamp) -> Result<(), AccessError> {
        match change {
            AccessChange::SetRole { role, permissions } => {
                ensure!(!permissions.is_empty(), NothingSnafu { of: "role", lacks: "permissions" });
                self.roles.insert(role.clone(), permissions.clone());
            }
            AccessChange::RemoveRole { role } => {
                let mut all = self.principals.iter();
                if let Some((principal, _)) =
                    all.find(|(_, principal)| principal.roles.contains(role))
                {
                    return RoleHeldSnafu { role: role.clone(), principal: principal.clone() }
                        .fail();
                }
                self.roles.remove(role);
            }
            AccessChange::SetPrincipal { principal, key, roles, lasts_ms, budget } => {
                let key = self.key_of(principal, *key)?;
                let new = Principal::new(key, vec![]);
                let mut next = self.principals.get(principal).cloned().unwrap_or(new);
                if !roles.is_empty() {
                    next.roles = BTreeSet::from_iter(roles.clone()).into_iter().collect();
                }
                if let Some(lasts_ms) = lasts_ms {
                    next.until = lasts_ms.map(|lasts_ms| now.after(lasts_ms));
                }
                next.budget = budget.unwrap_or(next.budget);
                ensure!(next.budget != Some(0), ZeroBudgetSnafu);
                let unknown = next.roles.iter().find(|role| !self.roles.contains_key(*role));
                if let Some(role) = unknown {
                    return NoRoleSnafu { role: role.clone() }.fail();
                }
                ensure!(!next.roles.is_empty(), NothingSnafu { of: "principal", lacks: "roles" });
                self.principals.insert(principal.clone(), next);
            }
            AccessChange::SetReach { names, keys } if keys.is_empty() => {
                self.reaches.remove(names);
            }
            AccessChange::SetReach { names, keys } => {
                check_names(names)?;
                self.reaches.insert(names.clone(), keys.clone());
            }
            AccessChange::RemovePrincipal { principal } => {
                self.principals.remove(principal);
            }
            AccessChange::RotateKey { principal, key, overlap_ms } => {
                self.rotate(principal, *key, now, now.after(*overlap_ms))?;
            }
        }
        Ok(())
    }

    fn rotate(
        &mut self,
        principal: &Name,
        key: Caller,
        now: Timestamp,
        until: Timestamp,
    ) -> Result<(), AccessError> {
        ensure!(key != Caller::LOCAL, BadKeySnafu);
        let holder = self.find(key).cloned();
        let grant = self.principals.get(principal).map(|held| self.grant(held));
        let is_invitation = grant.is_some_and(|grant| grant.is_invitation());
        ensure!(!is_invitation, InvitationSnafu { principal: principal.clone() });
        let held = self.principals.get_mut(principal);
        let held = held.with_context(|| NoPrincipalSnafu { principal: principal.clone() })?;
        let previous = if held.key == key {
            held.previous.map(|it| PreviousKey { until: it.until.min(until), ..it })
        } else if let Some(principal) = holder {
            return KnownKeySnafu { principal }.fail();
        } else {
            // Without an overlap the caller wants every earlier key gone.
            let has_two = until > now && held.previous.is_some_and(|it| it.until > now);
            ensure!(!has_two, RotatingSnafu { principal: principal.clone() });
            Some(PreviousKey { key: held.key, until })
        };
        (held.key, held.previous) = (key, previous.filter(|it| it.until > now));
        Ok(())
    }

    /// Returns the key of a principal that is new or not; `given` is the key that the change names.
    fn key_of(&self, principal: &Name, given: Option<Caller>) -> Result<Caller, AccessError> {
        let had = self.principals.get(principal).map(|known| known.key);
        let Some(key) = given else {
            return had.with_context(|| NoPrincipalSnafu { principal: principal.clone() });
        };
        ensure!(key != Caller::LOCAL, BadKeySnafu);
        ensure!(had.is_none_or(|had| had == key), OtherKeySnafu { principal: principal.clone() });
        let other = self.find(key).filter(|other| *other != principal);
        match other {
            Some(other) => KnownKeySnafu { principal: other.clone() }.fail(),
            None => Ok(key),
        }
    }

    fn check(&self) -> Result<(), AccessError> {
        let permissions = self.roles.values().map(Vec::len).max().unwrap_or(0);
        let reach = self.reaches.values().map(Vec::len).max().unwrap_or(0);
        let roles = self.principals.values().map(|principal| principal.roles.len()).max();
        let counts = [
            ("roles", self.roles.len(), ROLES_MAX),
            ("permissions of a role", permissions, PERMISSIONS_MAX),
            ("patterns of names with a reach", self.reaches.len(), ROLES_MAX),
            ("patterns of keys in a reach", reach, PERMISSIONS_MAX),
            ("principals", self.principals.len(), PRINCIPALS_MAX),
            ("roles of a principal", roles.unwrap_or(0), PRINCIPAL_ROLES_MAX),
        ];
        match counts.into_iter().find(|(_, count, limit)| count > limit) {
            Some((what, count, limit)) => TooManySnafu { what, count, limit }.fail(),
            None => Ok(()),
        }
    }
}

/// Prints the change as a line of the list's memory.
impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AccessChange::SetRole { role, permissions } => {
                write!(f, "role {role} may {}", spaced(permissions))
            }
            AccessChange::RemoveRole { role } => write!(f, "role {role} removed"),
            AccessChange::SetPrincipal { principal, key, roles, lasts_ms, budget } => {
                write!(f, "principal {principal}")?;
                if !roles.is_empty() {
                    write!(f, ", roles {}", spaced(roles))?;
                }
                match lasts_ms {
                    Some(Some(lasts_ms)) => write!(f, ", for {lasts_ms} ms")?,
                    Some(None) => write!(f, ", for ever")?,
                    None => {}
                }
                match budget {
                    Some(Some(budget)) => write!(f, ", {budget} units a second")?,
                    Some(None) => write!(f, ", any number of units")?,
                    None => {}
                }
                key.map_or(Ok(()), |key| write!(f, ", key {key}"))
            }
            AccessChange::RotateKey { principal, key, overlap_ms } => {
                write!(f, "principal {principal} has key {key}, overlap {overlap_ms} ms")
            }
            AccessChange::RemovePrincipal { principal } => {
                write!(f, "principal {principal} removed")
            }
            AccessChange::SetReach { names, keys } if keys.is_empty() => {
                write!(f, "functions of {names} may touch what their deployer may touch")
            }
            AccessChange::SetReach { names, keys } => {
                write!(f, "functions of {names} may touch {}", spaced(keys))
            }
        }
    }
}

fn spaced(all: &[impl ToString]) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
