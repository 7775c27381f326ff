//! A marker file in the node's directory, recording that the cluster had no access list when the
//! node last checked.
//!
//! If the file exists, the node serves clients as soon as it starts. Otherwise it first queries the
//! system group, because a list may have been created while it was down. Guarantees that a node
//! removes the file before acknowledging a list. No permission is revoked until every node has
//! acknowledged one (`change.rs`).

use std::path::PathBuf;

use crate::context::NodeContext;
use crate::directory::{remove_file, replace};
use crate::error::DirectoryError;

const TEXT: &str = "The cluster had no access list when this node asked last.\n";

fn path(node: &NodeContext) -> PathBuf {
    node.opener().states.join("no-access-list")
}

/// Returns true if the file exists.
pub fn exists(node: &NodeContext) -> bool {
    path(node).exists()
}

/// Writes the file.
pub fn write(node: &NodeContext) -> Result<(), DirectoryError> {
    if exists(node) { Ok(()) } else { replace(&path(node), TEXT.as_bytes()) }
}

/// Durably removes the file, even if an earlier attempt already unlinked it.
pub fn remove(node: &NodeContext) -> Result<(), DirectoryError> {
    remove_file(&path(node))
}
