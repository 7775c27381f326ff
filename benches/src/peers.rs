//! Compares Aspen with etcd in alternating runs: three processes each, identical workloads, fsync
//! on a quorum.
//!
//! Finds `etcd` on the search path. Its client is the program in `benches/etcd`.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use aspen_client::Client;
use futures::future::join_all;
use tokio_real::runtime::Runtime;

use crate::cluster::Cluster;
use crate::compare::{ROUNDS, median};
use crate::failure::Failure;
use crate::{changes, load};

/// Each workload's kind, number of in-flight requests or watches, and connection count.
const LOADS: [(&str, usize, usize); 12] = [
    ("put", 1, 1),
    ("put", 256, 1),
    ("put", 1_024, 1),
    ("put", 256, 256),
    ("put", 1_000, 1_000),
    ("get", 1, 1),
    ("get", 256, 1),
    ("txn", 1, 1),
    ("txn", 256, 1),
    ("watch", 1, 1),
    ("watch", 100, 1),
    ("watch", 10_000, 10),
];

/// Processes that are killed on drop.
pub struct Servers(pub Vec<Child>);

impl Drop for Servers {
    fn drop(&mut self) {
        for member in &mut self.0 {
            // The process may already have exited.
            let _ = member.kill().and_then(|()| member.wait());
        }
    }
}

/// Runs every workload on both systems.
pub fn measure(time: Duration) -> Result<(), Failure> {
    let Ok(version) = Command::new("etcd").arg("--version").output() else {
        println!("\nAspen vs. etcd: NOT RUN, etcd is not installed");
        return Ok(());
    };
    let version = String::from_utf8(version.stdout)?;
    println!(
        "\nAspen vs. {}; medians of {ROUNDS} rounds",
        version.lines().next().unwrap_or_default()
    );
    let directory = tempfile::tempdir_in("target")?;
    let _etcd = start_etcd(directory.path())?;
    let cluster = Cluster::start(&directory.path().join("aspen"), 3, 1)?;
    let runtime = load::client_runtime()?;
    for load @ (kind, count, connections) in LOADS {
        let [rate, p50, its_rate, its_p50] = medians(&runtime, &cluster, load, time)?;
        print!(
            "{kind:<5} {count:>5} over {connections:>3} connections: p50 {:.2}x ({p50:.2}, \
             {its_p50:.2} ms)",
            p50 / its_p50
        );
        match kind {
            "watch" => println!(),
            _ => println!(", rate {:.2}x ({rate:.0}, {its_rate:.0}/s)", rate / its_rate),
        }
    }
    cluster.stop()
}

/// Returns the time in milliseconds from a put until one watcher is notified, on Aspen and on etcd,
/// or `None` if etcd is not installed.
pub fn one_watcher(time: Duration) -> Result<Option<[f64; 2]>, Failure> {
    if Command::new("etcd").arg("--version").output().is_err() {
        return Ok(None);
    }
    let directory = tempfile::tempdir_in("target")?;
    let _etcd = start_etcd(directory.path())?;
    let cluster = Cluster::start(&directory.path().join("aspen"), 3, 1)?;
    let [_, p50, _, its_p50] = medians(&load::client_runtime()?, &cluster, ("watch", 1, 1), time)?;
    cluster.stop()?;
    Ok(Some([p50, its_p50]))
}

/// Returns the throughput and p50 latency of Aspen, followed by those of etcd, measured in
/// alternating runs.
fn medians(
    runtime: &Runtime,
    cluster: &Cluster,
    load: (&str, usize, usize),
    time: Duration,
) -> Result<[f64; 4], Failure> {
    let mut results: [Vec<f64>; 4] = Default::default();
    for _ in 0..ROUNDS {
        let both = [runtime.block_on(on_aspen(cluster, load, time))?, on_etcd(load, time)?];
        results.iter_mut().zip(both.concat()).for_each(|(all, figure)| all.push(figure));
    }
    Ok(results.map(median))
}

/// Returns the throughput and the p50 latency in milliseconds. Watch latency is measured from a put
/// until all watches are notified.
async fn on_aspen(
    cluster: &Cluster,
    (kind, count, connections): (&str, usize, usize),
    time: Duration,
) -> Result<[f64; 2], Failure> {
    let mut clients = cluster.warm_clients(connections).await?;
    let results = if kind == "watch" {
        let (watching, watches) = changes::open(cluster, count).await?;
        clients.extend(watching);
        [0.0, changes::until_reported(&clients[0], watches).await?]
    } else {
        let each = clients.iter().cycle().take(count).cloned().collect();
        let work = match kind {
            "put" => load::put,
            "txn" => load::get_then_transaction,
            _ => load::get,
        };
        let measured = load::run_each(each, work, time).await?;
        if connections > 1 {
            load::print(kind, count, "Aspen, a connection each", &measured);
        }
        [measured.rate, measured.p50.as_secs_f64() * 1e3]
    };
    join_all(clients.iter().map(Client::close)).await;
    Ok(results)
}

fn on_etcd(
    (kind, count, connections): (&str, usize, usize),
    time: Duration,
) -> Result<[f64; 2], Failure> {
    let mut cargo = Command::new("cargo");
    cargo.args(
        "run --quiet --release --manifest-path benches/etcd/Cargo.toml --target-dir target/etcd --"
            .split(' '),
    );
    cargo.arg(kind).args([count, connections, time.as_secs() as usize].map(|it| it.to_string()));
    cargo.args([1, 2, 3].map(client_address)).stderr(Stdio::inherit());
    Ok(serde_json::from_slice(&cargo.output()?.stdout)?)
}

fn client_address(member: u8) -> String {
    format!("127.0.0.1:2379{member}")
}

fn start_etcd(directory: &Path) -> Result<Servers, Failure> {
    let peer = |member| format!("http://127.0.0.1:2380{member}");
    let all = [1, 2, 3].map(|member| format!("{member}={}", peer(member))).join(",");
    let mut members = Servers(vec![]);
    for member in 1..=3 {
        let (peer, client) = (peer(member), format!("http://{}", client_address(member)));
        let mut etcd = Command::new("etcd");
        etcd.args(["--name", &member.to_string(), "--initial-cluster", &all])
            .current_dir(directory);
        etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        members.0.push(etcd.stderr(Stdio::null()).spawn()?);
    }
    Ok(members)
}
