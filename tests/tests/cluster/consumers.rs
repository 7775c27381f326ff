//! Tests that consumers process each change exactly once, even if workers are killed or stall.

use std::time::Duration;

use aspen_client::{Client, Consumer, ConsumerOptions, Error, ErrorKind, KeyRange, WatchFrom};
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;

const ORDERS: u32 = 60;

fn options(takeover: Duration) -> ConsumerOptions {
    ConsumerOptions::default().from(WatchFrom::Start).takeover_timeout(takeover)
}

fn orders(client: &Client, takeover: Duration) -> Consumer {
    client.consumer("orders", KeyRange::all(), options(takeover)).unwrap()
}

/// Counts and sums orders indefinitely.
async fn work(client: Client) -> Result<(), Error> {
    let mut consumer = orders(&client, Duration::from_millis(300));
    loop {
        let set = consumer.recv().await?;
        let numbers = set.changes.iter().filter_map(|change| {
            let number = std::str::from_utf8(change.key.as_bytes()).ok()?.strip_prefix("order/")?;
            number.parse::<u32>().ok()
        });
        let mut effects = client.transaction();
        for number in numbers {
            let seen = client.get("sum").await?;
            let sum = seen.as_ref().map_or(0, |seen| parse(seen.value.as_bytes()));
            effects = effects.expect("sum", &seen).put("sum", (sum + number).to_string());
        }
        // Only another worker could cause a conflict, and that case is reported as an error.
        let done = consumer.commit(effects).await;
        done.inspect_err(|error| assert_ne!(error.kind(), ErrorKind::Conflict))?;
    }
}

fn parse(text: &[u8]) -> u32 {
    std::str::from_utf8(text).unwrap().parse().unwrap()
}

/// Workers are killed mid-task and nodes are stopped. The cursor and the sum are on different
/// shards.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_consumer_acts_on_each_change_once_while_workers_are_killed() {
    let mut cluster = Cluster::with_shards(3, 4, Timing::default()).await;
    let client = cluster.client().await;
    let put = async |number: u32| client.put(format!("order/{number}"), "new").await.unwrap();
    for number in 0..ORDERS / 2 {
        put(number).await;
    }
    for round in 0..8 {
        let worker = tokio::spawn(work(client.clone()));
        tokio::time::sleep(Duration::from_millis(200 + 100 * round)).await;
        worker.abort();
    }
    let leader = cluster.leader().await;
    let workers = [(); 2].map(|()| tokio::spawn(work(client.clone())));
    cluster.stop_node(leader).await;
    for number in ORDERS / 2..ORDERS {
        put(number).await;
    }
    cluster.start_node(leader).await;
    let all: u32 = (0..ORDERS).sum();
    let mut sum = 0;
    while sum != all {
        assert!(sum < all, "{sum} of {all}: an order was counted twice");
        tokio::time::sleep(Duration::from_millis(50)).await;
        // A failed worker is replaced by a new one.
        if workers.iter().all(|worker| worker.is_finished()) {
            tokio::spawn(work(client.clone()));
        }
        sum = client.get("sum").await.unwrap().map_or(0, |seen| parse(seen.value.as_bytes()));
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_stalled_consumer_commits_nothing() {
    let cluster = Cluster::start(1).await;
    let (client, other) = (cluster.client().await, cluster.client().await);
    client.put("order/1", "new").await.unwrap();
    let mut slow = orders(&client, Duration::from_secs(1));
    let early = slow.commit(client.transaction()).await.unwrap_err();
    assert!(early.to_string().contains("no change set is pending"), "{early}");
    let reported = slow.recv().await.unwrap();
    // A closed client stops renewing its lease, like a stalled process.
    client.close().await;
    let mut next = orders(&other, Duration::from_secs(1));
    assert_eq!(next.recv().await.unwrap(), reported);
    let again = cluster.client().await;
    let error = slow.commit(again.transaction().put("effect", "slow")).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::FailedPrecondition && error.to_string().contains("taken over"),
        "{error}"
    );
    next.commit(other.transaction().put("effect", "next")).await.unwrap();

    // After a conflict, a worker either receives the same changes again or immediately commits
    // different effects.
    let effect = next.recv().await.unwrap();
    assert_eq!(effect.changes[0].key.to_string(), "effect");
    for _ in 0..2 {
        let taken = other.transaction().expect_absent("effect").put("seen", "x");
        let conflict = next.commit(taken).await.unwrap_err();
        assert_eq!(conflict.kind(), ErrorKind::Conflict);
        assert_eq!(next.recv().await.unwrap(), effect);
    }
    let conflict = next.commit(other.transaction().expect_absent("effect")).await.unwrap_err();
    assert_eq!(conflict.kind(), ErrorKind::Conflict);
    next.commit(other.transaction().put("seen", "x")).await.unwrap();
    next.close().await;

    // The key range is stored with the cursor.
    let mut narrow =
        again.consumer("orders", KeyRange::prefix("order/"), options(Duration::from_secs(1)));
    let error = narrow.as_mut().unwrap().recv().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::FailedPrecondition
            && error.to_string().contains("different range"),
        "{error}"
    );
    assert!(again.consumer("no name", KeyRange::all(), ConsumerOptions::default()).is_err());
    let mut last = orders(&again, Duration::from_secs(1));
    assert_eq!(last.recv().await.unwrap().changes[0].key.to_string(), "seen");
    again.close().await;
    other.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_idle_consumer_advances_its_cursor_despite_cancelled_waits() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    client.put("order/1", "new").await.unwrap();
    // The cursor is due to advance after 3 s, but every wait is canceled before then.
    let mut worker = orders(&client, Duration::from_millis(500));
    worker.recv().await.unwrap();
    worker.commit(client.transaction()).await.unwrap();
    let cursor = async || client.get("{consumer/orders}cursor").await.unwrap().unwrap().version;
    let (before, started) = (cursor().await, std::time::Instant::now());
    while cursor().await == before {
        assert!(started.elapsed() < Duration::from_secs(60), "the cursor is unchanged");
        assert!(tokio::time::timeout(Duration::from_secs(1), worker.recv()).await.is_err());
    }
    cluster.stop().await;
}
