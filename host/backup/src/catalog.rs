//! A backup's catalog: aliases, settings and the access policy, with their history.
//!
//! The time at which the catalog is listed never exactly matches the point in time being restored.
//! Each listing therefore includes undo records for recent changes, which [`Functions::rewind`]
//! uses to roll the catalog back.

use std::collections::BTreeMap;

use aspen_core::access::{Policy, Tenant};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{Name, ShardId, Timestamp};
use aspen_core::key::Pattern;
use aspen_core::state::{CatalogChange, CatalogItem, QuotaLimit, Retention};
use aspen_core::view::{Alias, AliasTarget};
use serde::{Deserialize, Serialize};

use aspen_protocol::exact_time;

/// A cluster's components, aliases, settings and access policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Functions {
    /// The SHA-256 of each component, 64 hex digits. Its file is `component-SHA256.wasm`.
    pub components: Vec<String>,
    pub names: Vec<AliasContent>,
    /// Change log retention, or `None` if it is stored in the encrypted file.
    pub retention: Option<Retention>,
    /// Quota limits by prefix.
    pub quotas: BTreeMap<Pattern, QuotaLimit>,
    pub policy: Policy,
    /// Undo records for changes made before the catalog was listed, oldest first.
    pub undo: Vec<Undo>,
    /// Operator-facing descriptions of the known differences between the backup and the cluster.
    pub differences: Vec<String>,
    /// The name of the encrypted file, if any, that stores the catalog's contents in place of the
    /// fields above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<String>,
}

/// An alias, with its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasContent {
    pub name: String,
    /// The components that the alias has pointed to, ending with the current one.
    pub history: Vec<String>,
    /// The canary component and the percentage of calls it receives.
    pub canary: Option<(String, u8)>,
    /// The fuel limit per call, unless it is the default.
    pub fuel_limit: Option<u64>,
    /// The components that tenants deployed, each with its default key scope.
    pub deployers: BTreeMap<String, Tenant>,
}

/// The information needed to undo one change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// The commit time of the change, in milliseconds since 1970.
    pub time: u64,
    pub before: Before,
}

/// The state of an item before a change. `None` means that it did not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Before {
    Name(String, Option<AliasContent>),
    Quota(Pattern, Option<QuotaLimit>),
    Retention(Retention),
    /// The given shard had already discarded its records of catalog changes up to the time of this
    /// undo record.
    Dropped(u16),
}

impl Functions {
    /// Undoes the changes later than `time`.
    pub fn rewind(&mut self, time: Timestamp) {
        let undo = std::mem::take(&mut self.undo).into_iter().rev();
        let is_undone = |undo: &Undo| undo.time > time.get() && !is_injected(Bug::LateCatalog);
        for Undo { time: changed, before } in undo.filter(is_undone) {
            match before {
                Before::Name(name, alias) => {
                    self.names.retain(|it| it.name != name);
                    self.names.extend(alias);
                }
                Before::Quota(prefix, Some(limit)) => drop(self.quotas.insert(prefix, limit)),
                Before::Quota(prefix, None) => drop(self.quotas.remove(&prefix)),
                Before::Retention(retention) => self.retention = Some(retention),
                Before::Dropped(shard) => self.differences.push(format!(
                    "aliases, quotas and retention on s{shard} are restored as of {}: \
                     their earlier history was compacted before it was backed up",
                    exact_time(Timestamp::new(changed))
                )),
            }
        }
    }

    /// Returns the components referenced by aliases, including those in undo records.
    pub fn mentioned(&self) -> impl Iterator<Item = &String> {
        let earlier = self.undo.iter().filter_map(|undo| match &undo.before {
            Before::Name(_, alias) => alias.as_ref(),
            _ => None,
        });
        let aliases = self.names.iter().chain(earlier);
        aliases.flat_map(|it| it.history.iter().chain(it.canary.iter().map(|(hash, _)| hash)))
    }

    /// Removes references to components that the cluster deleted before they could be saved.
    pub fn drop_unsaved_components(&mut self) {
        let Functions { components, names, differences, .. } = self;
        names.retain_mut(|AliasContent { name, history, canary, .. }| {
            let mut is_lost = |hash: &String, effect: &str| {
                let is_lost = !components.contains(hash);
                let cause = format!("component {hash} was deleted before it was backed up");
                differences.extend(is_lost.then(|| format!("{name} {effect}: {cause}")));
                is_lost
            };
            if history.last().is_none_or(|active| is_lost(active, "is missing")) {
                return false;
            }
            history.retain(|hash| !is_lost(hash, "is missing an earlier version"));
            canary.take_if(|(hash, _)| is_lost(hash, "is missing its canary"));
            true
        });
    }
}

impl Undo {
    /// Creates the undo record for a catalog change. Aliases and retention are identical on every
    /// shard, so they are taken only from the first shard.
    pub fn new(shard: ShardId, change: CatalogChange) -> Option<Undo> {
        let before = match change.before {
            CatalogItem::Alias(..) | CatalogItem::Retention(_) if shard.get() > 0 => return None,
            CatalogItem::Alias(name, alias) => {
                Before::Name(name.to_string(), alias.map(|it| AliasContent::new(&name, &it)))
            }
            CatalogItem::Quota(prefix, limit) => Before::Quota(prefix, limit),
            CatalogItem::Retention(retention) => Before::Retention(retention),
            CatalogItem::Dropped => Before::Dropped(shard.get()),
        };
        Some(Undo { time: change.time.get(), before })
    }
}

impl AliasContent {
    /// Converts an alias to its representation in a backup.
    pub fn new(name: &Name, alias: &Alias) -> AliasContent {
        let deployer = |it: &AliasTarget| Some((it.component.to_string(), *it.deployer.clone()?));
        AliasContent {
            name: name.to_string(),
            history: alias.history.iter().map(|target| target.component.to_string()).collect(),
            canary: alias.canary.as_ref().map(|it| (it.target.component.to_string(), it.percent)),
            fuel_limit: alias.fuel_limit.map(|limit| limit.get()),
            deployers: alias.targets().filter_map(deployer).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alias(history: &[&str]) -> AliasContent {
        let history = history.iter().map(ToString::to_string).collect();
        AliasContent {
            name: "bank".into(),
            history,
            canary: None,
            fuel_limit: None,
            deployers: BTreeMap::new(),
        }
    }

    #[test]
    fn rewind_reports_what_it_cannot_restore() {
        let undo = |time, before| Undo { time, before };
        let listed = Functions {
            components: vec!["a".into()],
            undo: vec![
                undo(10, Before::Dropped(0)),
                undo(20, Before::Name("bank".into(), Some(alias(&["a"])))),
                undo(30, Before::Name("bank".into(), Some(alias(&["a", "b"])))),
            ],
            ..Functions::default()
        };
        let at = |time| {
            let mut functions = listed.clone();
            functions.rewind(Timestamp::new(time));
            functions.drop_unsaved_components();
            (functions.names, functions.differences.concat())
        };
        assert_eq!(at(30), (vec![], String::new()));
        let lost = "bank is missing: component b was deleted before it was backed up";
        assert_eq!(at(29), (vec![], lost.into()));
        assert_eq!(at(10), (vec![alias(&["a"])], String::new()));
        assert!(
            at(9).1.contains("on s0 are restored as of 1970-01-01T00:00:00.010Z"),
            "{:?}",
            at(9)
        );
    }
}
