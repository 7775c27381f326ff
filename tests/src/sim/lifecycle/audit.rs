//! Reads every register of the model from a cluster that no application is writing.
//!
//! Also checks what relates registers to each other: indexes, pairs and quota usage.

use aspen_client::{
    Client, Error, ErrorKind, Item, KeyRange, LeaseId, LeaseInfo, Permission, ScanOptions,
};

use super::applications::{APP, PRINCIPAL, ROLE, leased, lifetime, text};
use super::model::{Values, latest_time};
use crate::tables;

/// The prefixes of the registers that are keys.
const KEY_PREFIXES: [&str; 7] =
    ["key/", "pair/", "leased/", "ttl/", "once/", "limited/", "tenant/"];

/// The registers of the catalog.
pub const ALIAS: &str = "catalog/alias";
pub const QUOTA: &str = "catalog/quota";
pub const RETENTION: &str = "catalog/retention";

/// The name of the tenant and of its role.
pub const TENANT: &str = "tenant";

/// Returns the values of all registers.
pub async fn read_all(client: &Client) -> Result<Values, Error> {
    let mut values = Values::new();
    for prefix in KEY_PREFIXES {
        let items = client.scan_all(KeyRange::prefix(prefix), ScanOptions::default()).await?;
        for Item { key, record } in items {
            let value = text(record.value.as_bytes());
            let value = match prefix {
                "once/" => record.version.get().to_string(),
                _ if record.lease != LeaseId::NONE => leased(&value),
                _ => value,
            };
            values.insert(key.to_string(), value);
        }
    }

    for timer in client.timers().list(Default::default(), usize::MAX).await? {
        let name = timer.call.key.to_string();
        if name.starts_with("timer/") {
            values.insert(name, timer.every_ms.unwrap_or_default().to_string());
        }
    }

    for (id, row) in tables::audit(client).await? {
        values.insert(format!("row/{id}"), format!("{row:?}"));
    }
    read_settings(client, &mut values).await.map(|()| values)
}

async fn read_settings(client: &Client, values: &mut Values) -> Result<(), Error> {
    for alias in client.functions().list().await? {
        if alias.name.as_str() == APP {
            values.insert(ALIAS.into(), alias.component.to_string());
        }
    }
    for quota in client.admin().quotas().await? {
        values.insert(QUOTA.into(), format!("{:?}", quota.limit.keys));
    }
    for (shard, log) in client.admin().change_logs().await? {
        let retention = format!("{:?}", log.retention);
        let first = values.entry(RETENTION.into()).or_insert_with(|| retention.clone());
        if *first != retention {
            let message = format!("{shard} has {retention}, and shard 0 has {first}");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
    }

    let policy = client.admin().policy().await?;
    if let Some((_, permissions)) = policy.roles.iter().find(|(role, _)| role.as_str() == TENANT) {
        let can_write = permissions.iter().any(|held| matches!(held, Permission::Write(_)));
        values.insert(ROLE.into(), if can_write { "write" } else { "read" }.into());
    }
    if policy.principals.keys().any(|principal| principal.as_str() == TENANT) {
        values.insert(PRINCIPAL.into(), "exists".into());
    }
    Ok(())
}

/// Returns the long-lived keys that lack the TTL or lease with which their values were written.
pub async fn wrong_lifetimes(client: &Client) -> Result<Vec<(String, Option<LeaseInfo>)>, Error> {
    let mut wrong = vec![];
    for prefix in ["leased/", "ttl/"] {
        let items = client.scan_all(KeyRange::prefix(prefix), ScanOptions::default()).await?;
        for Item { key, record } in items {
            let wanted = lifetime(&text(record.value.as_bytes())).as_millis() as u64;
            let found = client.leases().of_key(key.as_bytes()).await?;
            let is_right = |it: &LeaseInfo| it.ttl_ms == wanted && it.left_ms > wanted / 2;
            if !found.as_ref().is_some_and(is_right) {
                wrong.push((key.to_string(), found));
            }
        }
    }
    Ok(wrong)
}

/// Returns the pairs whose keys differ.
pub fn torn_pairs(values: &Values) -> Vec<[String; 2]> {
    let mut torn = vec![];
    for name in values.keys().filter(|name| name.starts_with("pair/")) {
        let pair = ["a", "b"].map(|half| format!("{}{half}", &name[..name.len() - 1]));
        if values.get(&pair[0]) != values.get(&pair[1]) {
            torn.push(pair);
        }
    }
    torn.dedup();
    torn
}

/// Returns what has not settled yet: a quota's count, an expired key, or a due timer.
pub async fn unsettled(client: &Client) -> Result<Option<String>, Error> {
    let scan = |prefix| client.scan_all(KeyRange::prefix(prefix), ScanOptions::default());
    let limited = scan("limited/").await?.len() as u64;
    for quota in client.admin().quotas().await? {
        if !quota.is_counted || quota.used.keys != limited {
            return Ok(Some(format!("the quota on {limited} keys is {quota:?}")));
        }
    }
    if let Some(item) = scan("brief/").await?.pop() {
        return Ok(Some(format!("{} has not expired", item.key)));
    }
    let late = latest_time().before(3_000);
    let timers = client.timers().list(Default::default(), usize::MAX).await?;
    let overdue = timers.iter().find(|timer| timer.due < late);
    Ok(overdue.map(|timer| format!("a timer does not run: {timer:?}")))
}
