//! A tour of the features on a wide-area network without faults.
//!
//! Workloads accept outages, so they would pass if nothing worked. While they run, this scenario
//! uses each feature with a default client, and every request must succeed. No election may happen
//! until a fault is injected. Out of scope: narrow links (`backlog.rs`).

use std::time::Duration;

use aspen_client::{
    AccessChange, Client, Error, ErrorKind, Invocation, KeyRange, Options, ReadAt, ScanOptions,
    TransactionBuilder, Val, WatchOptions,
};
use aspen_core::ids::{Caller, Name};
use futures::future::{join_all, try_join_all};
use madsim::time::{Instant, sleep, timeout};

use super::addresses::{CLIENTS, client_key};
use super::cluster::SimCluster;
use super::links::WideArea;
use super::site::{Site, retry_until_ok};

/// How long a new cluster may take to measure its round trips and elect its leaders.
pub const ADAPT_WAIT: Duration = Duration::from_secs(10);

/// Timeout for each step of the tour, which consists of several requests.
const STEP_WAIT: Duration = Duration::from_secs(60);

/// The prefix and the number of the counters, which are spread over the shards.
const PREFIX: &str = "tour/";
const COUNTERS: u32 = 6;

/// The number of the client that may only read the counters.
const READER: u8 = CLIENTS - 2;

/// Waits until a new cluster has adapted to its network.
pub async fn await_leaders(cluster: &SimCluster) {
    for _ in 0..2 {
        sleep(ADAPT_WAIT).await;
        if cluster.is_founded() {
            return;
        }
    }
    panic!("liveness: a new cluster has no leaders after {:?}", 2 * ADAPT_WAIT);
}

/// Uses each feature once.
pub async fn use_every_feature(site: &Site<'_>) {
    site.cluster.network.elections.forbid(true);
    let client = &default_client(site, CLIENTS - 1).await;
    step(site, "upload", client.functions().upload("tour", site.components["probe"].clone())).await;
    step(site, "cross-shard commit", set_counters(client, 1)).await;
    step(site, "cross-shard call and query", call_and_query(client)).await;
    futures::join!(
        step(site, "scans beside a writer", scan_beside_writer(client)),
        step(site, "lease", hold_lease(client)),
        step(site, "timer", ring(client)),
    );
    step(site, "live query", subscribe(client)).await;
    step(site, "access control", restrict_reader(site, client)).await;
    if site.plan.wide_area.is_some_and(|wide| wide.hidden > 0) {
        isolate_forwarder(site).await;
    } else {
        fill_queues(site).await;
    }
}

/// Raises a short round trip abruptly, as a full queue in a router does. No leader may change.
async fn fill_queues(site: &Site<'_>) {
    let set = |wide_area| site.cluster.network.links().wide_area = wide_area;
    for round_trip in [2, 400].map(Duration::from_millis) {
        set(site.plan.wide_area.map(|it| WideArea { round_trip, ..it }));
        sleep(ADAPT_WAIT).await;
    }
    set(site.plan.wide_area);
}

/// Returns a client with the default options, on a machine of its own.
pub async fn default_client(site: &Site<'_>, number: u8) -> Client {
    let connected = site.cluster.run_client(number, Options::default(), std::future::ready);
    step(site, "connect", async { Ok(connected.await.expect("a client does not panic")) }).await
}

/// Runs `work`, which must succeed.
pub async fn step<T>(
    site: &Site<'_>,
    name: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> T {
    let started = Instant::now();
    let done = timeout(STEP_WAIT, work).await;
    site.trace.event(format_args!("STEP {name}: {:.1?}", started.elapsed()));
    let done = done.unwrap_or_else(|_| panic!("progress: {name} takes over {STEP_WAIT:?}"));
    done.unwrap_or_else(|error| panic!("progress: {name} fails without a fault: {error}"))
}

async fn set_counters(client: &Client, value: u64) -> Result<(), Error> {
    let set = |all: TransactionBuilder, at| all.write(format!("{PREFIX}{at}"), value.to_le_bytes());
    let all = (0..COUNTERS).fold(TransactionBuilder::new(), set);
    client.commit(all.build().expect("within the limits")).await.map(drop)
}

/// Returns the arguments of the function that reads the counters.
fn arguments() -> Vec<Val> {
    vec![PREFIX.into(), Val::U32(COUNTERS), true.into()]
}

/// Returns that function's result if all counters equal `value`.
fn counters(value: u64) -> Option<Val> {
    Some(Val::List(vec![Val::U64(value); COUNTERS as usize]))
}

async fn call_and_query(client: &Client) -> Result<(), Error> {
    let args = arguments();
    let called = client.call_cross_shard("tour", "counters", PREFIX, &args).await?;
    let read = client.query_cross_shard("tour", "counters", PREFIX, &args, ReadAt::Latest).await?;
    assert_eq!((called.value, read.value), (counters(1), counters(1)));
    Ok(())
}

async fn scan_beside_writer(client: &Client) -> Result<(), Error> {
    let write = async {
        for value in 2..6 {
            set_counters(client, value).await?;
        }
        Ok::<_, Error>(())
    };
    let scan = async {
        for _ in 0..2 {
            let options = ScanOptions::default().at(ReadAt::Snapshot);
            let items = client.scan_all(KeyRange::prefix(PREFIX), options).await?;
            let equal = items.iter().filter(|item| item.record.value == items[0].record.value);
            assert_eq!(equal.count(), COUNTERS as usize, "a scan saw part of a transaction");
        }
        Ok(())
    };
    futures::try_join!(write, scan).map(drop)
}

/// Holds a lease for longer than its TTL, and then lets it expire.
async fn hold_lease(client: &Client) -> Result<(), Error> {
    let (key, ttl) = ("tour-lease", Duration::from_secs(6));
    let lease = client.leases().grant(key, ttl).await?;
    let granted = Instant::now();
    client.put_expiring(key, "held", lease.into()).await?;
    while granted.elapsed() < ttl {
        client.leases().keep_alive(lease).await?;
        sleep(ttl / 10).await;
    }
    assert!(client.get(key).await?.is_some(), "leases: a renewed lease lost its key");
    while client.get(key).await?.is_some() {
        sleep(ttl / 10).await;
    }
    Ok(())
}

/// Watches the two writes of a timer: one when it is set, and one when it fires.
async fn ring(client: &Client) -> Result<(), Error> {
    let name = "tour-timer";
    let mut watch = client.watch(KeyRange::prefix(name), WatchOptions::default()).await?;
    let args = [Val::List(vec![name.into()]), 1u32.into(), 500u64.into(), false.into()];
    client.call("tour", "arm", name, &args).await?;
    watch.recv().await?;
    watch.recv().await.map(drop)
}

async fn subscribe(client: &Client) -> Result<(), Error> {
    let invocation = Invocation {
        component: "tour".into(),
        function: "counters".into(),
        args: arguments(),
        key: Some(PREFIX.into()),
        cross_shard: true,
    };
    let mut subscription = invocation.subscribe(client);
    assert_eq!(subscription.recv().await?.value, counters(5));
    set_counters(client, 6).await?;
    assert_eq!(subscription.recv().await?.value, counters(6));
    Ok(())
}

/// Checks that a client has its own permissions on every shard, even if a node forwards for it.
async fn restrict_reader(site: &Site<'_>, client: &Client) -> Result<(), Error> {
    let (admin, role) = (client.admin(), Name::new("readers").expect("valid name"));
    let permissions = vec![format!("read:{PREFIX}*").parse().expect("valid permission")];
    admin.change_access(AccessChange::SetRole { role: role.clone(), permissions }).await?;
    let key = Caller::new(*client_key(READER).as_bytes());
    let principal = admin.access().await?.1.find(key).expect("all clients are listed").clone();
    let (key, roles) = (Some(key), vec![role]);
    let change = AccessChange::SetPrincipal { principal, key, roles, lasts_ms: None, budget: None };
    admin.change_access(change).await?;
    let reader = &default_client(site, READER).await;
    let read = |at| async move {
        reader.get(format!("{PREFIX}{at}")).await?;
        let denied = reader.get(format!("secret/{at}")).await.err().map(|error| error.kind());
        assert_eq!(denied, Some(ErrorKind::PermissionDenied), "access: a read of a forbidden key");
        Ok::<_, Error>(())
    };
    try_join_all((0..COUNTERS).map(read)).await.map(drop)
}

/// Cuts a forwarder off after it has passed writes on. A write that commits must not be reported as
/// not applied.
async fn isolate_forwarder(site: &Site<'_>) {
    let (cluster, forwarder) = (site.cluster, site.plan.nodes);
    let options = Options::default().timeout(Duration::from_secs(6));
    let connected = cluster.run_client(READER - 1, options, std::future::ready);
    let client = connected.await.expect("a client does not panic");
    let keys = Vec::from_iter((0..COUNTERS).map(|at| format!("forwarded/{at}")));
    join_all(keys.iter().map(|key| retry_until_ok(|| client.delete(key.as_str())))).await;
    cluster.network.elections.forbid(false);
    let cut = |is_cut| (1..forwarder).for_each(|other| cluster.cut(other, forwarder, is_cut));
    let (results, ()) =
        futures::join!(join_all(keys.iter().map(|key| client.put(key, ""))), async {
            // The writes reach their leaders after one round trip, and commit after two.
            sleep(site.plan.round_trip() * 3 / 2).await;
            cut(true);
        });
    cut(false);
    for (key, result) in keys.iter().zip(results) {
        if result.is_err_and(|error| error.kind() != ErrorKind::OutcomeUnknown) {
            let found = retry_until_ok(|| client.get(key)).await;
            assert!(found.is_none(), "acknowledged: {key} was written by a rejected request");
        }
    }
}
