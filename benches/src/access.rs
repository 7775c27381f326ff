//! Measures permission and quota overhead by timing a single check, and by comparing puts with and
//! without checks in short alternating runs.

use std::hint::black_box;
use std::time::{Duration, Instant};

use aspen_client::{Client, Key, QuotaLimit, ShardId, Transact, Value, WriteOp};
use aspen_core::access::Grant;
use aspen_core::entry::Command;
use aspen_protocol::Request;
use aspen_protocol::authorize::authorize;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load::{self, Done, THREE_NODES, Work};

/// Measures put throughput with 256 requests in flight. Uses one cluster because the variance
/// between clusters exceeds the cost of a permission or quota check.
pub fn measure(time: Duration) -> Result<(), Failure> {
    check()?;
    println!("puts, 256 in flight: {THREE_NODES}");
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    cluster.run(&["auth", "role", "writer", "write:key-*", "read:other-*", "call:bank"])?;
    let writer =
        cluster.run(&["auth", "add", "bench", "--role", "writer", "--budget", "100000000"])?;
    load::client_runtime()?.block_on(async {
        let (admin, writer) = (cluster.client().await?, Client::connect(&writer).await?);
        load::run(&admin, load::put, 256, time).await?;
        alternate(
            "role with a budget vs. administrator",
            (&writer, load::put),
            (&admin, load::put),
            time,
        )
        .await?;
        let limit = QuotaLimit { keys: Some(1 << 40), bytes: Some(1 << 50) };
        admin.admin().set_quota(&"lot-*".parse()?, Some(limit)).await?;
        load::run(&admin, put_under_quota, 256, 2 * time).await?;
        alternate(
            "keys with a quota vs. keys without",
            (&admin, put_under_quota),
            (&admin, load::put),
            time,
        )
        .await?;
        tokio_real::join!(admin.close(), writer.close());
        Ok::<_, Failure>(())
    })?;
    cluster.stop()
}

fn put_under_quota(client: Client, n: u64) -> Done {
    let key = format!("lot-{:012}", load::spread(n) % 100_000);
    Box::pin(async move { Ok(client.put(key, [b'v'; 100]).await.map(drop)?) })
}

/// Prints the median ratio of two rates, measured over 10 x `time`. Runs are short, so a flush
/// affects only a few of them.
async fn alternate(
    what: &str,
    with: (&Client, Work),
    without: (&Client, Work),
    time: Duration,
) -> Result<(), Failure> {
    let rate = async |(client, work)| {
        Ok::<_, Failure>(load::run(client, work, 256, time / 80).await?.rate)
    };
    let mut ratios = vec![];
    for _ in 0..200 {
        let (first, between) = (rate(with).await?, rate(without).await? + rate(without).await?);
        ratios.push((first + rate(with).await?) / between);
    }
    ratios.sort_by(f64::total_cmp);
    // The 95% confidence interval comes from the sign test: 1.96 * sqrt(200) / 2 = 14 ranks on
    // either side of the median.
    println!("{what}: {:.3} (95%: {:.3} to {:.3})", ratios[100], ratios[85], ratios[114]);
    Ok(())
}

/// Prints the time to authorize a put that matches the last of 16 permissions.
fn check() -> Result<(), Failure> {
    const CHECKS: u32 = 1_000_000;
    let permissions = (10..26).map(|team| format!("write:team-{team}/*").parse());
    let grant = Grant::new(permissions.collect::<Result<Vec<_>, _>>()?, None);
    let put = Transact::writes([WriteOp::set(Key::new("team-25/key")?, Value::new("value")?)]);
    let request =
        Request::Write { shard: ShardId::new(0), request: None, command: Command::Transact(put) };
    let begun = Instant::now();
    let allowed = (0..CHECKS).filter(|_| authorize(&grant, black_box(&request)).is_ok()).count();
    println!(
        "\n{allowed} puts allowed by one of 16 permissions: {:?} each",
        begun.elapsed() / CHECKS
    );
    Ok(())
}
