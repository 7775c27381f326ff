//! Reads the components of a backup, and activates a restored catalog.
//!
//! Guarantees that each component is verified against its hash when it is read.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::ids::{ComponentHash, Name};
use aspen_core::view::Alias;
use aspen_node::ShardedRaftNode;
use snafu::ensure;

use super::error::*;
use super::files::Files;
use super::metadata::component_file;

/// The components that a restore can read, each with the directory of its file.
pub type Saved = BTreeMap<String, Files>;

/// Reads a component and verifies it against its hash.
pub fn read_component(files: &Files, component: &str) -> Result<Vec<u8>, BackupError> {
    let name = component_file(component);
    let bytes = files.load(&name)?;
    let is_same = ComponentHash::of(&bytes).to_string() == component;
    let path = files.directory().join(name);
    ensure!(is_same, CorruptSnafu { path, reason: "component hash does not match the file name" });
    Ok(bytes)
}

/// Gives the restored catalog its components, and installs it on every shard.
pub async fn activate_catalog(node: &ShardedRaftNode, saved: &Saved) -> Result<(), BackupError> {
    // Without the boxes, this future nests deeper than the compiler allows.
    let catalog = Box::pin(node.restored_catalog()).await.map_err(refused)?;
    let mut needed = catalog.pending.clone();
    needed.extend(catalog.aliases().flat_map(|(_, alias)| alias.components().copied()));

    for hash in needed.iter().map(ComponentHash::to_string) {
        if let Some(files) = saved.get(&hash) {
            let bytes = read_component(files, &hash)?;
            Box::pin(node.restore_component(&catalog, bytes.into())).await.map_err(refused)?;
        }
    }
    Box::pin(node.activate_catalog()).await.map_err(refused)
}

/// Returns a line for each component of an alias that the cluster deleted before it could be saved.
pub fn describe_losses(aliases: &BTreeMap<Name, Alias>, saved: &Saved) -> Vec<String> {
    let mut lines = vec![];
    for (name, alias) in aliases {
        let current = alias.current().component;
        let mut lost: BTreeSet<_> = alias.components().copied().collect();
        lost.retain(|component| !saved.contains_key(&component.to_string()));
        for component in &lost {
            let effect = if *component == current {
                "is missing"
            } else if lost.contains(&current) {
                continue;
            } else if alias.active().any(|active| active == *component) {
                "is missing its canary"
            } else {
                "is missing an earlier version"
            };
            lines.push(format!(
                "{name} {effect}: component {component} was deleted before it was backed up"
            ));
        }
    }
    lines
}

fn refused(refused: aspen_protocol::ErrorReply) -> BackupError {
    BackupError::Refused { refused }
}
