//! A client writes faster than a reshard copies, and the copy then stalls.
//!
//! The source must slow the client, or the job would never catch up. It must not stop the client
//! for long, or a job that is stuck would be an outage. The changes that it holds meanwhile must
//! not make its Raft log grow.

use std::cell::Cell;
use std::time::Duration;

use aspen_client::{Client, ErrorKind, KeyRange, Retention, WatchFrom, WatchOptions};
use aspen_core::entry::{Command, ReshardStep};
use madsim::time::sleep;

use super::reshard::await_end;
use super::site::Site;
use super::switch::{await_distinct_leaders, start, step};

const SHARDS: u16 = 6;
const VALUE_BYTES: usize = 256 << 10;

/// The writes of one burst. They exceed the backlog that a source allows by half.
const BURST: usize = 24;

/// Enough for a burst that is not slowed, and less than a source slows its clients.
const BURST_TIME: Duration = Duration::from_secs(3);

/// Runs the scenario on three nodes with three shards.
pub async fn outpace_the_copy(site: &Site<'_>, client: &Client) {
    await_distinct_leaders(site).await;
    client.admin().set_retention(Retention::NONE).await.unwrap();
    let router = client.router();
    let keys = (0..u32::MAX).map(|number| format!("flood/{number}"));
    let keys = keys.filter(|key| router.shard(key.as_bytes()).get() == 0).take(BURST);
    let keys: Vec<String> = keys.collect();
    let acknowledged = Cell::new(0);
    let burst = async |byte: u8| {
        acknowledged.set(0);
        for key in &keys {
            let written = client.put(key, vec![byte; VALUE_BYTES]).await;
            assert!(written.is_ok(), "reshard: a write fails while the copy stalls: {written:?}");
            acknowledged.set(acknowledged.get() + 1);
        }
    };
    for key in &keys {
        client.put(key, "").await.unwrap();
    }

    let proposals = &site.cluster.network.proposals;
    proposals.hold(Some(|_, it| imported_bytes(it).is_some()));
    start(client, SHARDS).await;
    proposals.await_held().await;
    burst(1).await;
    let from_start = WatchOptions::default().from(WatchFrom::Start);
    let watch = client.watch(KeyRange::all(), from_start).await;
    let is_refused = watch.is_err_and(|error| error.kind() == ErrorKind::Compacted);
    assert!(is_refused, "reshard: a watch reads the changes that only the copy retains");
    proposals.hold(Some(|_, it| imported_bytes(it).is_some_and(|bytes| bytes >= VALUE_BYTES)));
    proposals.await_held().await;
    let observe = async {
        sleep(BURST_TIME).await;
        assert!(acknowledged.get() < BURST, "reshard: a client outpaces the copy");
        assert!(acknowledged.get() > 0, "reshard: the copy stops a client");
    };
    futures::join!(burst(2), observe);
    proposals.hold(None);

    assert_eq!(await_end(client).await, SHARDS);
    for key in &keys {
        let value = client.get(key).await.unwrap().unwrap().value;
        assert!(value.as_bytes() == vec![2; VALUE_BYTES], "reshard: {key} is lost");
    }
    let moved = keys.iter().find(|key| client.router().shard(key.as_bytes()).get() != 0);
    overwrite_while_stalled(site, client, moved.expect("half of the keys move")).await;
}

/// Shrinks the cluster again, and checks the limit on each node's logs while that job is stalled.
async fn overwrite_while_stalled(site: &Site<'_>, client: &Client, key: &str) {
    let proposals = &site.cluster.network.proposals;
    proposals.hold(Some(|_, it| imported_bytes(it).is_some()));
    start(client, SHARDS / 2).await;
    proposals.await_held().await;
    for _ in 0..4 * BURST {
        client.put(key, vec![3; VALUE_BYTES]).await.unwrap();
    }
    let limit = site.plan.timing.log_bytes + (2 * BURST * VALUE_BYTES) as u64;
    for disk in client.admin().disk_usage().await.into_iter().flat_map(|(_, disk)| disk) {
        assert!(disk.log_max < limit, "reshard: held changes extend the Raft log: {disk:?}");
    }
    proposals.hold(None);
    assert_eq!(await_end(client).await, SHARDS / 2);
}

/// Returns the size of the values, if the command imports records.
fn imported_bytes(command: &Command) -> Option<usize> {
    let ReshardStep::Import(import) = step(command)? else { return None };
    let records = import.records.iter().filter_map(|(_, record)| record.as_ref());
    Some(records.map(|it| it.value.as_bytes().len()).sum())
}
