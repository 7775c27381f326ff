//! `aspen lease`: grant, keep alive, revoke, show.

use std::time::Duration;

use aspen_client::{Client, Key, LeaseId, LeaseInfo};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};

use crate::commands::common::values::{duration, key};
use crate::failure::Failure;
use crate::print::{bytes_json, emit, print_json, print_line, time};
use crate::txn_print::print_ms;

/// `aspen lease`
#[derive(Debug, Subcommand)]
pub enum Lease {
    /// Grant a lease and print its ID, as in `lease 7:2` (lease 2 on shard 7).
    Grant {
        /// How long the lease lasts without a keepalive: 500ms, 30s, 5m, 2h, 1d.
        #[arg(value_parser = duration)]
        ttl: Duration,
        /// A key that selects the lease's shard; it need not exist. Keys with the same {tag} can
        /// use the lease.
        #[arg(long, allow_negative_numbers = true, value_parser = key)]
        key: Key,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Renew a lease for its full TTL.
    Keepalive(NamedLease),
    /// Revoke a lease and delete its keys.
    Revoke(NamedLease),
    /// Show a lease's remaining time and keys.
    Show(NamedLease),
}

/// Arguments that identify an existing lease.
#[derive(Debug, Args)]
pub struct NamedLease {
    /// The lease ID printed by `grant`, such as 7:2.
    pub lease: LeaseId,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Runs one of the commands.
pub async fn run(client: &Client, command: &Lease) -> Result<(), Failure> {
    match command {
        Lease::Grant { ttl, key, json } => {
            let lease = client.leases().grant(key.as_bytes(), *ttl).await?;
            let response = json!({ "lease": lease.id.to_string(), "shard": lease.shard.get() });
            let text = format!("lease {}", lease.id);
            emit(*json, &text, &response)
        }
        Lease::Keepalive(named) => {
            let lease = find(named)?;
            let due = client.leases().keep_alive(lease).await?;
            let response = json!({ "lease": lease.id.to_string(), "due_ms": due.get() });
            let text = format!("lease {} expires at {}", lease.id, time(due));
            emit(named.json, &text, &response)
        }
        Lease::Revoke(named) => {
            let lease = find(named)?;
            let keys = client.leases().revoke(lease).await?;
            let response = json!({ "lease": lease.id.to_string(), "keys_removed": keys });
            let text = format!("lease {} revoked, removed {keys} keys", lease.id);
            emit(named.json, &text, &response)
        }
        Lease::Show(named) => show(client, named).await,
    }
}

async fn show(client: &Client, named: &NamedLease) -> Result<(), Failure> {
    let lease = find(named)?;
    let Some(info) = client.leases().get(lease).await? else {
        return Err(Failure::not_found(format!("lease {}: not found", lease.id)));
    };
    if named.json {
        let keys: Vec<Json> = info.keys.iter().map(|key| bytes_json(key.as_bytes())).collect();
        return print_json(&json!({
            "lease": info.lease.to_string(), "ttl_ms": info.ttl_ms, "left_ms": info.left_ms,
            "keys": keys,
        }));
    }
    print_line(&format!("lease {}: {}, {} keys", info.lease, time_left(&info), info.keys.len()))?;
    info.keys.iter().try_for_each(|key| print_line(&key.to_string()))
}

/// Describes the remaining time of a lease, as in `42s of 1m left`.
pub fn time_left(info: &LeaseInfo) -> String {
    // Omit milliseconds if at least ten seconds remain.
    let unit_ms = if info.left_ms >= 10_000 { 1_000 } else { 1 };
    format!("{} of {} left", print_ms(info.left_ms / unit_ms * unit_ms), print_ms(info.ttl_ms))
}

/// Returns the lease and the shard encoded in its ID.
fn find(NamedLease { lease: id, .. }: &NamedLease) -> Result<aspen_client::Lease, Failure> {
    let nameless = || {
        format!(
            "lease {id} was created automatically for a key with a TTL and cannot be managed \
             directly: change the key's TTL instead, or show it with `aspen get KEY --ttl`"
        )
    };
    let shard = id.shard().ok_or_else(|| Failure::usage(nameless()))?;
    Ok(aspen_client::Lease { shard, id: *id })
}
