//! Components, aliases and settings in a backup.
//!
//! Guarantees that each component is stored once under its hash and is verified when read.

use std::collections::BTreeSet;

use aspen_client::{Client, Error, ErrorKind, Timestamp};
use aspen_core::access::{AccessChange, Policy};
use aspen_core::ids::ComponentHash;
use aspen_core::limits::{ALIASES_MAX, COMPONENTS_MAX};
use aspen_node::ShardedRaftNode;
use futures::future::try_join_all;
use snafu::{OptionExt, ResultExt, ensure};

use super::catalog::{AliasContent, Functions, Undo};
use super::error::*;
use super::files::Files;
use super::manifest::component_file;

/// Lists the catalog, including undo records for changes newer than `after`, and saves any
/// components that are not yet in the directory.
pub async fn copy(
    client: &Client,
    files: &Files,
    after: Timestamp,
) -> Result<Functions, BackupError> {
    let mut listed = Functions { policy: client.admin().policy().await?, ..Functions::default() };
    for info in client.functions().list().await? {
        let alias = ignore_not_found(client.functions().history(info.name.as_str()).await)?;
        listed.names.extend(alias.map(|alias| AliasContent::new(&info.name, &alias)));
    }
    listed.retention = client.admin().change_logs().await?.first().map(|(_, log)| log.retention);
    listed.quotas =
        client.admin().quotas().await?.into_iter().map(|it| (it.prefix, it.limit)).collect();
    // Read the catalog logs last, so that they cover any changes made during the listing.
    let logs = client.rerouting(|client| async move {
        let client = &client;
        let log = |shard| async move {
            let changes = client.admin().catalog_log(shard, after).await?.into_iter();
            Ok::<_, Error>(Vec::from_iter(changes.filter_map(|change| Undo::new(shard, change))))
        };
        try_join_all(Vec::from_iter(client.router().all().map(log))).await
    });
    listed.undo = logs.await?.into_iter().flatten().collect();
    listed.undo.sort_by_key(|undo| undo.time);
    for hash in listed.mentioned().cloned().collect::<BTreeSet<_>>() {
        let name = component_file(&hash);
        if !files.has(&name) {
            let component = hash
                .parse()
                .map_err(|_| Error::new(ErrorKind::Internal, "invalid component hash"))?;
            let Some(bytes) = ignore_not_found(client.functions().download(component).await)?
            else {
                continue;
            };
            files.save(&name, &bytes)?;
        }
        listed.components.push(hash);
    }
    Ok(listed)
}

fn ignore_not_found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Encrypts the aliases and settings into the file `name` if the backup is encrypted.
pub fn encrypt(
    files: &Files,
    functions: Functions,
    name: String,
) -> Result<Functions, BackupError> {
    if !files.encrypts() {
        return Ok(functions);
    }
    let text = serde_json::to_vec(&functions).context(ManifestSnafu { path: files.directory() })?;
    files.save(&name, &text)?;
    Ok(Functions { encrypted: Some(name), ..Functions::default() })
}

/// Returns the aliases and settings, decrypting them if necessary.
pub fn decrypt(files: &Files, functions: &Functions) -> Result<Functions, BackupError> {
    let Some(name) = &functions.encrypted else { return Ok(functions.clone()) };
    let text = files.load(name)?;
    serde_json::from_slice(&text).context(ManifestSnafu { path: files.directory().join(name) })
}

/// Reads a component and verifies it against its hash.
pub fn read_component(files: &Files, component: &str) -> Result<Vec<u8>, BackupError> {
    let name = component_file(component);
    let bytes = files.load(&name)?;
    let is_same = ComponentHash::of(&bytes).to_string() == component;
    let path = files.directory().join(name);
    ensure!(is_same, CorruptSnafu { path, reason: "component hash does not match the file name" });
    Ok(bytes)
}

/// Restores the settings and uploads the components, preserving each alias's history.
pub async fn restore(
    files: &Files,
    functions: &Functions,
    node: &ShardedRaftNode,
) -> Result<(), BackupError> {
    let client = node.client().await?;
    client.tables().distribute_schemas().await.context(WriteSnafu { what: "the table schemas" })?;
    let admin = client.admin();
    if let Some(retention) = functions.retention {
        admin
            .set_retention(retention)
            .await
            .context(WriteSnafu { what: "the retention policy" })?;
    }
    for (prefix, limit) in &functions.quotas {
        admin.set_quota(prefix, Some(*limit)).await.context(WriteSnafu { what: "the quotas" })?;
    }
    restore_names(&client, files, &functions.names).await?;
    // Restore the policy after the aliases, because the policy may require component signatures,
    // which are not backed up.
    Ok(restore_policy(&client, &functions.policy).await?)
}

async fn restore_policy(client: &Client, policy: &Policy) -> Result<(), Error> {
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

/// Restores each alias's history and canary without adding extra history entries.
///
/// A component is stored only while an alias references it, and each upload adds a history entry. A
/// canary that appears in no history is therefore held briefly by a temporary alias. Aliases with
/// such canaries are restored first. There are fewer such aliases than components, so adding the
/// temporary alias cannot exceed the limit on aliases.
async fn restore_names(
    client: &Client,
    files: &Files,
    names: &[AliasContent],
) -> Result<(), BackupError> {
    const _: () = assert!(COMPONENTS_MAX <= ALIASES_MAX);
    let mut spare = String::from("restore");
    for number in 0..names.len() {
        if names.iter().all(|name| name.name != spare) {
            break;
        }
        spare = format!("restore-{number}");
    }
    let mut stored: BTreeSet<&String> = names.iter().flat_map(|name| &name.history).collect();
    let mut others = vec![];
    for name in names {
        match &name.canary {
            Some((canary, _)) if stored.insert(canary) => {
                upload_history(client, files, name).await?;
                let bytes = read_component(files, canary)?;
                client
                    .functions()
                    .unchecked()
                    .upload(&spare, bytes)
                    .await
                    .context(writing(name))?;
                configure(client, files, name).await?;
                client.functions().unchecked().remove_alias(&spare).await.context(writing(name))?;
            }
            _ => others.push(name),
        }
    }
    for name in &others {
        upload_history(client, files, name).await?;
    }
    for name in &others {
        configure(client, files, name).await?;
    }
    Ok(())
}

async fn upload_history(
    client: &Client,
    files: &Files,
    name: &AliasContent,
) -> Result<(), BackupError> {
    for component in &name.history {
        let bytes = read_component(files, component)?;
        client.functions().unchecked().upload(&name.name, bytes).await.context(writing(name))?;
    }
    Ok(())
}

async fn configure(client: &Client, files: &Files, name: &AliasContent) -> Result<(), BackupError> {
    if name.fuel_limit.is_some() {
        client
            .functions()
            .set_fuel_limit(&name.name, name.fuel_limit)
            .await
            .context(writing(name))?;
    }
    let Some((component, percent)) = &name.canary else { return Ok(()) };
    let reason = format!("invalid canary hash for alias {}", name.name);
    let canary =
        component.parse().ok().context(CorruptSnafu { path: files.directory(), reason })?;
    client
        .functions()
        .unchecked()
        .canary(&name.name, Some((canary, *percent)))
        .await
        .context(writing(name))
}

fn writing(name: &AliasContent) -> WriteSnafu<String> {
    WriteSnafu { what: format!("alias {}", name.name) }
}
