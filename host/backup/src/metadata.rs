//! [`Metadata`]: what a backup has besides records and leases.
//!
//! The catalog is among the records of shard 0, so it is restored as of the same time as the keys.
//! Only the bytes of its components are separate files. The access policy is as of the time at
//! which it was listed.

use aspen_client::{Client, Error, ErrorKind};
use aspen_core::access::{AccessChange, Policy};
use serde::{Deserialize, Serialize};
use snafu::ResultExt;

use super::error::*;
use super::files::Files;

/// A cluster's components and access policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// The SHA-256 of each component, 64 hex digits. Its file is `component-SHA256.wasm`.
    pub components: Vec<String>,
    pub policy: Policy,
    /// Operator-facing descriptions of the known differences between the backup and the cluster.
    pub differences: Vec<String>,
    /// The name of the encrypted file, if any, that stores the fields above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<String>,
}

/// Lists the components and the policy, and saves the components that are not yet in the directory.
pub async fn copy(client: &Client, files: &Files) -> Result<Metadata, BackupError> {
    let mut listed = Metadata { policy: client.admin().policy().await?, ..Metadata::default() };
    for component in client.functions().components().await? {
        let hash = component.to_string();
        if !files.has(&component_file(&hash)) {
            match client.functions().download(component).await {
                Ok(bytes) => files.save(&component_file(&hash), &bytes)?,
                // It has just been removed. A restore that needs it reports that.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => return Err(error.into()),
            }
        }
        listed.components.push(hash);
    }
    Ok(listed)
}

/// Moves the metadata into the file `name` if the backup is encrypted.
pub fn encrypt(files: &Files, metadata: Metadata, name: String) -> Result<Metadata, BackupError> {
    if !files.encrypts() {
        return Ok(metadata);
    }
    let text = serde_json::to_vec(&metadata).context(ManifestSnafu { path: files.directory() })?;
    files.save(&name, &text)?;
    Ok(Metadata { encrypted: Some(name), ..Metadata::default() })
}

/// Returns the metadata, decrypting it if necessary.
pub fn decrypt(files: &Files, metadata: &Metadata) -> Result<Metadata, BackupError> {
    let Some(name) = &metadata.encrypted else { return Ok(metadata.clone()) };
    let text = files.load(name)?;
    serde_json::from_slice(&text).context(ManifestSnafu { path: files.directory().join(name) })
}

/// Returns the name of a component's file.
pub fn component_file(hash: &str) -> String {
    format!("component-{hash}.wasm")
}

/// Gives a new cluster the roles, key scopes and budgets of a policy.
pub async fn restore_policy(client: &Client, policy: &Policy) -> Result<(), Error> {
    for (role, permissions) in policy.roles.clone() {
        client.admin().change_access(AccessChange::SetRole { role, permissions }).await?;
    }
    for (names, keys) in policy.key_scopes.clone() {
        client.admin().change_access(AccessChange::SetKeyScope { names, keys }).await?;
    }
    for (prefix, units) in &policy.budgets {
        client.admin().set_budget(prefix, Some(*units)).await?;
    }
    Ok(())
}
