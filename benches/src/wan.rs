//! Three nodes on emulated wide-area links: elections, round trips per request, and transfers.
//!
//! Links carry 200 Mbit/s, and loss applies to each direction. Times include the CPU time of the
//! nodes and the client. Requires root; see `aspen_testbed`.

use std::path::Path;
use std::time::{Duration, Instant};

use aspen_client::Client;
use aspen_core::placement::ShardRouter;
use aspen_testbed::{Cluster, FAR_CLIENT, NEAR_CLIENT, NODES, Uplink, wait_for};
use clap::ValueEnum;
use futures::future::try_join_all;
use tokio_real as tokio;

use crate::compare::median;
use crate::dev::aspen;
use crate::failure::Failure;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const SHARDS: usize = 8;
const IDLE_TIME: Duration = Duration::from_secs(15);
/// The time in which the nodes measure a new round trip and finish transferring leadership.
const SETTLING: Duration = Duration::from_secs(3);
const IN_FLIGHT: u32 = 16;
/// The longest observation of a snapshot transfer.
const TRANSFER_TIME: Duration = Duration::from_secs(12);

/// A group of rows in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Case {
    Idle,
    Far,
    Failover,
    CatchUp,
    LargePut,
    Snapshot,
    Pipelines,
    NewClient,
    Nat,
}

/// Prints the table. `base` is a program next to the `aspen` to compare snapshot rates with.
pub fn measure(base: Option<&Path>, cases: &[Case]) -> Result<(), Failure> {
    Cluster::new(aspen()?, [Uplink::Public; NODES])?;
    println!("\nThree nodes on emulated links of 200 Mbit/s; delays are round-trip times\n");
    println!("| Case | Measured | Target | Met |\n|---|---|---|---|");
    let mut failed = 0;
    for case in if cases.is_empty() { Case::value_variants() } else { cases } {
        let result = match case {
            Case::Idle => idle(160),
            Case::Far => idle(300),
            Case::Failover => failover(),
            Case::CatchUp => catch_up(),
            Case::LargePut => large_put(),
            Case::Snapshot => snapshots(base),
            Case::Pipelines => pipelines(),
            Case::NewClient => new_client(),
            Case::Nat => nat(),
        };
        if let Err(error) = result {
            row(&format!("{case:?}"), error.to_string(), "no error", false);
            failed += 1;
        }
    }
    if failed == 0 { Ok(()) } else { Err(format!("{failed} cases failed").into()) }
}

fn idle(milliseconds: u64) -> Result<(), Failure> {
    let cluster = start(SHARDS, Duration::from_millis(milliseconds))?;
    let before = cluster.terms()?;
    std::thread::sleep(IDLE_TIME);
    on_host(&cluster, FAR_CLIENT, write_and_read_each_shard)?;
    let elections = cluster.terms()?.abs_diff(before);
    let measured = format!("serves; {elections} elections in {} s", IDLE_TIME.as_secs());
    row(&format!("{milliseconds} ms, idle"), measured, "no election", elections == 0);
    Ok(())
}

fn failover() -> Result<(), Failure> {
    let (mut cluster, mut times) = (start(1, Duration::ZERO)?, vec![]);
    for _ in 0..5 {
        let leader = cluster.leader()?;
        cluster.kill(leader);
        let begun = Instant::now();
        cluster.run(NEAR_CLIENT, &["put", "key", "value"])?;
        times.push(begun.elapsed().as_secs_f64());
        cluster.start(leader, &[])?;
        cluster.wait_for_replicas()?;
        std::thread::sleep(SETTLING);
    }
    let time = median(times);
    row("LAN, `kill -9` of the leader to a put", format!("{time:.2} s"), "about 1 s", time < 1.25);
    Ok(())
}

fn catch_up() -> Result<(), Failure> {
    let mut cluster = start(1, ROUND_TRIP)?;
    let follower = (cluster.leader()? + 1) % NODES;
    cluster.kill(follower);
    cluster.import(30, 100_000)?;
    cluster.network.set_loss(1)?;
    let begun = Instant::now();
    cluster.start(follower, &[])?;
    cluster.wait_for_replicas()?;
    let measured = format!("{:.1} s, with its restart", begun.elapsed().as_secs_f64());
    row("80 ms, 1% loss, follower 3 MB behind", measured, "catches up", true);
    Ok(())
}

/// One client writes to seven shards, first alone and then beside large puts to the eighth.
fn large_put() -> Result<(), Failure> {
    let (cluster, keys) = (start(SHARDS, ROUND_TRIP)?, key_of_each_shard()?);
    cluster.network.set_loss(1)?;
    let before = cluster.terms()?;
    let (mut alone, mut beside, mut large) = (vec![], vec![], vec![]);
    on_host(&cluster, FAR_CLIENT, async |client| {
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
    let measured = format!("{:.2} s; {elections} elections", median(large));
    row("80 ms, 1% loss, puts of 1 MiB", measured, "no election", elections == 0);
    // The mean, unlike the median, shows a few puts that waited for a large one.
    let mean = |times: &[f64]| times.iter().sum::<f64>() / times.len() as f64;
    let ratio = mean(&beside) / mean(&alone);
    let measured = format!("{ratio:.2}x their mean latency");
    row("Puts to other shards meanwhile", measured, "unaffected (1.2x)", ratio <= 1.2);
    Ok(())
}

fn snapshots(base: Option<&Path>) -> Result<(), Failure> {
    for (loss, target) in [(0, 2.0), (1, 15.0)] {
        let name = format!("Snapshot at 80 ms, {loss}% loss");
        let (mut rates, mut base_rates) = (vec![], vec![]);
        for _ in 0..3 {
            rates.push(snapshot_rate(&aspen()?, loss, &[])?);
            if let Some(base) = base {
                base_rates.push(snapshot_rate(&base.with_file_name("aspen"), loss, &[])?);
            }
        }
        let rate = median(rates);
        if base.is_some() {
            let ratio = rate / median(base_rates);
            let measured = format!("{rate:.1} MB/s, {ratio:.1}x the base");
            row(&name, measured, &format!("{target}x"), ratio >= target);
        } else {
            println!("| {name} | {rate:.1} MB/s | {target}x | needs --base |");
        }
        let cubic = snapshot_rate(&aspen()?, loss, &["--congestion-control=cubic"])?;
        println!("| The same with CUBIC, once | {cubic:.2} MB/s | | |");
    }
    Ok(())
}

/// Returns the MB/s at which a follower receives a snapshot, from the progress that it reports.
fn snapshot_rate(binary: &Path, loss: u8, options: &[&str]) -> Result<f64, Failure> {
    let mut cluster = Cluster::new(binary, [Uplink::Public; NODES])?;
    cluster.node_options = options.iter().map(ToString::to_string).collect();
    cluster.bootstrap(1)?;
    let follower = (cluster.leader()? + 1) % NODES;
    cluster.kill(follower);
    // A shard creates a snapshot and purges its log after 64 MiB.
    cluster.import(720, 100_000)?;
    wait_for("a snapshot", || {
        let purged = cluster.replicas()?.into_iter().filter(|it| it["first"].as_u64() > Some(1));
        Ok(purged.count() == NODES - 1)
    })?;
    cluster.set_round_trip(ROUND_TRIP);
    cluster.network.set_loss(loss)?;
    cluster.start(follower, &[])?;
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
    let [(begun, first), .., (ended, last)] = samples[..] else {
        return Err("the transfer ended before it could be measured".into());
    };
    Ok((last - first) / 1e6 / (ended - begun).as_secs_f64())
}

fn pipelines() -> Result<(), Failure> {
    let cluster = start(1, ROUND_TRIP)?;
    for verb in ["put", "get"] {
        let times = on_host(&cluster, NEAR_CLIENT, async |client| {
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
        round_trips(&format!("{IN_FLIGHT} {verb}s in flight, beside the leader"), times, 1.3);
    }
    Ok(())
}

fn new_client() -> Result<(), Failure> {
    let (cluster, keys) = (start(SHARDS, ROUND_TRIP)?, key_of_each_shard()?);
    let (mut puts, mut totals, mut gets) = (vec![], vec![], vec![]);
    for key in &keys {
        let begun = Instant::now();
        on_host(&cluster, FAR_CLIENT, async |client| {
            let all = try_join_all(keys.iter().map(|key| client.put(key.as_str(), "value")));
            puts.push(timed(all).await?);
            totals.push(begun.elapsed().as_secs_f64());
            Ok(())
        })?;
        let begun = Instant::now();
        cluster.run(FAR_CLIENT, &["get", key])?;
        gets.push(begun.elapsed().as_secs_f64());
    }
    round_trips("`aspen get`, start to exit", gets, 4.0);
    round_trips("first puts on 8 shards after connecting", puts, 6.0);
    let total = median(totals) / ROUND_TRIP.as_secs_f64();
    println!("| The same, including the connection | {total:.2} round trips | | |");
    Ok(())
}

fn nat() -> Result<(), Failure> {
    let mut cluster = Cluster::new(aspen()?, [Uplink::Public, Uplink::Public, Uplink::Nat])?;
    cluster.bootstrap(SHARDS)?;
    on_host(&cluster, FAR_CLIENT, write_and_read_each_shard)?;
    let replicas = cluster.replicas()?;
    let led = replicas.iter().filter(|it| it["node"] == NODES && it["role"] == "leader").count();
    let measured = format!("leads {led} shards; all {SHARDS} serve");
    row("Node behind NAT, no port forward", measured, "works", led > 0);
    Ok(())
}

fn start(shards: usize, round_trip: Duration) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(aspen()?, [Uplink::Public; NODES])?;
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
    cluster.network.run(host, || {
        crate::load::client_runtime()?.block_on(async {
            let client = Client::connect(&cluster.ticket()?).await?;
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
    let begun = Instant::now();
    request.await?;
    Ok(begun.elapsed().as_secs_f64())
}

fn round_trips(name: &str, seconds: Vec<f64>, target: f64) {
    let count = median(seconds) / ROUND_TRIP.as_secs_f64();
    let measured = format!("{count:.2} round trips");
    row(&format!("80 ms, {name}"), measured, &target.to_string(), count <= target);
}

fn row(name: &str, measured: String, target: &str, is_met: bool) {
    println!("| {name} | {measured} | {target} | {} |", if is_met { "yes" } else { "NO" });
}
