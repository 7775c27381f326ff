//! `aspen cluster verify`: compares the full state of all replicas.
//!
//! ```text
//! shard   entry       keys       size  hash              replicas
//! s0         41         12     1234 B  9f3a6cd0015b77e2  n1 n2 n3
//! s1         40          7      934 B  5511aabbccddeeff  n1 n2
//! s1         40          7      934 B  77e29f3a6cd0015b  n3 DIFFERS
//! ```
//!
//! Prints one line per distinct hash among a shard's replicas. Problems and remedies follow on
//! standard error. A mismatch or corruption is reported in preference to an unreachable replica.

use aspen_client::{
    Client, ErrorReply, KeyRange, ReplicaVerification, ShardVerification, VerificationError,
};
use aspen_core::ids::{NodeId, ShardId, Timestamp};
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::backup_bar::Bar;
use crate::commands::common::values::{past, shard_number};
use crate::failure::Failure;
use crate::print::{Table, print_json, progress_bar, size, spaced};
use aspen_backup::RecordsHash;

/// `aspen cluster verify`
#[derive(Debug, Args)]
pub struct Verify {
    /// Verify this shard only [default: all, one after the other]
    #[arg(value_parser = shard_number)]
    pub shard: Option<u16>,
    /// Read every record and print their combined hash instead. `backup`, `backup check` and
    /// `restore` print the same hash.
    #[arg(long, conflicts_with = "shard")]
    pub records: bool,
    /// Hash the records as of this time: 5m (ago) or 2030-01-31T08:00:00.250Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = past, requires = "records")]
    pub at: Option<u64>,
    /// Print every replica's hash as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Number of hash digits shown in text output. JSON output has the full hash.
const DIGITS: usize = 16;

/// Verifies one shard or all shards.
pub async fn run(client: &Client, options: &Verify) -> Result<(), Failure> {
    if options.records {
        return records(client, options).await;
    }
    let shards = client.admin().cluster().await?.shards;
    let shards: Vec<ShardId> = match options.shard {
        Some(shard) if shard >= shards => {
            let message = format!("shard {shard} does not exist; the cluster has {shards} shards");
            return Err(Failure::not_found(message));
        }
        Some(shard) => vec![ShardId::new(shard)],
        None => (0..shards).map(ShardId::new).collect(),
    };
    let mut table = Table::new("shard, >entry, >keys, >size, hash, replicas");
    let bar = progress_bar("{msg} {bar:40} {pos}/{len} keys {per_sec}");
    let mut all = vec![];
    for shard in shards {
        bar.set_message(shard.to_string());
        let reported = client.admin().verify_shard(shard, |progress| {
            bar.set_length(progress.of);
            bar.set_position(progress.keys);
        });
        let verified = reported.await;
        // Show the shards that were verified before the failure.
        let verified = verified.inspect_err(|_| drop(bar.suspend(|| table.print())))?;
        if !options.json {
            add_rows(&mut table, &verified);
        }
        all.push(verified);
    }
    bar.finish_and_clear();
    table.print()?;
    if options.json {
        print_json(&json!(all.iter().map(to_json).collect::<Vec<_>>()))?;
    }
    check_results(&all)
}

/// Prints the hash of all records.
async fn records(client: &Client, options: &Verify) -> Result<(), Failure> {
    let bar = Bar::new("read");
    let (time, hash) = loop {
        let time = match options.at {
            Some(at) => Timestamp::new(at),
            None => client.watermark(KeyRange::all()).await?.time,
        };
        match RecordsHash::of_cluster(client, Some(time), |size| bar.add(size)).await {
            // The hash covers internal records, whose history ends with a reshard.
            Err(error)
                if options.at.is_none()
                    && matches!(error.reply(), Some(ErrorReply::Resharded { .. })) => {}
            hash => break (time, hash?),
        }
    };
    bar.end("read", options.json, bar.done(), Some(hash), &[(time, time)], &[])
}

/// Fails if a replica differs, is corrupt or is unreachable.
fn check_results(all: &[ShardVerification]) -> Result<(), Failure> {
    let mut bad: Vec<String> = all.iter().filter_map(difference).collect();
    let mut unreachable = vec![];
    let replicas = all.iter().flat_map(|it| it.replicas.iter().map(move |replica| (it, replica)));
    for (verified, replica) in replicas {
        let Err(error) = &replica.found else { continue };
        let line = format!("{} on {} could not be verified: {error}", verified.shard, replica.node);
        match error {
            VerificationError::ReplicaFailed { .. } => {
                bad.push(format!(
                    "{line}\nrestart {} to rebuild the corrupt state, unless the \
                     replica is already waiting for a snapshot",
                    replica.node
                ));
            }
            _ => unreachable.push(line),
        }
    }
    match (bad.is_empty(), unreachable.is_empty()) {
        (true, true) => Ok(()),
        (true, false) => Err(Failure::unavailable(unreachable.join("\n"))),
        (false, _) => {
            bad.append(&mut unreachable);
            Err(Failure::other(bad.join("\n")))
        }
    }
}

/// Describes which of a shard's replicas differ and how to repair them.
fn difference(verified: &ShardVerification) -> Option<String> {
    let differing = verified.differing();
    let shard = verified.shard;
    if differing.is_empty() {
        return None;
    }
    let who = spaced(&differing);
    let at = verified.index.get();
    Some(match verified.majority() {
        Some(_) => format!(
            "{shard} on {who} differs from the majority as of entry {at}\nstop {who}, remove \
             the directory shard-{} from its data directory (keep log/), restart it and \
             verify again; the state will be rebuilt from the log or from another replica",
            shard.get()
        ),
        None => format!(
            "{shard} differs between {who} as of entry {at}, and no majority agrees on one state"
        ),
    })
}

/// Adds a row for each distinct hash.
fn add_rows(table: &mut Table, verified: &ShardVerification) {
    let differing = verified.differing();
    let mut left: Vec<&ReplicaVerification> = verified.replicas.iter().collect();
    while let Some(hash) = left.iter().find_map(|replica| replica.found.as_ref().ok()) {
        let same =
            |replica: &&ReplicaVerification| replica.found.as_ref().is_ok_and(|it| it == hash);
        let (group, rest): (Vec<_>, Vec<_>) = left.into_iter().partition(same);
        let nodes: Vec<NodeId> = group.iter().map(|replica| replica.node).collect();
        let differs = if nodes.iter().any(|it| differing.contains(it)) { " DIFFERS" } else { "" };
        let digits = &hash.to_string()[..DIGITS];
        let nodes = spaced(&nodes) + differs;
        let index = verified.index.get();
        table.row(&[&verified.shard, &index, &hash.keys, &size(hash.bytes), &digits, &nodes]);
        left = rest;
    }
}

fn to_json(verified: &ShardVerification) -> Json {
    let differing = verified.differing();
    let replica = |replica: &ReplicaVerification| {
        let found = replica.found.as_ref();
        json!({
            "node": replica.node.get(), "address": replica.address,
            "hash": found.ok().map(ToString::to_string),
            "keys": found.ok().map(|hash| hash.keys), "bytes": found.ok().map(|hash| hash.bytes),
            "differs": differing.contains(&replica.node),
            "error": found.err().map(ToString::to_string),
        })
    };
    json!({
        "shard": verified.shard.get(), "index": verified.index.get(), "equal": verified.is_equal(),
        "majority": verified.majority().map(ToString::to_string),
        "replicas": verified.replicas.iter().map(replica).collect::<Vec<_>>(),
    })
}
