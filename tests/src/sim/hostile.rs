//! A hostile principal sends arbitrary requests alongside an honest tenant and the administrators.
//!
//! | invariant | checked by |
//! |---|---|
//! | the tenant's keys, accounts and leases are unchanged | `Victim::check` |
//! | other clients' leases, timers and backups work | workloads `leases`, `timers`, `restores` |
//! | no other client's key or value is disclosed | `crate::hostile::check_response` |
//! | a request with the wrong layout or shard is not served | `Attacker::misroute` |
//! | administrators are served | workload `counters`; a scan while the attacker hoards views |
//! | removal stops the attacker's work, and release frees its resources | final checks |

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aspen_client::{
    AccessChange, Client, Error, ErrorKind, FirstRun, Item, KeyRange, Lease, Options, Owner,
    ReadAt, ScanOptions, Val,
};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, ComponentHash, LayoutId, Name, RequestId, ShardId};
use aspen_core::key::Key;
use aspen_core::placement::ShardRouter;
use aspen_core::transaction::{Transact, WriteOp};
use aspen_net::{Purpose, Transport};
use aspen_protocol::{ErrorReply, Request, Response, Timed};
use futures::future::join_all;
use madsim::runtime::Handle;
use madsim::time::{Instant, sleep, timeout};

use super::addresses::{CLIENTS, client_address, client_key, node_address, socket_of};
use super::join::until_done;
use super::site::{PATIENCE, Site, retry_until_ok};
use super::transport::SimTransport;
use crate::hostile::{Hostile, PERMISSIONS, SECRET, check_response};

/// The client numbers of the two tenants.
const HOSTILE: u8 = CLIENTS - 2;
const VICTIM: u8 = CLIENTS - 1;

const ATTACK: Duration = Duration::from_secs(5);

/// Maximum number of requests per attack, which bounds a seed's run time.
const REQUESTS_MAX: usize = 800;

/// Timeout for a scan. It is shorter than a read view's idle timeout.
const SCAN_WAIT: Duration = Duration::from_secs(8);

fn options() -> Options {
    Options::default().timeout(PATIENCE).attempt_timeout(Duration::from_secs(2))
}

/// The honest tenant and the data that it stored before the attack.
struct Victim {
    client: Client,
    /// Two leases, one with an attached key and one without.
    leases: [Lease; 2],
    items: Vec<Item>,
}

/// The hostile principal's socket and its source of requests.
struct Attacker {
    transport: Arc<SimTransport>,
    source: Mutex<Hostile>,
}

fn name(text: &str) -> Name {
    Name::new(text).expect("valid name")
}

/// Runs the scenario. `admin` is an administrator's client.
pub async fn attack_tenants(site: &Site<'_>, admin: &Client) {
    let bank = &site.components["bank"];
    retry_until_ok(|| admin.functions().upload("vault", bank.clone())).await;
    let budget = [None, None, Some(300), Some(5_000)][rand::random_range(0..4)];
    enroll(admin, "hostile", HOSTILE, &PERMISSIONS, budget).await;
    let of_victim = ["read:{v}*", "write:{v}*", "read:account/{v}*", "call:vault"];
    enroll(admin, "victim", VICTIM, &of_victim, None).await;
    let victim = Victim::settle(connect(site, VICTIM).await.0).await;
    let (client, transport) = connect(site, HOSTILE).await;
    let leases = victim.leases.map(|lease| lease.id).into();
    let source = Hostile::new(rand::random(), admin.router(), ComponentHash::of(bank), leases);
    let attacker = Attacker { transport, source: Mutex::new(source) };
    attacker.misroute(&admin.router()).await;
    let (lanes, until) = ([1, 4, 32][rand::random_range(0..3)], Instant::now() + ATTACK);
    let attack = join_all((0..lanes).map(|_| attacker.run(REQUESTS_MAX / lanes, until)));
    futures::join!(attack, sometimes_crash(site));
    batch_with_forbidden_requests(&client).await;

    let hoard = Request::OpenView { shard: ShardId::new(0), range: KeyRange::prefix("h/") };
    let hoard = Timed { layout: Default::default(), time: Default::default(), message: hoard };
    for _ in 0..if budget.is_none() { 20 } else { 0 } {
        attacker.send(&hoard).await;
    }
    let consistent = ScanOptions::default().at(ReadAt::Snapshot);
    let scan = retry_until_ok(|| admin.scan_all(KeyRange::prefix("none/"), consistent));
    assert!(timeout(SCAN_WAIT, scan).await.is_ok(), "reserve: an administrator's scan is blocked");
    victim.check().await;
    remove_and_release(admin, &client, ComponentHash::of(bank)).await;
}

/// Sends forbidden requests in the same batches as permitted ones.
async fn batch_with_forbidden_requests(hostile: &Client) {
    let (_, read) = futures::join!(hostile.get("h/{v}"), hostile.get("{v}plain"));
    assert!(read.is_err(), "secrecy: a batched get returned {read:?}");
    let (_, write) = futures::join!(hostile.delete("h/{v}"), hostile.delete("{v}plain"));
    assert!(write.is_err(), "isolation: a batched delete returned {write:?}");
}

/// Converts one of the initial administrators into a tenant.
async fn enroll(
    admin: &Client,
    principal: &str,
    number: u8,
    permissions: &[&str],
    budget: Option<u32>,
) {
    let key = Caller::new(*client_key(number).as_bytes());
    let permissions = permissions.iter().map(|it| it.parse().expect("valid permission")).collect();
    change(admin, AccessChange::SetRole { role: name(principal), permissions }).await;
    let initial_admin = retry_until_ok(|| admin.admin().access())
        .await
        .1
        .find(key)
        .expect("the node is an initial member")
        .clone();
    change(admin, AccessChange::RemovePrincipal { principal: initial_admin }).await;
    let (principal, roles, key) = (name(principal), vec![name(principal)], Some(key));
    let budget = Some(budget);
    change(admin, AccessChange::SetPrincipal { principal, key, roles, lasts_ms: None, budget })
        .await;
}

async fn change(admin: &Client, change: AccessChange) {
    let none = |_: &Error| false;
    until_done("an access list change", || admin.admin().change_access(change.clone()), none).await;
}

/// Returns a client on a machine of its own, and its socket.
pub async fn connect(site: &Site<'_>, number: u8) -> (Client, Arc<SimTransport>) {
    let address = client_address(number);
    let handle = Handle::current();
    let machine = handle.create_node().name(format!("c{number}")).ip(socket_of(&address).ip());
    let bound = SimTransport::bind(address, site.cluster.network.clone(), site.trace.clone());
    let transport = machine.build().spawn(bound).await.expect("it ends").expect("the port is free");
    let nodes: Vec<_> = (1..=site.cluster.initial_members).map(node_address).collect();
    (
        retry_until_ok(|| Client::with_transport(transport.clone(), nodes.clone(), options()))
            .await,
        transport,
    )
}

/// Restarts a node during half of the attacks.
async fn sometimes_crash(site: &Site<'_>) {
    if rand::random_bool(0.5) {
        let number = rand::random_range(1..=site.cluster.initial_members);
        sleep(Duration::from_millis(rand::random_range(0..1_500))).await;
        site.cluster.crash(number).await;
        sleep(Duration::from_secs(1)).await;
        site.cluster.restart(number);
        sleep(Duration::from_secs(2)).await;
    }
}

async fn remove_and_release(admin: &Client, hostile: &Client, bank: ComponentHash) {
    retry_until_ok(|| admin.functions().set_alias("h-last", bank)).await;
    let every = Some(Duration::from_secs(1));
    retry_until_ok(|| {
        hostile.timers().set("h-last", "{h}", "touch", &[], FirstRun::After(0), every)
    })
    .await;
    change(admin, AccessChange::RemovePrincipal { principal: name("hostile") }).await;
    let owner = Owner::of(&name("hostile"));
    let runs = async || {
        let all = retry_until_ok(|| admin.timers().list(Default::default(), usize::MAX))
            .await
            .into_iter();
        all.filter(|it| it.owner() == owner).map(|it| it.runs).sum::<u64>()
    };
    let before = runs().await;
    sleep(Duration::from_millis(2_500)).await;
    assert_eq!(runs().await, before, "revocation: a timer runs without its author");
    // The run's leak check detects any resources that are not released.
    retry_until_ok(|| admin.admin().release(owner, true)).await;
}

impl Attacker {
    async fn run(&self, requests: usize, until: Instant) {
        for _ in (0..requests).take_while(|_| Instant::now() < until) {
            let request = self.source.lock().unwrap_or_else(PoisonError::into_inner).request();
            self.send(&request).await;
        }
    }

    /// Sends permitted requests with the wrong layout or to the wrong shard. Stops at a fault.
    async fn misroute(&self, router: &ShardRouter) -> Option<()> {
        let key = Key::try_from("{h}0").expect("the key is short");
        let (home, other) = (router.shard(key.as_bytes()), LayoutId::new(1));
        let send = async |layout: LayoutId, message: Request| {
            self.send(&Timed { time: Default::default(), layout, message }).await
        };
        for shard in router.all().take(4) {
            let (keys, consistency) = (vec![key.clone()], Default::default());
            let layout = if shard == home { other } else { router.layout() };
            let read = send(layout, Request::Get { shard, keys, reads: vec![], consistency }).await;
            assert!(
                matches!(read, None | Some(Response::Error(_))),
                "routing: {shard} returned {read:?}"
            );
        }
        let write = async |request: Option<RequestId>, command: Command| match send(
            other,
            Request::Write { shard: home, request, command },
        )
        .await?
        {
            Response::Outcome(outcome) => decode::<Outcome>(&outcome).ok(),
            _ => None,
        };
        if let Outcome::SessionOpened { session } = write(None, Command::OpenSession).await? {
            let request = Some(RequestId { session, sequence: 1, acknowledged: 0 });
            let delete = Command::Transact(Transact::writes([WriteOp::Delete { key }]));
            let outcome = write(request, delete).await?;
            assert!(matches!(outcome, Outcome::Refused(_)), "routing: {other} led to {outcome:?}");
        }
        Some(())
    }

    /// Sends a request to an arbitrary node, and follows its redirect to the leader.
    async fn send(&self, request: &Timed<Request>) -> Option<Response> {
        let mut node = node_address(rand::random_range(1..=3));
        for _ in 0..2 {
            let wait = Duration::from_millis(rand::random_range(100..600));
            let sent = self.transport.request(&node, Purpose::Client, encode(request), wait);
            let bytes = sent.await.ok()?;
            check_response(&request.message, &bytes);
            let response = decode(&bytes).expect("it was checked");
            let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
            source.observe(&request.message, &response);
            let Response::Error(ErrorReply::NotLeader { leader: Some((_, at)) }) =
                &response.message
            else {
                return Some(response.message);
            };
            node = at.parse().expect("valid address");
        }
        None
    }
}

impl Victim {
    async fn settle(client: Client) -> Victim {
        // A grant whose response is lost may leave a lease behind, which must expire before the run
        // ends.
        let grant = || retry_until_ok(|| client.leases().grant("{v}", Duration::from_secs(45)));
        let leases = [grant().await, grant().await];
        retry_until_ok(|| client.put("{v}plain", SECRET)).await;
        retry_until_ok(|| client.put_expiring(format!("{{v}}{SECRET}"), SECRET, leases[0].into()))
            .await;
        for account in ["{v}a", "{v}b"] {
            let args = [Val::String(account.into()), Val::U64(100)];
            retry_until_ok(async || match client.call("vault", "open", "{v}", &args).await {
                Err(error) if error.kind() == ErrorKind::FunctionError => Ok(()),
                other => other.map(drop),
            })
            .await;
        }
        Victim { items: Self::items(&client).await, client, leases }
    }

    async fn items(client: &Client) -> Vec<Item> {
        let scan = |prefix| {
            retry_until_ok(move || {
                client.scan_all(KeyRange::prefix(prefix), ScanOptions::default())
            })
        };
        [scan("{v}").await, scan("account/{v}").await].concat()
    }

    async fn check(self) {
        assert_eq!(Self::items(&self.client).await, self.items, "isolation: keys have changed");
        for (lease, keys) in self.leases.into_iter().zip([1, 0]) {
            let found =
                retry_until_ok(|| self.client.leases().get(lease)).await.map(|it| it.keys.len());
            assert_eq!(found, Some(keys), "isolation: lease {} has changed", lease.id);
            // If this fails, the lease simply expires.
            let _ = self.client.leases().revoke(lease).await;
        }
    }
}
