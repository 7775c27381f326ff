//! `aspen function client-gen`: generates a typed client for a component.

use std::path::PathBuf;

use aspen_client::Client;
use clap::Args;

use crate::commands::common::names;
use crate::failure::Failure;
use crate::print::print_bytes;
use aspen_toolchain::client_gen::{Language, Options, from_manifest, from_path};

/// `aspen function client-gen`
#[derive(Debug, Args)]
pub struct ClientGen {
    /// A component (bank.wasm), WIT file, WIT directory or crate directory. Only a component
    /// includes its tables. Comments come from WIT, including WIT that is derived from Rust.
    #[arg(required_unless_present = "uploaded")]
    pub source: Option<PathBuf>,
    /// Use an uploaded component, given as an alias or as sha256: followed by a hash. Type names
    /// are not available, so each type is named after its first use.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["source", "world"])]
    pub uploaded: Option<String>,
    /// The WIT world, if there are several.
    #[arg(long)]
    pub world: Option<String>,
    /// The alias to call, also used to name the struct [default: the world or file name]
    #[arg(long)]
    pub name: Option<String>,
    /// The language of the client
    #[arg(long, value_enum, default_value = "rust")]
    pub lang: Language,
    /// Output file [default: standard output]
    #[arg(short, long)]
    pub out: Option<PathBuf>,
}

/// Generates a client from a file or directory.
pub fn run(options: &ClientGen) -> Result<(), Failure> {
    let ClientGen { source, world, name, .. } = options;
    let path = source.as_deref().expect("clap requires a source unless --uploaded is set");
    let named = Options { world: world.clone(), name: name.clone(), language: options.lang };
    write_out(options, &from_path(path, &named)?)
}

/// Generates a client for an uploaded component.
pub async fn run_uploaded(client: &Client, options: &ClientGen) -> Result<(), Failure> {
    let uploaded = options.uploaded.as_deref().expect("only called with --uploaded");
    let manifest = names::describe(client, uploaded).await?;
    let name = options.name.as_deref().unwrap_or(uploaded);
    write_out(options, &from_manifest(&manifest, name, options.lang)?)
}

fn write_out(options: &ClientGen, module: &str) -> Result<(), Failure> {
    let Some(out) = &options.out else { return print_bytes(module.as_bytes()) };
    std::fs::write(out, module)
        .map_err(|error| Failure::other(format!("cannot write {}: {error}", out.display())))
}
