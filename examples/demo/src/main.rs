//! An end-to-end demo on real data: `make demo`.
//!
//! Starts three local `aspen node` processes and loads 69,659 real purchases into a table through
//! calls to `examples/sales`. Some customers also compete for one item of `examples/stock`.
//! Meanwhile, the demo reshards, kills the leader and adds an index. Finally, it compares the rows
//! and index queries with the file, and fails if they differ by even a cent.

mod check;
mod failure;
mod purchases;
mod replay;
mod sale;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use aspen_client::Client;
use aspen_testbed::Cluster;
use aspen_toolchain::build::BuildOptions;
use clap::Parser;
use tokio_real as tokio;

use crate::failure::Failure;

/// Run an end-to-end demo on real data.
#[derive(Debug, Parser)]
struct Options {
    /// The aspen binary [default: next to this binary]
    #[arg(long)]
    aspen: Option<PathBuf>,
    /// The directory that contains the crates `sales`, `sales-report` and `stock`.
    #[arg(long, default_value = "examples")]
    examples: PathBuf,
    /// The CSV file with the purchases to load.
    #[arg(long, default_value = "examples/purchases/purchases.csv")]
    input: PathBuf,
    /// Number of concurrent calls.
    #[arg(long, default_value_t = 128)]
    in_flight: usize,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let done = runtime.map_err(Failure::from).and_then(|runtime| runtime.block_on(run(options)));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: Options) -> Result<(), Failure> {
    let Options { aspen, examples, input, in_flight } = options;
    let next_to_this = || Ok::<_, Failure>(std::env::current_exe()?.with_file_name("aspen"));
    let aspen = aspen.map_or_else(next_to_this, Ok)?;
    let purchases = purchases::read(&input)?;
    println!("input     {} purchases from {}", purchases.len(), input.display());

    let sales = build(&examples.join("sales"))?;
    let reports = build(&examples.join("sales-report"))?;
    let stock = build(&examples.join("stock"))?;

    let mut cluster = Cluster::new(aspen, 3)?;
    cluster.bootstrap(1)?;
    let client = Client::connect(&cluster.ticket()?.to_string()).await?;
    println!("cluster   3 nodes, 3 processes, in {}", cluster.path("").display());
    let hash = client.functions().upload("sales", sales).await?;
    println!("upload    sales is {}, with the table purchase", &hash.to_string()[..16]);
    client.functions().upload("stock", stock).await?;

    let report = replay::replay(&client, &mut cluster, &purchases, reports, in_flight).await?;
    check::check(&client, &purchases).await?;
    cluster.wait_for_equal_replicas()?;
    println!("replicas  3 of 3 have the same digest");
    report.print();
    println!("\nEvery purchase was stored exactly once, and nothing was oversold.");
    client.close().await;
    Ok(cluster.stop()?)
}

fn build(function: &Path) -> Result<Vec<u8>, Failure> {
    let built = aspen_toolchain::build::build(function, &BuildOptions::default())?;
    println!("function  {} bytes, built from {}", built.component.len(), function.display());
    Ok(built.component)
}
