//! A client's permissions are revoked while a partitioned node still has the old access list.
//!
//! ```text
//! n3 is cut off   remove guest -------------------- done   every node must reject the guest
//! guest reads possibly stale data from n3            |
//! ```
//!
//! Runs several rounds, each with a random node. Out of scope: which permission each request needs
//! (see the table in `core/tests/access`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aspen_client::{AccessChange, Client, Error, Options, ReadAt};
use aspen_core::ids::{Caller, Name};
use madsim::time::{Instant, sleep, timeout};

use super::addresses::{CLIENTS, client_key};
use super::cluster::SimCluster;
use super::join::until_done;
use super::trace::Trace;

const ROUNDS: usize = 5;

/// The number of the client that loses its permissions.
const GUEST: u8 = CLIENTS - 1;

const KEY: &str = "guarded/key";

/// The `guest` client's staleness bound, large enough for a partitioned node to serve its reads.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Timeout for serving the `guest` client while it is authorized.
const SERVED_WAIT: Duration = Duration::from_secs(20);

/// The `guest` client's state during the scenario.
#[derive(Default)]
struct Guest {
    /// The time by which the client's permissions were definitely revoked.
    removed: Option<Instant>,
    served: u64,
    is_over: bool,
}

impl Guest {
    /// Records that a request started at `started` was served.
    fn record_served(&mut self, started: Instant) {
        let is_unknown_peer = self.removed.is_some_and(|removed| started > removed);
        assert!(!is_unknown_peer, "access: a client without permissions is served");
        self.served += 1;
    }
}

fn lock(guest: &Mutex<Guest>) -> MutexGuard<'_, Guest> {
    guest.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Repeatedly removes a principal while a node is partitioned.
pub async fn remove_while_partitioned(cluster: &SimCluster, client: &Client, trace: &Trace) {
    let [guests, guest] = ["guests", "guest"].map(|name| Name::new(name).expect("valid name"));
    let permissions = vec!["read:guarded/*".parse().expect("valid permission")];
    let role = AccessChange::SetRole { role: guests.clone(), permissions };
    change(client, role).await;
    let put = async || client.put(KEY, "value").await.map_err(|_| ());
    while put().await.is_err() {}
    let key = Caller::new(*client_key(GUEST).as_bytes());
    let (_, list) = super::site::retry_until_ok(|| client.admin().access()).await;
    let initial_admin = list.find(key).expect("the first list has all clients").clone();
    change(client, AccessChange::RemovePrincipal { principal: initial_admin }).await;
    let back = AccessChange::SetPrincipal {
        principal: guest.clone(),
        key: Some(key),
        roles: vec![guests],
        lasts_ms: None,
        budget: None,
    };
    change(client, back.clone()).await;
    let state = Arc::new(Mutex::new(Guest::default()));
    let options = Options::default()
        .timeout(Duration::from_secs(2))
        .attempt_timeout(Duration::from_millis(300));
    let of_guest = state.clone();
    let reads = cluster.run_client(GUEST, options, |client| read(client, of_guest));
    for _ in 0..ROUNDS {
        must_be_served(&state).await;
        let number = rand::random_range(1..=cluster.initial_members);
        trace.event(format_args!("n{number} is cut off"));
        cut_off(cluster, number, true);
        sleep(Duration::from_millis(rand::random_range(0..3_000))).await;
        change(client, AccessChange::RemovePrincipal { principal: guest.clone() }).await;
        lock(&state).removed = Some(Instant::now());
        trace.event("the guest's permissions are revoked");
        sleep(Duration::from_millis(rand::random_range(0..5_000))).await;
        lock(&state).removed = None;
        cut_off(cluster, number, false);
        change(client, back.clone()).await;
    }
    lock(&state).is_over = true;
    reads.await.expect("the guest does not panic");
}

async fn change(client: &Client, change: AccessChange) {
    let none = |_: &Error| false;
    until_done("an access list change", || client.admin().change_access(change.clone()), none)
        .await;
}

fn cut_off(cluster: &SimCluster, number: u8, is_cut: bool) {
    for other in (1..=cluster.initial_members).filter(|other| *other != number) {
        cluster.cut(number, other, is_cut);
        cluster.cut(other, number, is_cut);
    }
}

/// Reads from any node until the scenario ends.
async fn read(client: Client, state: Arc<Mutex<Guest>>) {
    while !lock(&state).is_over {
        let started = Instant::now();
        let read = client.get_many([KEY], ReadAt::Stale(AGE_MAX)).await;
        if read.is_ok() {
            lock(&state).record_served(started);
        }
        sleep(Duration::from_millis(rand::random_range(1..100))).await;
    }
}

async fn must_be_served(state: &Mutex<Guest>) {
    let before = lock(state).served;
    let served = timeout(SERVED_WAIT, async {
        while lock(state).served <= before {
            sleep(Duration::from_millis(20)).await;
        }
    });
    assert!(served.await.is_ok(), "liveness: a client with permissions is not served");
}
