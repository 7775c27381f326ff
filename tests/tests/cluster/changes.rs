//! Tests watches and historical reads on real clusters: every change arrives once and in order,
//! even when nodes stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_client::{
    Cause, Change, ChangeBatch, ChangeSet, Client, ClientTransaction, Error, Image, KeyRange,
    ReadAt, Retention, Revision, ScanOptions, Timestamp, Value, Watch, WatchFrom, WatchOptions,
};
use aspen_core::ids::ShardId;
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;

const PATIENCE: Duration = Duration::from_secs(60);

async fn watch(client: &Client, from: WatchFrom) -> Watch {
    let options = WatchOptions::default().from(from);
    client.watch(KeyRange::prefix("k"), options).await.unwrap()
}

/// Receives `count` change sets.
async fn take(watch: &mut Watch, count: usize) -> Vec<ChangeSet> {
    let mut sets = vec![];
    while sets.len() < count {
        let next = tokio::time::timeout(PATIENCE, watch.recv()).await.expect("a change is missing");
        // The watch continues even if it contacts a stopping node.
        sets.extend(next);
    }
    sets
}

async fn versions(client: &Client) -> Vec<ChangeSet> {
    let (mut versions, mut all) = (client.versions("k").unwrap(), vec![]);
    while let Some(sets) = versions.next_page().await.unwrap() {
        all.extend(sets);
    }
    all
}

/// Returns the new value from a change set that has exactly one change.
fn value(set: &ChangeSet) -> String {
    let [change] = &set.changes[..] else { panic!("{set:?}") };
    let value = change.after.as_ref().unwrap().value.as_ref().unwrap();
    String::from_utf8(value.as_bytes().to_vec()).unwrap()
}

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_watch_reports_every_change_once_while_nodes_stop() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put("k", "before").await.unwrap();
    let mut now = watch(&client, WatchFrom::Now).await;
    let token = now.token();
    for round in 0..3 {
        let leader = cluster.leader().await;
        for number in numbers(round * 20..round * 20 + 10) {
            client.put("k", number).await.unwrap();
        }
        cluster.stop_node(leader).await;
        for number in numbers(round * 20 + 10..round * 20 + 20) {
            client.put("k", number).await.unwrap();
        }
        cluster.start_node(leader).await;
    }
    let reported = take(&mut now, 60).await;
    assert_eq!(reported.iter().map(value).collect::<Vec<_>>(), numbers(0..60));
    // Another client resumes from a serialized intermediate token.
    let (other, text) = (cluster.client().await, token.to_string());
    let mut again = watch(&other, WatchFrom::Token(text.parse().unwrap())).await;
    assert_eq!(take(&mut again, 60).await, reported);
    assert_eq!(again.token(), now.token());
    let silence = tokio::time::timeout(Duration::from_millis(100), again.recv()).await;
    assert!(silence.is_err(), "nothing more: {silence:?}");
    other.close().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_watch_of_all_shards_identifies_related_changes() {
    const SHARDS: u16 = 4;
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let mut watch = watch(&client, WatchFrom::Start).await;
    let keys: Vec<String> = (0..8).map(|number| format!("k{number}")).collect();
    let all = |value: &'static str| {
        keys.iter().fold(client.transaction(), |chain, key| chain.put(key, value))
    };
    all("1").commit().await.unwrap();
    let mut shards = BTreeSet::new();
    let mut reported = BTreeSet::new();
    let mut txns = BTreeSet::new();
    while reported.len() < keys.len() {
        let set = take(&mut watch, 1).await.remove(0);
        assert!(shards.insert(set.shard), "one change set for each shard");
        let Cause::CrossShard { txn, .. } = set.cause else { panic!("{set:?}") };
        txns.insert(txn.to_string());
        reported.extend(set.changes.into_iter().map(|change| change.key.to_string()));
    }
    assert!(shards.len() > 1 && txns.len() == 1, "{shards:?} {txns:?}");
    client.close().await;
    cluster.stop().await;
}

/// Compares historical reads with the results that were originally read at those times.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_history_is_readable_until_compacted() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut then = BTreeMap::new();
    for number in 0..30 {
        let revision = match number % 5 {
            4 => client.delete("k").await.unwrap().revision,
            _ => client.put("k", number.to_string()).await.unwrap().revision,
        };
        then.insert(revision, client.get("k").await.unwrap());
        client.put("other", "x").await.unwrap();
    }
    for (revision, record) in &then {
        let found = client.get_at("k", ReadAt::Revision(*revision)).await.unwrap();
        assert_eq!(found, *record, "{revision}");
        let after = Revision::new(revision.get() + 1);
        assert_eq!(client.get_at("k", ReadAt::Revision(after)).await.unwrap(), *record, "{after}");
    }
    let kept = versions(&client).await;
    assert!(kept.iter().map(|set| set.revision).eq(then.keys().copied()));
    for set in &kept {
        let last = kept.iter().rfind(|other| other.time == set.time).unwrap();
        let found = client.get_at("k", ReadAt::Time(set.time)).await.unwrap();
        assert_eq!(found, then[&last.revision], "{:?}", set.time);
    }
    let early = ReadAt::Time(aspen_client::Timestamp::new(kept[0].time.get() - 1));
    assert_eq!(client.get_at("k", early).await.unwrap(), None);

    // Requests for discarded history are rejected rather than given wrong results.
    let token = watch(&client, WatchFrom::Start).await.token();
    let shard = ShardId::new(0);
    client.admin().set_retention(Retention { ms: 0, ..Retention::default() }).await.unwrap();
    client.put("k", "unseen").await.unwrap();
    client.admin().set_retention(Retention::default()).await.unwrap();
    let horizon = client.admin().change_logs().await.unwrap()[0].1.horizon;
    let compacted = |error: Error| (error.shard(), error.horizon()) == (Some(shard), Some(horizon));
    let options = WatchOptions::default().from(WatchFrom::Token(token));
    assert!(compacted(client.watch(KeyRange::all(), options).await.err().unwrap()));
    let first = ReadAt::Revision(*then.keys().next().unwrap());
    assert!(compacted(client.get_at("k", first).await.unwrap_err()));
    assert!(compacted(client.get_at("k", early).await.unwrap_err()));
    assert_eq!(versions(&client).await, []);
    client.close().await;
    cluster.stop().await;
}

const ACCOUNTS: u64 = 6;

/// The number of payments made by each of the three payers.
const PAYMENTS: u64 = 15;

fn account(number: u64) -> String {
    format!("k{}", number % ACCOUNTS)
}

fn cents(value: Option<&Value>) -> i64 {
    let text = String::from_utf8(value.unwrap().as_bytes().to_vec());
    text.unwrap().parse().unwrap()
}

/// Moves money between accounts, most of them on different shards.
async fn pay(client: &Client, payer: u64) {
    for round in 0..PAYMENTS {
        let (from, to) = (account(payer), account(payer + 1 + round % 3));
        let paid = client.transact(|t| {
            let (from, to) = (from.clone(), to.clone());
            async move {
                let (has, had) = (t.get(&from).await?, t.get(&to).await?);
                t.put(&from, (cents(has.as_ref()) - 1).to_string());
                t.put(&to, (cents(had.as_ref()) + 1).to_string());
                Ok(())
            }
        });
        paid.await.unwrap();
    }
}

/// Money moves between shards during a watch. At every reported timestamp, a scan must match the
/// changes and show the correct total.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_historical_scans_are_consistent_across_shards() {
    let cluster = Cluster::with_shards(3, 4, Timing::default()).await;
    let client = cluster.client().await;
    let open = |chain: ClientTransaction, number| chain.put(account(number), "100");
    (0..ACCOUNTS).fold(client.transaction(), open).commit().await.unwrap();
    let pay = futures::future::join_all([0, 2, 4].map(|payer| pay(&client, payer)));
    let options = WatchOptions::default().from(WatchFrom::Start);
    let mut cuts = client.watch_ordered(KeyRange::prefix("k"), options).await.unwrap();
    let mut followed = vec![cuts.recv().await.unwrap()];
    let follow = async {
        let changes =
            |cut: &ChangeBatch| cut.sets.iter().map(|set| set.changes.len() as u64).sum::<u64>();
        while followed.iter().map(changes).sum::<u64>() < ACCOUNTS + 3 * PAYMENTS * 2 {
            followed.push(cuts.recv().await.unwrap());
        }
    };
    futures::join!(pay, follow);
    drop(cuts);
    assert!(followed.len() > 1);
    let ends = |cut: &ChangeBatch| (cut.sets[0].time, cut.sets.last().unwrap().time, cut.time);
    let ends: Vec<_> = followed.iter().map(ends).collect();
    assert!(ends.windows(2).all(|cuts| cuts[0].1 <= cuts[0].2 && cuts[0].2 < cuts[1].0));
    let sets: Vec<ChangeSet> = followed.into_iter().flat_map(|cut| cut.sets).collect();
    assert!(sets.is_sorted_by_key(|set| set.time));

    let times: BTreeSet<Timestamp> = sets.iter().map(|set| set.time).collect();
    assert!(times.len() > 20, "{times:?}");
    for time in times {
        let mut then = BTreeMap::new();
        for set in sets.iter().filter(|set| set.time <= time) {
            let after = |change: &Change| (change.key.clone(), change.after.clone().unwrap());
            then.extend(set.changes.iter().map(after));
        }
        let options = ScanOptions::default().at(ReadAt::Time(time));
        let found = client.scan_all(KeyRange::prefix("k"), options).await.unwrap();
        let found: BTreeMap<_, _> =
            found.into_iter().map(|item| (item.key, Image::from(&item.record))).collect();
        assert_eq!(found, then, "{time:?}");
        let sum: i64 = found.values().map(|image| cents(image.value.as_ref())).sum();
        assert_eq!(sum, 100 * ACCOUNTS as i64, "{time:?}");
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_historical_read_at_an_invalid_point_is_refused() {
    let cluster = Cluster::with_shards(1, 4, Timing::default()).await;
    let client = cluster.client().await;
    client.put("k0", "1").await.unwrap();
    let scan = async |at| {
        let options = ScanOptions::default().at(at);
        client.scan_all(KeyRange::prefix("k"), options).await.unwrap_err().to_string()
    };
    assert!(scan(ReadAt::Revision(Revision::new(1))).await.contains("specify a timestamp"));
    let tomorrow = Timestamp::new(u64::MAX / 2);
    assert_eq!(scan(ReadAt::Time(tomorrow)).await, "the timestamp is in the future");
    let shard = aspen_core::placement::ShardRouter::new(4).unwrap().shard(b"k0");
    let never = client.get_at("k0", ReadAt::Revision(Revision::new(u64::MAX))).await.unwrap_err();
    let expected = format!("revision r{} is in the future; {shard} is at r", u64::MAX);
    assert!(never.to_string().starts_with(&expected), "{never}");
    client.close().await;
    cluster.stop().await;
}

/// Many watchers wait on one shard: applying an entry wakes the first watcher, and each watcher
/// wakes the next.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_watchers_of_one_shard_are_all_notified() {
    const WATCHERS: usize = 300;
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let mut watches = vec![];
    for _ in 0..WATCHERS {
        watches.push(watch(&client, WatchFrom::Now).await);
    }
    for number in numbers(0..5) {
        client.put("k", number).await.unwrap();
    }
    let all = watches.iter_mut().map(async |watch| {
        let reported = take(watch, 5).await;
        assert_eq!(reported.iter().map(value).collect::<Vec<_>>(), numbers(0..5));
    });
    futures::future::join_all(all).await;
    drop(watches);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_historical_read_fails_if_values_are_not_retained_or_exceed_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open(directory.path()).await.unwrap();
    let client = store.client();
    client
        .admin()
        .set_retention(Retention { bytes: 1 << 30, ..Retention::default() })
        .await
        .unwrap();
    let many = (0..65).map(|number| format!("many/{number}"));
    let few = (0..5).map(|number| format!("few/{number}"));
    let mut at = None;
    for key in many.clone().chain(few.clone()) {
        at = Some(ReadAt::Revision(client.put(key, vec![7; 1 << 20]).await.unwrap().revision));
    }
    // One transaction deletes these five keys.
    few.fold(client.transaction(), |all, key| all.delete(key)).commit().await.unwrap();
    for key in many {
        client.delete(key).await.unwrap();
    }
    let scan = |prefix: &'static str| {
        client.scan_all(KeyRange::prefix(prefix), ScanOptions::default().at(at.unwrap_or_default()))
    };
    for (prefix, words) in
        [("few/", "the value of few/0 was not retained"), ("many/", "more than 64 MiB of changes")]
    {
        let error = scan(prefix).await.map(|items| items.len()).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(scan("many/7").await.unwrap().len(), 1, "fewer keys can be read");
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_ordered_watch_starts_after_a_partly_discarded_transaction() {
    let cluster = Cluster::with_shards(1, 2, Timing::default()).await;
    let client = cluster.client().await;
    client.admin().set_retention(Retention { ms: u64::MAX, bytes: 4096 }).await.unwrap();
    let keys = Vec::from_iter((0..8).map(|number| format!("k{number}")));
    let all = |value| keys.iter().fold(client.transaction(), |it, key| it.put(key, value)).commit();
    all("1").await.unwrap();
    // A read waits for every shard to finish the commit.
    client.get_many(&keys, ReadAt::Latest).await.unwrap();
    for _ in 0..5 {
        client.put("other", [0; 1000]).await.unwrap();
    }
    let options = WatchOptions::default().from(WatchFrom::Start);
    let mut watch = client.watch_ordered(KeyRange::prefix("k"), options).await.unwrap();
    client.admin().set_retention(Retention::default()).await.unwrap();
    all("2").await.unwrap();
    let batch = watch.recv().await.unwrap();
    assert_eq!(batch.sets.iter().flat_map(|set| &set.changes).count(), keys.len());
    cluster.stop().await;
}
