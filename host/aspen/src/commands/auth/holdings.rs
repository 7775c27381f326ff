//! `aspen auth holdings` and `aspen auth release`: the shared resources held by each principal.

use std::collections::BTreeMap;
use std::fmt::Display;

use aspen_client::tables::JobPhase;
use aspen_client::{Client, Holdings, Owner};
use serde_json::{Map, Value as Json, json};

use super::reports::full_list;
use crate::commands::common::connect::responses;
use crate::commands::common::values::name;
use crate::failure::Failure;
use crate::print::{Table, print_json, print_line};

const COLUMNS: [&str; 10] = [
    "sessions",
    "session_bytes",
    "leases",
    "timers",
    "names",
    "uploads",
    "prepares",
    "views",
    "jobs",
    "connections",
];

/// Parses a principal name, or an owner in the format printed by [`holdings`].
pub fn owner(text: &str) -> Result<Owner, String> {
    match text.strip_prefix("0x").map(|hex| u64::from_str_radix(hex, 16)) {
        Some(Ok(number @ 1..)) => Ok(Owner::new(number)),
        _ => name(text).map(|name| Owner::of(&name)),
    }
}

/// Prints each principal's highest usage on any one shard or node, because shares are enforced per
/// shard or node.
pub async fn holdings(client: &Client, as_json: bool) -> Result<(), Failure> {
    let list = full_list(client).await?;
    let label =
        |owner: Owner| match list.principals.iter().find(|(name, _)| Owner::of(name) == owner) {
            Some((name, principal)) if !list.grant(principal).is_admin() => name.to_string(),
            None if !owner.is_admin() => owner.to_string(),
            _ => "(administrators)".into(),
        };
    let mut rows: BTreeMap<String, [u64; COLUMNS.len()]> = BTreeMap::new();
    let mut record = |owner, counts: [u64; COLUMNS.len()]| {
        let row = rows.entry(label(owner)).or_default();
        row.iter_mut().zip(counts).for_each(|(most, count)| *most = count.max(*most));
    };
    for (owner, held) in client.admin().holdings().await?.into_iter().flatten() {
        let Holdings {
            sessions,
            session_bytes,
            leases,
            timers,
            names,
            uploads,
            prepares,
            views,
            jobs,
        } = held;
        record(
            owner,
            [sessions, session_bytes, leases, timers, names, uploads, prepares, views, jobs, 0],
        );
    }
    let usage = responses(client.admin().usage().await)?
        .into_iter()
        .flat_map(|(_, it)| it.unwrap_or_default());
    for used in usage.filter(|used| used.connections > 0) {
        let owner = list.find(used.key).map_or(Owner::ADMIN, Owner::of);
        record(owner, [0, 0, 0, 0, 0, 0, 0, 0, 0, used.connections]);
    }
    if as_json {
        let row = |(principal, counts): (String, [u64; COLUMNS.len()])| {
            let counts = COLUMNS
                .iter()
                .zip(counts)
                .map(|(column, count)| (column.to_string(), json!(count)));
            Json::Object(Map::from_iter(counts.chain([("principal".into(), json!(principal))])))
        };
        return print_json(&Json::from_iter(rows.into_iter().map(row)));
    }
    let mut table = Table::new(&format!("principal, >{}", COLUMNS.join(", >")));
    for (principal, counts) in &rows {
        let mut cells: Vec<&dyn Display> = vec![principal];
        cells.extend(counts.iter().map(|count| count as &dyn Display));
        table.row(&cells);
    }
    table.print()
}

/// Releases an owner's resources and prints the totals across all shards.
pub async fn release(
    client: &Client,
    owner: Owner,
    leases: bool,
    as_json: bool,
) -> Result<(), Failure> {
    let held =
        client.admin().holdings().await?.into_iter().flatten().filter(|(of, _)| *of == owner);
    let held: Vec<Holdings> = held.map(|(_, held)| held).collect();
    let is_known = full_list(client).await?.principals.keys().any(|name| Owner::of(name) == owner);
    if held.is_empty() && !is_known {
        return Err(Failure::not_found("principal does not exist and holds no resources"));
    }
    let mut jobs = client.tables().jobs().await?;
    jobs.retain(|job| job.owner == owner && job.is_running());
    client.admin().release(owner, leases).await?;
    let sum = |field: fn(&Holdings) -> u64| held.iter().map(field).sum::<u64>();
    let sessions = sum(|it| it.sessions);
    let views = sum(|it| it.views);
    let timers = sum(|it| it.timers);
    let uploads = sum(|it| it.uploads);
    let (ended, kept) = if leases { (sum(|it| it.leases), 0) } else { (0, sum(|it| it.leases)) };
    if as_json {
        let released = json!({
            "sessions": sessions, "views": views, "timers": timers, "uploads": uploads,
            "leases": ended, "leases_kept": kept,
            "jobs": Vec::from_iter(jobs.iter().map(|job| job.id)),
        });
        return print_json(&released);
    }
    print_line(&format!(
        "released {sessions} sessions, {views} views, {timers} timers, {uploads} uploads and \
         {ended} leases"
    ))?;
    for job in jobs {
        let is_committed = job.phase >= JobPhase::Switching && job.failure.is_none();
        let fate = if is_committed { "has committed, and will finish" } else { "is being undone" };
        print_line(&format!("{job} {fate}"))?;
    }
    if kept > 0 {
        eprintln!("aspen: {kept} leases remain; use --leases to revoke them and delete their keys");
    }
    Ok(())
}
