//! `aspen cluster leader-zones`, and the output about zones in `status` and `doctor`.
//!
//! ```text
//! zone  leaders  replicas  nodes
//! east        8         8  n1 n4
//!
//! losing zone east would stop s0 to s3 and the system group
//! ```
//!
//! For a cluster without zones, `status` and `doctor` print nothing about them.

use aspen_client::Client;
use aspen_core::ids::{Name, ShardId};
use aspen_server::health::{Diagnosis, names};
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::values::name;
use crate::failure::Failure;
use crate::print::{Table, emit, print_line, spaced};

/// `aspen cluster leader-zones`
#[derive(Debug, Args)]
pub struct LeaderZones {
    /// The zones, most preferred first [default: show the current list]
    #[arg(value_name = "ZONE", value_parser = name)]
    pub zones: Vec<Name>,
    /// Remove the preference, and balance leaders across all nodes.
    #[arg(long, conflicts_with = "zones")]
    pub clear: bool,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Shows or sets the preferred leader zones.
pub async fn leader_zones(client: &Client, options: &LeaderZones) -> Result<(), Failure> {
    if options.clear || !options.zones.is_empty() {
        client.admin().set_leader_zones(&options.zones).await?;
    }
    let zones = client.admin().wait_for_placement(|_| true).await?.placement.leader_zones;
    emit(options.json, &preference(&zones), &json!({ "leader_zones": zones }))
}

/// Prints one row per zone, and the preferred leader zones.
pub fn print_table(diagnosis: &Diagnosis<'_>) -> Result<(), Failure> {
    let placement = &diagnosis.info.placement;
    let zones = placement.zones();
    if zones.is_empty() {
        return Ok(());
    }
    let mut table = Table::new("zone, >leaders, >replicas, nodes");
    for (zone, nodes) in zones {
        let led = diagnosis.replicas().filter(|(node, it)| {
            nodes.contains(node) && it.leader == Some(*node) && it.shard != ShardId::SYSTEM
        });
        let replicas = placement.shards.iter().flat_map(|shard| &shard.now);
        let replicas = replicas.filter(|node| nodes.contains(node)).count();
        table.row(&[zone, &led.count(), &replicas, &spaced(&nodes)]);
    }
    print_line(&format!("\n{table}\n{}", preference(&placement.leader_zones)))
}

/// Prints what the loss of each zone would stop.
pub fn print_losses(diagnosis: &Diagnosis<'_>) -> Result<(), Failure> {
    diagnosis.stopped_by_zone().iter().try_for_each(|(zone, groups)| {
        let stopped = if groups.is_empty() { "nothing".into() } else { names(groups) };
        print_line(&format!("losing zone {zone} would stop {stopped}"))
    })
}

/// Returns what the loss of each zone would stop, as JSON.
pub fn losses_json(diagnosis: &Diagnosis<'_>) -> Vec<Json> {
    let of_zone = |(zone, groups): (&Name, Vec<ShardId>)| {
        let shards = groups.iter().filter(|it| **it != ShardId::SYSTEM).map(|it| it.get());
        let shards = shards.collect::<Vec<_>>();
        let system = groups.contains(&ShardId::SYSTEM);
        json!({ "zone": zone, "stops_shards": shards, "stops_system_group": system })
    };
    diagnosis.stopped_by_zone().into_iter().map(of_zone).collect()
}

fn preference(zones: &[Name]) -> String {
    if zones.is_empty() {
        "no preferred leader zones".into()
    } else {
        format!("preferred leader zones: {}", spaced(zones))
    }
}
