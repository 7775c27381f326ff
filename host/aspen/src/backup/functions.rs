//! Components, names, schedules and settings in a backup.
//!
//! Promises that each component is there once, by its hash, and is read only if it has that hash.

use std::collections::BTreeSet;

use aspen_client::{Client, RequestError, Timestamp};
use aspen_core::access::{AccessChange, Permission, Policy};
use aspen_core::ids::ComponentHash;
use aspen_core::limits::{ALIASES_MAX, COMPONENTS_MAX};
use aspen_core::protocol::ErrorReply;
use aspen_node::ShardedRaftNode;
use futures::future::try_join_all;
use snafu::{OptionExt, ResultExt, ensure};

use super::catalog::{AliasContent, Functions, ScheduleContent, Undo};
use super::error::*;
use super::files::Files;
use super::manifest::{component_file, component_hash};

/// Lists the catalog, with the undo records of its changes later than `after`, and saves the
/// components that the directory lacks.
pub async fn copy(
    client: &Client,
    files: &Files,
    after: Timestamp,
) -> Result<Functions, BackupError> {
    let mut listed = Functions { policy: client.policy().await?, ..Functions::default() };
    let schedules = client.schedules().await?;
    listed.schedules = schedules.iter().map(|(name, it)| ScheduleContent::new(name, it)).collect();
    for info in client.components().await? {
        let alias = unless_gone(client.history(info.name.as_str()).await)?;
        listed.names.extend(alias.map(|alias| AliasContent::new(&info.name, &alias)));
    }
    listed.retention = client.change_logs().await?.first().map(|(_, log)| log.retention);
    listed.quotas = client.quotas().await?.into_iter().map(|it| (it.prefix, it.limit)).collect();
    // Last, so that it covers whatever changed during the listing.
    let logs = client.router().all().map(|shard| async move {
        let changes = client.catalog_log(shard, after).await?.into_iter();
        Ok::<_, RequestError>(changes.filter_map(move |change| Undo::new(shard, change)))
    });
    listed.undo = try_join_all(logs).await?.into_iter().flatten().collect();
    listed.undo.sort_by_key(|undo| undo.time);
    for hash in listed.mentioned().cloned().collect::<BTreeSet<_>>() {
        let name = component_file(&hash);
        if !files.has(&name) {
            let component = component_hash(&hash).ok_or(RequestError::Protocol)?;
            let Some(bytes) = unless_gone(client.component(component).await)? else { continue };
            files.save(&name, &bytes)?;
        }
        listed.components.push(hash);
    }
    Ok(listed)
}

fn unless_gone<T>(result: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match result {
        Err(RequestError::Refused { refused: ErrorReply::NotFound { .. } }) => Ok(None),
        result => result.map(Some),
    }
}

/// Encrypts the names and schedules into the file `name`, if the backup is encrypted.
pub fn encrypt(
    files: &Files,
    functions: Functions,
    name: String,
) -> Result<Functions, BackupError> {
    if !files.encrypts() {
        return Ok(functions);
    }
    let text = serde_json::to_vec(&functions).context(ManifestSnafu { path: files.folder() })?;
    files.save(&name, &text)?;
    Ok(Functions { encrypted: Some(name), ..Functions::default() })
}

/// Returns the names and schedules, decrypted if they are encrypted.
pub fn decrypt(files: &Files, functions: &Functions) -> Result<Functions, BackupError> {
    let Some(name) = &functions.encrypted else { return Ok(functions.clone()) };
    let text = files.load(name)?;
    serde_json::from_slice(&text).context(ManifestSnafu { path: files.folder().join(name) })
}

/// Reads a component and compares it with its hash.
pub fn read_component(files: &Files, component: &str) -> Result<Vec<u8>, BackupError> {
    let name = component_file(component);
    let bytes = files.load(&name)?;
    let (is_same, path) =
        (ComponentHash::of(&bytes).to_string() == component, files.folder().join(name));
    ensure!(is_same, DamagedSnafu { path, reason: "it is another component than its name says" });
    Ok(bytes)
}

/// Restores the settings, and uploads the components, so that each name points to those that it pointed to.
pub async fn restore(
    files: &Files,
    functions: &Functions,
    node: &ShardedRaftNode,
) -> Result<(), BackupError> {
    let client = node.client().await?;
    if let Some(retention) = functions.retention {
        client.retain(retention).await.context(WriteSnafu { what: "the retention" })?;
    }
    for (prefix, limit) in &functions.quotas {
        client.set_quota(prefix, Some(*limit)).await.context(WriteSnafu { what: "the quotas" })?;
    }
    restore_names(&client, files, &functions.names).await?;
    // After the names: the policy may require signatures, and those are not in the backup.
    Ok(restore_policy(&client, &functions.policy).await?)
}

async fn restore_policy(client: &Client, policy: &Policy) -> Result<(), RequestError> {
    for (role, permissions) in policy.roles.clone() {
        // The first ticket of the new cluster has this role, and must be able to issue the others.
        let permissions =
            if role.as_str() == "admin" { vec![Permission::Admin] } else { permissions };
        client.change_access(AccessChange::SetRole { role, permissions }).await?;
    }
    for (names, keys) in policy.key_scopes.clone() {
        client.change_access(AccessChange::SetReach { names, keys }).await?;
    }
    for (prefix, units) in &policy.budgets {
        client.set_budget(prefix, Some(*units)).await?;
    }
    Ok(())
}

/// Gives each name its history and its canary, and no other entry.
///
/// A component is stored only while a name mentions it, and an upload adds to the history. So a spare name holds a canary that
/// is in no history, for a moment. Names with such a canary come first. They are fewer than the components, so the spare fits.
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
                client.upload(&spare, bytes).await.context(writing(name))?;
                set_canary(client, files, name).await?;
                client.remove_name(&spare).await.context(writing(name))?;
            }
            _ => others.push(name),
        }
    }
    for name in &others {
        upload_history(client, files, name).await?;
    }
    for name in &others {
        set_canary(client, files, name).await?;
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
        client.upload(&name.name, bytes).await.context(writing(name))?;
    }
    Ok(())
}

async fn set_canary(
    client: &Client,
    files: &Files,
    name: &AliasContent,
) -> Result<(), BackupError> {
    let Some((component, percent)) = &name.canary else { return Ok(()) };
    let reason = format!("the canary of {} is no hash", name.name);
    let canary =
        component_hash(component).context(DamagedSnafu { path: files.folder(), reason })?;
    client.canary(&name.name, Some((canary, *percent))).await.context(writing(name))
}

fn writing(name: &AliasContent) -> WriteSnafu<String> {
    WriteSnafu { what: format!("the name {}", name.name) }
}

/// Fails if the description of a schedule makes no sense.
pub fn check_schedules(files: &Files, functions: &Functions) -> Result<(), BackupError> {
    for content in &functions.schedules {
        let reason = format!("the schedule {} cannot be read", content.name);
        ensure!(content.schedule().is_some(), DamagedSnafu { path: files.folder(), reason });
    }
    Ok(())
}
