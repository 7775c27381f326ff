//! Tests which part of a range a transaction depends on, and reads of keys on several shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aspen_client::{Client, ErrorKind, KeyRange, ReadAt, Record};
use aspen_core::ids::ShardId;
use aspen_core::placement::ShardRouter;
use tokio::task::JoinSet;

const SHARDS: u16 = 8;

/// Deletes the jobs in `dropped` and takes the first remaining one, while other clients write jobs.
/// Returns the job taken and the number of attempts.
async fn take_first(client: &Client, dropped: &[&str], meanwhile: &[&str]) -> (String, u32) {
    let is_first = AtomicBool::new(true);
    let is_first = &is_first;
    let taken = client.transact(|t| async move {
        // A transaction with pending writes reads more keys than it returns.
        t.put("done/1", "");
        for key in dropped {
            t.delete(key);
        }
        let jobs = t.scan(KeyRange::prefix("job/"), Some(1)).await?;
        if is_first.swap(false, Ordering::Relaxed) {
            for key in meanwhile {
                client.put(key, "new").await.unwrap();
            }
        }
        let (first, _) = &jobs[0];
        t.delete(first.as_bytes());
        Ok(first.to_string())
    });
    let taken = taken.await.unwrap();
    (taken.value, taken.attempts)
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_dequeue_conflicts_only_with_earlier_keys() {
    for shards in [1, SHARDS] {
        let dir = tempfile::tempdir().unwrap();
        let store = aspen_node::open_sharded(dir.path(), shards).await.unwrap();
        let client = store.client();
        for n in 1..=20 {
            client.put(format!("job/{n:02}"), "").await.unwrap();
        }
        let behind = ["job/02", "job/20", "job/21", "job/99"];
        let check = async |dropped: &[&str], meanwhile: &[&str], job: &str, attempts: u32| {
            let taken = take_first(&client, dropped, meanwhile).await;
            assert_eq!(taken, (job.to_string(), attempts), "{shards} shards");
        };
        check(&[], &behind, "job/01", 1).await;
        check(&[], &["job/00"], "job/00", 2).await;
        // Because the transaction deletes the first job, its read range extends to the next job.
        check(&["job/02"], &["job/04", "job/98"], "job/03", 1).await;
        check(&["job/04"], &["job/04a"], "job/04a", 2).await;
        store.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_range_that_is_read_again_counts_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(dir.path(), SHARDS).await.unwrap();
    let client = store.client();
    client.put("job/1", "").await.unwrap();
    let write = async |writes: usize| {
        let done = client.transact(|t| async move {
            for _ in 0..8 {
                t.scan(KeyRange::prefix("job/"), None).await?;
            }
            t.scan("job/1".."job/2", None).await?;
            (0..writes).for_each(|n| t.put(format!("k{n}"), ""));
            Ok(())
        });
        done.await
    };
    write(1001).await.unwrap();
    // The range counts as one read per shard toward the transaction's operation limit.
    let Some(refusal) = write(1017).await.unwrap_err().refusal().cloned() else {
        panic!("the limit is 1024")
    };
    let want = "transaction has 8 reads and 1017 writes; the limit is 1024 in total: split the \
         transaction";
    assert_eq!(refusal.to_string(), want);
    store.close().await;
}

fn number(record: &Option<Record>) -> u64 {
    let value = record.as_ref().expect("it was written").value.as_bytes().to_vec();
    u64::from_le_bytes(value.try_into().unwrap())
}

/// Clients move cents between accounts on several shards, and write another key as often as they
/// can.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_keys_on_several_shards_are_read_at_one_point_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(dir.path(), SHARDS).await.unwrap();
    let client = store.client();
    let router = ShardRouter::new(SHARDS).unwrap();
    let on = |shard| {
        let mut keys = (0..).map(|n| format!("account{n}"));
        keys.find(|key| router.shard(key.as_bytes()) == ShardId::new(shard)).unwrap()
    };
    let accounts = [on(0), on(3), on(5)];
    for account in &accounts {
        client.put(account, 100u64.to_le_bytes()).await.unwrap();
    }
    client.put("busy", 0u64.to_le_bytes()).await.unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for n in 0..3 {
        let (client, accounts, is_over) = (client.clone(), accounts.clone(), is_over.clone());
        writers.spawn(async move {
            let (from, to) = (&accounts[n], &accounts[(n + 1) % 3]);
            while !is_over.load(Ordering::Relaxed) {
                let moved = client.transact(|t| async move {
                    let (has, had) = (t.get(from).await?, t.get(to).await?);
                    let read = |value: &Option<aspen_client::Value>| {
                        let value = value.as_ref().expect("accounts are open");
                        u64::from_le_bytes(value.as_bytes().try_into().unwrap())
                    };
                    let cents = read(&has).min(1);
                    t.put(from, (read(&has) - cents).to_le_bytes());
                    t.put(to, (read(&had) + cents).to_le_bytes());
                    Ok(())
                });
                moved.await.unwrap();
            }
        });
    }
    for _ in 0..8 {
        let (client, is_over) = (client.clone(), is_over.clone());
        writers.spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
                client.put("busy", 0u64.to_le_bytes()).await.unwrap();
            }
        });
    }
    let none = "none".to_string();
    for read in 0..200 {
        // Every second read includes the constantly changing key.
        let busy = if read % 2 == 0 { "busy" } else { "none" };
        let keys = accounts.iter().map(String::as_str).chain([busy, none.as_str()]);
        let found = client.get_many(keys, ReadAt::Latest).await.unwrap().records;
        assert_eq!(found[..3].iter().map(number).sum::<u64>(), 300, "read {read}");
        assert_eq!((found[3].is_some(), &found[4]), (read % 2 == 0, &None));
    }
    is_over.store(true, Ordering::Relaxed);
    while let Some(done) = writers.join_next().await {
        done.unwrap();
    }
    let stale = aspen_client::ReadAt::Stale(std::time::Duration::from_secs(1));
    let refused = client.get_many(&accounts, stale).await.unwrap_err();
    assert!(refused.kind() == ErrorKind::InvalidArgument, "{refused}");
    store.close().await;
}
