//! Changes of the shard count in combination with the other features. Faults during a reshard are
//! left to the simulator.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use aspen_backup::{Files, FollowOptions, Keys, Restorable};
use aspen_client::tables::{ImportMode, ImportRow, Query};
use aspen_client::{
    Client, ConsumerOptions, ErrorKind, Expiry, FirstRun, Invocation, Item, KeyRange, Lease,
    QuotaLimit, ReadAt, Retention, ScanOptions, Snapshot, Val, WatchFrom, ttl,
};
use aspen_core::limits::QUOTAS_MAX;
use aspen_core::placement::{PlacementChange, Reshard, ReshardPhase, ShardRouter};
use aspen_net::{Handler, Purpose};
use aspen_node::{NodeHandler, Timing};
use aspen_protocol::Request;
use aspen_protocol::redact::HIDDEN;
use aspen_tables::guest::Operation::{Insert, NextId};
use aspen_tables::schema::Schema;
use aspen_tables::value::Value;
use aspen_tests::cluster::{Cluster, to_node};
use aspen_tests::guests::component;
use aspen_tests::tables::{self, INDEXES, ITEM, audit, execute, row, schema, shop};
use futures::TryStreamExt;
use futures::future::{join, join_all, try_join_all};

use crate::cluster::tenants::{tenant, until};

const HOUR: Duration = Duration::from_secs(3600);

/// Grows, shrinks, and then reuses the emptied Raft groups.
const COUNTS: [u16; 3] = [5, 2, 4];

async fn start(nodes: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(nodes, 1, Timing::default()).await;
    let client = cluster.client().await;
    (cluster, client)
}

async fn job(client: &Client) -> Reshard {
    client.admin().reshard_progress().await.unwrap().unwrap().job
}

/// Reshards with a new client, so that the test's clients must discover the change.
pub async fn reshard(cluster: &Cluster, shards: u16) {
    let client = cluster.client().await;
    client.admin().reshard(shards).await.unwrap();
    until("the reshard ends", async || !job(&client).await.is_running()).await;
    assert_eq!(job(&client).await.phase, ReshardPhase::Done);
    assert_eq!(client.router().shards(), shards);
    client.close().await;
}

async fn all(client: &Client) -> Vec<Item> {
    client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap()
}

async fn fill(client: &Client, prefix: &str, keys: u32) {
    try_join_all((0..keys).map(|it| client.put(format!("{prefix}{it}"), "1"))).await.unwrap();
}

/// Returns rows to import, each with its id as its price.
fn rows(ids: Range<u32>, code: fn(u32) -> Option<u32>) -> Vec<Vec<(String, Value)>> {
    let names = ["shop", "id", "color", "code", "price"].map(String::from);
    ids.map(|id| names.clone().into_iter().zip(row(id, "red", code(id), id)).collect()).collect()
}

/// Returns the number of keys that the first node stores, including hidden ones.
async fn stored(client: &Client) -> u64 {
    client.admin().status().await.remove(0).1.unwrap().shards.iter().map(|it| it.keys).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_and_each_is_applied_once() {
    let (cluster, client) = start(3).await;
    client.functions().upload("bank", component("bank")).await.unwrap();
    for account in 0..8 {
        let args = [account.to_string().as_str().into(), Val::U64(1 << 20)];
        client.call("bank", "open", format!("account/{account}"), &args).await.unwrap();
    }
    let is_done = AtomicBool::new(false);
    let work = async |account: u64| {
        let (from, to) = (account.to_string(), ((account + 1) % 8).to_string());
        let args = [from.as_str().into(), to.as_str().into(), Val::U64(1)];
        let mut turns = 0;
        let mut revision = Default::default();
        while !is_done.load(Relaxed) {
            turns += 1;
            client.call("bank", "transfer", format!("account/{from}"), &args).await.unwrap();
            let written = client.put(&from, "x").await.unwrap();
            assert_eq!(written.version.get(), turns);
            assert!(std::mem::replace(&mut revision, written.revision) < written.revision);
            assert_eq!(client.get(&from).await.unwrap().unwrap().version, written.version);
            let accounts = client.scan_all(KeyRange::prefix("account/"), ScanOptions::default());
            assert_eq!(accounts.await.unwrap().len(), 8);
        }
        turns
    };
    let operate = async {
        for shards in COUNTS {
            reshard(&cluster, shards).await;
        }
        is_done.store(true, Relaxed);
    };
    let (turns, ()) = tokio::join!(join_all((0..8).map(work)), operate);
    for account in 0..8 {
        let record = client.get(format!("account/{account}")).await.unwrap().unwrap();
        let balance = (1 << 20) + turns[(account + 7) % 8] - turns[account];
        assert_eq!(record.value.as_bytes(), balance.to_le_bytes());
    }
    assert!(client.admin().verify().await.unwrap().iter().all(|it| it.is_equal()));
    cluster.stop().await;
}

#[tokio::test]
async fn records_move_unchanged_without_a_change_log_and_survive_a_restart() {
    let (mut cluster, client) = start(1).await;
    client.admin().set_retention(Retention { ms: 0, bytes: 0 }).await.unwrap();
    fill(&client, "k", 5_000).await;
    let before = all(&client).await;
    let plan = client.admin().plan_reshard(5).await.unwrap();
    assert_eq!((plan.keys, plan.moving_keys), (5_000, 4_000));
    assert_eq!(client.admin().reshard_progress().await.unwrap(), None);
    for shards in COUNTS {
        reshard(&cluster, shards).await;
        assert!(all(&client).await == before);
        assert_eq!(stored(&client).await, 5_000);
        let logs = client.admin().change_logs().await.unwrap();
        assert!(logs.iter().all(|(_, log)| !log.retention.is_on() && log.hold.is_none()));
        cluster.stop_node(0).await;
        cluster.start_node(0).await;
    }
    assert!(all(&cluster.client().await).await == before);
    cluster.stop().await;
}

#[tokio::test]
async fn tables_keep_their_indexes_totals_sequences_and_copies() {
    for replicated in [false, true] {
        let (cluster, client) = start(1).await;
        let schema = Schema { replicated, ..schema(1, &INDEXES) };
        client.functions().upload(ITEM, tables::component(&schema)).await.unwrap();
        let insert = |id, code| execute(&client, id, Insert, row(id, "red", Some(code), id));
        let mut numbers = vec![];
        for (first, shards) in (0..).step_by(10).zip(COUNTS) {
            try_join_all((first..first + 10).map(|id| insert(id, id))).await.unwrap();
            reshard(&cluster, shards).await;
            assert_eq!(audit(&client).await.unwrap().len(), first as usize + 10);
            let error = insert(99, first).await.unwrap_err();
            assert!(error.to_string().contains("unique index by_code"), "{error}");
            let next = execute(&client, 1, NextId, vec![shop(1).into()]).await.unwrap();
            assert!(!numbers.contains(&next), "{next} is issued twice");
            numbers.push(next);
        }
        cluster.stop().await;
    }
}

#[tokio::test]
async fn timers_leases_ttls_and_idempotency_keys_follow_their_keys() {
    let (cluster, client) = start(1).await;
    client.functions().upload("probe", component("probe")).await.unwrap();
    let once = async |key: &str| {
        client.with_idempotency_key(key).unwrap().put(format!("once/{key}"), "1").await.unwrap()
    };
    let mut before = vec![];
    for number in 0..12 {
        let key = format!("{{{number}}}");
        let (args, later) =
            ([key.as_str().into(), 0u32.into(), false.into()], FirstRun::After(1 << 30));
        client.timers().set("probe", &key, "ring", &args, later, None).await.unwrap();
        client.put_expiring(format!("{key}ttl"), "1", ttl(HOUR)).await.unwrap();
        let lease = client.leases().grant(&key, HOUR).await.unwrap();
        // The other leases get their first key afterward.
        if number % 2 == 0 {
            client.put_expiring(format!("{key}held"), "1", lease.into()).await.unwrap();
        }
        before.push((lease, once(&key).await, key));
    }
    for shards in COUNTS {
        reshard(&cluster, shards).await;
        for (lease, reply, key) in &before {
            client.leases().keep_alive(*lease).await.unwrap();
            assert_eq!(once(key).await, *reply);
        }
        assert_eq!(client.timers().list(Default::default(), 99).await.unwrap().len(), 12);
    }
    for (lease, _, key) in before {
        client.put_expiring(format!("{key}held"), "2", lease.into()).await.unwrap();
        assert_eq!(client.leases().revoke(lease).await.unwrap(), 1);
        assert!(client.timers().cancel("probe", &key).await.unwrap());
        let record = client.get(format!("{key}ttl")).await.unwrap().unwrap();
        let shard = client.router().shard(key.as_bytes());
        let (now, leases) = client.leases().list(shard, Default::default()).await.unwrap();
        let left = leases.iter().find(|it| it.lease == record.lease).unwrap().due.since(now);
        assert!((3_000_000..=3_600_000).contains(&left), "{left}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn stopped_consumer_and_live_query_miss_nothing() {
    let (cluster, client) = start(1).await;
    client.functions().upload("bank", component("bank")).await.unwrap();
    let balance = |amount: u64| client.put("account/ada", amount.to_le_bytes());
    balance(0).await.unwrap();
    let query = Invocation::new("bank", "balance", &["ada".into()]);
    let mut live = Invocation { key: Some("account/ada".into()), ..query }.subscribe(&client);
    assert_eq!(live.recv().await.unwrap().value, Some(Val::U64(0)));
    let options = ConsumerOptions::default()
        .from(WatchFrom::Start)
        .takeover_timeout(Duration::from_millis(300));
    let mut versions = BTreeMap::new();
    let mut consume = async |count| {
        let mut consumer = client.consumer("c", KeyRange::prefix("k"), options.clone()).unwrap();
        for _ in 0..count {
            let change = consumer.recv().await.unwrap().changes[0].clone();
            let version = versions.entry(change.key).or_insert(0);
            *version += 1;
            assert_eq!(change.after.unwrap().version.get(), *version);
            consumer.commit(client.transaction()).await.unwrap();
        }
    };
    fill(&client, "k", 10).await;
    consume(4).await;
    for shards in COUNTS {
        reshard(&cluster, shards).await;
        fill(&client, "k", 10).await;
        balance(shards.into()).await.unwrap();
        while live.recv().await.unwrap().value != Some(Val::U64(shards.into())) {}
    }
    for count in [6, 15, 15] {
        consume(count).await;
    }
    assert_eq!(Vec::from_iter(versions.into_values()), [4; 10]);
    cluster.stop().await;
}

#[tokio::test]
async fn quotas_hold_and_only_an_administrator_reshards() {
    let (cluster, client) = start(1).await;
    let limit = Some(QuotaLimit { keys: Some(3), bytes: None });
    for tag in 0..6 {
        client.admin().set_quota(&format!("{{{tag}}}*").parse().unwrap(), limit).await.unwrap();
        fill(&client, &format!("{{{tag}}}"), 3).await;
    }
    for shards in COUNTS {
        reshard(&cluster, shards).await;
        for tag in 0..6 {
            let refused = client.put(format!("{{{tag}}}more"), "1").await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ResourceExhausted, "{refused}");
        }
        let quotas = client.admin().quotas().await.unwrap();
        assert_eq!(Vec::from_iter(quotas.iter().map(|it| it.used.keys)), [3; 6]);
    }
    let other = tenant(&cluster, &client, "other", &["observe"]).await.client;
    assert_eq!(other.admin().reshard(1).await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    cluster.stop().await;
}

#[tokio::test]
async fn reshard_waits_while_a_shard_would_exceed_its_share_of_a_quota() {
    let (cluster, client) = start(1).await;
    let prefix = "log/*".parse().unwrap();
    let limit = |keys| Some(QuotaLimit { keys: Some(keys), bytes: None });
    client.admin().set_quota(&prefix, limit(10)).await.unwrap();
    fill(&client, "log/{one}", 8).await;

    // One shard would have 8 keys, and the other could add 5.
    client.admin().reshard(2).await.unwrap();
    until("the reshard waits", async || job(&client).await.problem.is_some()).await;
    let problem = job(&client).await.problem.unwrap();
    assert!(problem.contains("8 keys under log/*") && problem.contains("least 16 "), "{problem}");
    client.put("log/{one}more", "1").await.unwrap();
    let other = tenant(&cluster, &client, "other", &["read:other/*"]).await.client;
    let seen = other.admin().cluster().await.unwrap().placement.reshard.unwrap();
    assert_eq!(seen.problem.unwrap(), HIDDEN);

    client.admin().set_quota(&prefix, limit(18)).await.unwrap();
    until("the reshard ends", async || job(&client).await.phase == ReshardPhase::Done).await;
    let quota = client.admin().quotas().await.unwrap().remove(0);
    assert_eq!((quota.used.keys, quota.fullest_percent), (9, 100));
    cluster.stop().await;
}

#[tokio::test]
async fn limit_that_a_waiting_reshard_asks_for_is_enough_for_every_shard() {
    let (cluster, client) = start(2).await;
    let prefix = "log/*".parse().unwrap();
    let limit = |keys| Some(QuotaLimit { keys: Some(keys), bytes: None });
    fill(&client, "log/", 40).await;
    client.admin().set_quota(&prefix, limit(10)).await.unwrap();

    client.admin().reshard(5).await.unwrap();
    until("the reshard waits", async || job(&client).await.problem.is_some()).await;
    let problem = job(&client).await.problem.unwrap();
    let (_, advice) = problem.split_once("at least ").unwrap();
    let (enough, _) = advice.split_once(' ').unwrap();
    client.admin().set_quota(&prefix, limit(enough.parse().unwrap())).await.unwrap();
    until("the reshard ends", async || job(&client).await.phase == ReshardPhase::Done).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_just_before_the_pause_are_held_to_the_new_shares() {
    let (cluster, client) = start(1).await;
    let limit = Some(QuotaLimit { keys: None, bytes: Some(100) });
    client.admin().set_quota(&"log/*".parse().unwrap(), limit).await.unwrap();
    let router = ShardRouter::new(2).unwrap();
    let mut keys = (0..).map(|number| format!("log/{number}"));
    let key = keys.find(|key| router.shard(key.as_bytes()).get() == 1).unwrap();

    // The key fits the quota but not half of it, so no switch may happen while it exists. Only some
    // rounds create it between the last copy and the pause.
    for _ in 0..12 {
        let is_over = AtomicBool::new(false);
        let write = async {
            let mut lifetimes = vec![];
            while !is_over.load(Relaxed) {
                match client.transaction().put(&key, [0; 80]).commit().await {
                    Ok(created) => {
                        let deleted = client.transaction().delete(&key).commit().await.unwrap();
                        lifetimes.push(created.revision..deleted.revision);
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::ResourceExhausted, "{error}"),
                }
            }
            lifetimes
        };
        let grow = async {
            client.admin().reshard(2).await.unwrap();
            until("the reshard ends or waits", async || {
                let job = job(&client).await;
                !job.is_running() || job.problem.is_some()
            })
            .await;
            // This fails if the job has switched.
            let _ = client.admin().cancel_reshard().await;
            until("the reshard ends", async || !job(&client).await.is_running()).await;
            is_over.store(true, Relaxed);
        };
        let (lifetimes, ()) = join(write, grow).await;

        if job(&client).await.has_switched() {
            let switch = client.layouts().last().unwrap().revision;
            assert_eq!(lifetimes.iter().find(|lifetime| lifetime.contains(&switch)), None);
            reshard(&cluster, 1).await;
            // This read makes the client learn the layout.
            assert_eq!(all(&client).await, []);
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn quota_limit_is_cluster_wide_so_all_quotas_fit_after_shrinking() {
    let cluster = Cluster::with_shards(1, 2, Timing::default()).await;
    let client = cluster.client().await;
    let limit = Some(QuotaLimit { keys: Some(3), bytes: None });
    let prefixes = Vec::from_iter((0..=QUOTAS_MAX).map(|it| format!("{{{it}}}*").parse().unwrap()));
    for prefixes in prefixes[..QUOTAS_MAX].chunks(32) {
        let changes = prefixes.iter().map(|prefix| client.admin().set_quota(prefix, limit));
        futures::future::try_join_all(changes).await.unwrap();
    }
    let error = client.admin().set_quota(&prefixes[QUOTAS_MAX], limit).await.unwrap_err();
    assert!(error.to_string().contains(&format!("limit of {QUOTAS_MAX} quotas")), "{error}");
    reshard(&cluster, 1).await;
    assert_eq!(client.admin().quotas().await.unwrap().len(), QUOTAS_MAX);
    cluster.stop().await;
}

#[tokio::test]
async fn historical_reads_reach_back_across_switches() {
    let (cluster, client) = start(1).await;
    fill(&client, "k", 20).await;
    let mut states = vec![];
    for (round, shards) in [3, 2].into_iter().enumerate() {
        let at = ReadAt::Time(client.watermark(KeyRange::all()).await.unwrap().time);
        states.push((at, all(&client).await));
        // Keys are deleted, created and overwritten on both sides of the switch.
        client.delete(format!("k1{round}")).await.unwrap();
        fill(&client, &format!("a{round}/"), 8).await;
        fill(&client, "k", 5).await;
        reshard(&cluster, shards).await;
        client.delete(format!("k1{}", round + 5)).await.unwrap();
        fill(&client, "k", 8).await;
    }

    for (at, state) in &states {
        let options = ScanOptions::default().at(*at);
        assert_eq!(client.scan_all(KeyRange::all(), options).await.unwrap(), *state);
        let mut reversed = client.scan_all(KeyRange::all(), options.reverse(true)).await.unwrap();
        reversed.reverse();
        assert_eq!(reversed, *state);
        // Every shard begins with keys that were created later.
        assert_eq!(client.scan_all(KeyRange::all(), options.limit(1)).await.unwrap(), state[..1]);
    }
    let (at, first) = &states[0];
    let deleted = first.iter().find(|item| item.key.as_bytes() == b"k10").unwrap();
    for at in [*at, ReadAt::Revision(deleted.record.mod_revision)] {
        assert_eq!(client.get_at("k10", at).await.unwrap().as_ref(), Some(&deleted.record));
    }

    let internal = client.scan_all(KeyRange::backed_up(), ScanOptions::default().at(*at)).await;
    let error = internal.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Compacted && error.to_string().contains("reshard"),
        "{error}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn snapshots_outlive_a_switch_and_the_loss_of_their_views() {
    let (mut cluster, client) = start(1).await;
    fill(&client, "k", 20).await;
    client.put("other", "before").await.unwrap();
    let before = all(&client).await;
    let range = KeyRange::prefix("k");
    let ranges = std::slice::from_ref(&range);
    let pinned = client.snapshot(ranges, ReadAt::Snapshot).await.unwrap();
    let historical = client.snapshot(ranges, ReadAt::Latest).await.unwrap();
    let read = async |snapshot: &Snapshot| -> Vec<Item> {
        snapshot.scan(range.clone()).unwrap().try_collect().await.unwrap()
    };
    fill(&client, "k", 10).await;
    client.delete("other").await.unwrap();

    // A node closes a pinned view that is not read.
    tokio::select! {
        () = reshard(&cluster, 3) => {}
        never = pinned.keep_alive() => match never {},
    }
    fill(&client, "k", 30).await;
    assert_eq!(read(&pinned).await, before[..20]);
    assert_eq!(read(&historical).await, before[..20]);
    // This key is outside the snapshot's view.
    assert_eq!(historical.get("other").await.unwrap().as_ref(), Some(&before[20].record));

    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    assert_eq!(read(&historical).await, before[..20]);
    cluster.stop().await;
}

#[tokio::test]
async fn snapshot_scan_of_a_table_continues_after_a_switch() {
    let (cluster, client) = start(1).await;
    client.functions().upload(ITEM, tables::component(&schema(1, &["by_price"]))).await.unwrap();
    let tables = client.tables();
    assert_eq!(tables.import(ITEM, rows(0..200, |_| None), ImportMode::Insert).await.unwrap(), []);
    let mut query = Query::index("by_price", []);
    let mut at = ReadAt::Snapshot;
    let mut seen = tables.next_rows(ITEM, &mut query, &mut at).await.unwrap().unwrap();
    assert!(seen.len() < 200);

    assert_eq!(tables.import(ITEM, rows(0..220, Some), ImportMode::Upsert).await.unwrap(), []);
    reshard(&cluster, 3).await;
    while let Some(page) = tables.next_rows(ITEM, &mut query, &mut at).await.unwrap() {
        seen.extend(page);
    }
    assert_eq!(seen.len(), 200);
    assert!(seen.iter().all(|row| row.fields.get("code") == Some(&Value::Null)));
    cluster.stop().await;
}

#[tokio::test]
async fn import_continues_under_a_layout_that_its_client_has_not_seen() {
    let (cluster, client) = start(1).await;
    client.functions().upload(ITEM, tables::component(&schema(1, &INDEXES))).await.unwrap();
    let table = client.tables().describe(ITEM).await.unwrap();
    for (first, shards) in [(0, 4), (16, 2)] {
        // Each two rows have the same unique code, so the second one must be rejected.
        let rows = rows(first..first + 16, |id| Some(id / 2)).into_iter();
        let rows = rows.map(|fields| ImportRow::new(&table, fields).unwrap()).collect();
        reshard(&cluster, shards).await;
        let rejected = client.tables().import_rows(&table, rows, ImportMode::Insert).await.unwrap();
        let positions = Vec::from_iter(rejected.iter().map(|(position, _)| *position));
        assert_eq!(positions, [1, 3, 5, 7, 9, 11, 13, 15]);
    }
    assert_eq!(audit(&client).await.unwrap().len(), 16);
    cluster.stop().await;
}

#[tokio::test]
async fn scan_of_timers_returns_each_once_across_switches() {
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("probe", component("probe")).await.unwrap();
    let names = Vec::from_iter((10..34).map(|number| format!("{{{number}}}")));
    for name in &names {
        let args = [name.as_str().into(), 0u32.into(), false.into()];
        let later = FirstRun::After(1 << 30);
        client.timers().set("probe", name, "ring", &args, later, None).await.unwrap();
    }
    let mut scan = std::pin::pin!(client.timers().scan(Default::default()));
    let mut seen = vec![scan.try_next().await.unwrap().unwrap().name().to_string()];
    reshard(&cluster, 2).await;
    while let Some(timer) = scan.try_next().await.unwrap() {
        seen.push(timer.name().to_string());
    }
    seen.sort();
    assert_eq!(seen, names);
    cluster.stop().await;
}

#[tokio::test]
async fn lease_with_keys_of_several_shards_is_named_and_its_job_can_be_canceled() {
    let (cluster, client) = start(1).await;
    let lease @ Lease { id, .. } = client.leases().grant("k", HOUR).await.unwrap();
    for number in 0..20 {
        client.put_expiring(format!("k{number}"), "1", lease.into()).await.unwrap();
    }
    let error = client.admin().reshard(4).await.unwrap_err();
    assert!(error.to_string().contains(&format!("lease {id}")), "{error}");
    assert_eq!(client.admin().reshard_progress().await.unwrap(), None);

    // The keys might also have been attached after the plan was checked.
    let server = cluster.servers[0].as_ref().unwrap();
    let start = to_node(&Request::Place(PlacementChange::Reshard { shards: 4 }));
    NodeHandler(server.node().clone())
        .handle(server.address().id.into(), Purpose::Client, start)
        .await;
    let progress = async || client.admin().reshard_progress().await.unwrap();
    until("the job is blocked", async || {
        progress().await.is_some_and(|it| it.job.problem.is_some())
    })
    .await;
    let refused = client.admin().reshard(2).await.unwrap_err();
    assert!(refused.to_string().contains("has not ended"), "{refused}");
    client.admin().cancel_reshard().await.unwrap();
    until("the job is undone", async || job(&client).await.phase == ReshardPhase::Canceled).await;
    assert_eq!((client.router().shards(), stored(&client).await), (1, 20));

    client.leases().revoke(lease).await.unwrap();
    reshard(&cluster, 4).await;
    assert_eq!(all(&client).await, []);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn continuous_backup_restores_both_sides_of_the_switches_that_it_missed() {
    let (cluster, client) = start(1).await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    let every = Duration::from_millis(50);
    let options = FollowOptions { every, base_interval: HOUR, keep: None, rate: None };
    let now = async || client.watermark(KeyRange::all()).await.unwrap().time;
    let follow_until = async |is_saved: &dyn Fn() -> bool| {
        let saved = until("the backup catches up", async || is_saved());
        aspen_backup::follow(&client, &files, options, saved, |_| {}).await.unwrap();
    };
    follow_until(&|| Restorable::find(&files, None).is_ok()).await;
    let mut leases = vec![];
    for number in 0..12 {
        client.put_expiring(format!("ttl{number}"), "1", ttl(HOUR)).await.unwrap();
        leases.push(client.leases().grant(format!("held{number}"), HOUR).await.unwrap());
        client.put_expiring(format!("held{number}"), "1", leases[number].into()).await.unwrap();
    }
    let before = now().await;
    // These changes name lease ids that no listing has.
    reshard(&cluster, 2).await;
    for number in 0..12 {
        client.put_expiring(format!("ttl{number}"), "2", Expiry::Keep).await.unwrap();
    }
    reshard(&cluster, 4).await;
    client.put("later", "1").await.unwrap();
    let after = now().await;
    follow_until(&|| {
        Restorable::find(&files, None).is_ok_and(|it| it.time() > after && !it.spans_reshard())
    })
    .await;
    for (at, (time, shards)) in
        [(Some(before), 1), (Some(after), 4), (None, 4)].into_iter().enumerate()
    {
        let point = Restorable::find(&files, time).unwrap();
        assert_eq!(point.shards(), shards);
        let keeps_ids = !point.spans_reshard();
        let store = aspen_node::open_sharded(cluster.dir.path().join(at.to_string()), shards);
        let store = store.await.unwrap();
        point.restore(store.node(), true, drop).await.unwrap();
        let restored = store.client();
        assert_eq!(all(&restored).await.len(), 24 + usize::from(shards > 1));
        let lists =
            restored.router().all().map(|it| restored.leases().list(it, Default::default()));
        let lists = try_join_all(lists).await.unwrap();
        assert_eq!(
            Vec::from_iter(lists.iter().flat_map(|it| &it.1).map(|it| it.ttl_ms)),
            [3_600_000; 24]
        );
        for lease in leases.iter().filter(|_| keeps_ids) {
            assert_eq!(restored.leases().revoke(*lease).await.unwrap(), 1);
        }
        store.close().await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn lease_id_is_not_granted_again_after_a_shrink_a_restore_and_a_growth() {
    let old = Cluster::with_shards(1, 2, Timing::default()).await;
    let client = old.client().await;
    let mut keys = (0..).map(|number: u32| number.to_string());
    let key = keys.find(|key| client.router().shard(key.as_bytes()).get() == 1).unwrap();
    let held = client.leases().grant(&key, HOUR).await.unwrap();
    client.put_expiring(&key, "1", held.into()).await.unwrap();
    let ended = client.leases().grant(&key, HOUR).await.unwrap();
    client.leases().revoke(ended).await.unwrap();
    reshard(&old, 1).await;
    let directory = tempfile::tempdir().unwrap();
    let files = Files::new(directory.path(), Keys::default());
    let manifest = aspen_backup::create(&old.client().await, &files, None, drop).await.unwrap();
    assert_eq!(manifest.last_lease, ended.id.number().get(), "shard 0 has the counter");
    old.stop().await;

    let (new, client) = start(1).await;
    let node = new.servers[new.leader().await].as_ref().unwrap().node();
    Restorable::find(&files, None).unwrap().restore(node, true, drop).await.unwrap();
    reshard(&new, 2).await;
    let granted = client.leases().grant(&key, HOUR).await.unwrap();
    assert!(granted.id > ended.id, "{granted:?}");
    assert_eq!(client.leases().revoke(held).await.unwrap(), 1);
    new.stop().await;
}
