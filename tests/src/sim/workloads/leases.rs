//! Leased keys on all shards are renewed for a while and then left to expire. One lease is held
//! through every outage.

use std::time::Duration;

use aspen_client::{Client, Expiry, Lease, Operation, OperationResult, Timestamp, WriteOp};
use aspen_core::key::{Key, Value};
use aspen_core::transaction::Transact;

use crate::sim::invariants::{clocks, leases};
use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let mut clients: Vec<_> = (0..2).map(|_| site.client(work)).collect();
    // Hold a lease only if the clocks are accurate, because a jump in entry time would expire it.
    if site.plan.has_right_clocks() {
        clients.push(site.client(hold));
    }
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            // Entry time advances automatically, and all leases expire once entry time has advanced
            // by a few seconds.
            retry_until_ok(|| client.get("{lease}/any")).await;
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// The TTL of a lease that must survive every outage. It exceeds the time that a client needs to
/// find a new leader.
const HELD_TTL: Duration = Duration::from_secs(8);

/// Keeps one lease alive for the entire run.
async fn hold(worker: Worker) {
    let key = format!("{{held}}/{}", worker.number);
    let lease = loop {
        if !worker.continues().await {
            return;
        }
        if let Ok(lease) = worker.client.leases().grant(&key, HELD_TTL).await {
            break lease;
        }
    };
    while worker.continues().await {
        let kept = worker.client.leases().keep_alive(lease).await;
        let is_over = kept.as_ref().is_err_and(|error| error.refusal().is_some());
        assert!(!is_over, "leases: {} expired although its client kept renewing it", lease.id);
    }
}

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

async fn work(worker: Worker) {
    // Use a new key in each round, because the state of an earlier key may be unknown.
    for turn in 0.. {
        if !worker.continues().await {
            return;
        }
        let key = format!("{{lease-{turn}}}/{}", worker.number);
        keep(&worker, &key).await;
        // The outcome does not matter, because the key expires with the lease.
        let _ = worker.client.delete(&key).await;
    }
}

/// Exercises one lease with one key and stops if a request has an unknown outcome.
async fn keep(worker: &Worker, key: &str) {
    let ttl = millis([300, 1_000, 3_000][rand::random_range(0..3)]);
    let Ok(lease) = worker.client.leases().grant(key, ttl).await else { return };
    let Some(mut due) = attach(&worker.client, key, lease).await else { return };
    worker.log(format_args!("lease {} until {due}", lease.id));
    stray(worker, key, lease).await;
    for _ in 0..rand::random_range(0..6) {
        if !worker.continues().await {
            return;
        }
        let Ok(later) = worker.client.leases().keep_alive(lease).await else { return };
        due = later;
        look(worker, key, due).await;
    }
    for _ in 0..3 {
        look(worker, key, due).await;
        madsim::time::sleep(ttl / 2).await;
    }
}

/// Renews the lease and attaches the key to it. Returns the expiry time if the renewal and write
/// are known to have committed.
async fn attach(client: &Client, key: &str, lease: Lease) -> Option<Timestamp> {
    let key = Key::try_from(key).expect("the key is short");
    let value = Value::try_from("here").expect("the value is short");
    let set = WriteOp::Set { key, value, expiry: Expiry::Lease(lease.id) };
    let then = vec![Operation::KeepAlive(lease.id), Operation::Write(set)];
    let committed = client.commit(Transact { then, ..Transact::default() }).await.ok()?;
    match committed.results[0] {
        OperationResult::KeptAlive { due } => Some(due),
        _ => panic!("leases: a keep-alive had an unexpected result"),
    }
}

/// Tries to attach a key on another shard, where another client's lease may have the same ID.
async fn stray(worker: &Worker, key: &str, lease: Lease) {
    let stray = format!("{{stray}}{key}");
    let Ok(_) = worker.client.leases().grant(&stray, millis(1_000)).await else { return };
    // `Lease::shard` comes from the ID, which is what this checks. A reshard may bring the two
    // shards together.
    let [own, other] = [key, &stray].map(|key| worker.client.router().shard(key.as_bytes()));
    if own != other && !worker.reshards {
        let attached = worker.client.put_expiring(&stray, "lost", lease.into()).await;
        assert!(attached.is_err(), "leases: {} has a key of shard {other}", lease.id);
    }
}

/// Reads the key through the log, which also returns the entry time.
async fn look(worker: &Worker, key: &str, due: Timestamp) {
    let get = Operation::Get(Key::try_from(key).expect("the key is short"));
    let transact = Transact { then: vec![get], ..Transact::default() };
    let Ok(committed) = worker.client.commit(transact).await else { return };
    let is_there = match &committed.results[0] {
        OperationResult::Got(record) => record.is_some(),
        _ => panic!("leases: a get had an unexpected result"),
    };
    worker.log(format_args!("at {}, due {due}: exists {is_there}", committed.time));
    leases::check(key, is_there, committed.time, due, worker.is_steady);
    clocks::check(committed.time, worker.ahead_ms_max);
}
