//! Live queries: the latency of a delivery, and the cost of subscribers to unrelated writes.

use std::time::{Duration, Instant};

use aspen_client::{Client, Invocation, Subscription};
use aspen_toolchain::build::build;
use futures::future::{join_all, try_join_all};
use tokio::time::sleep;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::compare::median;
use crate::failure::Failure;
use crate::load::{THREE_NODES, put, run};

/// Each connection subscribes to each query once, so that no subscriptions share a poll.
const CONNECTIONS: usize = 100;
const QUERIES: usize = 100;
/// More than a connection has requests in flight.
const DISTINCT: usize = 5_000;
const WRITERS: usize = 256;
const ROUNDS: usize = 3;
const SAMPLES: u64 = 300;

/// The duration of a long poll, so that a measurement includes one renewal of each.
const MEASURED: Duration = Duration::from_secs(10);

/// Long enough for the nodes to drop the queries of closed connections.
const SETTLE: Duration = Duration::from_secs(5);

pub fn measure() -> Result<(), Failure> {
    println!("\nLive queries on one shard: {THREE_NODES}");
    let probe = build("examples/probe".as_ref(), &Default::default())?.component;
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = cluster.client().await?;
        client.functions().upload("probe", probe).await?;
        latency(&client).await?;
        throughput(&cluster, &client).await?;
        distinct(&client).await?;
        client.close().await;
        Ok::<_, Failure>(())
    })?;
    cluster.stop()
}

/// Measures from the start of the put, which is earlier than its commit.
async fn latency(client: &Client) -> Result<(), Failure> {
    let (mut puts, mut deliveries) = (vec![], vec![]);
    for value in 1..=SAMPLES {
        let begun = Instant::now();
        client.put("live/0/0", value.to_le_bytes()).await?;
        puts.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    let mut subscription = subscribe(client, 0).await?;
    for value in 1..=SAMPLES {
        let begun = Instant::now();
        client.put("live/0/0", value.to_le_bytes()).await?;
        subscription.recv().await?;
        deliveries.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    let (put, delivery) = (median(puts), median(deliveries));
    println!("  {:<36} {put:>8.2} ms", "a lone put");
    println!("  {:<36} {delivery:>8.2} ms, {:.2}x", "a put and its delivery", delivery / put);
    Ok(())
}

async fn throughput(cluster: &Cluster, client: &Client) -> Result<(), Failure> {
    let (mut alone, mut beside) = (vec![], vec![]);
    run(client, put, WRITERS, SETTLE).await?;
    for round in 0..ROUNDS {
        sleep(SETTLE).await;
        alone.push(run(client, put, WRITERS, MEASURED).await?.rate);
        let (mut readers, mut subscriptions) = (vec![], vec![]);
        for _ in 0..CONNECTIONS {
            let reader = cluster.client().await?;
            subscriptions
                .extend(try_join_all((0..QUERIES).map(|at| subscribe(&reader, at))).await?);
            readers.push(reader);
        }
        beside.push(run(client, put, WRITERS, MEASURED).await?.rate);
        // Verify that every subscription is still live.
        let value = (round as u64 + 1).to_le_bytes();
        try_join_all((0..QUERIES).map(|at| client.put(format!("live/{at}/1"), value))).await?;
        try_join_all(subscriptions.iter_mut().map(Subscription::recv)).await?;
        join_all(readers.iter().map(Client::close)).await;
    }
    let (alone, beside) = (median(alone), median(beside));
    let name = format!("with {} subscribers, {QUERIES} queries", CONNECTIONS * QUERIES);
    println!("  {:<36} {alone:>8.0} per second", "unrelated puts");
    println!("  {name:<36} {beside:>8.0} per second, {:.2}x", beside / alone);
    Ok(())
}

/// Measures a client that has too many distinct subscriptions for a long poll each.
async fn distinct(client: &Client) -> Result<(), Failure> {
    let mut all = try_join_all((0..DISTINCT).map(|at| subscribe(client, at))).await?;
    let begun = Instant::now();
    try_join_all((0..DISTINCT).map(|at| client.put(format!("live/{at}/2"), [1; 8]))).await?;
    try_join_all(all.iter_mut().map(Subscription::recv)).await?;
    let name = format!("updating {DISTINCT} queries of one client");
    println!("  {name:<36} {:>8.2} s", begun.elapsed().as_secs_f64());
    Ok(())
}

/// Subscribes to a scan and four gets, and receives the first result.
async fn subscribe(client: &Client, number: usize) -> Result<Subscription, Failure> {
    let invocation = Invocation {
        component: "probe".into(),
        function: "counters".into(),
        args: vec![format!("live/{number}/").into(), 4u32.into(), true.into()],
        key: Some("live".into()),
        cross_shard: false,
    };
    let mut subscription = invocation.subscribe(client);
    subscription.recv().await?;
    Ok(subscription)
}
