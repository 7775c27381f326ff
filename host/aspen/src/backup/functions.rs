//! Components, names, schedules and settings in a backup.
//!
//! Promises that each component is there once, by its hash, and is read only if it has that hash.

use std::collections::BTreeSet;

use aspen_client::Client;
use aspen_core::ids::ComponentHash;
use aspen_core::limits::{ALIASES_MAX, COMPONENTS_MAX};
use aspen_node::ShardedRaftNode;
use snafu::{OptionExt, ResultExt, ensure};

use super::error::*;
use super::files::Files;
use super::manifest::{AliasContent, Functions, ScheduleContent, component_file, component_hash};

/// Copies the components, names, schedules and settings of now. Components that are in the folder already are not read again.
pub async fn copy(client: &Client, files: &Files) -> Result<Functions, BackupError> {
    // First, for schedules change by themselves.
    let schedules = client.schedules().await?;
    let (mut names, mut components) = (vec![], BTreeSet::new());
    for info in client.components().await? {
        let alias = client.history(info.name.as_str()).await?;
        components.extend(alias.components().copied());
        names.push(AliasContent {
            name: info.name.to_string(),
            history: alias.history.iter().map(|target| target.component.to_string()).collect(),
            times: alias.history.iter().map(|target| target.time.get()).collect(),
            canary: alias.canary.map(|it| (it.pointed.component.to_string(), it.percent)),
            canary_time: alias.canary.map_or(0, |it| it.pointed.time.get()),
        });
    }
    for component in &components {
        let name = component_file(&component.to_string());
        if !files.has(&name) {
            files.save(&name, &client.component(*component).await?)?;
        }
    }
    let schedules =
        schedules.iter().map(|(name, schedule)| ScheduleContent::new(name, schedule)).collect();
    let components = components.iter().map(ToString::to_string).collect();
    let retention = client.change_logs().await?.first().map(|(_, log)| log.retention);
    let quotas = client.quotas().await?.into_iter().map(|it| (it.prefix, it.limit)).collect();
    Ok(Functions { components, names, schedules, retention, quotas, encrypted: None })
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
    restore_names(&client, files, &functions.names).await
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
