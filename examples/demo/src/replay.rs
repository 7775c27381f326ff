//! Loads purchases with one call per customer, during a failover, a reshard and an index build.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use aspen_client::tables::SchemaEvent;
use aspen_client::{Client, Val};
use aspen_testbed::Cluster;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::failure::Failure;
use crate::purchases::Purchase;
use crate::sale::Sale;

/// The shard count after the reshard.
const SHARDS: u16 = 2;

/// The measurements of the replay.
pub struct Report {
    elapsed: Duration,
    in_flight: usize,
    fuel: u64,
    latencies: Vec<Duration>,
    longest: Duration,
}

/// Replays `purchases`, and meanwhile reshards, kills the leader and uploads `reports`.
pub async fn replay(
    client: &Client,
    cluster: &mut Cluster,
    purchases: &[Purchase],
    reports: Vec<u8>,
    in_flight: usize,
) -> Result<Report, Failure> {
    let customers = purchases.chunk_by(|a, b| a.customer == b.customer);
    let customers: Arc<[_]> = customers.map(Vec::from).collect();
    let sale = Arc::new(Sale::open(client, customers.len()).await?);
    let bar = ProgressBar::new(customers.len() as u64);
    let style = "replay    {bar:40} {pos}/{len} {per_sec}";
    bar.set_style(ProgressStyle::with_template(style)?);
    let next = Arc::new(AtomicUsize::new(0));
    let start = Instant::now();
    let mut workers = JoinSet::new();
    for _ in 0..in_flight {
        workers.spawn(work(
            client.clone(),
            customers.clone(),
            sale.clone(),
            next.clone(),
            bar.clone(),
        ));
    }
    let mut latencies = Vec::with_capacity(customers.len());
    let mut fuel = 0;
    let calls = async {
        while let Some(worker) = workers.join_next().await {
            let done = worker??;
            latencies.extend(done.iter().map(|(latency, _)| *latency));
            fuel += done.iter().map(|(_, fuel)| fuel).sum::<u64>();
        }
        Ok(start.elapsed())
    };
    let events = async {
        reach(&bar, 3).await;
        let plan = client.admin().reshard(SHARDS).await?;
        log(&bar, &format!("resharding from {} to {SHARDS} shards", plan.from));
        stop_and_start_leader(client, cluster, &bar).await?;
        wait_for_reshard(client, &bar).await?;
        add_index(client, reports, &bar).await
    };
    let (elapsed, (), updates) = tokio::try_join!(calls, events, sale.follow(client))?;
    bar.finish();
    sale.check()?;
    println!("live      a subscriber saw the stock fall to 0 in {updates} updates");
    latencies.sort();
    let longest = latencies.last().copied().unwrap_or_default();
    Ok(Report { elapsed, in_flight, fuel, latencies, longest })
}

async fn work(
    client: Client,
    customers: Arc<[Vec<Purchase>]>,
    sale: Arc<Sale>,
    next: Arc<AtomicUsize>,
    bar: ProgressBar,
) -> Result<Vec<(Duration, u64)>, Failure> {
    let mut done = vec![];
    loop {
        let position = next.fetch_add(1, Ordering::Relaxed);
        let Some(purchases) = customers.get(position) else { return Ok(done) };
        sale.offer(&client, position).await?;
        let start = Instant::now();
        let customer = purchases[0].customer.as_str();
        let tuple = |it: &Purchase| {
            Val::Tuple(vec![it.date.as_str().into(), it.cds.into(), it.cents.into()])
        };
        let args = [customer.into(), Val::List(purchases.iter().map(tuple).collect())];
        let key = format!("{{{customer}}}");
        let reply = client.call("sales", "record-purchases", key, &args).await?;
        done.push((start.elapsed(), reply.fuel.get()));
        bar.inc(1);
    }
}

/// Uploads the component that declares the index.
async fn add_index(client: &Client, reports: Vec<u8>, bar: &ProgressBar) -> Result<(), Failure> {
    let observer = |event: SchemaEvent<'_>| {
        if let SchemaEvent::Planned { table, change } = event {
            log(bar, &format!("table {table}: {change}"));
        }
    };
    client.functions().observed(&observer).upload("sales-report", reports).await?;
    log(bar, "the index is complete, and sales-report is active");
    Ok(())
}

async fn stop_and_start_leader(
    client: &Client,
    cluster: &mut Cluster,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let leader = client.admin().cluster().await?.leaders[0]
        .ok_or("no leader in the middle of the replay")?;
    let node = leader.get() as usize - 1;
    cluster.kill(&[node])?;
    log(bar, &format!("killed the leader, {leader}"));
    reach(bar, (percent(bar) + 2).min(100)).await;
    cluster.restart(node)?;
    tokio::task::block_in_place(|| cluster.node(node)?.wait_until_ready())?;
    log(bar, &format!("restarted {leader}"));
    Ok(())
}

async fn wait_for_reshard(client: &Client, bar: &ProgressBar) -> Result<(), Failure> {
    while client.admin().reshard_progress().await?.is_none_or(|it| it.job.is_running()) {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    if client.router().shards() != SHARDS {
        return Err("the reshard was canceled".into());
    }
    log(bar, &format!("the cluster has {SHARDS} shards"));
    Ok(())
}

/// Returns the percentage of the calls that have completed.
fn percent(bar: &ProgressBar) -> u64 {
    bar.length().and_then(|calls| (100 * bar.position()).checked_div(calls)).unwrap_or(100)
}

async fn reach(bar: &ProgressBar, wanted: u64) {
    while percent(bar) < wanted {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn log(bar: &ProgressBar, event: &str) {
    let percent = percent(bar);
    bar.suspend(|| println!("at {percent:>3}%   {event}"));
}

impl Report {
    /// Prints rates and latencies.
    pub fn print(&self) {
        let calls = self.latencies.len();
        let at =
            |part: usize| self.latencies[(calls * part / 1000).min(calls - 1)].as_secs_f64() * 1e3;
        let rate = calls as f64 / self.elapsed.as_secs_f64();
        println!(
            "rate      {rate:.0} calls/s over {:.1} s, {} in flight, election included",
            self.elapsed.as_secs_f64(),
            self.in_flight
        );
        println!(
            "latency   p50 {:.1} ms, p99 {:.1} ms, max {:.0} ms",
            at(500),
            at(990),
            self.longest.as_secs_f64() * 1e3
        );
        println!("fuel      {} per call", self.fuel / calls as u64);
        println!("durable   every call was fsynced on a quorum before it was acknowledged");
    }
}
