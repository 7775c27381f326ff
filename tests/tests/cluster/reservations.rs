//! Transactions that keep conflicting reserve their keys, and then commit beside hot writers.

use std::cell::Cell;

use aspen_client::tables::ImportMode;
use aspen_client::{Client, KeyRange, ShardId, Timestamp};
use aspen_core::ids::TxnId;
use aspen_core::key::Key;
use aspen_node::Timing;
use aspen_protocol::{ErrorReply, Request, Response};
use aspen_tables::guest::Operation::Upsert;
use aspen_tests::cluster::Cluster;
use aspen_tests::tables::{ITEM, component, execute, row, schema};
use futures::future::join_all;

use crate::cluster::tenants::{tenant, until};

const SHARD: ShardId = ShardId::new(0);

async fn start(shards: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(1, shards, Timing::default()).await;
    let client = cluster.client().await;
    (cluster, client)
}

/// Returns the number of reservations and prepares on a shard.
async fn held(cluster: &Cluster, shard: ShardId) -> usize {
    let node = cluster.servers[0].as_ref().unwrap().node();
    node.held(shard).await.unwrap().prepared
}

/// Writes a key from outside a transaction. Returns once that write has committed or, if its shard
/// has a reservation, once the shard has had the opportunity to apply it.
async fn interfere(cluster: &Cluster, client: &Client, key: &str) {
    let node = cluster.servers[0].as_ref().unwrap().node();
    let shard = client.router().shard(key.as_bytes());
    if held(cluster, shard).await == 0 {
        client.put(key, "rival").await.unwrap();
        return;
    }
    let before = node.shard_status(shard).unwrap().applied;
    let client = client.clone();
    let key = key.to_string();
    tokio::spawn(async move { client.put(key, "rival").await });
    until("the write is applied", async || node.shard_status(shard).unwrap().applied > before)
        .await;
}

#[tokio::test]
async fn closure_commits_although_a_rival_writes_its_key_in_every_attempt() {
    let started = start(1).await;
    let (cluster, client) = &started;
    let attempts = &Cell::new(0);
    let done = client.transact(|t| async move {
        // No earlier attempt predicts the second key.
        attempts.set(attempts.get() + 1);
        for key in ["hot".to_string(), format!("next/{}", attempts.get())] {
            t.get(&key).await?;
            interfere(cluster, client, &key).await;
        }
        t.put("hot", "mine");
        Ok(())
    });
    assert!(done.await.unwrap().attempts > 1);
    assert_eq!(held(cluster, SHARD).await, 0);

    // The blocked write was delayed, and not lost.
    let last = format!("next/{}", attempts.get());
    until("the rival commits", async || client.get(&last).await.unwrap().is_some()).await;
    started.0.stop().await;
}

#[tokio::test]
async fn closure_commits_although_a_rival_inserts_into_its_range_in_every_attempt() {
    let started = start(3).await;
    let (cluster, client) = &started;
    let attempts = &Cell::new(0);
    // The first range is on one shard, and the second on all.
    for prefix in ["{queue}/", "queue/"] {
        let done = client.transact(|t| async move {
            attempts.set(attempts.get() + 1);
            let jobs = t.scan(KeyRange::prefix(prefix), None).await?;
            interfere(cluster, client, &format!("{prefix}{}", attempts.get())).await;
            t.put("{queue}length", jobs.len().to_string());
            Ok(())
        });
        assert!(done.await.unwrap().attempts > 1);
    }
    started.0.stop().await;
}

#[tokio::test]
async fn closure_that_fails_releases_its_reservation() {
    let started = start(1).await;
    let (cluster, client) = &started;
    let failed = client.transact(|t| async move {
        t.get("hot").await?;
        if held(cluster, SHARD).await > 0 {
            return Err(t.abort("reserved"));
        }
        t.put("hot", "mine");
        client.put("hot", "rival").await.map(drop)
    });
    assert_eq!(failed.await.unwrap_err().to_string(), "reserved");
    assert_eq!(held(cluster, SHARD).await, 0);
    started.0.stop().await;
}

#[tokio::test]
async fn principal_reserves_only_what_it_may_write_and_releases_only_its_own() {
    let (cluster, admin) = start(1).await;
    let ann = tenant(&cluster, &admin, "ann", &["read", "write:ann/*"]).await;
    let eve = tenant(&cluster, &admin, "eve", &["read", "write:eve/*"]).await;
    let key = Key::new("ann/1").unwrap();
    let reserve = Request::ReserveKeys {
        shard: SHARD,
        reservation: None,
        reads: vec![key.clone()],
        ranges: vec![KeyRange::prefix("ann/"), KeyRange::all()],
        writes: vec![key],
    };
    assert!(matches!(eve.ask(&reserve).await, Response::KeysReserved(Some(_))));
    assert_eq!(held(&cluster, SHARD).await, 0);

    let reply = ann.ask(&reserve).await;
    let Response::KeysReserved(Some(own)) = reply else { panic!("{reply:?}") };
    assert_eq!(held(&cluster, SHARD).await, 1);
    for reservation in [own, TxnId { coordinator: SHARD, ..own }] {
        let reply = eve.ask(&Request::ReleaseKeys { shard: SHARD, reservation }).await;
        assert!(matches!(reply, Response::Error(ErrorReply::Invalid { .. })), "{reply:?}");
    }

    // A client cannot choose a priority that would let it hold the keys for longer.
    for started in [Timestamp::new(1), Timestamp::new(u64::MAX)] {
        let mut forged = reserve.clone();
        if let Request::ReserveKeys { reservation, .. } = &mut forged {
            *reservation = Some(TxnId::of_client(started, 1));
        }
        assert_eq!(ann.ask(&forged).await, Response::KeysReserved(None));
    }

    // This write waits until the abandoned reservation has expired.
    admin.put("ann/1", "1").await.unwrap();
    assert_eq!(held(&cluster, SHARD).await, 0);
    cluster.stop().await;
}

#[tokio::test]
async fn import_updates_a_row_that_calls_keep_writing() {
    let (cluster, client) = start(1).await;
    client.functions().upload(ITEM, component(&schema(1, &[]))).await.unwrap();
    let is_done = Cell::new(false);
    let write = async |price| {
        while !is_done.get() {
            execute(&client, 1, Upsert, row(1, "red", None, price)).await.unwrap();
        }
    };
    let import = async {
        let names = ["shop", "id", "color", "code", "price"].map(String::from);
        let blue = Vec::from_iter(names.into_iter().zip(row(1, "blue", None, 0)));
        for _ in 0..5 {
            let rejected = client.tables().import(ITEM, vec![blue.clone()], ImportMode::Upsert);
            assert_eq!(rejected.await.unwrap(), []);
        }
        is_done.set(true);
    };
    tokio::join!(join_all((0..8).map(write)), import);
    cluster.stop().await;
}
