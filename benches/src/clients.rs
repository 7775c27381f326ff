//! Compares the Python and Node.js clients with the Rust client in alternating runs.
//!
//! Languages that are not installed are reported and skipped.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::dev;
use crate::failure::Failure;
use crate::load::{self, THREE_NODES, Work};

/// Number of operations in flight per process.
const IN_FLIGHT: usize = 256;

/// Number of times to run each client; the median is reported.
const ROUNDS: usize = 3;

/// Each language's name, interpreter and load script.
const LANGUAGES: [(&str, &str, &str); 2] =
    [("Python", "python3", "benches/clients/load.py"), ("Node.js", "node", "load.mjs")];

/// Measures the put and call throughput of each client.
pub fn measure(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\nclient libraries, one process with {IN_FLIGHT} requests in flight ({THREE_NODES})");
    let (directory, packages) = (tempfile::tempdir_in("target")?, tempfile::tempdir_in("target")?);
    let built = dev::aspen()?.with_file_name("");
    let mut assemble = Command::new("python3");
    assemble.args(["host/bindings/package.py", "--unpacked"]).arg(built).arg(packages.path());
    if !assemble.status()?.success() {
        return Err("the client packages are not built; run `cargo build --workspace --lib`".into());
    }
    // Node.js resolves packages relative to the script.
    std::fs::copy("benches/clients/load.mjs", packages.path().join("load.mjs"))?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    let runtime = Runtime::new()?;
    let client = runtime.block_on(cluster.client())?;
    runtime.block_on(load::open_accounts(&client, bank))?;
    for (what, work) in [("put", load::put as Work), ("call", load::transfer)] {
        let mut rust = vec![];
        let mut others = LANGUAGES.map(|_| vec![]);
        for _ in 0..ROUNDS {
            rust.push(runtime.block_on(load::run(&client, work, IN_FLIGHT, time))?.rate);
            for ((_, program, script), rates) in LANGUAGES.iter().zip(&mut others) {
                rates.extend(run(program, script, packages.path(), &cluster, time, what)?);
            }
        }
        let rust = middle(&mut rust);
        println!("  {what:<5} Rust    {rust:>8.0}/s");
        for ((language, ..), mut rates) in LANGUAGES.into_iter().zip(others) {
            if rates.is_empty() {
                println!("  {what:<5} {language:<7} skipped: not installed")
            } else {
                let rate = middle(&mut rates);
                println!("  {what:<5} {language:<7} {rate:>8.0}/s  {:.2} of Rust", rate / rust);
            }
        }
    }
    runtime.block_on(client.close());
    cluster.stop()
}

/// Returns the throughput of one run, or `None` if the language is not installed.
fn run(
    program: &str,
    script: &str,
    packages: &Path,
    cluster: &Cluster,
    time: Duration,
    what: &str,
) -> Result<Option<f64>, Failure> {
    let mut command = Command::new(program);
    // The Node.js script was copied to the package directory; the Python script runs in place.
    let copied = packages.join(script);
    command.arg(if copied.exists() { &copied } else { Path::new(script) });
    command.arg(cluster.directory()).arg(time.as_secs().to_string()).arg(what);
    let output = match command.env("PYTHONPATH", packages).output() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        output => output?,
    };
    let reported = String::from_utf8_lossy(&output.stdout);
    let rate = reported.trim().parse();
    Ok(Some(rate.map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?))
}

fn middle(rates: &mut [f64]) -> f64 {
    rates.sort_by(f64::total_cmp);
    rates.get(rates.len() / 2).copied().unwrap_or_default()
}
