//! Closed-loop workloads: each client sends its next request as soon as it receives a response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{Client, Val};
use futures::future::join_all;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::failure::Failure;

/// Describes the setup of every three-node measurement.
pub const THREE_NODES: &str =
    "three nodes and a client as local processes (writes are fsynced on a quorum)";

/// Number of accounts used by the transfer workload.
const ACCOUNTS: u64 = 10_000;

pub type Done = std::pin::Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>;

/// A workload: issues one request, given a client and a unique request number.
pub type Work = fn(Client, u64) -> Done;

pub fn put(client: Client, n: u64) -> Done {
    Box::pin(async move {
        // Use 16-byte keys and 100-byte values, with requests spread uniformly over 100,000 keys.
        let key = format!("key-{:012}", spread(n) % 100_000);
        client.put(key, [b'v'; 100]).await?;
        Ok(())
    })
}

pub fn get(client: Client, n: u64) -> Done {
    Box::pin(async move {
        client.get(format!("key-{:012}", spread(n) % 100_000)).await?;
        Ok(())
    })
}

pub fn transfer(client: Client, n: u64) -> Done {
    Box::pin(async move {
        let from = spread(n) % ACCOUNTS;
        let to = (from + 1 + spread(n + 1) % (ACCOUNTS - 1)) % ACCOUNTS;
        let args: [Val; 3] = [account(from).into(), account(to).into(), 1u64.into()];
        client.call("bank", "transfer", "account", &args).await?;
        Ok(())
    })
}

fn account(n: u64) -> String {
    format!("{n:08}")
}

/// SplitMix64 (Steele, Lea and Flood, 2014): maps a counter to a reproducible random number.
pub fn spread(n: u64) -> u64 {
    let mut z = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The results of a workload.
pub struct LoadResults {
    pub rate: f64,
    pub p50: Duration,
    p99: Duration,
    pub count: u64,
}

/// Runs `work` over one connection with the given concurrency and duration.
pub async fn run(
    client: &Client,
    work: Work,
    clients: usize,
    time: Duration,
) -> Result<LoadResults, Failure> {
    run_each(vec![client.clone(); clients], work, time).await
}

/// Runs `work` on each client for the given duration.
pub async fn run_each(
    clients: Vec<Client>,
    work: Work,
    time: Duration,
) -> Result<LoadResults, Failure> {
    let counter = Arc::new(AtomicU64::new(1));
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for client in clients {
        let counter = counter.clone();
        tasks.spawn(async move {
            let mut latencies = vec![];
            while start.elapsed() < time {
                let asked = Instant::now();
                work(client.clone(), counter.fetch_add(1, Ordering::Relaxed)).await?;
                latencies.push(asked.elapsed());
            }
            Ok::<_, Failure>(latencies)
        });
    }
    let mut all = vec![];
    while let Some(latencies) = tasks.join_next().await {
        all.extend(latencies??);
    }
    let elapsed = start.elapsed().as_secs_f64();
    all.sort();
    let at = |part: usize| all.get(all.len() * part / 100).copied().unwrap_or_default();
    let (count, rate) = (all.len() as u64, all.len() as f64 / elapsed);
    Ok(LoadResults { rate, p50: at(50), p99: at(99), count })
}

/// Prints one line of results.
pub fn print(what: &str, clients: usize, how: &str, measured: &LoadResults) {
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    println!(
        "{what:<34} {clients:>4} in flight  {:>8.0}/s  p50 {:>7.2} ms  p99 {:>7.2} ms  {how}",
        measured.rate,
        ms(measured.p50),
        ms(measured.p99),
    );
}

/// Uploads the `bank` component and opens the accounts that [`transfer`] uses.
pub async fn open_accounts(client: &Client, bank: &[u8]) -> Result<(), Failure> {
    client.functions().upload("bank", bank.to_vec()).await?;
    let mut tasks = JoinSet::new();
    for n in 0..ACCOUNTS {
        let client = client.clone();
        tasks.spawn(async move {
            let args: [Val; 2] = [account(n).into(), (1u64 << 40).into()];
            client.call("bank", "open", "account", &args).await
        });
    }
    while let Some(opened) = tasks.join_next().await {
        opened??;
    }
    Ok(())
}

/// Creates a dedicated client runtime so that client CPU time can be measured separately.
pub fn client_runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_multi_thread().worker_threads(1).thread_name("client").enable_all().build()?)
}

/// Measures concurrent durable calls on one embedded node.
pub fn embedded(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\none embedded node (fsync before each response)");
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let directory = tempfile::tempdir_in("target")?;
    runtime.block_on(async {
        let store = aspen_node::open(directory.path()).await?;
        let client = store.client();
        open_accounts(&client, bank).await?;
        for (what, work) in [("call of a two-key transfer", transfer as Work), ("put", put)] {
            for clients in [1, 256, 1000] {
                let measured = run(&client, work, clients, time).await?;
                print(what, clients, "durable", &measured);
            }
        }
        store.close().await;
        Ok(())
    })
}

/// Measures puts, gets and calls on three local node processes, with a CPU time breakdown.
pub fn three_nodes(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\n{THREE_NODES}");
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    let runtime = client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    runtime.block_on(open_accounts(&client, bank))?;
    let measure = |what: &str, work: Work, clients: &[Client], how: &str| {
        let before = cluster.cpu();
        // Spawn a task so that the client's work runs on the client's thread.
        let (count, clients) = (clients.len(), clients.to_vec());
        let run = async move { run_each(clients, work, time).await };
        let measured = runtime.block_on(runtime.spawn(run))??;
        print(what, count, how, &measured);
        let after = cluster.cpu();
        let used = after.into_iter().map(|(part, seconds)| {
            let used = seconds - before.get(&part).copied().unwrap_or(0.0);
            (part, used * 1e6 / measured.count as f64)
        });
        Ok::<BTreeMap<String, f64>, Failure>(used.collect())
    };
    let in_flight = |clients: usize| vec![client.clone(); clients];
    let transfer_name = "call of a two-key transfer";
    measure("put, 16-byte key, 100-byte value", put, &in_flight(1), "durable")?;
    let put_cpu = measure("put", put, &in_flight(256), "durable")?;
    measure("put", put, &in_flight(1024), "durable")?;
    measure("get, linearizable", get, &in_flight(1), "ReadIndex")?;
    measure("get, linearizable", get, &in_flight(256), "ReadIndex")?;
    measure(transfer_name, transfer, &in_flight(1), "durable")?;
    let call_cpu = measure(transfer_name, transfer, &in_flight(256), "durable")?;
    measure(transfer_name, transfer, &in_flight(1024), "durable")?;
    let clients = runtime.block_on(cluster.warm_clients(256))?;
    let many_cpu = measure("put, one connection per client", put, &clients, "durable")?;
    let leader = runtime.block_on(cluster.leader(&client))?;
    runtime.block_on(join_all(clients.iter().map(Client::close)));
    let clients = runtime.block_on(cluster.warm_clients(1_000))?;
    measure("put, one connection per client", put, &clients, "durable")?;
    println!("\nCPU time at 256 in flight, microseconds (leader: node {leader})");
    println!("{:<32} {:>10} {:>14} {:>10}", "", "per put", "256 connections", "per call");
    let part = |cpu: &BTreeMap<String, f64>, part| cpu.get(part).copied().unwrap_or_default();
    for name in put_cpu.keys() {
        let [put, many, call] = [&put_cpu, &many_cpu, &call_cpu].map(|cpu| part(cpu, name));
        println!("{name:<32} {put:>10.1} {many:>14.1} {call:>10.1}");
    }
    let [put, many, call] = [&put_cpu, &many_cpu, &call_cpu].map(|cpu| cpu.values().sum::<f64>());
    println!("{:<32} {put:>10.1} {many:>14.1} {call:>10.1}", "all");
    runtime.block_on(async {
        join_all(clients.iter().chain([&client]).map(Client::close)).await;
    });
    cluster.stop()
}
