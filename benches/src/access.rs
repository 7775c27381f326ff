//! The cost of permissions and quotas: one check, and puts with and without them, in many short turns.

use std::hint::black_box;
use std::time::{Duration, Instant};

use aspen_client::{Client, Key, QuotaLimit, ShardId, Transact, Value, WriteOp};
use aspen_core::access::Grant;
use aspen_core::authorize::authorize;
use aspen_core::protocol::{Command, Request};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load::{self, THREE_NODES};

/// Measures puts with 256 in flight, on one cluster: two clusters differ by more than a check costs.
pub fn measure(time: Duration) -> Result<(), Failure> {
    check()?;
    println!("puts, 256 in flight: {THREE_NODES}");
    let folder = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(folder.path(), 3, 1)?;
    cluster.run(&["access", "role", "writer", "write:key-*", "read:other-*", "call:bank"])?;
    let writer =
        cluster.run(&["access", "add", "bench", "--role", "writer", "--budget", "100000000"])?;
    load::client_runtime()?.block_on(async {
        let (admin, writer) = (cluster.client().await?, Client::connect(&writer).await?);
        let rate = async |client: &Client, time| {
            Ok::<_, Failure>(load::run(client, load::put, 256, time).await?.rate)
        };
        rate(&admin, time).await?;
        let by =
            async |is_checked, time| rate(if is_checked { &writer } else { &admin }, time).await;
        load::in_turns("with a role and a budget, against an administrator", time, by).await?;
        let prefix = "key-*".parse()?;
        let under = async |has_quota: bool, time| {
            let limit = QuotaLimit { keys: Some(1 << 40), bytes: Some(1 << 50) };
            admin.set_quota(&prefix, has_quota.then_some(limit)).await?;
            while admin.quotas().await?.iter().any(|quota| !quota.is_counted) {}
            rate(&admin, time).await
        };
        load::in_turns("under a quota, against without", time, under).await?;
        tokio_real::join!(admin.close(), writer.close());
        Ok::<_, Failure>(())
    })?;
    cluster.stop()
}

/// Prints the time of the check of one put, for which the last of 16 permissions counts.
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
