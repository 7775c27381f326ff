//! `aspen function limit`: the fuel limit of an alias.

use aspen_client::{Client, Name};
use clap::Args;
use serde_json::json;

use crate::commands::common::values;
use crate::failure::Failure;
use crate::print::{print_json, print_line};

#[derive(Args, Debug)]
pub struct Limit {
    /// The alias.
    #[arg(value_parser = values::name)]
    name: Name,
    /// Set the fuel per call, up to 5_000_000_000, or `default`. Requires the admin permission.
    /// Other requests to a shard wait while a call runs.
    #[arg(long, value_name = "FUEL", value_parser = |it: &str| values::limit(it, "default", fuel))]
    fuel: Option<values::Limit<u64>>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Parses an amount of fuel, whose digits may be grouped.
pub fn fuel(text: &str) -> Result<u64, &'static str> {
    text.replace(['_', ','], "").parse().map_err(|_| "expected a number such as 1_000_000_000")
}

/// Changes the limit if requested, and prints it.
pub async fn limit(client: &Client, options: &Limit) -> Result<(), Failure> {
    let name = options.name.as_str();
    if let Some(values::Limit(limit)) = options.fuel {
        client.functions().set_fuel_limit(name, limit).await?;
    }
    match client.functions().history(name).await?.fuel_limit.map(|limit| limit.get()) {
        limit if options.json => print_json(&json!({ "name": name, "fuel": limit })),
        Some(limit) => print_line(&format!("{name}: {limit} fuel per call")),
        None => print_line(&format!("{name}: the default fuel limit")),
    }
}
