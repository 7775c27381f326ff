//! Tenant isolation on real clusters: each test reproduces an attack that used to succeed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aspen_backup::{self as backup, Files, Keys, RecordsHash, Restorable};
use aspen_client::tables::ImportMode;
use aspen_client::{
    AccessChange, Client, ErrorKind, FirstRun, KeyRange, Options, Owner, ReadAt, Retention,
    ScanOptions, Secret, Ticket, TimerState, Val,
};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{
    Caller, ComponentHash, Name, NodeId, RequestId, SessionId, ShardId, Timestamp,
};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Operation, Transact};
use aspen_fuzz::share::Share;
use aspen_net::{IrohConfig, IrohTransport, NetError, PeerAddr, Purpose, Transport};
use aspen_node::Timing;
use aspen_protocol::{ErrorReply, JoinProof, Request, Response, Timed};
use aspen_tests::cluster::{Cluster, from_node, pause, to_node};
use aspen_tests::guests;
use aspen_tests::history::Choices;
use aspen_tests::hostile::{Hostile, PERMISSIONS, SECRET, check_response};
use bytes::Bytes;
use futures::future::join_all;

const SHARD: ShardId = ShardId::new(0);
const PATIENCE: Duration = Duration::from_secs(60);

/// A principal, with a client and a socket for raw requests.
pub struct Tenant {
    pub client: Client,
    pub secret: Secret,
    socket: Arc<IrohTransport>,
    node: PeerAddr,
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn key_of(secret: &Secret) -> Caller {
    Caller::new(*secret.public().as_bytes())
}

pub async fn socket(secret: &Secret) -> Arc<IrohTransport> {
    let bind = "127.0.0.1:0".parse().unwrap();
    IrohTransport::bind(IrohConfig { secret: secret.clone(), bind }).await.unwrap()
}

fn set(
    principal: &str,
    key: Option<Caller>,
    lasts_ms: Option<u64>,
    budget: Option<u32>,
) -> AccessChange {
    let (principal, roles) = (name(principal), vec![name(principal)]);
    AccessChange::SetPrincipal {
        principal,
        key,
        roles,
        lasts_ms: Some(lasts_ms),
        budget: Some(budget),
    }
}

async fn connect(cluster: &Cluster, secret: Secret) -> Tenant {
    let whole: Ticket = cluster.ticket().parse().unwrap();
    let ticket =
        Ticket::new(whole.cluster(), whole.nodes().to_vec(), Some(secret.clone())).unwrap();
    let options = Options::default().timeout(PATIENCE);
    let client = Client::connect_with(&ticket, options).await.unwrap();
    Tenant { client, socket: socket(&secret).await, secret, node: whole.nodes()[0] }
}

pub async fn tenant(
    cluster: &Cluster,
    admin: &Client,
    principal: &str,
    permissions: &[&str],
) -> Tenant {
    let permissions = permissions.iter().map(|text| text.parse().unwrap()).collect();
    admin
        .admin()
        .change_access(AccessChange::SetRole { role: name(principal), permissions })
        .await
        .unwrap();
    let secret = Secret::generate();
    admin.admin().change_access(set(principal, Some(key_of(&secret)), None, None)).await.unwrap();
    connect(cluster, secret).await
}

async fn start(nodes: u16, shards: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(nodes, shards, Timing::default()).await;
    let admin = cluster.client().await;
    admin.functions().upload("vault", guests::component("bank")).await.unwrap();
    admin.call("vault", "open", "{v}", &[Val::String("{v}a".into()), Val::U64(9)]).await.unwrap();
    (cluster, admin)
}

pub async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < PATIENCE, "{what}");
        pause().await;
    }
}

impl Tenant {
    pub async fn send(&self, body: Bytes) -> Result<Bytes, NetError> {
        self.socket.request(&self.node, Purpose::Client, body, PATIENCE).await
    }

    pub async fn ask(&self, request: &Request) -> Response {
        from_node(&self.send(to_node(request)).await.unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_tenant_cannot_advance_the_clock_of_a_shard() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["read:eve"]).await;
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let message = Request::Write { shard: SHARD, request: None, command: Command::OpenSession };
    let mut known = Timestamp::new(now());
    for step in [9_000; 20] {
        let body = encode(&Timed {
            layout: Default::default(),
            time: known.after(step),
            message: &message,
        });
        let sent = eve.socket.request(&eve.node, Purpose::Client, body, Duration::from_millis(100));
        known = sent.await.map_or(known, |bytes| decode::<Timed<Response>>(&bytes).unwrap().time);
    }
    let get =
        Transact { then: vec![Operation::Get("k".try_into().unwrap())], ..Default::default() };
    let time = admin.commit(get).await.unwrap().time;
    assert!(time.get() <= now() + 100, "{} ms ahead", time.get() - now());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_lease_stays_with_its_principal_through_a_restart_and_a_rotation() {
    let (mut cluster, admin) = start(1, 2).await;
    let ada = tenant(&cluster, &admin, "ada", &["read", "write"]).await;
    let eve = tenant(&cluster, &admin, "eve", &["write"]).await;
    let lease = ada.client.leases().grant("k", Duration::from_secs(600)).await.unwrap();
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    let refused = eve.client.put_expiring("k", "", lease.into()).await.unwrap_err().to_string();
    assert!(refused.contains("belongs to another principal"), "{refused}");
    assert_eq!(eve.client.leases().get(lease).await.unwrap(), None);
    let secret = Secret::generate();
    let rotate = |overlap_ms| AccessChange::RotateKey {
        principal: name("ada"),
        key: key_of(&secret),
        overlap_ms,
    };
    admin.admin().change_access(rotate(600_000)).await.unwrap();
    let rotated = connect(&cluster, secret.clone()).await;
    ada.client.leases().keep_alive(lease).await.unwrap();
    rotated.client.leases().keep_alive(lease).await.unwrap();
    admin.admin().change_access(rotate(0)).await.unwrap();
    assert!(ada.client.get("k").await.unwrap_err().kind() == ErrorKind::PermissionDenied);
    rotated.client.leases().revoke(lease).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_removed_node_loses_its_open_connections() {
    let (cluster, admin) = start(3, 1).await;
    let secret = Secret::generate();
    let (node, first) = (socket(&secret).await, cluster.servers[0].as_ref().unwrap());
    let id = admin.admin().add_node(&node.local()).await.unwrap();
    until("it is a member", async || first.node().map().placement.nodes.contains_key(&id)).await;
    let ask = |purpose| node.request(&first.address(), purpose, Bytes::new(), PATIENCE);
    ask(Purpose::Raft).await.unwrap();
    ask(Purpose::Client).await.unwrap();
    admin.admin().remove_node(id).await.unwrap();
    until("it is removed", async || first.node().map().placement.has_removed(id)).await;
    for purpose in [Purpose::Raft, Purpose::Client] {
        until("it is refused", async || {
            matches!(ask(purpose).await, Err(NetError::Refused { .. }))
        })
        .await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_expired_ticket_is_not_admitted() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["read"]).await;
    admin.admin().change_access(set("eve", None, Some(1_500), None)).await.unwrap();
    let is_refused = async || matches!(eve.send(Bytes::new()).await, Err(NetError::Refused { .. }));
    until("its connection ends, and it gets no other", is_refused).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_invitation_for_a_node_key_needs_that_key() {
    let (cluster, admin) = start(1, 1).await;
    let address =
        PeerAddr { id: Secret::generate().public(), addr: "127.0.0.1:9".parse().unwrap() };
    let thief = tenant(&cluster, &admin, "thief", &[&format!("join:{}", address.id)]).await;
    assert!(
        thief.client.admin().add_node(&address).await.unwrap_err().kind()
            == ErrorKind::PermissionDenied
    );
    let refused =
        thief.client.admin().join_node(&address, &thief.secret, thief.secret.public()).await;
    assert!(refused.unwrap_err().to_string().contains("not signed with the node's key"));
    let proof = Some(JoinProof { operator: key_of(&thief.secret), signature: Bytes::new() });
    let response = thief
        .ask(&Request::Join { address: address.to_string(), version: 1, proof, unreached: vec![] })
        .await;
    assert!(matches!(response, Response::Error(ErrorReply::Invalid { .. })), "{response:?}");
    assert!(admin.admin().cluster().await.unwrap().placement.nodes.keys().eq([&NodeId::new(1)]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_timer_follows_the_permissions_and_the_budget_of_its_author() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["deploy:vault", "call:vault"]).await;
    let args = [Val::String("{v}a".into())];
    let every = Some(Duration::from_secs(1));
    let timer = async |name: &str| {
        eve.client
            .timers()
            .set("vault", name, "balance", &args, FirstRun::After(0), every)
            .await
            .unwrap()
    };
    timer("job").await;
    let all = async || admin.timers().list(Default::default(), usize::MAX).await.unwrap();
    let last = async || format!("{:?}", all().await[0].last);
    until("it runs", async || last().await.contains("Returned")).await;
    let scope = |keys| AccessChange::SetKeyScope { names: "vault".parse().unwrap(), keys };
    admin.admin().change_access(scope(vec!["other".parse().unwrap()])).await.unwrap();
    until("a later key scope applies", async || last().await.contains("OutOfScope")).await;
    admin.admin().change_access(scope(vec![])).await.unwrap();

    for number in 0..40 {
        timer(&format!("job{number}")).await;
    }
    admin.admin().change_access(set("eve", None, None, Some(2))).await.unwrap();
    let runs = async || all().await.iter().map(|it| it.runs).sum::<u64>();
    let (started, before) = (Instant::now(), runs().await);
    until("they run", async || runs().await >= before + 6).await;
    assert!(started.elapsed() > Duration::from_millis(1_500), "two runs per second at most");

    admin
        .admin()
        .change_access(AccessChange::RemovePrincipal { principal: name("eve") })
        .await
        .unwrap();
    let before = runs().await;
    let have_failed = async || all().await.iter().all(|it| it.state == TimerState::Failed);
    until("they have failed", have_failed).await;
    assert!(runs().await == before && last().await.contains("AuthorRevoked"));
    admin.admin().release(Owner::of(&name("eve")), false).await.unwrap();
    assert_eq!(all().await, []);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_client_is_throttled_to_its_budget() {
    let (cluster, admin) = start(1, 1).await;
    let ada = tenant(&cluster, &admin, "ada", &["write"]).await;
    let zero =
        admin.admin().change_access(set("ada", None, None, Some(0))).await.unwrap_err().to_string();
    assert!(zero.contains("at least 1 unit"), "{zero}");
    admin.admin().change_access(set("ada", None, None, Some(100))).await.unwrap();
    let started = Instant::now();
    let puts = join_all((0..300).map(|number| ada.client.put(format!("{number}"), ""))).await;
    assert!(puts.iter().all(Result::is_ok) && started.elapsed() > Duration::from_millis(2_500));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_oversized_transaction_is_charged_but_not_logged() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["write:eve"]).await;
    let lease = eve.client.leases().grant("eve", PATIENCE).await.unwrap();
    let transact =
        Transact { then: vec![Operation::KeepAlive(lease.id); 20_000], ..Default::default() };
    let request = Some(RequestId { session: SessionId::new(2), sequence: 9, acknowledged: 0 });
    let last = || cluster.servers[0].as_ref().unwrap().node().shard_status(SHARD).unwrap().digest;
    let before = last();
    let response = eve
        .ask(&Request::Write { shard: SHARD, request, command: Command::Transact(transact) })
        .await;
    let refusal = Refusal::TooManyReadsAndWrites { reads: 0, writes: 20_000 };
    assert_eq!((response, last()), (Response::Outcome(encode(&Outcome::Refused(refusal))), before));
    let usage = admin.admin().usage().await.remove(0).1.unwrap();
    assert!(usage.iter().any(|it| it.key == key_of(&eve.secret) && it.units > 1_250), "{usage:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_tenants_leave_views_for_backups_and_administrators() {
    let (cluster, admin) = start(1, 1).await;
    let (range, at) =
        (KeyRange::prefix("k"), aspen_core::view::At::Revision(aspen_client::Revision::new(1)));
    let opens = [
        Request::OpenView { shard: SHARD, range: range.clone() },
        Request::OpenHistorical { shard: SHARD, range: range.clone(), at },
    ];
    let mut tenants = vec![];
    for principal in ["a", "b", "c", "d"] {
        tenants.push(tenant(&cluster, &admin, principal, &["read"]).await);
    }
    let backup = tenant(&cluster, &admin, "backup", &["backup"]).await;
    let race = async |tenant: &Tenant, requests| {
        let responses =
            join_all(opens.iter().cycle().take(requests).map(|it| tenant.ask(it))).await;
        responses.iter().filter(|response| matches!(response, Response::View(_))).count()
    };
    // Idle views expire after 10 s, so all tenants send requests concurrently.
    let opened = join_all(tenants.iter().map(|tenant| race(tenant, 250))).await;
    assert!(
        opened.iter().all(|views| *views <= 4) && opened.iter().sum::<usize>() == 12,
        "{opened:?}"
    );
    assert_eq!(race(&backup, 2).await, 2);
    admin.scan_all(range, ScanOptions::default().at(ReadAt::Snapshot)).await.unwrap();
    for principal in ["a", "b", "c", "d"] {
        admin.admin().release(Owner::of(&name(principal)), false).await.unwrap();
    }
    assert!(
        admin.admin().holdings().await.unwrap()[0].iter().map(|(_, it)| it.views).sum::<u64>() <= 2
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_tenant_function_cannot_escape_its_key_scope_on_any_path() {
    let (cluster, admin) = start(1, 4).await;
    let may = [
        "deploy:vault*",
        "call:vault*",
        "query:vault-2",
        "dry-run:vault-2",
        "read:eve",
        "write:eve",
    ];
    let eve = tenant(&cluster, &admin, "eve", &may).await.client;
    eve.functions().upload("vault-2", guests::component("bank")).await.unwrap();
    let args = [Val::String("{v}a".into())];
    for client in [&eve, &admin] {
        let errors = [
            client.call("vault-2", "balance", "{v}", &args).await.unwrap_err(),
            client.call_cross_shard("vault-2", "balance", "{v}", &args).await.unwrap_err(),
            client.query("vault-2", "balance", "{v}", &args, Default::default()).await.unwrap_err(),
        ];
        assert!(
            errors.iter().all(|it| it.to_string().contains("outside its key scope")),
            "{errors:?}"
        );
    }
    cluster.stop().await;
}

/// The change log drops the old values of a revision that replaces more than 4 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_tenant_that_deletes_large_values_does_not_fail_a_backup() {
    // A backup copies 16 shards at a time, so the last shard starts after the first progress
    // report.
    let cluster = Cluster::with_shards(1, 17, Timing::default()).await;
    let admin = cluster.client().await;
    let eve = tenant(&cluster, &admin, "eve", &["write"]).await.client;
    let keys: Vec<String> = (0..300).map(|number| number.to_string()).collect();
    let is_last = |key: &&String| admin.router().shard(key.as_bytes()).get() == 16;
    let large: Vec<&String> = keys.iter().filter(is_last).take(5).collect();
    assert_eq!(large.len(), 5);
    for key in &keys {
        eve.put(key, vec![7; if large.contains(&key) { 1 << 20 } else { 1 }]).await.unwrap();
    }
    let delete = |_| {
        let commit = large.iter().fold(eve.transaction(), |all, key| all.delete(*key)).commit();
        let runtime = tokio::runtime::Handle::current();
        // Use another thread, so that the wait does not interfere with the backup's wake-ups.
        let _ = std::thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(commit).unwrap()).join().unwrap()
        });
    };
    let directory = tempfile::tempdir().unwrap();
    let files = Files::new(&directory.path().join("backup"), Keys::default());
    backup::create(&admin, &files, None, delete).await.unwrap();
    let saved = Restorable::find(&files, None).unwrap().dry_run().unwrap().hash;
    assert_eq!(saved, RecordsHash::of_cluster(&admin, None, drop).await.unwrap());
    cluster.stop().await;
}

/// Sends arbitrary and mutated requests to a node's handlers with a valid key.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_no_request_panics_a_node() {
    let (cluster, admin) = start(1, 2).await;
    admin.put("{v}plain", SECRET).await.unwrap();
    let lease = admin.leases().grant("{v}", Duration::from_secs(600)).await.unwrap();
    let component = ComponentHash::of(&guests::component("bank"));
    let narrow = tenant(&cluster, &admin, "narrow", &PERMISSIONS).await;
    let wide = tenant(&cluster, &admin, "wide", &["admin"]).await;
    tenant(&cluster, &admin, "hostile", &["read"]).await;
    // Each share has its own seeds, and its part of the requests.
    let requests = Share::of_this_run().range(0..250);
    let seeds = requests.start * 16..(requests.start + 1) * 16;
    for (tenant, is_narrow) in [(&narrow, true), (&wide, false)] {
        let lane = async |seed| {
            let mut source = Hostile::new(seed, admin.router(), component, vec![lease.id]);
            let mut choices = Choices::new(seed);
            for _ in requests.clone() {
                let request = source.request();
                let mut body = encode(&request).to_vec();
                let is_changed = is_narrow && choices.below(4) == 0;
                if is_changed {
                    let at = choices.below(body.len() as u64) as usize;
                    body[at] = choices.below(256) as u8;
                }
                let wait = Duration::from_millis(200);
                let response =
                    tenant.socket.request(&tenant.node, Purpose::Client, body.into(), wait);
                let bytes = match response.await {
                    Err(NetError::Deadline { .. }) => continue,
                    response => response.unwrap_or_else(|error| panic!("{request:?}: {error}")),
                };
                let response: Timed<Response> =
                    decode(&bytes).unwrap_or_else(|error| panic!("{request:?}: {error}"));
                let has_failed =
                    matches!(response.message, Response::Error(ErrorReply::Failed { .. }));
                assert!(!has_failed, "{request:?}: {response:?}");
                if is_narrow && !is_changed {
                    check_response(&request.message, &bytes);
                }
                source.observe(&request.message, &response);
            }
        };
        join_all(seeds.clone().map(lane)).await;
    }
    admin.put("alive", "").await.unwrap();
    cluster.stop().await;
}

/// The scans that wait for their turn must not take the view slots of the one that is opening.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_tenant_completes_more_concurrent_snapshot_scans_than_it_has_views() {
    let cluster = Cluster::with_shards(1, 4, Default::default()).await;
    let admin = cluster.client().await;
    let ada = tenant(&cluster, &admin, "ada", &["read:a/*"]).await.client;
    let options = aspen_client::ScanOptions::default().at(aspen_client::ReadAt::Snapshot);
    let scans = (0..32).map(|_| ada.scan_all(aspen_client::KeyRange::prefix("a/"), options));
    futures::future::try_join_all(scans).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_large_puts_of_a_tenant_with_a_budget_keep_the_history() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["write:eve"]).await.client;
    admin.admin().change_access(set("eve", None, None, Some(2_000))).await.unwrap();
    let revision = admin.put("k", "old").await.unwrap().revision;
    admin.put("k", "new").await.unwrap();
    for _ in 0..70 {
        eve.put("eve", vec![0; 1 << 20]).await.unwrap();
    }
    let found = admin.get_many(["k"], ReadAt::Revision(revision)).await.unwrap();
    assert_eq!(found.records[0].as_ref().unwrap().value.as_bytes(), b"old");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_tenant_cannot_revoke_keys_that_it_may_no_longer_write() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["write"]).await.client;
    let lease = eve.leases().grant("k", Duration::from_secs(600)).await.unwrap();
    for key in ["kept", "lost"] {
        eve.put_expiring(key, "", lease.into()).await.unwrap();
    }
    let permissions = vec!["write:kept".parse().unwrap()];
    let narrow = AccessChange::SetRole { role: name("eve"), permissions };
    admin.admin().change_access(narrow).await.unwrap();
    let denied = eve.leases().revoke(lease).await.unwrap_err();
    assert!(matches!(denied.refusal(), Some(Refusal::LeaseKeyDenied { .. })), "{denied}");
    assert_eq!(admin.put("lost", "detached").await.unwrap().version.get(), 2);
    eve.leases().revoke(lease).await.unwrap();
    assert_eq!(admin.get("kept").await.unwrap(), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_prefix_budget_follows_the_default_key_scope_and_not_the_routing_key() {
    let (cluster, admin) = start(1, 1).await;
    let may = ["deploy:own", "call:own", "query:own", "read:account/eve/*", "write:account/eve/*"];
    let eve = tenant(&cluster, &admin, "eve", &may).await.client;
    eve.functions().upload("own", guests::component("bank")).await.unwrap();
    for prefix in ["account/eve/*", "ada/*"] {
        admin.admin().set_budget(&prefix.parse().unwrap(), 1_000.try_into().ok()).await.unwrap();
    }
    let args = [Val::String("eve/{t}".into()), Val::U64(9)];
    eve.call("own", "open", "ada/{t}", &args).await.unwrap();
    eve.query("own", "balance", "ada/{t}", &args[..1], ReadAt::Latest).await.unwrap();
    let usage = admin.admin().budgets().await.remove(0).1.unwrap();
    assert!(usage[0].requests >= 2 && usage[1].requests == 0, "{usage:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_denial_names_the_table() {
    let (cluster, admin) = start(1, 2).await;
    let eve = tenant(&cluster, &admin, "eve", &["read:eve"]).await.client;
    let denied = eve.tables().describe("order").await.unwrap_err().to_string();
    let remedy = "cannot read the schema of table order; this request requires the permission \
         read:@table/order/*, or the same on one tag";
    assert!(denied.ends_with(remedy), "{denied}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_import_and_schema_changes_of_a_tenant_are_metered() {
    let (cluster, admin) = start(1, 1).await;
    admin.admin().set_retention(Retention { ms: u64::MAX, bytes: 128 << 10 }).await.unwrap();
    let eve = tenant(&cluster, &admin, "eve", &["deploy", "read", "write"]).await.client;
    let applied =
        || cluster.servers[0].as_ref().unwrap().node().shard_status(SHARD).unwrap().digest;
    let before = applied();
    admin.admin().change_access(set("eve", None, None, Some(100))).await.unwrap();
    until("the shard has the budget", async || applied() != before).await;
    eve.functions().upload("stock", guests::component("stock")).await.unwrap();
    for batch in 0..30 {
        let row = |number: u32| {
            let item = format!("{batch}{number:050}");
            vec![("item".into(), item.into()), ("units".into(), number.into())]
        };
        let import = eve.tables().import("stock", (0..50).map(row).collect(), ImportMode::Insert);
        assert!(import.await.unwrap().is_empty());
    }
    eve.functions().remove_alias("stock").await.unwrap();
    eve.tables().drop_table("stock").await.unwrap();
    let (_, log) = admin.admin().change_logs().await.unwrap()[0];
    assert!(log.horizon.get() == 0 && log.bytes > 4 * log.retention.bytes, "{log:?}");
    cluster.stop().await;
}
