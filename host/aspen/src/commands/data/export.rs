//! `aspen data export`: prints keys and values for `aspen data import`.
//!
//! Guarantees that a failed export cannot be imported, that no table is exported in the middle of a
//! schema change, and that the command names the state that it omits.

use std::collections::BTreeSet;

use aspen_client::tables::{Descriptor, TableState};
use aspen_client::{Client, ComponentRef, ErrorKind, Item, KeyRange, ScanOptions, TimerFilter};
use aspen_core::ids::{Name, ShardId};
use aspen_core::key::Kind;
use aspen_core::placement::descriptor_key;
use aspen_import::INCOMPLETE_EXPORT;
use aspen_tables::layout;

use crate::commands::common::serving::{exit_on_signal_if_blocked, interruptible};
use crate::commands::keys::{Export, Scan, scan_checked};
use crate::failure::Failure;
use crate::print::print_line;

/// Maximum number of timers that a warning counts.
const TIMERS_COUNTED_MAX: usize = 1000;

/// Prints a consistent snapshot of a range.
pub async fn run(client: &Client, options: &Export) -> Result<(), Failure> {
    let prefix = options.prefix.clone();
    let at = options.at;
    let csv = options.csv;
    let (limit, reverse, keys_only, stale, token) = Default::default();
    if prefix.start.ends_with(b"*") {
        eprintln!("aspen: warning: * is not a wildcard here; specify only the key prefix");
    }
    let consistent = at.is_none();
    let json = !csv;
    let options =
        Scan { prefix, limit, reverse, keys_only, stale, consistent, at, token, json, csv };
    exit_on_signal_if_blocked();
    let exported =
        interruptible(scan_checked(client, &options, check_table), "interrupted").await.flatten();
    if exported.is_err() {
        // This marker is neither JSON nor a two-column row, so `aspen data import` fails on an
        // incomplete export.
        let _ = print_line(INCOMPLETE_EXPORT);
    }
    exported?;
    report_omissions(client, &options.prefix).await
}

/// Only a backup includes the job that would finish a schema change. The copies of a replicated
/// table are omitted, because an import builds its own.
fn check_table(Item { key, record }: &Item) -> Result<bool, Failure> {
    if let Some((name, _)) = layout::split(key.as_bytes())
        && descriptor_key(name, ShardId::new(0)).is_ok_and(|primary| primary == *key)
        && let Ok(table) = Descriptor::decode(name, record.value.as_bytes())
        && !matches!(table.state, TableState::Ready | TableState::Dropped)
    {
        return Err(Failure::other(format!(
            "the schema of table {name} is changing; wait for it with `aspen table jobs`, choose \
             another time with --at, or use `aspen backup`"
        )));
    }
    Ok(!layout::is_copy(key.as_bytes()))
}

async fn report_omissions(client: &Client, range: &KeyRange) -> Result<(), Failure> {
    let aliases: BTreeSet<_> =
        client.functions().list().await?.into_iter().map(|it| it.name).collect();
    let mut omitted = omitted_timers(client, &aliases).await?;
    if range.start.starts_with(b"{") {
        let tag = range.start.split_inclusive(|byte| *byte == b'}').next().unwrap_or_default();
        // A client that may not list the tables learns nothing about them.
        for Descriptor { name, .. } in client.tables().list().await.unwrap_or_default() {
            let rows = KeyRange::prefix(layout::pointed_key(&name, tag));
            if !client.scan_all(rows, ScanOptions::default().limit(1)).await?.is_empty() {
                omitted.push(format!("the rows with this tag in table {name}"));
            }
        }
    }
    if range.start.is_empty() {
        let names = Vec::from_iter(aliases.iter().map(Name::as_str)).join(", ");
        omitted.extend((!names.is_empty()).then(|| format!("the components of {names}")));
        let keys = KeyRange::internal(Kind::Idempotency, &[]);
        let keys = client.scan_all(keys, ScanOptions::default().keys_only(true).limit(1)).await;
        omitted.extend((!keys.is_ok_and(|it| it.is_empty())).then(|| "idempotency keys".into()));
        omitted.extend((!client.admin().quotas().await?.is_empty()).then(|| "quotas".into()));
        omitted.extend((client.admin().access().await?.0 > 0).then(|| "the access policy".into()));
    }
    warn_omitted(&omitted);
    Ok(())
}

/// Describes the timers of some aliases, which no export contains.
pub async fn omitted_timers(
    client: &Client,
    aliases: &BTreeSet<Name>,
) -> Result<Vec<String>, Failure> {
    let mut omitted = vec![];
    for alias in aliases {
        let filter =
            TimerFilter { component: Some(ComponentRef::Name(alias.clone())), failed: false };
        omitted.push(
            match client.timers().list(filter, TIMERS_COUNTED_MAX).await.map(|it| it.len()) {
                Ok(0) => continue,
                Ok(1) => format!("1 timer of {alias}"),
                Ok(TIMERS_COUNTED_MAX) => format!("{TIMERS_COUNTED_MAX} or more timers of {alias}"),
                Ok(count) => format!("{count} timers of {alias}"),
                Err(it) if it.kind() == ErrorKind::PermissionDenied => {
                    format!("any timers of {alias}")
                }
                Err(error) => return Err(error.into()),
            },
        );
    }
    Ok(omitted)
}

/// Lists what an export lacks, if anything.
pub fn warn_omitted(omitted: &[String]) {
    if !omitted.is_empty() {
        let list = omitted.join("\n  ");
        eprintln!("aspen: warning: unlike `aspen backup`, the export omits:\n  {list}");
    }
}
