//! Three nodes on emulated wide-area links: elections, round trips per request, and transfers.
//!
//! Links carry 200 Mbit/s, and loss applies to each direction. Times include the CPU time of the
//! nodes and the client. Requires root; see `aspen_testbed`.

use std::time::{Duration, Instant};

use aspen_client::Client;
use aspen_core::placement::ShardRouter;
use aspen_testbed::{Cluster, Uplink, output, wait_for};
use futures::future::try_join_all;
use tokio_real as tokio;

use crate::scenarios::results::{median, report};
use crate::site::{aspen, client_runtime};
use crate::workload::Failure;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const NODES: usize = 3;
const SHARDS: usize = 8;
const IDLE_TIME: Duration = Duration::from_secs(15);
/// The time in which the nodes measure a new round trip and finish transferring leadership.
const SETTLING: Duration = Duration::from_secs(3);
const IN_FLIGHT: u32 = 16;
/// The longest observation of a snapshot transfer.
const TRANSFER_TIME: Duration = Duration::from_secs(12);

pub fn measure() -> Result<(), Failure> {
    println!("three nodes on emulated links of 200 Mbit/s; delays are round-trip times");
    idle(160)?;
    idle(300)?;
    failover()?;
    catch_up()?;
    large_put()?;
    pipelines()?;
    new_client()?;
    for loss in [0, 1] {
        let name = format!("80 ms, {loss}% loss, snapshot");
        report(&name, snapshot_rate(loss, &[])?, "MB/s");
        report(&name, snapshot_rate(loss, &["--congestion-control=cubic"])?, "MB/s with CUBIC");
    }
    Ok(())
}

fn idle(milliseconds: u64) -> Result<(), Failure> {
    let cluster = start(SHARDS, Duration::from_millis(milliseconds))?;
    let before = cluster.terms()?;
    std::thread::sleep(IDLE_TIME);
    on_host(&cluster, cluster.client_host(), write_and_read_each_shard)?;
    let elections = cluster.terms()?.abs_diff(before);
    report(&format!("{milliseconds} ms, idle"), elections as f64, "elections");
    Ok(())
}

fn failover() -> Result<(), Failure> {
    let mut cluster = start(1, Duration::ZERO)?;
    let mut times = vec![];
    for _ in 0..5 {
        let leader = cluster.leader()?;
        cluster.kill(&[leader])?;
        let started = Instant::now();
        cluster.run(&["put", "key", "value"])?;
        times.push(started.elapsed().as_secs_f64());
        cluster.restart(leader)?;
        cluster.wait_for_equal_replicas()?;
        std::thread::sleep(SETTLING);
    }
    report("LAN, `kill -9` of the leader to a put", median(times), "s");
    Ok(())
}

fn catch_up() -> Result<(), Failure> {
    let mut cluster = start(1, ROUND_TRIP)?;
    let follower = (cluster.leader()? + 1) % NODES;
    cluster.kill(&[follower])?;
    cluster.import(30, 100_000)?;
    cluster.network().set_loss(1);
    let started = Instant::now();
    cluster.restart(follower)?;
    cluster.wait_for_equal_replicas()?;
    report(
        "80 ms, 1% loss, restart of a follower 3 MB behind",
        started.elapsed().as_secs_f64(),
        "s",
    );
    Ok(())
}

/// One client writes to seven shards, first alone and then beside large puts to the eighth.
fn large_put() -> Result<(), Failure> {
    let cluster = start(SHARDS, ROUND_TRIP)?;
    let keys = key_of_each_shard()?;
    cluster.network().set_loss(1);
    let before = cluster.terms()?;
    let mut alone = vec![];
    let mut beside = vec![];
    let mut large = vec![];
    on_host(&cluster, cluster.client_host(), async |client| {
        write_and_read_each_shard(client).await?;
        let small = async |times: &mut Vec<f64>, rounds| {
            for _ in 0..rounds {
                let puts = keys[1..].iter().map(|key| timed(client.put(key.as_str(), "value")));
                times.extend(try_join_all(puts).await?);
            }
            Ok::<_, Failure>(())
        };
        for _ in 0..7 {
            small(&mut alone, 5).await?;
            tokio::select! {
                time = timed(client.put(keys[0].as_str(), vec![7; 1 << 20])) => large.push(time?),
                result = small(&mut beside, usize::MAX) => result?,
            }
        }
        Ok(())
    })?;
    let elections = cluster.terms()?.abs_diff(before);
    report("80 ms, 1% loss, puts of 1 MiB", median(large), "s");
    report("80 ms, 1% loss, puts of 1 MiB", elections as f64, "elections");
    // The mean, unlike the median, shows a few puts that waited for a large one.
    let mean = |times: &[f64]| times.iter().sum::<f64>() / times.len() as f64;
    let ratio = mean(&beside) / mean(&alone);
    report("puts to other shards meanwhile", ratio, "of their mean latency");
    Ok(())
}

/// Returns the MB/s at which a follower receives a snapshot, from the progress that it reports.
fn snapshot_rate(loss: u32, options: &'static [&str]) -> Result<f64, Failure> {
    let mut cluster = Cluster::on_network(aspen()?, &[Uplink::Public; NODES])?;
    cluster.configure = Box::new(move |_, command| _ = command.args(options));
    cluster.bootstrap(1)?;
    let follower = (cluster.leader()? + 1) % NODES;
    cluster.kill(&[follower])?;
    // A shard creates a snapshot and purges its log after 64 MiB.
    cluster.import(720, 100_000)?;
    wait_for("a snapshot", || {
        let purged = cluster.replicas()?.into_iter().filter(|it| it["first"].as_u64() > Some(1));
        Ok(purged.count() == NODES - 1)
    })?;
    cluster.set_round_trip(ROUND_TRIP);
    cluster.network().set_loss(loss);
    cluster.restart(follower)?;
    let mut samples: Vec<(Instant, f64)> = vec![];
    wait_for("a snapshot transfer", || {
        let replica = cluster.replicas()?.into_iter().find(|it| it["node"] == follower + 1);
        let Some(replica) = replica else { return Ok(false) };
        let [bytes, total] = ["bytes", "of"].map(|field| replica["receiving"][field].as_f64());
        let Some(bytes) = bytes.filter(|_| bytes < total) else { return Ok(!samples.is_empty()) };
        // Progress is reported in chunks, so only the times at which it changes are meaningful.
        if samples.last().is_none_or(|(_, last)| bytes != *last) {
            samples.push((Instant::now(), bytes));
        }
        Ok(samples.len() > 1 && samples[0].0.elapsed() > TRANSFER_TIME)
    })?;
    let [(started, first), .., (ended, last)] = samples[..] else {
        return Err("the transfer ended before it could be measured".into());
    };
    Ok((last - first) / 1e6 / (ended - started).as_secs_f64())
}

fn pipelines() -> Result<(), Failure> {
    let cluster = start(1, ROUND_TRIP)?;
    for verb in ["put", "get"] {
        let times = on_host(&cluster, cluster.operator_host(), async |client| {
            client.put("key", "value").await?;
            let worker = async |number: u32| {
                let mut times = vec![];
                for round in 0..40 {
                    // Pauses keep the requests from settling into one batch, which would need no
                    // pipeline.
                    let pause = if round == 0 { 5 * number } else { number * round % 7 };
                    tokio::time::sleep(Duration::from_millis(pause.into())).await;
                    times.push(match verb {
                        "put" => timed(client.put(format!("key-{number}"), "value")).await?,
                        _ => timed(client.get("key")).await?,
                    });
                }
                Ok::<_, Failure>(times)
            };
            Ok(try_join_all((0..IN_FLIGHT).map(worker)).await?.concat())
        })?;
        round_trips(&format!("{IN_FLIGHT} {verb}s in flight, beside the leader"), times);
    }
    Ok(())
}

fn new_client() -> Result<(), Failure> {
    let cluster = start(SHARDS, ROUND_TRIP)?;
    let keys = key_of_each_shard()?;
    let mut puts = vec![];
    let mut totals = vec![];
    let mut gets = vec![];
    for key in &keys {
        let started = Instant::now();
        on_host(&cluster, cluster.client_host(), async |client| {
            let all = try_join_all(keys.iter().map(|key| client.put(key.as_str(), "value")));
            puts.push(timed(all).await?);
            totals.push(started.elapsed().as_secs_f64());
            Ok(())
        })?;
        let started = Instant::now();
        output(&mut cluster.command_on(cluster.client_host(), &["get", key]))?;
        gets.push(started.elapsed().as_secs_f64());
    }
    round_trips("`aspen get`, start to exit", gets);
    round_trips("first puts on 8 shards after connecting", puts);
    round_trips("the same, including the connection", totals);
    Ok(())
}

fn start(shards: usize, round_trip: Duration) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::on_network(aspen()?, &[Uplink::Public; NODES])?;
    cluster.set_round_trip(round_trip);
    cluster.bootstrap(shards)?;
    std::thread::sleep(SETTLING);
    Ok(cluster)
}

/// Runs `work` with a new client on a host.
fn on_host<T: Send>(
    cluster: &Cluster,
    host: usize,
    work: impl AsyncFnOnce(&Client) -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    cluster.network().run(host, || {
        client_runtime()?.block_on(async {
            let client = Client::connect(&cluster.ticket()?.to_string()).await?;
            let result = work(&client).await;
            client.close().await;
            result
        })
    })?
}

async fn write_and_read_each_shard(client: &Client) -> Result<(), Failure> {
    let check = async |key: String| {
        client.put(key.as_str(), "value").await?;
        client.get(key.as_str()).await?.ok_or_else(|| Failure::from("a write was lost"))
    };
    try_join_all(key_of_each_shard()?.into_iter().map(check)).await.map(drop)
}

fn key_of_each_shard() -> Result<Vec<String>, Failure> {
    let router = ShardRouter::new(SHARDS as u16)?;
    let keys = || (0..u32::MAX).map(|number| format!("key-{number}"));
    let find = |shard| keys().find(|key| router.shard(key.as_bytes()) == shard);
    Ok(router.all().filter_map(find).collect())
}

/// Returns the seconds that a request takes.
async fn timed<T>(
    request: impl IntoFuture<Output = Result<T, aspen_client::Error>>,
) -> Result<f64, Failure> {
    let started = Instant::now();
    request.await?;
    Ok(started.elapsed().as_secs_f64())
}

fn round_trips(name: &str, seconds: Vec<f64>) {
    report(&format!("80 ms, {name}"), median(seconds) / ROUND_TRIP.as_secs_f64(), "round trips");
}
