//! Tests multi-shard scans on real clusters: ordering, limits, tokens and snapshot views.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aspen_client::{
    Client, Error, ErrorKind, Item, KeyRange, ReadAt, ScanOptions, ScanToken, TransactionBuilder,
};
use aspen_core::ids::ShardId;
use aspen_core::placement::ShardRouter;
use aspen_fuzz::share::Share;
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use tokio::task::JoinSet;

/// The records that both per-shard pages and full scans are expected to return.
type Model = BTreeMap<Vec<u8>, Vec<u8>>;

async fn cluster(shards: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(3, shards, Timing::default()).await;
    let client = cluster.client().await;
    (cluster, client)
}

/// Writes keys of varying lengths across all shards. Some of them share tags.
async fn fill(client: &Client, count: usize) -> Model {
    let mut model = Model::new();
    for n in 0..count {
        let key = match n % 4 {
            0 => format!("k{n:05}"),
            1 => format!("{{{}}}/{n}", n % 7),
            2 => format!("k{n:05}/{}", "x".repeat(n % 40)),
            _ => format!("m{}", n * 7919 % 1000),
        };
        model.insert(key.into_bytes(), format!("value {n}").into_bytes());
    }
    let pairs: Vec<_> = model.iter().collect();
    let mut writes = JoinSet::new();
    // Concurrent puts share log entries, which are slow in an unoptimized build.
    for part in pairs.chunks(200) {
        for (key, value) in part {
            let (client, key, value) = (client.clone(), (*key).clone(), (*value).clone());
            writes.spawn(async move { client.put(key, value).await.map(drop) });
        }
        while let Some(written) = writes.join_next().await {
            written.unwrap().unwrap();
        }
    }
    model
}

fn expected(model: &Model, range: &KeyRange, reverse: bool, limit: usize) -> Vec<Vec<u8>> {
    let inside = model.keys().filter(|key| range.contains(key)).cloned();
    let mut keys: Vec<Vec<u8>> = inside.collect();
    if reverse {
        keys.reverse();
    }
    keys.truncate(if limit == 0 { usize::MAX } else { limit });
    keys
}

fn keys(items: &[Item]) -> Vec<Vec<u8>> {
    items.iter().map(|item| item.key.as_bytes().to_vec()).collect()
}

/// The parameters of a scan.
#[derive(Clone, Debug)]
struct ScanCase {
    start: String,
    end: Option<String>,
    reverse: bool,
    limit: usize,
    snapshot: bool,
    page: usize,
}

fn case() -> impl Strategy<Value = ScanCase> {
    let bound = || prop_oneof!["[km{][0-9]{0,3}", Just(String::new())];
    let end = proptest::option::of("[kmz{][0-9]{0,3}");
    let limit = prop_oneof![Just(0usize), 1..40usize, Just(5000)];
    (bound(), end, any::<bool>(), limit, any::<bool>(), 1..60usize).prop_map(
        |(start, end, reverse, limit, snapshot, page)| ScanCase {
            start,
            end,
            reverse,
            limit,
            snapshot,
            page,
        },
    )
}

async fn check(client: &Client, model: &Model, case: &ScanCase) {
    let ScanCase { reverse, limit, snapshot, .. } = *case;
    let end = case.end.clone().map(Into::into);
    let range = KeyRange { start: case.start.clone().into(), end };
    let options = ScanOptions::default()
        .reverse(reverse)
        .limit((limit > 0).then_some(limit))
        .at(if snapshot { ReadAt::Snapshot } else { ReadAt::Latest });
    let want = expected(model, &range, reverse, limit);
    let found = client.scan_all(range.clone(), options).await.unwrap();
    assert_eq!(keys(&found), want, "{case:?}");
    assert!(found.iter().all(|item| model[item.key.as_bytes()] == item.record.value.as_bytes()));
    // Paginate with tokens that are round-tripped through strings.
    let (mut found, mut left) = (vec![], want.len());
    let page = |left: usize| options.limit(case.page.min(left.max(1)));
    let mut next = client.scan_page(range.clone(), page(left)).await.unwrap();
    loop {
        assert!(next.items.len() <= case.page);
        left -= next.items.len().min(left);
        found.extend(keys(&next.items));
        let Some(token) = next.next.filter(|_| left > 0) else { break };
        let token: ScanToken = token.to_string().parse().unwrap();
        next = client.resume_scan_page(&token, page(left)).await.unwrap();
    }
    found.truncate(want.len());
    assert_eq!(found, want, "{case:?}");
}

/// Number of scans to run for each shard count, summed over all test partitions.
const CASES: u64 = 120;

#[test]
fn cluster_scan_is_in_order_over_any_number_of_shards() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for shards in [1, 3, 8] {
        let (cluster, client) = runtime.block_on(cluster(shards));
        let model = runtime.block_on(fill(&client, 600));
        let share = Share::of_this_run().range(0..CASES);
        let rng_seed = RngSeed::Fixed(u64::from(shards) + share.start);
        let cases = (share.end - share.start) as u32;
        let config = Config { cases, rng_seed, failure_persistence: None, ..Config::default() };
        let mut runner = TestRunner::new(config);
        let ran = runner.run(&case(), |case| {
            runtime.block_on(check(&client, &model, &case));
            Ok(())
        });
        ran.unwrap();
        runtime.block_on(async {
            nothing_held(&cluster, shards).await;
            client.close().await;
            cluster.stop().await;
        });
    }
}

/// Waits until no node holds a view.
async fn nothing_held(cluster: &Cluster, shards: u16) {
    for server in cluster.servers.iter().flatten() {
        for shard in 0..shards {
            let end = tokio::time::Instant::now() + Duration::from_secs(60);
            while let Some(held) = server.node().held(ShardId::new(shard)).await
                && held.views > 0
            {
                assert!(tokio::time::Instant::now() < end, "{held:?}");
                pause().await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_pages_large_values_and_supports_keys_only() {
    let (cluster, client) = cluster(3).await;
    for n in 0..12 {
        client.put(format!("large{n:02}"), vec![n; 700_000]).await.unwrap();
    }
    let scan = client.scan(KeyRange::prefix("large"), ScanOptions::default());
    let mut scan = scan.await.unwrap();
    let mut found = 0;
    while let Some(items) = scan.next_page().await.unwrap() {
        assert!(items.len() <= 2, "a page is a megabyte, and what passes it");
        for item in items {
            assert_eq!(item.record.value.as_bytes(), vec![found; 700_000]);
            found += 1;
        }
    }
    assert_eq!((found, scan.token()), (12, None));
    let options = ScanOptions::default().keys_only(true);
    let all = client.scan_all(.., options).await.unwrap();
    assert!(all.len() == 12 && all.iter().all(|item| item.record.value.as_bytes().is_empty()));
    // A token from another cluster is rejected, as are mutually exclusive options.
    let foreign = ScanToken::new(7, KeyRange::all(), false);
    for error in [
        client.resume_scan_page(&foreign, ScanOptions::default()).await.unwrap_err(),
        client.resume_scan(&foreign, ScanOptions::default()).await.err().unwrap(),
    ] {
        assert!(
            error.kind() == ErrorKind::InvalidArgument && error.to_string().contains("token"),
            "{error}"
        );
    }

    client.close().await;
    cluster.stop().await;
}

const ACCOUNTS: usize = 24;
const EACH: u64 = 100;

fn account(n: usize) -> String {
    format!("account/{n}")
}

async fn balance(t: &aspen_client::Transaction, n: usize) -> Result<u64, Error> {
    let value = t.get(account(n)).await?.expect("accounts are open");
    Ok(u64::from_le_bytes(value.as_bytes().try_into().unwrap()))
}

/// Transfers money across all shards until stopped, and returns the number of transfers.
fn transfers(client: &Client, stop: &Arc<AtomicBool>) -> JoinSet<u64> {
    let mut workers = JoinSet::new();
    for worker in 0..4usize {
        let (client, stop) = (client.clone(), stop.clone());
        workers.spawn(async move {
            let mut moved = 0;
            while !stop.load(Ordering::SeqCst) {
                let n = moved as usize;
                let (from, to) = ((worker + n) % ACCOUNTS, (worker + 5 * n + 1) % ACCOUNTS);
                moved += 1;
                if from == to {
                    continue;
                }
                let done = client.transact(|t| async move {
                    let (has, had) = (balance(&t, from).await?, balance(&t, to).await?);
                    t.put(account(from), has.saturating_sub(3).to_le_bytes());
                    t.put(account(to), (had + has.min(3)).to_le_bytes());
                    Ok(())
                });
                done.await.unwrap();
            }
            moved
        });
    }
    workers
}

fn sum(items: &[Item]) -> u64 {
    let value = |item: &Item| u64::from_le_bytes(item.record.value.as_bytes().try_into().unwrap());
    items.iter().map(value).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_consistent_sees_atomic_transfers_during_failover() {
    let (mut cluster, client) = cluster(3).await;
    let opened = (0..ACCOUNTS)
        .fold(TransactionBuilder::new(), |opened, n| opened.write(account(n), EACH.to_le_bytes()));
    client.commit(opened.build().unwrap()).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let mut workers = transfers(&client, &stop);
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let mut last = None;
    for round in 0..30 {
        if round % 10 == 9 {
            let leader = cluster.leader().await;
            cluster.stop_node(leader).await;
            cluster.start_node(leader).await;
        }
        let mine = client.put("mine", [round]).await.unwrap();
        // A view may be lost with its node, in which case it is reopened.
        let found = loop {
            match client.scan_all(.., options).await {
                Ok(found) => break found,
                Err(error) if error.reply() == Some(&aspen_client::ErrorReply::ViewLost) => {}
                Err(error) => panic!("{error}"),
            }
        };
        let (accounts, others): (Vec<Item>, Vec<Item>) =
            found.into_iter().partition(|item| item.key.as_bytes().starts_with(b"account/"));
        assert_eq!(accounts.len(), ACCOUNTS);
        assert_eq!(sum(&accounts), ACCOUNTS as u64 * EACH, "round {round}");
        // The view contains all acknowledged writes and is never older than an earlier view.
        assert_eq!(others[0].record.mod_revision, mine.revision);
        let revisions: Vec<_> = accounts.iter().map(|item| item.record.mod_revision).collect();
        if let Some(last) = last.replace(revisions.clone()) {
            assert!(revisions.iter().zip(&last).all(|(now, before)| now >= before));
        }
    }
    stop.store(true, Ordering::SeqCst);
    while let Some(moved) = workers.join_next().await {
        assert!(moved.unwrap() > 0, "transfers went on");
    }
    nothing_held(&cluster, 3).await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_consistent_keeps_its_snapshot_until_dropped() {
    let (cluster, client) = cluster(3).await;
    for n in 0..3000 {
        if n % 100 == 0 {
            let keys = n..n + 100;
            let some =
                keys.fold(TransactionBuilder::new(), |t, n| t.write(format!("k{n:04}"), "1"));
            client.commit(some.build().unwrap()).await.unwrap();
        }
    }
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let mut whole = client.scan(.., options).await.unwrap();
    let tagged = KeyRange::prefix("{k}/");
    client.put("{k}/1", "1").await.unwrap();
    let mut one = client.scan(tagged.clone(), options).await.unwrap();
    // Overwrite everything so that it is flushed to the underlying files.
    for n in 0..3000 {
        if n % 100 == 0 {
            let keys = n..n + 100;
            let some =
                keys.fold(TransactionBuilder::new(), |t, n| t.write(format!("k{n:04}"), "2"));
            client.commit(some.build().unwrap()).await.unwrap();
        }
    }
    client.delete("{k}/1").await.unwrap();
    client.put("{k}/2", "2").await.unwrap();
    let mut found = vec![];
    while let Some(items) = whole.next_page().await.unwrap() {
        found.extend(items);
    }
    assert_eq!(found.len(), 3000);
    assert!(found.iter().all(|item| item.record.value.as_bytes() == b"1"));
    let items = one.next_page().await.unwrap().unwrap();
    assert_eq!(keys(&items), [b"{k}/1".to_vec()]);
    // An exhausted scan is already closed; unfinished scans close on drop.
    let half = client.scan(.., options).await.unwrap();
    drop((half, one));
    nothing_held(&cluster, 3).await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_consistent_fails_if_the_node_holding_its_view_is_lost() {
    let (mut cluster, client) = cluster(3).await;
    let keys = || (0..9000).map(|n| format!("k{n:04}")).collect::<Vec<_>>();
    for part in keys().chunks(500) {
        let some = part.iter().fold(TransactionBuilder::new(), |t, key| t.write(key, "1"));
        client.commit(some.build().unwrap()).await.unwrap();
    }
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let mut scan = client.scan(.., options).await.unwrap();
    let first = scan.next_page().await.unwrap().unwrap();
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let mut found = first.len();
    let lost = loop {
        match scan.next_page().await {
            Ok(Some(items)) => found += items.len(),
            Ok(None) => panic!("{found} entries without the node that led shard 0"),
            Err(error) => break error,
        }
    };
    assert!(lost.reply() == Some(&aspen_client::ErrorReply::ViewLost), "{lost}");
    assert!(lost.to_string().contains("start the scan again"), "{lost}");
    // The view remains lost after the node returns. The scan's token resumes the scan at a
    // different point in time.
    cluster.start_node(leader).await;
    assert!(
        scan.next_page()
            .await
            .is_err_and(|error| error.reply() == Some(&aspen_client::ErrorReply::ViewLost))
    );
    let rest = client.resume_scan(&scan.token().unwrap(), options).await;
    let mut rest = rest.unwrap();
    while let Some(items) = rest.next_page().await.unwrap() {
        found += items.len();
    }
    assert_eq!(found, 9000);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_consistent_views_are_bounded() {
    let (cluster, client) = cluster(2).await;
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    client.put("k", "v").await.unwrap();
    let mut open = vec![];
    for _ in 0..16 {
        open.push(client.scan(.., options).await.unwrap());
    }
    let limit = Duration::from_millis(500);
    let hasty = aspen_client::Options::default().timeout(limit);
    let hasty = cluster.client_with(hasty).await;
    let error = hasty.scan_all(.., options).await.unwrap_err();
    assert!(error.to_string().contains("too many consistent scans"), "{error}");
    // Other reads and writes are unaffected.
    assert_eq!(client.scan_all(.., ScanOptions::default()).await.unwrap().len(), 1);
    client.put("k", "w").await.unwrap();
    open.clear();
    assert_eq!(client.scan_all(.., options).await.unwrap().len(), 1);
    let router = ShardRouter::new(2).unwrap();
    assert_eq!(router.range_shard(&KeyRange::all()), None);
    hasty.close().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_of_an_embedded_store_spans_its_shards() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(dir.path(), 2).await.unwrap();
    let model = fill(&store.client(), 100).await;
    store.close().await;
    // An existing store keeps the shard count that it was created with.
    let store = aspen_node::open(dir.path()).await.unwrap();
    assert_eq!(store.node().router().shards(), 2);
    for snapshot in [false, true] {
        let options =
            ScanOptions::default().at(if snapshot { ReadAt::Snapshot } else { ReadAt::Latest });
        let found = store.client().scan_all(.., options).await.unwrap();
        assert_eq!(keys(&found), expected(&model, &KeyRange::all(), false, 0));
    }
    assert!(aspen_node::open_sharded(dir.path().join("new"), 300).await.is_err());
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_that_fails_on_one_shard_holds_no_view_on_the_others() {
    let (cluster, client) = cluster(4).await;
    let write = TransactionBuilder::new().write("{a}", "v").build().unwrap();
    let past = ScanOptions::default().at(ReadAt::Time(client.commit(write).await.unwrap().time));
    let mut open = vec![];
    for _ in 0..16 {
        open.push(client.scan(KeyRange::prefix("{a}"), past).await.unwrap());
    }
    let hasty = aspen_client::Options::default().timeout(Duration::from_millis(500));
    let hasty = cluster.client_with(hasty).await;
    let error = hasty.scan_all(.., past).await.unwrap_err();
    assert!(error.to_string().contains("too many consistent scans"), "{error}");
    let mut views = 0;
    for server in cluster.servers.iter().flatten() {
        for shard in 0..4 {
            views += server.node().held(ShardId::new(shard)).await.map_or(0, |held| held.views);
        }
    }
    assert_eq!(views, 16);
    drop(open);
    hasty.close().await;
    client.close().await;
    cluster.stop().await;
}
