//! Requests that share a batch stay independent of each other.
//!
//! Most tests use a single-threaded runtime, in which requests that are polled together always
//! share a batch.

use std::num::NonZeroU32;

use aspen_client::{Client, ErrorKind};
use aspen_core::codec::{append, decode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::{Call, CallScope};
use aspen_core::ids::{ComponentRef, Name, RequestId, SessionId, ShardId, Timestamp};
use aspen_core::key::{Key, Value};
use aspen_core::limits::{
    BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, BATCH_READERS_MAX, VALUE_BYTES_MAX,
};
use aspen_core::transaction::{Expiry, Operation, Transact, WriteOp};
use aspen_node::Timing;
use aspen_protocol::batch::{begin, decode_responses};
use aspen_protocol::{Consistency, ErrorReply, Request, Response};
use aspen_tests::cluster::Cluster;
use futures::FutureExt;
use futures::future::join_all;

use crate::cluster::tenants::{Tenant, tenant};

const SHARD: ShardId = ShardId::new(0);

struct Setup {
    cluster: Cluster,
    admin: Client,
    /// A tenant that may read and write the keys under `t/`, and call the component `t`.
    tenant: Tenant,
    session: SessionId,
}

impl Setup {
    async fn start() -> Setup {
        let cluster = Cluster::start(1).await;
        let admin = cluster.client().await;
        admin.put("secret", "").await.unwrap();
        let tenant = tenant(&cluster, &admin, "t", &["read:t/*", "write:t/*", "call:t"]).await;
        tenant.client.put("t/", "").await.unwrap();
        let open = Request::Write { shard: SHARD, request: None, command: Command::OpenSession };
        let Response::Outcome(opened) = tenant.ask(&open).await else { panic!() };
        let Ok(Outcome::SessionOpened { session }) = decode(&opened) else { panic!() };
        Setup { cluster, admin, tenant, session }
    }

    fn write(&self, sequence: u64, write: WriteOp) -> Request {
        let request = Some(RequestId { session: self.session, sequence, acknowledged: 0 });
        let command = Command::Transact(Transact::writes([write]));
        Request::Write { shard: SHARD, request, command }
    }

    fn put(&self, sequence: u64, key: &str) -> Request {
        self.write(sequence, WriteOp::set(Key::new(key).unwrap(), Value::new("v").unwrap()))
    }

    async fn send(&self, body: Vec<u8>) -> Vec<Response> {
        decode_responses(&self.tenant.send(body.into()).await.unwrap()).unwrap().message
    }

    async fn version(&self, key: &str) -> u64 {
        self.admin.get(key).await.unwrap().map_or(0, |record| record.version.get())
    }

    fn last_index(&self) -> u64 {
        self.cluster.servers[0].as_ref().unwrap().node().shard_status(SHARD).unwrap().applied.get()
    }
}

fn batch(requests: &[Request]) -> Vec<u8> {
    let mut body = begin(Timestamp::default(), Default::default());
    requests.iter().for_each(|request| append(&mut body, request));
    body
}

#[tokio::test]
async fn cluster_failed_requests_do_not_affect_their_batch() {
    let it = Setup::start().await;
    let client = &it.tenant.client;
    let (denied, first, conflict, last) = tokio::join!(
        client.put("secret", "x"),
        client.put("t/a", "x"),
        client.transaction().expect_absent("t/").put("t/a", "y").commit(),
        client.put("t/a", "z"),
    );
    assert_eq!(denied.unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!(conflict.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!([first, last].map(|put| put.unwrap().version.get()), [1, 2]);
    let (own, denied, absent) =
        tokio::join!(client.get("t/a"), client.get("secret"), client.get("t/b"));
    assert_eq!(own.unwrap().unwrap().value.as_bytes(), b"z");
    assert_eq!(denied.unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!(absent.unwrap(), None);

    let invalid = WriteOp::Expire { key: Key::new("t/a").unwrap(), expiry: Expiry::After(0) };
    let responses = it.send(batch(&[it.write(1, invalid), it.put(2, "t/b")])).await;
    let [Response::Outcome(first), Response::Outcome(second)] = &responses[..] else { panic!() };
    assert!(Outcome::is_refusal(first) && Outcome::is_result(second));
    it.cluster.stop().await;
}

#[tokio::test]
async fn cluster_batch_repeated_in_whole_or_in_part_is_applied_once() {
    let it = Setup::start().await;
    let puts = [1, 2, 3, 4].map(|sequence| it.put(sequence, "t/a"));
    let first = it.send(batch(&puts[..3])).await;
    assert_eq!(it.send(batch(&puts[..3])).await, first);
    let mixed = it.send(batch(&[3, 1, 3].map(|at| puts[at].clone()))).await;
    assert_eq!((&mixed[1], &mixed[2]), (&first[1], &mixed[0]));
    assert_eq!(it.version("t/a").await, 4);
    it.cluster.stop().await;
}

#[tokio::test]
async fn cluster_malformed_batch_is_refused_whole() {
    let it = Setup::start().await;
    let put = || it.put(1, "t/a");
    let (keys, consistency) = (vec![Key::first()], Consistency::Linearizable);
    let get = Request::Get { shard: SHARD, keys, reads: vec![], consistency };
    let Request::Write { request, command, .. } = put() else { panic!() };
    let large = WriteOp::set(Key::first(), Value::new(vec![0; BATCH_BYTES_MAX]).unwrap());
    for body in [
        [batch(&[put()]), vec![0xff]].concat(),
        batch(&[]),
        batch(&[put(), get]),
        batch(&[put(), Request::Cluster]),
        batch(&[put(), Request::Write { shard: ShardId::new(1), request, command }]),
        batch(&[put(), Request::Write { shard: SHARD, request, command: Command::Unpause }]),
        batch(&[put(), it.write(2, large)]),
        batch(&vec![put(); BATCH_OPERATIONS_MAX + 1]),
    ] {
        let responses = it.send(body).await;
        assert!(matches!(responses[..], [Response::Error(ErrorReply::Malformed { .. })]));
    }
    assert_eq!(it.version("t/a").await, 0);
    it.cluster.stop().await;
}

#[tokio::test]
async fn cluster_request_over_a_prefix_budget_does_not_delay_its_batch() {
    let it = Setup::start().await;
    it.admin.admin().set_budget(&"t/slow*".parse().unwrap(), NonZeroU32::new(1)).await.unwrap();
    // This write uses up the budget for several minutes.
    it.tenant.client.put("t/slow", vec![0; VALUE_BYTES_MAX]).await.unwrap();
    let responses = it.send(batch(&[it.put(1, "t/slow"), it.put(2, "t/a")])).await;
    assert!(matches!(responses[..], [Response::Error(ErrorReply::Deferred), Response::Outcome(_)]));
    assert_eq!(it.version("t/a").await, 1);
    it.cluster.stop().await;
}

#[tokio::test]
async fn cluster_call_of_unknown_cost_does_not_delay_its_batch() {
    let it = Setup::start().await;
    let Request::Write { shard, request, .. } = it.put(1, "t/a") else { panic!() };
    let command = Command::Call(Call {
        key: Key::new("t/a").unwrap(),
        component: ComponentRef::Name(Name::new("t").unwrap()),
        function: "never-called".into(),
        args: vec![0].into(),
        reads: vec![],
        scope: CallScope::default(),
    });
    let call = Request::Write { shard, request, command };
    let responses = it.send(batch(&[call, it.put(2, "t/a")])).await;
    assert!(matches!(responses[..], [Response::Error(ErrorReply::Deferred), Response::Outcome(_)]));
    it.cluster.stop().await;
}

/// Each burst has a cross-shard transaction, which locks the keys that the batched puts write.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_batches_are_applied_once_despite_locks_and_a_leader_change() {
    const BURSTS: u64 = 10;
    let mut cluster = Cluster::with_replicas(5, 3, 3, Timing::default()).await;
    let client = cluster.client().await;
    let keys = Vec::from_iter((0..24).map(|number| format!("k{number}")));
    let bursts = async || {
        for _ in 0..BURSTS {
            let all = keys.iter().fold(client.transaction(), |all, key| all.put(key, ""));
            let puts = keys.iter().map(async |key| {
                client.put(key, "").await.unwrap();
                client.put(key, "").await.unwrap();
            });
            tokio::join!(all.commit(), join_all(puts)).0.unwrap();
        }
    };
    bursts().await;
    let leader = cluster.leader().await;
    tokio::join!(bursts(), cluster.stop_node(leader));
    for record in join_all(keys.iter().map(|key| client.get(key))).await {
        assert_eq!(record.unwrap().unwrap().version.get(), 2 * 3 * BURSTS);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn cluster_canceled_request_is_left_out_of_its_batch() {
    let it = Setup::start().await;
    assert!(it.admin.put("canceled", "").now_or_never().is_none());
    it.admin.put("kept", "").await.unwrap();
    assert_eq!((it.version("canceled").await, it.version("kept").await), (0, 1));
    it.cluster.stop().await;
}

#[tokio::test]
async fn cluster_concurrent_puts_share_log_entries() {
    let it = Setup::start().await;
    let before = it.last_index();
    let puts = join_all((0..3_000).map(|_| it.admin.put("k", ""))).await;
    let mut versions: Vec<_> = puts.into_iter().map(|put| put.unwrap().version.get()).collect();
    versions.sort_unstable();
    assert!(versions.into_iter().eq(1..=3_000));
    assert!(it.last_index() - before < 300);
    it.cluster.stop().await;
}

/// The combined results exceed both the request frame limit and the session's limit on retained
/// outcomes.
#[tokio::test]
async fn cluster_batch_returns_the_largest_results() {
    let it = Setup::start().await;
    it.admin.put("large", vec![7; VALUE_BYTES_MAX]).await.unwrap();
    let patience = std::time::Duration::from_secs(120);
    let options = aspen_client::Options::default().timeout(patience).attempt_timeout(patience);
    let client = it.cluster.client_with(options).await;
    client.put("session", "").await.unwrap();
    let get =
        Transact { then: vec![Operation::Get(Key::new("large").unwrap())], ..Transact::default() };
    for commit in join_all((0..BATCH_READERS_MAX).map(|_| client.commit(get.clone()))).await {
        assert_eq!(commit.unwrap().results.len(), 1);
    }
    for record in join_all((0..48).map(|_| client.get("large"))).await {
        assert_eq!(record.unwrap().unwrap().value.as_bytes().len(), VALUE_BYTES_MAX);
    }
    it.cluster.stop().await;
}
