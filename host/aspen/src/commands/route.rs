//! `aspen route`: shows where a key is stored.

use aspen_client::{Client, Key};
use aspen_core::key::escape;
use aspen_core::placement::{ShardRouter, tag, tag_hash};
use clap::Args;
use serde_json::json;

use crate::commands::values::key;
use crate::failure::Failure;
use crate::print::{bytes_json, say};

/// `aspen route`
#[derive(Debug, Args)]
pub struct Route {
    /// The key, as `scan` prints it: \x00 is a byte, \\ a backslash.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub key: Key,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Fetches the placement map and asks one of the shard's replicas for its leader.
pub async fn run(client: &Client, options: &Route) -> Result<(), Failure> {
    let info = client.cluster().await?;
    let router = ShardRouter::new(info.shards);
    let router = router.map_err(|error| Failure::Refused { message: error.to_string() })?;
    let key = options.key.as_bytes();
    let shard = router.shard(key);
    let leader = client.leader(shard).await?;
    let address = leader.and_then(|leader| info.placement.address(leader));
    let hash = format!("{:016x}", tag_hash(key));
    if options.json {
        let leader = leader.map(|leader| leader.get());
        return say(&json!({
            "key": bytes_json(key), "tag": bytes_json(tag(key)), "hash": hash,
            "shard": shard.get(), "shards": info.shards, "leader": leader, "address": address,
        })
        .to_string());
    }
    let leader = leader.zip(address).map(|(leader, address)| format!("{leader} at {address}"));
    let leader = leader.unwrap_or_else(|| "none at the moment".into());
    say(&format!("tag     {}", escape(tag(key))))?;
    say(&format!("hash    {hash}"))?;
    say(&format!("shard   {shard} of {}", info.shards))?;
    say(&format!("leader  {leader}"))
}
