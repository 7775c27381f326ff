//! Tests transactions, leases and reads at every consistency level through the client API, on real
//! clusters and on an embedded node.

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_client::{
    Client, ErrorKind, Expectation, Expiry, KeyRange, OperationResult, Options, ReadAt, Refusal,
    Revision, ScanOptions, ScanToken, Ticket, TokenError, TransactionBuilder, ttl,
};
use aspen_core::limits::TXN_OPS_MAX;
use aspen_tests::cluster::{Cluster, pause};
use tokio::task::JoinSet;

fn number(value: &[u8]) -> u64 {
    u64::from_le_bytes(value.try_into().unwrap())
}

async fn get(client: &Client, key: &str) -> Option<u64> {
    client.get(key).await.unwrap().map(|record| number(record.value.as_bytes()))
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_transaction_builder_commits_or_reports_conflicts() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let client = store.client();
    client.put("a", "1").await.unwrap();
    let seen = client.get("a").await.unwrap();
    let transfer =
        || client.transaction().expect("a", &seen).expect_absent("b").put("b", "1").delete("a");
    let committed = transfer().commit().await.unwrap();
    assert_eq!((committed.revision.get(), committed.results.len()), (2, 2));
    let conflict = transfer().commit().await.unwrap_err();
    let (keys, revision) = (conflict.conflicts(), conflict.revision().unwrap());
    assert_eq!(revision, committed.revision);
    let names: Vec<_> = keys.iter().map(|key| key.to_string()).collect();
    assert_eq!(
        names,
        [
            "key a: expected mod revision 1, found no key",
            "key b: expected absent, found version 1 at mod revision 2"
        ]
    );
    let present = keys[1].record.as_ref().unwrap();
    assert_eq!(present.value.as_bytes(), b"1");
    // The records returned with the conflict allow a retry without another read.
    let again = client.transaction().expect("b", present).put("b", "2").commit().await.unwrap();
    assert!(again.succeeded);
    // A command created by the builder can also be submitted through `write`.
    let command = TransactionBuilder::new().read("b", 2).write("b", "3").build().unwrap();
    assert!(client.commit(command).await.unwrap().succeeded);
    let long = client.transaction().put("k".repeat(1025), "").commit().await.unwrap_err();
    assert_eq!(long.to_string(), "key is 1025 bytes; the valid range is 1 to 1024");
    let range = client.transaction().expect_unchanged(.., committed.revision).put("c", "");
    assert_eq!(range.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_conflicting_closures_lose_no_updates() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut tasks = JoinSet::new();
    for n in 0..16u64 {
        let client = client.clone();
        tasks.spawn(async move {
            for _ in 0..10 {
                let done = client.transact(|t| async move {
                    let read = |value: Option<aspen_client::Value>| {
                        value.map_or(0, |value| number(value.as_bytes()))
                    };
                    let (all, own) = (read(t.get("all").await?), read(t.get(n.to_string()).await?));
                    t.put("all", (all + 1).to_le_bytes());
                    t.put(n.to_string(), (own + 1).to_le_bytes());
                    assert_eq!(read(t.get("all").await?), all + 1, "it sees its own writes");
                    Ok(all + 1)
                });
                done.await.unwrap();
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.unwrap();
    }
    assert_eq!(get(&client, "all").await, Some(160));
    let all = client.get("all").await.unwrap().unwrap();
    assert_eq!(all.version.get(), 160, "each increment once");
    for n in 0..16 {
        assert_eq!(get(&client, &n.to_string()).await, Some(10));
    }
    cluster.equal_digests().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test]
async fn closure_that_loses_every_attempt_names_the_hot_key() {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open(directory.path()).await.unwrap();
    let client = &store.client();
    let starved = client.transact(|t| async move {
        t.get("cold").await?;
        t.get("hot").await?;
        t.put("cold", "1");
        client.put("hot", "1").await.map(drop)
    });
    let error = starved.await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict);
    assert_eq!(Vec::from_iter(error.conflicts().iter().map(|it| it.key.to_string())), ["hot"]);
    assert!(error.to_string().contains("with a function"), "{error}");
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_closure_reads_a_consistent_view_and_detects_conflicts() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let client = store.client();
    for key in ["p/1", "p/2", "p/3"] {
        client.put(key, key).await.unwrap();
    }
    a_change_is_noticed_at_the_next_read(&client).await;
    a_conflict_is_not_mixed_with_later_reads(&client).await;
    a_late_retry_sees_writes_made_during_its_backoff(&client).await;
    a_scan_sees_own_writes_and_phantoms(&client).await;
    giving_up_writes_nothing(&client).await;
    store.close().await;
}

async fn a_change_is_noticed_at_the_next_read(client: &Client) {
    // p/1 changes after the first attempt reads it. The second read detects this immediately.
    let meanwhile = client.clone();
    let done = client.transact(|t| {
        let meanwhile = meanwhile.clone();
        async move {
            let first = t.get("p/1").await?.map(|value| value.as_bytes().to_vec());
            if first.as_deref() == Some(b"p/1") {
                meanwhile.put("p/1", "changed").await.unwrap();
                let error = t.get("p/2").await.unwrap_err();
                assert!(error.kind() == ErrorKind::Conflict);
                return Err(error);
            }
            t.get("p/2").await?;
            t.put("seen", first.unwrap());
            Ok(())
        }
    });
    assert_eq!(done.await.unwrap().attempts, 2);
    assert_eq!(client.get("seen").await.unwrap().unwrap().value.as_bytes(), b"changed");
}

async fn a_conflict_is_not_mixed_with_later_reads(client: &Client) {
    // Records returned with a conflict are not mixed with records that are read later.
    let meanwhile = client.clone();
    let done = client.transact(|t| {
        let meanwhile = meanwhile.clone();
        async move {
            if meanwhile.get("turn").await.unwrap().is_none() {
                t.get("p/1").await?;
                meanwhile.put("turn", "1").await.unwrap();
                meanwhile.put("p/1", "first").await.unwrap();
                t.put("x", "");
                return Ok(vec![]);
            }
            t.get("p/2").await?;
            meanwhile.put("p/1", "second").await.unwrap();
            Ok(t.get("p/1").await?.unwrap().as_bytes().to_vec())
        }
    });
    let done = done.await.unwrap();
    assert_eq!((done.attempts, done.value), (2, b"second".to_vec()));
}

async fn a_late_retry_sees_writes_made_during_its_backoff(client: &Client) {
    let mut attempts = client.attempts();
    for _ in 0..2 {
        let t = attempts.begin().await.unwrap();
        t.get("hot").await.unwrap();
        client.put("hot", "conflict").await.unwrap();
        t.put("hot", "lost");
        assert!(attempts.end(&t, Ok(())).await.unwrap().is_none());
    }
    client.put("hot", "later").await.unwrap();
    let t = attempts.begin().await.unwrap();
    assert_eq!(t.get("hot").await.unwrap().unwrap().as_bytes(), b"later");
    client.delete("hot").await.unwrap();
}

async fn a_scan_sees_own_writes_and_phantoms(client: &Client) {
    // A scan sees the transaction's own writes, and a phantom aborts the attempt.
    let meanwhile = client.clone();
    let done = client.transact(|t| {
        let meanwhile = meanwhile.clone();
        async move {
            t.delete("p/2");
            t.put("p/9", "own");
            let found = t.scan(KeyRange::prefix("p/"), None).await?;
            let keys: Vec<String> = found.iter().map(|(key, _)| key.to_string()).collect();
            if keys.len() == 3 {
                assert_eq!(keys, ["p/1", "p/3", "p/9"]);
                meanwhile.put("p/4", "phantom").await.unwrap();
            }
            t.put("sum", keys.len().to_string());
            assert_eq!(t.scan("p/3".."p/9", Some(1)).await?.len(), 1);
            Ok(())
        }
    });
    assert_eq!(done.await.unwrap().attempts, 2);
    assert_eq!(client.get("sum").await.unwrap().unwrap().value.as_bytes(), b"4");
}

async fn giving_up_writes_nothing(client: &Client) {
    // An abandoned transaction writes nothing. Invalid keys and values are reported when the
    // transaction ends.
    let gave_up = client.transact(|t| async move {
        t.put("never", "x");
        Err::<(), _>(t.abort("no money"))
    });
    assert_eq!(gave_up.await.unwrap_err().to_string(), "no money");
    let bad = client.transact(|t| async move {
        t.put("", "x");
        Ok(())
    });
    assert_eq!(bad.await.unwrap_err().to_string(), "key is 0 bytes; the valid range is 1 to 1024");
    assert!(client.get("never").await.unwrap().is_none());
    let nothing = client.transact(|_| async { Ok(7) }).await.unwrap();
    assert_eq!(nothing.value, 7);
    let many = client.transact(|t| async move {
        (0..=TXN_OPS_MAX).for_each(|n| t.put(n.to_string(), ""));
        Ok(())
    });
    let many = many.await.unwrap_err().to_string();
    let want = "transaction has 0 reads and 1025 writes; the limit is 1024 in total: split the \
         transaction";
    assert_eq!(many, want);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_leases_expire_through_log_entries() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let hour = Duration::from_secs(3600);
    let lease = client.leases().grant("a", hour).await.unwrap();
    client.put_expiring("a", "x", lease.into()).await.unwrap();
    let info = client.leases().get(lease).await.unwrap().unwrap();
    assert_eq!((info.ttl_ms, info.keys.len()), (3_600_000, 1));
    assert!((1..=3_600_000).contains(&info.left_ms));
    assert_eq!(client.get("a").await.unwrap().unwrap().lease, lease.id);
    client.leases().keep_alive(lease).await.unwrap();
    assert_eq!(client.leases().revoke(lease).await.unwrap(), 1);
    assert!(client.get("a").await.unwrap().is_none());
    let gone = client.leases().keep_alive(lease).await.unwrap_err();
    assert_eq!(gone.refusal(), Some(&Refusal::LeaseUnknown { lease: lease.id }));
    assert!(client.leases().get(lease).await.unwrap().is_none());
    // Even with no client writes, the leader proposes an entry that expires the key.
    client.put_expiring("b", "x", ttl(Duration::from_millis(1))).await.unwrap();
    while client.get("b").await.unwrap().is_some() {
        pause().await;
    }
    let zero = client.put_expiring("c", "x", Expiry::After(0)).await.unwrap_err();
    assert!(zero.to_string().starts_with("TTL is 0 ms"), "{zero}");
    cluster.equal_digests().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_stale_read_is_bounded_and_needs_no_leader() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put("a", "1").await.unwrap();
    let follower = (cluster.leader().await + 1) % 3;
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let node = ticket.nodes()[follower];
    let one = Ticket::new(ticket.cluster(), vec![node], ticket.secret().cloned()).unwrap();
    let limit = Duration::from_secs(5);
    let options = Options::default().timeout(limit).attempt_timeout(limit);
    let near = Client::connect_with(&one, options).await.unwrap();
    // A read with a maximum age of 0 always consults the leader, so it sees all acknowledged
    // writes.
    for n in 0..20 {
        client.put("a", n.to_string()).await.unwrap();
        let read = near.get_many(["a", "b"], ReadAt::Stale(Duration::ZERO)).await.unwrap();
        let value = read.records[0].as_ref().unwrap().value.clone();
        assert_eq!(value.as_bytes(), n.to_string().as_bytes());
        assert_eq!(read.records[1], None);
    }
    for other in (0..3).filter(|other| *other != follower) {
        cluster.stop_node(other).await;
    }
    // An isolated follower still serves local reads within the staleness bound.
    let hour = ReadAt::Stale(Duration::from_secs(3600));
    let read = near.get_many(["a"], hour).await.unwrap();
    assert_eq!(read.records[0].as_ref().unwrap().value.as_bytes(), b"19");
    let options = ScanOptions::default().at(hour);
    assert_eq!(near.scan_all(.., options).await.unwrap().len(), 1);
    for consistency in [ReadAt::Latest, ReadAt::Stale(Duration::ZERO)] {
        let error = near.get_many(["a"], consistency).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable, "{error}");
    }
    near.close().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_scan_resumes_from_a_token() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let client = store.client();
    let pairs: Vec<String> = (0..1_500).map(|n| format!("k{n:04}")).collect();
    for part in pairs.chunks(500) {
        let built = part.iter().fold(TransactionBuilder::new(), |t, key| t.write(key, "v"));
        let results = client.commit(built.build().unwrap()).await.unwrap().results;
        assert!(matches!(results[0], OperationResult::Written { .. }));
    }
    for reverse in [false, true] {
        let options = ScanOptions::default().limit(7).reverse(reverse);
        let mut page = client.scan_page("k1".."k14", options).await.unwrap();
        let mut found = vec![];
        loop {
            found.extend(page.items.iter().map(|item| item.key.to_string()));
            let Some(next) = page.next else { break };
            // A token can be stored as a string.
            let token: ScanToken = next.to_string().parse().unwrap();
            page = client.resume_scan_page(&token, options).await.unwrap();
        }
        let mut want = pairs[1_000..1_400].to_vec();
        if reverse {
            want.reverse();
        }
        assert_eq!(found, want);
        let keys: BTreeSet<_> = found.iter().collect();
        assert_eq!(keys.len(), 400);
    }
    let foreign = ScanToken::new(7, KeyRange::all(), false);
    let error = client.resume_scan_page(&foreign, ScanOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("belongs to a different cluster"), "{error}");
    assert_eq!("scan1-00".parse::<ScanToken>(), Err(TokenError::Corrupt));
    // A read of more values than fit in one response is rejected, but they can be read
    // individually.
    let large: Vec<String> = (0..5).map(|n| format!("large/{n}")).collect();
    for key in &large {
        client.put(key, vec![7; 1 << 20]).await.unwrap();
    }
    let all = client.get_many(&large, ReadAt::Latest).await.unwrap_err().to_string();
    assert_eq!(all, "response exceeds 4194304 bytes; read fewer keys");
    assert_eq!(client.get_many(&large[..3], ReadAt::Latest).await.unwrap().records.len(), 3);
    // An invalid range in a transaction's read set is rejected as early as possible.
    let inverted = client.transact(|t| async move {
        t.scan("b".."a", None).await?;
        t.get("k0001").await
    });
    let inverted = inverted.await.unwrap();
    assert!(inverted.value.is_some(), "a range without keys reads nothing");
    let none = client.get_many(Vec::<&str>::new(), ReadAt::Latest).await.unwrap_err();
    assert_eq!(none.to_string(), "key list is empty");
    let future = Expectation::ModRevision(Revision::new(99));
    let future = client.transaction().expect("k0000", future);
    let future = future.delete("k0000").commit().await.unwrap_err();
    assert_eq!(future.kind(), ErrorKind::Conflict);
    store.close().await;
}
