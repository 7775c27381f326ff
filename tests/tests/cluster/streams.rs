//! Scans and watches as streams, and multi-key historical reads.

use aspen_client::{ErrorKind, ReadAt, ScanOptions, WatchOptions};
use futures::{FutureExt, Stream, StreamExt};

/// Returns the next item, canceling and restarting the wait after every poll.
async fn next_with_cancellation<S: Stream + Unpin>(stream: &mut S) -> Option<S::Item> {
    loop {
        if let Some(next) = stream.next().now_or_never() {
            return next;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_streams_are_cancel_safe_and_end_after_a_permanent_error() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(dir.path(), 3).await.unwrap();
    let client = store.client();
    let keys: Vec<String> = (10..30).map(|n| format!("k{n}")).collect();
    let mut watch = client.watch(.., WatchOptions::default()).await.unwrap();
    for key in &keys {
        client.put(key, "v").await.unwrap();
        let set = next_with_cancellation(&mut watch).await.unwrap().unwrap();
        assert_eq!(set.changes[0].key.to_string(), *key);
    }
    let options = ScanOptions::default();
    let mut scan = client.scan(.., options.at(ReadAt::Snapshot)).await.unwrap();
    for key in &keys[..15] {
        let item = next_with_cancellation(&mut scan).await.unwrap().unwrap();
        assert_eq!(item.key.to_string(), *key);
    }
    let rest = client.resume_scan(&scan.token().unwrap(), options).await.unwrap();
    assert_eq!((scan.count().await, rest.count().await), (5, 5));
    assert_eq!(client.scan_all(.., options.limit(0)).await.unwrap(), []);
    store.close().await;
    client.close().await;
    let mut scan = client.scan(.., options).await.unwrap();
    assert_eq!(scan.next().await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert!(scan.next().await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_get_many_reads_all_keys_as_of_one_revision() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let client = store.client();
    client.put("a", "1").await.unwrap();
    let before = client.get_many(["a", "b"], ReadAt::Latest).await.unwrap();
    client.transaction().delete("a").put("b", "2").commit().await.unwrap();
    let found = client.get_many(["a", "b"], ReadAt::Revision(before.revision)).await.unwrap();
    assert_eq!(found.records, before.records);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_historical_scan_resumes_at_its_revision() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(dir.path(), 1).await.unwrap();
    let client = store.client();
    let write = |value: &'static str| {
        client.transaction().put("a", value).put("b", value).put("c", value).commit()
    };
    let at = ReadAt::Revision(write("old").await.unwrap().revision);
    write("new").await.unwrap();
    let one = ScanOptions::default().limit(1);
    let first = client.scan_page(.., one.at(at)).await.unwrap();
    let token = first.next.unwrap().to_string().parse().unwrap();
    let second = client.resume_scan_page(&token, one).await.unwrap();
    let mut rest = client.resume_scan(&second.next.unwrap(), one).await.unwrap();
    for item in [&second.items[0], &rest.next().await.unwrap().unwrap()] {
        assert_eq!(item.record.value.as_bytes(), b"old");
    }
}
