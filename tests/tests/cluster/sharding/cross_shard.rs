//! Tests that cross-shard transactions are atomic, apply exactly once and leave no locks.

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_client::{
    Client, Error, ErrorKind, KeyRange, OperationResult, Options, Read, Refusal, ScanOptions, Val,
    Value, WriteCommand, WriteOp, ttl,
};
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::Key;
use aspen_core::placement::ShardRouter;
use aspen_core::transaction::{Expectation, Operation, Transact};
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};
use aspen_tests::guests::component;
use tokio::task::JoinSet;

const SHARDS: u16 = 3;

/// Returns a key that maps to the given shard.
fn key(shard: u16, name: &str) -> String {
    let mut keys = (0..).map(|n| format!("{name}{n}"));
    keys.find(|key| router().shard(key.as_bytes()) == ShardId::new(shard)).unwrap()
}

fn router() -> ShardRouter {
    ShardRouter::new(SHARDS).unwrap()
}

async fn cluster() -> (Cluster, Client) {
    let cluster = Cluster::with_shards(3, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    (cluster, client)
}

async fn text(client: &Client, key: &str) -> Option<String> {
    let record = client.get(key).await.unwrap()?;
    Some(String::from_utf8_lossy(record.value.as_bytes()).into_owned())
}

/// Waits until no replica has locks or undelivered decisions.
async fn nothing_locked(cluster: &Cluster) {
    for server in cluster.servers.iter().flatten() {
        for shard in 0..SHARDS {
            let node = server.node();
            let end = tokio::time::Instant::now() + Duration::from_secs(60);
            while let Some(held) = node.held(ShardId::new(shard)).await
                && (held.prepared, held.commits) != (0, 0)
            {
                assert!(tokio::time::Instant::now() < end, "{held:?}");
                pause().await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_commits_everywhere_or_reports_every_conflict() {
    let (cluster, client) = cluster().await;
    let [a, b, c] = [0, 1, 2].map(|shard| key(shard, "k"));
    let put = client.transaction().put(&a, "1").put(&b, "1").expect_absent(&c);
    let done = put.commit().await.unwrap();
    assert_eq!(done.results.len(), 2);
    let seen = client.get(&a).await.unwrap();
    client.put(&a, "2").await.unwrap();
    let late = client.transaction().expect(&a, &seen).expect_absent(&b).put(&c, "1");
    let keys = late.commit().await.unwrap_err().conflicts().to_vec();
    let names: Vec<String> = keys.iter().map(|conflict| conflict.key.to_string()).collect();
    assert_eq!(names, [a.clone(), b.clone()]);
    assert_eq!(keys[0].record.as_ref().unwrap().value.as_bytes(), b"2");
    assert_eq!(text(&client, &c).await, None);

    // Take the other branch. Its results are returned in operation order.
    let to_key = |text: &str| Key::try_from(text).unwrap();
    let set = |key: &str| WriteOp::set(to_key(key), Value::try_from("3").unwrap()).into();
    let either = Transact {
        reads: vec![Read::key(to_key(&c), Expectation::Version(aspen_core::ids::Version::new(9)))],
        then: vec![],
        otherwise: Some(vec![set(&c), Operation::Get(to_key(&a)), set(&b)]),
        ..Transact::default()
    };
    let done = client.commit(either).await.unwrap();
    assert!(!done.succeeded);
    let [OperationResult::Written { version: of_c }, OperationResult::Got(Some(got)), of_b] =
        &done.results[..]
    else {
        panic!("{:?}", done.results)
    };
    assert_eq!((of_c.get(), got.value.as_bytes()), (1, &b"2"[..]));
    assert_eq!(*of_b, OperationResult::Written { version: aspen_core::ids::Version::new(2) });

    let lease = client.leases().grant(&a, Duration::from_secs(60)).await.unwrap();
    let on_lease = client.transaction().put_expiring(&a, "x", lease.into()).put(&b, "x");
    let refused = on_lease.commit().await.unwrap_err();
    let Some(Refusal::LeaseAcrossShards) = refused.refusal().cloned() else { panic!("{refused}") };
    let ttl = ttl(Duration::from_secs(60));
    let timed = client.transaction().put_expiring(&a, "t", ttl).put(&b, "t");
    timed.commit().await.unwrap();
    nothing_locked(&cluster).await;
    client.close().await;
    cluster.stop().await;
}

async fn balance(t: &aspen_client::Transaction, key: &str) -> Result<u64, Error> {
    let value = t.get(key).await?.expect("accounts are open");
    Ok(String::from_utf8_lossy(value.as_bytes()).parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_transfers_keep_the_sum_while_a_leader_restarts() {
    let (mut cluster, client) = cluster().await;
    let accounts: Vec<String> = (0..6).map(|n| key(n % SHARDS, &format!("account{n}/"))).collect();
    for account in &accounts {
        client.put(account, "100").await.unwrap();
    }
    let mut workers = JoinSet::new();
    for worker in 0..4usize {
        let (client, accounts) = (client.clone(), accounts.clone());
        workers.spawn(async move {
            for n in 0..40 {
                let (from, to) = (&accounts[(worker + n) % 6], &accounts[(worker + 2 * n + 1) % 6]);
                if from == to {
                    continue;
                }
                let moved = client.transact(|t| async move {
                    let (has, had) = (balance(&t, from).await?, balance(&t, to).await?);
                    t.put(from, (has.saturating_sub(1)).to_string());
                    t.put(to, (had + has.min(1)).to_string());
                    Ok(())
                });
                moved.await.unwrap();
            }
        });
    }
    let audit = async || {
        let sum = client.transact(|t| {
            let accounts = accounts.clone();
            async move {
                let mut sum = 0;
                for account in &accounts {
                    sum += balance(&t, account).await?;
                }
                Ok(sum)
            }
        });
        sum.await.unwrap().value
    };
    for _ in 0..2 {
        assert_eq!(audit().await, 600);
        let leader = cluster.leader().await;
        cluster.stop_node(leader).await;
        cluster.start_node(leader).await;
    }
    while let Some(done) = workers.join_next().await {
        done.unwrap();
    }
    assert_eq!(audit().await, 600);
    nothing_locked(&cluster).await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_retries_are_idempotent() {
    let (cluster, client) = cluster().await;
    let keys: Vec<Key> =
        (0..SHARDS).map(|shard| Key::try_from(key(shard, "n").as_str()).unwrap()).collect();
    let command = || {
        let value = || Value::try_from("x").unwrap();
        let write_set = keys.iter().map(|key| WriteOp::set(key.clone(), value())).collect();
        WriteCommand::OptimisticTransaction { read_set: vec![], write_set }
    };
    // Measure the latency, so that the test works on any machine.
    let mut took = vec![];
    for _ in 0..15 {
        let started = tokio::time::Instant::now();
        client.commit(command()).await.unwrap();
        took.push(started.elapsed());
    }
    took.sort();
    // A client with a shorter timeout retries with the same request id.
    let options = Options::default().attempt_timeout(took[took.len() / 2]);
    let hasty = cluster.client_with(options.timeout(Duration::from_secs(60))).await;
    for n in took.len() as u64 + 1..took.len() as u64 + 30 {
        hasty.commit(command()).await.unwrap();
        for key in &keys {
            let record = client.get(key.as_bytes()).await.unwrap().unwrap();
            assert_eq!(record.version.get(), n, "{key}");
        }
    }
    nothing_locked(&cluster).await;
    hasty.close().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_call_behaves_like_a_single_shard_call() {
    let (cluster, client) = cluster().await;
    client.functions().upload("bank", component("bank")).await.unwrap();
    let account = |shard: u16| key(shard, "account/").trim_start_matches("account/").to_string();
    let [a, b, c] = [0, 1, 2].map(account);
    let home = |name: &str| format!("account/{name}");
    let call = async |function: &str, near: &str, args: &[Val]| {
        client.call_cross_shard("bank", function, home(near), args).await
    };
    for name in [&a, &b, &c] {
        call("open", name, &[name.as_str().into(), 100u64.into()]).await.unwrap();
    }
    let args =
        |from: &str, to: &str, cents: u64| -> [Val; 3] { [from.into(), to.into(), cents.into()] };
    let started = std::time::Instant::now();
    let done = call("transfer", &c, &args(&a, &b, 30)).await.unwrap();
    let lone_call = started.elapsed();
    assert_eq!(done.writes, 2, "whoever coordinates: its shard need not be touched");
    let poor = call("transfer", &a, &args(&a, &b, 71)).await.unwrap_err();
    assert!(poor.kind() == ErrorKind::FunctionError, "{poor}");
    let none = call("nothing", &a, &[]).await.unwrap_err();
    let Some(Refusal::FunctionUnknown) = none.refusal().cloned() else { panic!("{none}") };

    // Concurrent calls from a retrying client are each applied once. On any machine, the duration
    // of one call works as a timeout: three conflicting calls exceed it, but the response to a
    // duplicate does not.
    let options = Options::default().attempt_timeout(lone_call.max(Duration::from_millis(20)));
    let hasty = cluster.client_with(options.timeout(Duration::from_secs(60))).await;
    let mut workers = JoinSet::new();
    for (from, to) in [(&a, &b), (&b, &c), (&c, &a)] {
        let (hasty, near, args) = (hasty.clone(), home(from), args(from, to, 1));
        workers.spawn(async move {
            for _ in 0..15 {
                hasty.call_cross_shard("bank", "transfer", &near, &args).await.unwrap();
            }
        });
    }
    while let Some(done) = workers.join_next().await {
        done.unwrap();
    }
    let mut balances = vec![];
    for name in [&a, &b, &c] {
        let record = client.get(home(name)).await.unwrap().unwrap();
        balances.push(u64::from_le_bytes(record.value.as_bytes().try_into().unwrap()));
    }
    assert_eq!(balances, [70, 130, 100]);
    nothing_locked(&cluster).await;
    hasty.close().await;
    client.close().await;
    cluster.stop().await;
}

/// Two keys are created together between a closure's reads. No state has only one of them, so the
/// resulting error must not reach the caller.
#[tokio::test]
async fn cluster_closure_that_fails_on_inconsistent_reads_is_retried() {
    let (cluster, client) = cluster().await;
    for name in ["plain", "once"] {
        let (client, first, second) = (&client, &key(0, name), &key(1, name));
        let work = move |t: aspen_client::Transaction| async move {
            let before = t.get(first).await?;
            if before.is_none() {
                client.transaction().put(first, "1").put(second, "1").commit().await?;
            }
            let is_equal = before == t.get(second).await?;
            Err::<&'static str, Error>(t.abort(if is_equal { "equal" } else { "different" }))
        };
        let keyed = client.with_idempotency_key(name).unwrap();
        let error = match name {
            "plain" => client.transact(work).await.unwrap_err(),
            _ => keyed.transact_once("", work).await.unwrap_err(),
        };
        assert!(error.to_string().contains("equal"), "{error}");
        keyed.put(first, "the key is still unused").await.unwrap();
    }
    nothing_locked(&cluster).await;
    cluster.stop().await;
}

/// Workers insert keys as long as a cross-shard range holds fewer than a target number. Each writes
/// a different key, but none may miss another's write.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_range_read_covers_absent_keys() {
    const WANTED: usize = 6;
    let (cluster, client) = cluster().await;
    let mut workers = JoinSet::new();
    for worker in 0..5 {
        let client = client.clone();
        workers.spawn(async move {
            for n in 0.. {
                let done = client.transact(|t| async move {
                    let found = t.scan(KeyRange::prefix("seat/"), None).await?;
                    if found.len() < WANTED {
                        t.put(format!("seat/{worker}-{n}"), "taken");
                    }
                    Ok(found.len())
                });
                if done.await.unwrap().value >= WANTED {
                    return;
                }
            }
        });
    }
    while let Some(done) = workers.join_next().await {
        done.unwrap();
    }
    let taken = client.scan_all(KeyRange::prefix("seat/"), ScanOptions::default()).await.unwrap();
    assert_eq!(taken.len(), WANTED);
    let shards: BTreeSet<ShardId> =
        taken.iter().map(|item| router().shard(item.key.as_bytes())).collect();
    assert!(shards.len() > 1, "they live on several shards");

    // Results are ordered, include the transaction's own writes, and respect the limit.
    let names: Vec<String> = taken.iter().map(|item| item.key.to_string()).collect();
    let names = &names;
    let seen = client.transact(|t| async move {
        t.delete(&names[0]);
        t.put("seat/!", "own");
        let some = t.scan(KeyRange::prefix("seat/"), Some(4)).await?;
        let all = t.scan(KeyRange::prefix("seat/"), None).await?;
        assert_eq!(some[..], all[..4]);
        Ok(all.into_iter().map(|(key, _)| key.to_string()).collect::<Vec<_>>())
    });
    let own = ["seat/!".to_string()];
    assert_eq!(seen.await.unwrap().value, [&own[..], &names[1..]].concat());
    nothing_locked(&cluster).await;
    client.close().await;
    cluster.stop().await;
}

/// Two customers on different shards take turns buying, each waiting for the other's
/// acknowledgment. A function that sums all customers' purchases must observe that order.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_function_scans_all_shards_at_one_point_in_time() {
    let (cluster, client) = cluster().await;
    client.functions().upload("purchases", component("purchases")).await.unwrap();
    let customer = |shard: u16| {
        let mut numbers = (0..).map(|n: u32| n.to_string());
        let is_there = |number: &String| {
            router().shard(format!("{{{number}}}").as_bytes()) == ShardId::new(shard)
        };
        numbers.find(is_there).unwrap()
    };
    let buyers = [(customer(2), 1_000u64), (customer(0), 1)];
    let buying = {
        let (client, buyers) = (client.clone(), buyers.clone());
        tokio::spawn(async move {
            for _ in 0..40 {
                for (number, cents) in &buyers {
                    let args =
                        [number.as_str().into(), "1997-01-01".into(), Val::U32(1), (*cents).into()];
                    let key = format!("{{{number}}}");
                    client.call("purchases", "record-purchase", key, &args).await.unwrap();
                }
            }
        })
    };
    let cents_of = |reply: &aspen_client::CallReply| {
        let Some(Val::Record(fields)) = &reply.value else { panic!("{reply:?}") };
        let (_, Val::U64(cents)) = &fields[2] else { panic!("{fields:?}") };
        *cents
    };
    let args = [Val::from("")];
    let mut last = 0;
    loop {
        let is_over = buying.is_finished();
        let all =
            client.call_cross_shard("purchases", "totals-of-all", "{x}", &args).await.unwrap();
        let cents = cents_of(&all);
        assert!(cents >= last, "it saw less than before");
        let (first, second) = (cents / 1_000, cents % 1_000);
        assert!(first == second || first == second + 1, "{cents}");
        last = cents;
        if is_over {
            break;
        }
    }
    buying.await.unwrap();
    assert_eq!(last, 40_040);
    nothing_locked(&cluster).await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_has_no_limit_on_participants() {
    let cluster = Cluster::with_shards(1, 20, Timing::default()).await;
    let client = cluster.client().await;
    let router = ShardRouter::new(20).unwrap();
    let of = |shard: u16| {
        let mut keys = (0..).map(|n| format!("k{n}"));
        keys.find(|key| router.shard(key.as_bytes()) == ShardId::new(shard)).unwrap()
    };
    let write = |shards: u16| {
        (0..shards).fold(client.transaction(), |all, shard| all.put(of(shard), "v")).commit()
    };
    write(20).await.unwrap();

    // A range without a tag spans all shards.
    let scan = client.transact(|t| async move { t.scan(KeyRange::prefix("k"), None).await });
    assert_eq!(scan.await.unwrap().value.len(), 20);
    // A wrong or nonexistent shard is rejected.
    for shard in [1, 20] {
        let shard = ShardId::new(shard);
        let (range, unchanged_since) = (KeyRange::prefix("k"), Revision::new(1));
        let reads = vec![Read::Range { range, unchanged_since, shard: Some(shard) }];
        let then =
            vec![WriteOp::set(Key::try_from("k").unwrap(), Value::try_from("v").unwrap()).into()];
        let strange = client.commit(Transact { reads, then, ..Transact::default() }).await;
        match (shard.get(), strange) {
            (1, Ok(_)) => {}
            (20, Err(error)) => assert_eq!(error.refusal(), Some(&Refusal::WrongShard { shard })),
            (_, other) => panic!("{shard}: {other:?}"),
        }
    }
    client.close().await;
    cluster.stop().await;
}
