//! Idempotency keys on real clusters: repeats, failover, upgrades, quotas and tenants.

use std::fmt::Debug;

use aspen_client::ErrorKind::{
    Conflict, FailedPrecondition, FunctionError, IdempotencyMismatch, InvalidArgument,
    PermissionDenied, ResourceExhausted,
};
use aspen_client::tables::Allow;
use aspen_client::{
    AccessChange, Client, Error, ErrorKind, Key, KeyRange, Name, Operation, Owner, QuotaLimit,
    ScanOptions, ShardId, Timestamp, Val, WatchFrom, WatchOptions, WriteCommand,
};
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::RequestId;
use aspen_core::key::Kind;
use aspen_core::limits::VALUE_BYTES_MAX;
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Claim, Fingerprint};
use aspen_core::val::encode_vals;
use aspen_node::Timing;
use aspen_protocol::{Request, Response};
use aspen_tests::cluster::Cluster;
use aspen_tests::guests;
use futures::future::try_join_all;

use crate::cluster::tenants::{Tenant, tenant};

const UNRELATED: &str = r#"(component
    (core module $m (func (export "run")))
    (core instance $i (instantiate $m))
    (func (export "run") (canon lift (core func $i "run"))))"#;

fn once(client: &Client, key: &str) -> Client {
    client.with_idempotency_key(key).unwrap()
}

fn kind<T: Debug>(result: Result<T, Error>) -> ErrorKind {
    result.unwrap_err().kind()
}

async fn version(client: &Client, key: &str) -> u64 {
    client.get(key).await.unwrap().map_or(0, |record| record.version.get())
}

async fn open(client: &Client, account: &str) -> Result<u64, Error> {
    let (key, args) = (format!("account/{account}"), [account.into(), Val::U64(9)]);
    Ok(client.call("bank", "open", key, &args).await?.revision.get())
}

#[tokio::test]
async fn repeated_call_returns_the_first_outcome_after_failover_and_upgrade() {
    let mut cluster = Cluster::with_replicas(4, 4, 3, Timing::default()).await;
    let (client, other) = (cluster.client().await, cluster.client().await);
    client.functions().upload("bank", guests::component("bank")).await.unwrap();
    let args = ["ada".into(), "ben".into(), Val::U64(1)];
    let transfer = async |client: &Client, key: &str, route: u8| {
        once(client, key).call_cross_shard("bank", "transfer", [route], &args).await
    };
    assert_eq!(kind(transfer(&client, "early", 0).await), FunctionError);
    let opened = open(&once(&client, "open"), "ada").await.unwrap();
    open(&client, "ben").await.unwrap();
    assert_eq!(kind(transfer(&other, "early", 0).await), FunctionError, "an error is an outcome");
    once(&client, "pay").dry_run_cross_shard("bank", "transfer", "k", &args).await.unwrap();
    let replies = try_join_all((0..8).map(|route| transfer(&client, "pay", route))).await.unwrap();
    assert!(replies.iter().all(|reply| *reply == replies[0]));
    for account in ["a", "b", "c", "d", "e", "f"] {
        assert_eq!(kind(open(&once(&other, "open"), account).await), IdempotencyMismatch);
    }

    // The new version has neither function.
    let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    functions.upload("bank", wat::parse_str(UNRELATED).unwrap()).await.unwrap();
    cluster.stop_node(cluster.leader().await).await;
    assert_eq!(transfer(&other, "pay", 9).await.unwrap(), replies[0]);
    assert_eq!(open(&once(&other, "open"), "ada").await.unwrap(), opened);
    functions.upload("bank", guests::component("bank")).await.unwrap();
    assert_eq!(transfer(&other, "pay", 9).await.unwrap(), replies[0]);
    let all = client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap();
    assert_eq!(all.iter().map(|item| item.record.version.get()).collect::<Vec<_>>(), [2, 2]);
    cluster.stop().await;
}

#[tokio::test]
async fn only_a_committed_transaction_uses_its_key() {
    let cluster = Cluster::with_shards(1, 4, Timing::default()).await;
    let client = cluster.client().await;
    let keyed = once(&client, "k");
    client.put("stock", "1").await.unwrap();
    let create = |key| keyed.transaction().expect_absent(key).put(key, "1").commit();
    assert_eq!(kind(create("stock").await), Conflict);
    let shard = |key: &str| client.router().shard(key.as_bytes());
    let elsewhere =
        ["a", "b", "c", "d"].into_iter().find(|key| shard(key) != shard("stock")).unwrap();
    assert_eq!(create(elsewhere).await.unwrap(), create(elsewhere).await.unwrap());
    assert_eq!(kind(keyed.transact(|_| async { Ok(()) }).await), InvalidArgument);
    assert_eq!(kind(keyed.delete_range(KeyRange::all(), drop).await), InvalidArgument);

    let buy = async |key: &str, arguments: &str| {
        let keyed = once(&client, key);
        let bought = keyed.transact_once(arguments, |t| async move {
            t.get("stock").await?.ok_or_else(|| t.abort("sold out"))?;
            t.delete("stock");
            Ok("bought")
        });
        bought.await.map(|reply| (reply.value, reply.revision))
    };
    assert_eq!(buy("first", "1").await.unwrap(), buy("first", "1").await.unwrap());
    assert_eq!(kind(buy("first", "2").await), IdempotencyMismatch);
    assert_eq!(kind(buy("second", "1").await), FailedPrecondition);
    client.put("stock", "1").await.unwrap();
    buy("first", "1").await.unwrap();
    assert_eq!(version(&client, "stock").await, 1);
    assert_eq!(buy("second", "1").await.unwrap().0, "bought");
    for result in ["first", "second"] {
        let reply = once(&client, "empty").transact_once("", |_| async { Ok(result) }).await;
        assert_eq!(reply.unwrap().value, "first");
    }

    client.put("large", vec![7; VALUE_BYTES_MAX]).await.unwrap();
    let get = WriteCommand::Batch { operations: vec![Operation::Get(Key::new("large").unwrap())] };
    let first = once(&client, "large").commit(get.clone()).await.unwrap();
    client.delete("large").await.unwrap();
    assert!(once(&client, "large").commit(get).await.unwrap() == first);
    cluster.stop().await;
}

#[tokio::test]
async fn internal_records_are_hidden_from_applications() {
    let cluster = Cluster::start(1).await;
    let admin = cluster.client().await;
    let client = tenant(&cluster, &admin, "app", &["read:*", "write:*"]).await.client;
    let limit = QuotaLimit { keys: Some(1), bytes: None };
    admin.admin().set_quota(&"*".parse().unwrap(), Some(limit)).await.unwrap();
    let first = once(&client, "a").put("a", "").await.unwrap();
    assert_eq!(kind(once(&client, "b").put("b", "").await), ResourceExhausted);
    assert_eq!(client.delete_range(vec![]..vec![0xff; 64], drop).await.unwrap(), 1);
    once(&client, "b").put("b", "").await.unwrap();
    assert_eq!(once(&client, "a").put("a", "").await.unwrap(), first);
    let options = WatchOptions::default().from(WatchFrom::Start);
    let mut watch = client.watch(KeyRange::all(), options).await.unwrap();
    for key in ["a", "a", "b"] {
        assert_eq!(watch.recv().await.unwrap().changes[0].key.to_string(), key);
    }

    let range = KeyRange::internal(Kind::Idempotency, b"");
    let records = admin.scan_all(range.clone(), ScanOptions::default()).await.unwrap();
    assert_eq!(records.len(), 4);
    assert_eq!(kind(client.scan_all(range, ScanOptions::default()).await), PermissionDenied);
    assert_eq!(kind(client.get(&records[0].key).await), PermissionDenied);
    assert_eq!(kind(admin.put(&records[0].key, "").await), InvalidArgument);
    assert_eq!(kind(admin.delete(&records[0].key).await), InvalidArgument);
    cluster.stop().await;
}

/// Asks for the outcome of the principal `shop` with a forged claim.
async fn forged_recall(tenant: &Tenant) -> Outcome {
    let send = async |request| match tenant.ask(&request).await {
        Response::Outcome(outcome) => decode(&outcome).unwrap(),
        other => panic!("{other:?}"),
    };
    let shard = ShardId::new(0);
    let opened = send(Request::Write { shard, request: None, command: Command::OpenSession }).await;
    let Outcome::SessionOpened { session } = opened else { panic!("{opened:?}") };
    let claim = Box::new(Claim {
        key: Fingerprint::of(&"k"),
        arguments: Fingerprint::of(&encode_vals(&["ada".into(), Val::U64(9)]).unwrap()),
        anchor: aspen_core::placement::tag_hash(b"account/ada"),
        expires: Timestamp::new(u64::MAX),
        principal: Owner::of(&Name::new("shop").unwrap()),
        ..Claim::default()
    });
    let request = RequestId { session, sequence: 1, acknowledged: 0 };
    let command = Box::new(Command::Recall);
    send(Request::Idempotent { shard, request, claim, command, cross_shard: false }).await
}

#[tokio::test]
async fn outcome_is_returned_only_to_its_principal_while_it_has_permission() {
    let cluster = Cluster::start(1).await;
    let admin = cluster.client().await;
    admin.functions().upload("bank", guests::component("bank")).await.unwrap();
    let shop = tenant(&cluster, &admin, "shop", &["call:bank:open"]).await;
    let rival = tenant(&cluster, &admin, "rival", &["call:bank:open"]).await;
    let reader = tenant(&cluster, &admin, "reader", &["read:*"]).await;
    let first = open(&once(&shop.client, "k"), "ada").await.unwrap();
    assert_eq!(forged_recall(&rival).await, Outcome::Ticked);
    assert_eq!(kind(open(&once(&rival.client, "k"), "ada").await), FunctionError);
    let stored = once(&reader.client, "k").transact_once("", |_| async { Ok("data") }).await;
    assert_eq!(kind(stored), PermissionDenied);

    let allow = async |permission: &str| {
        let (role, permissions) = (Name::new("shop").unwrap(), vec![permission.parse().unwrap()]);
        admin.admin().change_access(AccessChange::SetRole { role, permissions }).await.unwrap();
        // The change closes the connection, which would make the next write's outcome unknown.
        shop.client.admin().cluster().await.unwrap();
    };
    allow("call:bank:touch").await;
    assert_eq!(kind(open(&once(&shop.client, "k"), "ada").await), PermissionDenied);
    assert_eq!(forged_recall(&shop).await, Outcome::Refused(Refusal::IdempotencyMismatch));
    allow("call:bank:open").await;
    assert_eq!(open(&once(&shop.client, "k"), "ada").await.unwrap(), first);
    cluster.stop().await;
}
